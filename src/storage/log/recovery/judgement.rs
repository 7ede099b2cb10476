//! Decides whether the bytes after a log's last valid batch are a torn write or corruption
//! (rule 8).

use std::path::Path;

use super::remainder::Remainder;
use crate::log::LogError;
use crate::log::replay::batches::ScanStop;

/// How much a log may have written after its last completed flush.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Unflushed {
    /// A kill-safe log, in which a power loss leaves holes anywhere.
    Unlimited,
    /// A power-safe log.
    Bytes(u64),
    /// The metadata log, which flushes each batch before it writes the next.
    OneBatch,
}

impl Unflushed {
    /// Converts a checkpoint's limit, in which 0 means none.
    pub(crate) fn of(bytes_max: u64, waits_for_each_batch: bool) -> Unflushed {
        match bytes_max {
            0 => Unflushed::Unlimited,
            _ if waits_for_each_batch => Unflushed::OneBatch,
            _ => Unflushed::Bytes(bytes_max),
        }
    }
}

/// Collects what follows a log's first invalid batch, file by file.
///
/// If that batch is torn, the last completed flush ended before the batch did. A valid batch that
/// begins more than the log's limit on unflushed bytes later therefore proves corruption.
/// Distances count from the invalid batch's first byte.
pub struct Judgement<'a> {
    path: &'a Path,
    stop: &'a ScanStop,
    unflushed: Unflushed,
    /// The bytes after the log's end that are known to have been written.
    pub byte_count: u64,
    /// The valid batches among them.
    pub batch_count: u64,
    /// The latest distance at which the last flush can have ended: by the invalid batch's length
    /// field, and by the next valid batch. A flush that passed the field has left it intact.
    flushed_max: u64,
}

impl<'a> Judgement<'a> {
    /// Begins at `stop` in the file at `path`, where the invalid batch's length field points to
    /// `claimed_end`. An `unflushed_bytes_max` of 0 is no limit.
    pub fn new(
        unflushed_bytes_max: u64,
        path: &'a Path,
        stop: &'a ScanStop,
        claimed_end: u64,
    ) -> Judgement<'a> {
        Judgement::within(
            Unflushed::of(unflushed_bytes_max, false),
            path,
            stop,
            claimed_end,
        )
    }

    pub(in crate::log) fn within(
        unflushed: Unflushed,
        path: &'a Path,
        stop: &'a ScanStop,
        claimed_end: u64,
    ) -> Judgement<'a> {
        assert!(claimed_end >= stop.position, "a batch ends after its start");
        Judgement {
            path,
            stop,
            unflushed,
            byte_count: 0,
            batch_count: 0,
            flushed_max: claimed_end - stop.position,
        }
    }

    /// Adds the next file, from position `from` on. Returns [`LogError::Corrupt`] if it proves that
    /// the invalid batch was once durable.
    pub fn add_rest(&mut self, rest: &Remainder, from: u64) -> Result<(), LogError> {
        assert!(rest.live_end >= from, "the remainder starts at `from`");
        let distance = |position: u64| self.byte_count + position - from;
        let (first, last) = (
            rest.first_batch.map(distance),
            rest.last_batch.map(distance),
        );
        self.byte_count += rest.live_end - from;
        self.batch_count += rest.batch_count;
        let (Some(first), Some(last)) = (first, last) else {
            return Ok(());
        };
        assert!(first <= last, "batches are found in order");
        self.flushed_max = self.flushed_max.min(first);
        let may_be_torn = match self.unflushed {
            Unflushed::Unlimited => true,
            Unflushed::Bytes(limit) => last - self.flushed_max < limit,
            Unflushed::OneBatch => last == 0,
        };
        if may_be_torn {
            return Ok(());
        }
        let what = match self.stop.fault.as_str() {
            "" => "zeros",
            fault => fault,
        };
        let fault = format!(
            "{what}, followed by a valid batch {last} bytes later, so this is not a torn write"
        );
        Err(LogError::corrupt(self.path, self.stop.position, fault))
    }
}
