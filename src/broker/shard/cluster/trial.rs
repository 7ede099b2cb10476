//! Compares the disks and links of three brokers, and finds the one that is much slower.
//!
//! **Invariant:** a part is slow only beside others that have finished the same test. Equally slow
//! brokers, and a pause of the one that measures, blame no broker. Neither does distance.

use std::time::Duration;

use ringlog_controller::SlowBroker;
use ringlog_protocol::types::{DirectoryId, NodeId};

/// A slow part needs at least this long for its test, and this many times as long as the others.
pub(super) const SLOW_TIME_MIN: Duration = Duration::from_millis(250);
const SLOW_FACTOR: u32 = 8;

/// A replica of the partition whose commit has waited.
pub(super) type Member = (NodeId, DirectoryId);

/// The state of one test.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) enum Timing {
    /// It has not begun, or has failed.
    #[default]
    Unknown,
    /// It has been running for this long.
    Open(Duration),
    Done(Duration),
}

/// The tests of this broker, which is the first member, and of two others.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Timings {
    pub(super) disks: [Timing; 3],
    /// From this broker to each of the others.
    pub(super) links: [Timing; 2],
    /// How much of each of those tests the link's round trip can explain.
    pub(super) distance_times: [Duration; 2],
    /// Between the others.
    pub(super) opposite_link: Timing,
}

impl Timing {
    fn at_least(self) -> Duration {
        match self {
            Timing::Unknown => Duration::ZERO,
            Timing::Open(time) | Timing::Done(time) => time,
        }
    }

    fn done(self) -> Option<Duration> {
        match self {
            Timing::Done(time) => Some(time),
            Timing::Unknown | Timing::Open(_) => None,
        }
    }
}

impl Timings {
    /// Returns the time of a link's test that its distance does not explain.
    fn link_time(&self, index: usize) -> Duration {
        let time = self.links[index].at_least();
        time.saturating_sub(self.distance_times[index])
    }

    /// Returns that time for the faster of this broker's links.
    pub(super) fn own_link_time(&self) -> Duration {
        self.link_time(0).min(self.link_time(1))
    }

    /// Returns the slow part, if there is one.
    pub(super) fn verdict(&self, members: &[Member; 3]) -> Option<SlowBroker> {
        let links = [
            (self.own_link_time(), self.opposite_link.done()),
            (self.link_time(0), self.links[1].done()),
            (self.link_time(1), self.links[0].done()),
        ];
        let mut links = members.iter().zip(links);
        let link = links.find_map(|(member, (time, others))| compare(member.0, time, others?));
        link.or_else(|| (0..3).find_map(|index| self.slow_disk(members, index)))
    }

    fn slow_disk(&self, members: &[Member; 3], index: usize) -> Option<SlowBroker> {
        let link_time = match index {
            0 => Duration::ZERO,
            _ => self.links[index - 1].done()?,
        };
        let time = match self.disks[index] {
            // Its request or its result may be waiting for the link.
            Timing::Open(time) => time.saturating_sub(link_time),
            timing => timing.at_least(),
        };
        let [next, last] = [1, 2].map(|step| self.disks[(index + step) % 3].done());
        let (node_id, directory) = members[index];
        let slow = compare(node_id, time, next?.max(last?))?;
        Some(SlowBroker {
            directory: Some(directory),
            ..slow
        })
    }
}

fn compare(node_id: NodeId, time: Duration, others: Duration) -> Option<SlowBroker> {
    let is_slow = time >= SLOW_TIME_MIN.max(others.saturating_mul(SLOW_FACTOR));
    is_slow.then_some(SlowBroker {
        node_id,
        directory: None,
        time_ms: time.as_millis() as u64,
        others_time_ms: others.as_millis() as u64,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A negative number of milliseconds stands for an open test, and 0 for a failed one.
    fn timing(millis: i64) -> Timing {
        let time = Duration::from_millis(millis.unsigned_abs());
        match millis {
            ..0 => Timing::Open(time),
            0 => Timing::Unknown,
            1.. => Timing::Done(time),
        }
    }

    #[test]
    fn only_a_part_that_is_much_slower_than_two_finished_ones_is_blamed() {
        let members = [1, 2, 3].map(|id| (id, DirectoryId([id as u8; 16])));
        for (disks, links, opposite, expected) in [
            ([5, 5, 5], [1, 1], 0, None),
            ([5, 249, 5], [1, 1], 0, None),
            ([5, 250, 5], [1, 1], 0, Some((2, true))),
            ([-300, 5, 5], [1, 1], 0, Some((1, true))),
            ([5, 40, -300], [1, 1], 0, None),
            ([5, 40, -321], [1, 1], 0, Some((3, true))),
            ([5, 5, -900], [800, 800], 0, None),
            ([300, 300, 300], [1, 1], 0, None),
            ([5, -900, -900], [1, 1], 0, None),
            ([5, -900, 0], [1, 1], 0, None),
            ([5, 5, -900], [1, -900], 0, Some((3, false))),
            ([5, 5, 5], [150, 1], 0, None),
            ([5, 5, 5], [500, 500], 0, None),
            ([5, 5, 5], [500, 500], 400, None),
            ([5, 5, 5], [-500, -500], 1, Some((1, false))),
            ([5, 5, -900], [-900, -900], -600, None),
        ] {
            let timings = Timings {
                disks: disks.map(timing),
                links: links.map(timing),
                opposite_link: timing(opposite),
                ..Timings::default()
            };
            let verdict = timings.verdict(&members);
            let found = verdict.map(|it| (it.node_id, it.directory.is_some()));
            assert_eq!(found, expected, "{timings:?}");
        }
    }

    #[test]
    fn a_link_is_blamed_only_for_the_time_that_its_distance_does_not_explain() {
        let members = [1, 2, 3].map(|id| (id, DirectoryId([id as u8; 16])));
        for (links, distances, opposite, expected) in [
            ([1, 900], [0, 840], 0, None),
            ([1, -1089], [0, 840], 0, None),
            ([1, -1090], [0, 840], 0, Some(3)),
            ([600, 600], [840, 840], 1, None),
            ([1200, 1200], [840, 840], 1, Some(1)),
            ([300, 1200], [840, 840], 0, None),
        ] {
            let timings = Timings {
                disks: [timing(5); 3],
                links: links.map(timing),
                distance_times: distances.map(Duration::from_millis),
                opposite_link: timing(opposite),
            };
            let found = timings.verdict(&members).map(|it| it.node_id);
            assert_eq!(found, expected, "{timings:?}");
        }
    }
}
