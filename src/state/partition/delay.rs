//! Finds the commits that only part of an ISR holds back.
//!
//! It compares the replicas' progress at periodic checks, so appends cost nothing. A delay is only
//! a suspicion: at full speed, the whole queue forms at whichever replica is slightly slower.

use std::cmp::Reverse;

use ringlog_protocol::types::{NodeId, Offset};

use super::isr::FollowerProgress;

/// A commit that has waited for at least one period. The leader compares itself with these two.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Delay {
    /// The in-sync follower that has the least.
    pub last: NodeId,
    /// The in-sync follower that has the most.
    pub first: NodeId,
}

/// A leader's observations at its previous check.
#[derive(Debug, Default)]
pub(super) struct Delays {
    /// The leader, or two of its followers, had stored everything below this offset.
    ready_end: Offset,
}

impl Delays {
    /// Takes one check. `own_end` is what the leader has stored.
    pub(super) fn check(
        &mut self,
        followers: &[FollowerProgress],
        own_end: Offset,
        high_watermark: Offset,
    ) -> Option<Delay> {
        let ready_before = std::mem::take(&mut self.ready_end);
        if high_watermark >= own_end && followers.iter().all(|it| it.end <= Some(high_watermark)) {
            return None;
        }
        // A follower that has not fetched yet may still be opening its log.
        let in_sync = followers.iter().filter(|it| it.is_in_sync);
        let ends = in_sync.map(|it| Some((it.end?, it.node_id)));
        let mut ends = ends.collect::<Option<Vec<_>>>()?;
        ends.sort_unstable_by_key(|&it| Reverse(it));
        let (&(_, first), &(second_end, _)) = ends.first().zip(ends.get(1))?;
        let &(last_end, last) = ends.last()?;
        self.ready_end = own_end.max(second_end);
        (last_end.min(own_end) < ready_before).then_some(Delay { last, first })
    }
}
