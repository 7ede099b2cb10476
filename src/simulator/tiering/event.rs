//! What a seed with tiered topics counts.

use crate::Tally;

/// A counter. Its name is in [`NAMES`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Event {
    Uploaded,
    Downloaded,
    SegmentDeleted,
    Unavailable,
    TimedOut,
    Throttled,
    Rejected,
    FailedAfterEffect,
    LateWrite,
    LateAfterSuccessor,
    PartialDeletion,
    CorruptRead,
    MissingRead,
    RemoteRead,
    LiveDuringOutage,
    CaughtUp,
    TopicRemoved,
    RemoteLookup,
    RemoteCommittedRead,
    RemoteDelivery,
    SnapshotDownloaded,
    Quarantined,
    Enabled,
    Disabled,
}

/// Every long run must reach the events up to this one. The others depend on the workload.
const LAST_REQUIRED: Event = Event::CaughtUp;

const NAMES: [(Event, &str); 24] = [
    (Event::Uploaded, "tiering: segment data uploaded"),
    (Event::Downloaded, "tiering: segment data downloaded"),
    (Event::SegmentDeleted, "tiering: segment data deleted"),
    (Event::Unavailable, "store: request failed in an outage"),
    (Event::TimedOut, "store: request timed out"),
    (Event::Throttled, "store: request throttled"),
    (Event::Rejected, "store: request rejected"),
    (Event::FailedAfterEffect, "store: failed write took effect"),
    (Event::LateWrite, "store: write took effect late"),
    (Event::LateAfterSuccessor, "store: write after a successor"),
    (Event::PartialDeletion, "store: partial deletion"),
    (Event::CorruptRead, "store: corrupt read"),
    (Event::MissingRead, "store: object briefly missing"),
    (Event::RemoteRead, "tiering: remote records read"),
    (Event::LiveDuringOutage, "tiering: live during an outage"),
    (Event::CaughtUp, "tiering: partition caught up"),
    (Event::TopicRemoved, "tiering: deleted topic removed"),
    (Event::RemoteLookup, "tiering: remote lookup by time"),
    (Event::RemoteCommittedRead, "tiering: remote read_committed"),
    (Event::RemoteDelivery, "tiering: remote share delivery"),
    (Event::SnapshotDownloaded, "tiering: replica restarted"),
    (Event::Quarantined, "tiering: segments quarantined"),
    (Event::Enabled, "tiering: enabled on a topic"),
    (Event::Disabled, "tiering: disabled on a topic"),
];

#[derive(Default)]
pub(super) struct Counts([u64; NAMES.len()]);

impl Counts {
    pub(super) fn add(&mut self, event: Event) {
        self.0[event as usize] += 1;
    }

    pub(super) fn of(&self, event: Event) -> u64 {
        self.0[event as usize]
    }

    pub(super) fn add_to(&self, tally: &mut Tally) {
        for (event, name) in NAMES {
            if event <= LAST_REQUIRED || self.of(event) > 0 {
                tally.add(name, self.of(event));
            }
        }
    }
}
