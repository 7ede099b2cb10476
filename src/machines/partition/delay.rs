//! Finds the commits that only part of an ISR holds back.
//!
//! It compares the replicas' progress at periodic checks, so appends cost nothing. A delay is only
//! a suspicion: at full speed, the whole queue forms at whichever replica is slightly slower.

use std::cmp::Reverse;

use ringlog_base::types::{NodeId, Offset};

use super::isr::FollowerProgress;

/// A follower outside the ISR lags if it has trailed by a period at this many checks in a row.
const LAGGING_CHECK_COUNT: u8 = 4;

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
    high_watermark: Offset,
    /// The followers outside the ISR that lacked committed records, and at how many checks.
    behind: Vec<(NodeId, u8)>,
}

impl Delays {
    /// Takes one check. `own_end` is what the leader has stored.
    pub(super) fn check(
        &mut self,
        followers: &[FollowerProgress],
        own_end: Offset,
        high_watermark: Offset,
    ) -> Option<Delay> {
        self.count_lags(followers, high_watermark);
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

    fn count_lags(&mut self, followers: &[FollowerProgress], high_watermark: Offset) {
        let committed_before = std::mem::replace(&mut self.high_watermark, high_watermark);
        let before = std::mem::take(&mut self.behind);
        for follower in followers.iter().filter(|it| !it.is_in_sync) {
            if follower.end.is_some_and(|end| end < committed_before) {
                let known = before.iter().find(|it| it.0 == follower.node_id);
                let count = known.map_or(0, |it| it.1).saturating_add(1);
                self.behind.push((follower.node_id, count));
            }
        }
    }

    /// Returns the followers outside the ISR that do not keep up with the commits.
    pub(super) fn lagging(&self) -> impl Iterator<Item = NodeId> {
        let lagging = self.behind.iter().filter(|it| it.1 >= LAGGING_CHECK_COUNT);
        lagging.map(|it| it.0)
    }
}
