//! Counts how often each fault fired and each rare state was reached. A count of zero means that it
//! was not tested.

use std::collections::BTreeMap;
use std::fmt;

use ringlog_io::sim::FaultCounts;
use ringlog_storage::log::{CoveragePoint, CoveragePoints};

/// Defines an enum `Event` of named counters.
macro_rules! events {
    ($($variant:ident, $name:literal;)*) => {
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub(super) enum Event {
            $($variant,)*
        }

        impl Event {
            pub(super) const ALL: &[Event] = &[$(Event::$variant,)*];

            pub(super) fn name(self) -> &'static str {
                match self {
                    $(Event::$variant => $name,)*
                }
            }
        }
    };
}

pub(super) use events;

macro_rules! states {
    ($($(#[doc = $doc:literal])* $variant:ident, $name:literal;)*) => {
        /// Rare states that the driver and the clients observe. The log's own are
        /// [`CoveragePoint`]s.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub(super) enum State {
            $($(#[doc = $doc])* $variant,)*
        }

        impl State {
            const ALL: &[(State, &str)] = &[$((State::$variant, $name),)*];
            pub(super) const COUNT: usize = State::ALL.len();
        }
    };
}

states! {
    CleanRestart, "clean restart";
    /// Startup was interrupted while it recovered from an unclean shutdown.
    RecoveryInsideRecovery, "recovery inside recovery";
    /// Startup failed because of the disk.
    StartFailed, "start failed by the disk";
    /// A broker ended by itself because of the disk.
    EndedByDisk, "broker ended by the disk";
    /// A restart with another number of shards.
    ShardsChanged, "other number of shards";
    BrokerPaused, "broker paused";
    NetworkCut, "network cut";
    DiskFull, "disk made full";
    DiskSlow, "disk made slow";
    TopicCreated, "topic created";
    TopicAutoCreated, "topic created by use";
    TopicDeleted, "topic deleted";
    /// A topic was recreated while a client wrote to its predecessor.
    TopicRecreatedUnderLoad, "topic recreated under load";
    CreationUnknown, "creation of unknown fate";
    DeletionUnknown, "deletion of unknown fate";
    PartitionsAdded, "partitions added";
    GrowthUnknown, "growth of unknown fate";
    SettingsChanged, "settings changed";
    SettingsUnknown, "settings of unknown fate";
    ClassLeft, "class P left under load";
    ClassEntered, "class P entered under load";
    RefusedBySettings, "batch refused by new settings";
    OldIdRefused, "old topic id refused";
    DuplicateAnswered, "duplicate answered";
    DuplicateAfterRestart, "duplicate answered after restart";
    /// A batch got its first response from a later broker incarnation.
    RetryAcrossRestart, "retry across a restart";
    /// A power cut lost a sequence in kill-safe mode.
    SequenceLost, "sequence lost to a power cut";
    HalfFrame, "half frame";
    CutMidRequest, "connection cut mid-request";
    ReadAgain, "offset read again";
    AcknowledgedByAll, "acknowledged by all";
    AcknowledgedByLeader, "acknowledged by the leader";
    SentWithoutAcknowledgement, "sent without acknowledgement";
    ListedOffsets, "offsets listed";
    RecordsDeleted, "records deleted";
    RotInSealed, "bit rot in a sealed segment";
    RotInRecent, "bit rot in the newest segment";
    LostInSealed, "lost write in a sealed segment";
    LostInRecent, "lost write in the newest segment";
    MisdirectedInSealed, "misdirected write in a sealed segment";
    MisdirectedInRecent, "misdirected write in the newest segment";
    RotInTopicId, "bit rot in a topic id";
    RotInCheckpoint, "bit rot in a checkpoint";
    RotInIndex, "bit rot in an index";
    /// Bit rot in a file that is not read while others are intact.
    RotInCopy, "bit rot in a copy";
    DamageRefused, "damage found by the broker";
    DamageOffline, "partition offline by damage";
    DamageCut, "cut of a damaged log told";
    ClassicAssignment, "group: classic assignment";
    ConsumerAssignment, "group: KIP-848 assignment";
    RegexAssignment, "group: assignment by regex";
    CooperativeRevocation, "group: cooperative revocation";
    ConsumerRevocation, "group: KIP-848 revocation";
    /// A classic member stayed in its group through a migration to KIP-848.
    GroupUpgraded, "group: upgraded online";
    GroupDowngraded, "group: downgraded online";
    StaticMemberReturned, "group: static member returned";
    MemberLeft, "group: member left";
    MemberStalled, "group: member stalled";
    MemberCrashed, "group: member crashed";
    MemberFenced, "group: member fenced";
    OwnerChecked, "group: partition owner checked";
    CommitAcknowledged, "group: commit acknowledged";
    CommitUnknown, "group: commit of unknown fate";
    CommitChecked, "group: acknowledged commit checked";
    FencedCommitRejected, "group: fenced commit rejected";
    OffsetDeleted, "group: offset deleted";
    GroupDeleted, "group: deleted";
    CoordinatorLoading, "group: coordinator loading";
    GroupStable, "group: stable after faults";
    OffsetsCompacted, "group: offsets partition compacted";
    ValueRemoved, "value removed by compaction";
    TombstoneRemoved, "tombstone removed by compaction";
    CrashDuringCleaning, "crash while compaction writes";
    CrashDuringSwap, "crash while compaction swaps";
}

/// These need a recycled file, which only earlier releases leave.
const OF_RECYCLING: [CoveragePoint; 4] = [
    CoveragePoint::SegmentRecycled,
    CoveragePoint::WrittenMarkMoved,
    CoveragePoint::RecoveryOverRecycled,
    CoveragePoint::TornTailAmongOld,
];

/// Counts by name, in the order of the report.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    counts: BTreeMap<&'static str, u64>,
}

impl Tally {
    /// Every name, at zero.
    pub fn new() -> Tally {
        let mut tally = Tally::default();
        tally.add_faults(&FaultCounts::default());
        tally.add_coverage(&CoveragePoints::default());
        tally.add_states(&[0; State::COUNT]);
        tally
    }

    /// Adds how often each state was reached.
    pub(super) fn add_states(&mut self, counts: &[u64; State::COUNT]) {
        for ((_, name), count) in State::ALL.iter().zip(counts) {
            self.add(name, *count);
        }
    }

    pub(super) fn add_coverage(&mut self, coverage: &CoveragePoints) {
        let counted = CoveragePoint::ALL.iter();
        for &point in counted.filter(|point| !OF_RECYCLING.contains(point)) {
            self.add(point.name(), coverage.count(point));
        }
        for (name, count) in coverage.path_counts() {
            self.add(name, count);
        }
    }

    pub(super) fn add_faults(&mut self, counts: &FaultCounts) {
        self.add_disk_faults(counts);
        let faults = [
            ("read error", counts.read_errors),
            ("no space", counts.no_space),
            ("stuck operation", counts.stuck_operations),
            (
                "directory sync that flushes no data",
                counts.bare_directory_syncs,
            ),
            ("connection reset before its answer", counts.answers_reset),
            ("connection half open", counts.half_open_connections),
            ("packet delayed", counts.delayed_packets),
            ("wall clock drift", counts.wall_clock_drifts),
            ("connection reset", counts.connection_resets),
            ("connection refused", counts.connections_refused),
            ("delivery held back", counts.held_deliveries),
            ("wall clock jump", counts.wall_clock_jumps),
        ];
        for (name, count) in faults {
            self.add(name, count);
        }
    }

    /// Adds the counts of process terminations, and of write and flush faults.
    pub fn add_disk_faults(&mut self, counts: &FaultCounts) {
        let faults = [
            ("kill", counts.kills),
            ("power cut", counts.power_cuts),
            ("late write after a kill", counts.late_writes),
            ("torn write", counts.torn_writes),
            ("unit lost", counts.lost_units),
            ("size or extents lost", counts.lost_inodes),
            ("name lost", counts.lost_names),
            ("write error", counts.write_errors),
            ("flush error", counts.flush_errors),
            ("name error", counts.name_errors),
            ("slow operation", counts.slow_operations),
        ];
        for (name, count) in faults {
            self.add(name, count);
        }
    }

    /// Adds what another run has counted.
    pub fn merge(&mut self, other: &Tally) {
        for (name, count) in &other.counts {
            self.add(name, *count);
        }
    }

    pub fn iter(&self) -> impl Iterator<Item = (&'static str, u64)> {
        self.counts.iter().map(|(name, count)| (*name, *count))
    }

    /// Returns the names whose count is zero.
    pub fn missing(&self) -> Vec<&'static str> {
        let missing = self.iter().filter(|(_, count)| *count == 0);
        missing.map(|(name, _)| name).collect()
    }

    /// Adds to one count, which may be new.
    pub fn add(&mut self, name: &'static str, count: u64) {
        *self.counts.entry(name).or_default() += count;
    }
}

/// A line each: `count name`.
impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.iter()
            .try_for_each(|(name, count)| writeln!(f, "{count:>12} {name}"))
    }
}
