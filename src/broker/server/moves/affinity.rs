//! Decides when a connection moves to the shard that owns its partition.
//!
//! A producer that waits for each response pays two cross-core wake-ups per request if another
//! shard owns its partition. Other connections stay: bulk producers gain from using two cores, and
//! a connection that fetches would rebuild its watches with each move.

use std::cell::Cell;

use ringlog_protocol::Api;
use ringlog_protocol::metrics::StageClock;
use ringlog_protocol::types::ShardId;

/// Consecutive small Produce requests to one shard after which the connection moves there.
const STREAK_MIN: u32 = 32;

/// A larger request ends the streak.
const REQUEST_SIZE_MAX: usize = 16 << 10;

#[derive(Clone, Default)]
pub(in crate::server) struct Affinity {
    streak: Cell<Option<(ShardId, u32)>>,
    has_fetched: Cell<bool>,
}

impl Affinity {
    pub(in crate::server) fn request_read(&self, size: usize, unanswered: usize) {
        if size > REQUEST_SIZE_MAX || unanswered > 0 {
            self.streak.set(None);
        }
    }

    pub(in crate::server) fn request_completed(&self, clock: &StageClock) {
        if clock.api_key() == Api::Fetch.code() {
            self.has_fetched.set(true);
        } else if clock.api_key() == Api::Produce.code() {
            let is_single = matches!(clock.subject(), Some((_, 1)));
            let owner = clock.owner().filter(|_| is_single);
            self.streak.set(owner.map(|owner| match self.streak.get() {
                Some((shard, count)) if shard == owner => (owner, count.saturating_add(1)),
                _ => (owner, 1),
            }));
        }
    }

    fn owner(&self) -> Option<ShardId> {
        let (owner, count) = self.streak.get()?;
        (count >= STREAK_MIN && !self.has_fetched.get()).then_some(owner)
    }

    /// Returns whether the connection gains from staying `here`, whatever its load.
    pub(in crate::server) fn holds_on(&self, here: ShardId) -> bool {
        self.owner() == Some(here)
    }

    /// Returns the shard to move to, if it is not `here`. The next move needs a new streak.
    pub(in crate::server) fn take_destination(&self, here: ShardId) -> Option<ShardId> {
        let owner = self.owner().filter(|&owner| owner != here)?;
        self.streak.set(None);
        Some(owner)
    }
}

#[cfg(test)]
mod tests {
    use ringlog_protocol::types::{Monotonic, TopicId, TopicIdPartition};

    use super::*;

    fn answer(affinity: &Affinity, api: Api, owner: u16, partition_count: usize, times: u32) {
        let mut clock = StageClock::start(api.code(), Monotonic(0));
        let partition = TopicIdPartition {
            topic_id: TopicId::default(),
            partition: 0,
        };
        clock.set_subject(partition, partition_count);
        clock.set_owner(ShardId(owner), None);
        (0..times).for_each(|_| affinity.request_completed(&clock));
    }

    fn destination_after(interruption: impl Fn(&Affinity)) -> Option<ShardId> {
        let affinity = Affinity::default();
        answer(&affinity, Api::Produce, 1, 1, STREAK_MIN - 1);
        interruption(&affinity);
        answer(&affinity, Api::Produce, 1, 1, 1);
        assert_eq!(affinity.take_destination(ShardId(1)), None);
        assert!(!affinity.holds_on(ShardId(0)));
        let is_held = affinity.holds_on(ShardId(1));
        let destination = affinity.take_destination(ShardId(0));
        assert_eq!(is_held, destination.is_some());
        destination
    }

    #[test]
    fn only_a_streak_of_small_sequential_produce_requests_moves_a_connection() {
        let moved = Some(ShardId(1));
        assert_eq!(destination_after(|it| it.request_read(100, 0)), moved);
        assert_eq!(
            destination_after(|it| answer(it, Api::Metadata, 0, 0, 1)),
            moved
        );
        assert_eq!(destination_after(|it| it.request_read(100, 1)), None);
        assert_eq!(destination_after(|it| it.request_read(1 << 20, 0)), None);
        assert_eq!(
            destination_after(|it| answer(it, Api::Produce, 2, 1, 1)),
            None
        );
        assert_eq!(
            destination_after(|it| answer(it, Api::Produce, 1, 2, 1)),
            None
        );
        assert_eq!(
            destination_after(|it| answer(it, Api::Fetch, 1, 1, 1)),
            None
        );
    }
}
