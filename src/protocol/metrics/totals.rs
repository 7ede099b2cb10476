//! The running totals that show what a shard was doing during a slow request.

use super::shard_metrics::ShardMetrics;

/// Work that a shard does besides serving requests.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum BackgroundWork {
    Compaction,
    Deletion,
    Preallocation,
    Recovery,
    Replication,
    SegmentRoll,
    Verification,
}

impl BackgroundWork {
    /// In the order of the variants.
    pub const NAMES: [&str; 7] = [
        "compaction",
        "deletion",
        "preallocation",
        "recovery",
        "replication",
        "segment_roll",
        "verification",
    ];
}

/// How often one kind of work has begun and ended. Both counts wrap.
#[derive(Clone, Copy, Default, Debug)]
pub struct WorkCount {
    pub begun: u32,
    pub ended: u32,
}

/// Counts background work as running until it is dropped.
pub struct RunningWork {
    pub(super) metrics: ShardMetrics,
    pub(super) work: BackgroundWork,
}

impl Drop for RunningWork {
    fn drop(&mut self) {
        self.metrics.end_work(self.work);
    }
}

/// Sums since the shard started. Unlike a snapshot, they cost only a few loads.
#[derive(Clone, Copy, Default, Debug)]
pub struct Totals {
    pub requests: u64,
    pub received_bytes: u64,
    pub sent_bytes: u64,
    pub written_bytes: u64,
    pub admission_waits: u64,
    /// Completed flushes.
    pub flushes: u64,
    pub flush_ns: u64,
    pub stall_ns: u64,
    /// By [`BackgroundWork`].
    pub work: [WorkCount; BackgroundWork::NAMES.len()],
}
