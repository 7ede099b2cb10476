//! Flags that disable a durability rule, to prove that its tests can fail.

/// A rule that a log directory breaks. Only tests and the simulator set one, through
/// [`DirectoryOptions`](super::DirectoryOptions); no setting or command can. The numbers are those
/// of `docs/durability-rules.md`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum BrokenRule {
    /// 1: records that are only in memory are reported as written.
    AcknowledgesUnwritten,
    /// 1: a flush counts for writes that completed after it was submitted.
    FlushCountsLaterWrites,
    /// 2: a write begins while another one that covers the same unit is in flight.
    OverlapsWrites,
    /// 3: a slow write is abandoned and counted as complete.
    AbandonsSlowWrites,
    /// 4: segments are written without a lock, and recovery waits for none.
    LocksNothing,
    /// 5: a flush of the device counts for blocks that are not mapped on the medium.
    FlushesTheDeviceOnly,
    /// 6: writes into the blocks ahead of a log count without a sync of its file, as with
    /// [`BrokenRule::FlushesTheDeviceOnly`].
    CountsUnsyncedZeros,
    /// 7: the bytes after the log end are not erased.
    CutsNothing,
    /// 7: the bytes of the log's last unit after the file's size are not erased.
    LeavesHiddenBytes,
    /// 7: a deleted segment's file is freed while it is being read.
    RecyclesWhileRead,
    /// 7: recovery accepts the old batches of a recycled file as new ones.
    BelievesOldBatches,
    /// 7: a new segment is written over old batches.
    PassesTheMark,
    /// 8: a log has more unflushed bytes than recovery assumes.
    IgnoresUnflushedLimit,
    /// 8: recovery truncates at every invalid batch.
    CutsCorruption,
    /// 9: the recovery point passes what is not durable.
    CheckpointsAhead,
    /// 9: segments are deleted before the new log start offset is durable.
    DropsAheadOfTheStart,
    /// 9: startup forgets the first of the segments that it does not scan.
    ForgetsOldSegments,
    /// 10: a failed flush is retried, and its success is trusted.
    RetriesFailedFlush,
    /// Decision 19: what is read from disk is served as it is.
    ServesUnchecked,
}

impl BrokenRule {
    /// All of them.
    pub const ALL: [BrokenRule; 19] = [
        BrokenRule::AcknowledgesUnwritten,
        BrokenRule::FlushCountsLaterWrites,
        BrokenRule::OverlapsWrites,
        BrokenRule::AbandonsSlowWrites,
        BrokenRule::LocksNothing,
        BrokenRule::FlushesTheDeviceOnly,
        BrokenRule::CountsUnsyncedZeros,
        BrokenRule::CutsNothing,
        BrokenRule::LeavesHiddenBytes,
        BrokenRule::RecyclesWhileRead,
        BrokenRule::BelievesOldBatches,
        BrokenRule::PassesTheMark,
        BrokenRule::IgnoresUnflushedLimit,
        BrokenRule::CutsCorruption,
        BrokenRule::CheckpointsAhead,
        BrokenRule::DropsAheadOfTheStart,
        BrokenRule::ForgetsOldSegments,
        BrokenRule::RetriesFailedFlush,
        BrokenRule::ServesUnchecked,
    ];
}
