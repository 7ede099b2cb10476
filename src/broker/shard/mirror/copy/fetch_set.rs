//! The partitions that a link fetches. Between sweeps, a request costs only as much as the
//! partitions that have responded or are held back.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::rc::Rc;
use std::time::Duration;

use ringlog_client::replica_session::{Position, Session};
use ringlog_protocol::messages::FetchRequest;
use ringlog_protocol::types::{LeaderEpoch, Monotonic, TopicIdPartition};

use super::link::RESPONSE_SIZE_MIN;
use super::partition::PartitionCopy;
use crate::shard::kernel::budgets::CATCH_UP_SIZE_MAX;
use crate::shard::kernel::core::Core;

const SWEEP_INTERVAL: Duration = Duration::from_millis(250);

/// A link's partitions, with the source's leader epochs.
pub(super) type Members = BTreeMap<TopicIdPartition, (Rc<PartitionCopy>, LeaderEpoch)>;

#[derive(Default)]
pub(super) struct FetchSet {
    pub(super) ready: BTreeMap<TopicIdPartition, (Rc<PartitionCopy>, Position)>,
    /// To be visited by the next review.
    due: BTreeSet<TopicIdPartition>,
    /// Visited since the last response.
    visited: BTreeSet<TopicIdPartition>,
    sweep_at: Monotonic,
    /// Bytes since the last sweep. They may fill the memory of partitions that are not visited.
    size: usize,
}

impl FetchSet {
    /// Updates `ready`, and removes the members that must leave.
    pub(super) fn review(&mut self, core: &Core, members: &mut Members) {
        let now = core.reactor().now();
        if now >= self.sweep_at || self.size >= RESPONSE_SIZE_MIN {
            (self.sweep_at, self.size) = (now + SWEEP_INTERVAL, 0);
            self.due = members.keys().copied().collect();
        }
        for id in take(&mut self.due) {
            self.visited.insert(id);
            let Some((copy, leader_epoch)) = members.get(&id) else {
                continue;
            };
            if copy.must_unlink() {
                copy.unlink();
                members.remove(&id);
                self.ready.remove(&id);
            } else if let Some((offset, last_epoch)) = copy.next_fetch(core) {
                let position = Position {
                    leader_epoch: *leader_epoch,
                    offset,
                    last_epoch,
                    log_start_offset: -1,
                    size_max: CATCH_UP_SIZE_MAX as i32,
                };
                self.ready.insert(id, (Rc::clone(copy), position));
            } else {
                self.ready.remove(&id);
                self.due.insert(id);
            }
        }
    }

    pub(super) fn request(&self, session: &mut Session) -> FetchRequest {
        let changes = self
            .visited
            .iter()
            .map(|id| (*id, self.ready.get(id).map(|it| it.1)));
        session.request_changes(changes).unwrap_or_else(|| {
            session.request(&Vec::from_iter(
                self.ready.iter().map(|(&id, it)| (id, it.1)),
            ))
        })
    }

    /// A response has listed these partitions. Returns them, and the others that were visited.
    pub(super) fn responded(
        &mut self,
        listed: &[TopicIdPartition],
        size: usize,
    ) -> impl Iterator<Item = &Rc<PartitionCopy>> {
        self.size += size;
        self.due.extend(listed);
        self.visited.extend(listed);
        take(&mut self.visited)
            .into_iter()
            .filter_map(|id| Some(&self.ready.get(&id)?.0))
    }
}
