//! The standing watch of a share session, which lists the partitions that its fetches must visit.
//!
//! A partition starts *active*. When a fetch leaves it with nothing to acquire, its owner *parks*
//! the watch there, and later fetches skip it. At the next change, the owner makes it active again
//! and queues the session's current fetch as a waiter.
//!
//! **Invariant:** each readable partition of the session is active or parked. Only its owner parks
//! it, in the same step that finds it without records, so no change is missed.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};

use ringlog_protocol::types::{ShardId, TopicId, TopicIdPartition};

use super::registry::Waiter;

const FIRST_PARTITION: TopicIdPartition = TopicIdPartition {
    topic_id: TopicId([0; 16]),
    partition: i32::MIN,
};

/// Shared by the connection's shard and the owners. It serves one fetch at a time.
#[derive(Default)]
pub(super) struct SessionWatch(Mutex<WatchState>);

#[derive(Default)]
pub(super) struct WatchState {
    /// The partitions that may have records or an error, by owner.
    pub(super) active: BTreeSet<(ShardId, TopicIdPartition)>,
    pub(super) fetch: Option<Waiter>,
    /// The owners that have queued `fetch` since it last asked them.
    pub(super) queued_by: BTreeSet<ShardId>,
}

impl SessionWatch {
    pub(super) fn lock(&self) -> MutexGuard<'_, WatchState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Makes a parked partition active, and returns the fetch that its owner must queue.
    pub(super) fn activate(&self, owner: ShardId, partition: TopicIdPartition) -> Option<Waiter> {
        let mut state = self.lock();
        let is_new = state.active.insert((owner, partition));
        let waiter = state.fetch.filter(|_| is_new)?;
        state.queued_by.insert(owner);
        Some(waiter)
    }

    /// Lists an active partition under its new owner.
    pub(super) fn follow_move(&self, partition: TopicIdPartition, from: ShardId, to: ShardId) {
        let mut state = self.lock();
        state.active.remove(&(from, partition));
        state.active.insert((to, partition));
    }

    /// Returns an owner's active partitions, starting at the index `rotation`.
    pub(super) fn begin_visit(&self, owner: ShardId, rotation: usize) -> Vec<TopicIdPartition> {
        let mut state = self.lock();
        state.queued_by.remove(&owner);
        let active = state.active.range((owner, FIRST_PARTITION)..);
        let mut partitions: Vec<_> = active
            .take_while(|it| it.0 == owner)
            .map(|it| it.1)
            .collect();
        let first = rotation % partitions.len().max(1);
        partitions.rotate_left(first);
        partitions
    }

    /// Sets the current fetch. Returns the owners to ask, each with its rotation, such that
    /// successive epochs start at each active partition in turn.
    pub(super) fn begin_pass(&self, fetch: Waiter, epoch: usize) -> Vec<(ShardId, usize)> {
        let mut state = self.lock();
        state.fetch = Some(fetch);
        let start = epoch % state.active.len().max(1);
        let (mut owners, mut first) = (Vec::<(ShardId, usize)>::new(), 0);
        for (index, &(owner, _)) in state.active.iter().enumerate() {
            if owners.last().is_none_or(|it| it.0 != owner) {
                if index <= start {
                    first = owners.len();
                }
                owners.push((owner, start.saturating_sub(index)));
            }
        }
        owners.rotate_left(first);
        owners
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shard::share::registry::Watcher;

    #[test]
    fn successive_epochs_start_at_each_active_partition() {
        let watch = SessionWatch::default();
        for (owner, partition) in [(0, 0), (0, 1), (2, 2), (5, 3), (5, 4), (5, 5)] {
            let key = TopicIdPartition {
                partition,
                ..FIRST_PARTITION
            };
            assert!(watch.activate(ShardId(owner), key).is_none());
        }
        let fetch = Waiter {
            watcher: Watcher {
                shard: ShardId(0),
                fetch: 0,
            },
            min_bytes: 0,
            awaits_load: false,
        };
        for epoch in 0..12 {
            let owners = watch.begin_pass(fetch, epoch).into_iter();
            let visited = owners.flat_map(|(owner, rotation)| watch.begin_visit(owner, rotation));
            let mut visited: Vec<usize> = visited.map(|it| it.partition as usize).collect();
            assert_eq!(visited[0], epoch % 6);
            visited.sort_unstable();
            assert_eq!(visited, [0, 1, 2, 3, 4, 5]);
        }
    }
}
