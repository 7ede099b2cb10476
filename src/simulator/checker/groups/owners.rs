//! Partition ownership: two members that the coordinator accepts never own the same partition.
//!
//! A stalled member may believe that it still owns a reassigned partition. That is correct as long
//! as the coordinator rejects its next request. A member therefore counts as an owner only from the
//! response that assigned the partition until the last accepted request that it sent as the owner.

use std::collections::BTreeMap;

use ringlog_protocol::types::{PartitionIndex, TopicId};

use super::history::{Tick, Window};
use crate::checker::{Invariant, Violation};

/// A member's handle to one period of ownership.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Lease {
    pub(crate) topic_id: TopicId,
    partition: PartitionIndex,
    index: usize,
}

#[derive(Debug)]
struct Period {
    member: String,
    /// When the assignment arrived.
    from: Tick,
    /// When the last accepted request was sent. At first, this is the request that returned the
    /// assignment, so the period conflicts only with one that contains that whole request.
    until: Tick,
}

/// Every period of ownership in one group.
#[derive(Debug, Default)]
pub(crate) struct Owners {
    periods: BTreeMap<(TopicId, PartitionIndex), Vec<Period>>,
}

impl Owners {
    /// Records that a response assigned a partition to a member.
    pub(crate) fn assigned(
        &mut self,
        (topic_id, partition): (TopicId, PartitionIndex),
        member: String,
        window: Window,
    ) -> Lease {
        let periods = self.periods.entry((topic_id, partition)).or_default();
        periods.push(Period {
            member,
            from: window.received,
            until: window.sent,
        });
        Lease {
            topic_id,
            partition,
            index: periods.len() - 1,
        }
    }

    /// Records that the coordinator accepted a request that the lease's holder sent at `sent`.
    pub(crate) fn accepted(&mut self, lease: Lease, sent: Tick) -> Result<(), Violation> {
        let periods = self.periods.get_mut(&(lease.topic_id, lease.partition));
        let periods = periods.expect("a lease has a period");
        periods[lease.index].until = sent;
        let own = &periods[lease.index];
        let overlaps = |other: &Period| own.from < other.until && other.from < own.until;
        let mut others = periods.iter().enumerate();
        match others.find(|(index, other)| *index != lease.index && overlaps(other)) {
            None => Ok(()),
            Some((_, other)) => Err(Invariant::Answers.broken(format!(
                "partition {} of topic {} has two owners: the coordinator accepted {} while {} \
                 owned it",
                lease.partition, lease.topic_id, own.member, other.member
            ))),
        }
    }
}
