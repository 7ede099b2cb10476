//! The position of recovery's scan, and the limits of what it may truncate (rule 8).

use std::path::Path;

use ringlog_log_state::{AbortedTransaction, LogState};
use ringlog_protocol::types::Offset;

use crate::log::index::entries::SegmentIndex;
use crate::log::replay::batches::ScanStop;
use crate::log::replay::mixed::MixedCheck;
use crate::log::{CHECKPOINT_FILE, LogError, OpenError};

/// The scan's position, and the limits of truncation.
pub(in crate::log) struct Scan {
    pub(in crate::log) index: Option<SegmentIndex>,
    pub(in crate::log) position: u64,
    /// Batches before this position are in the state already.
    pub(in crate::log) state_from: u64,
    pub(in crate::log) recovery_point: Offset,
    pub(in crate::log) mixed: MixedCheck,
    /// 0 in kill-safe mode.
    pub(in crate::log) unflushed_bytes_max: u64,
    pub(in crate::log) gaps_end: Offset,
    pub(in crate::log) has_checkpoint: bool,
    /// The aborted transactions of the next segment to scan, before `state_from`.
    pub(in crate::log) aborted: Vec<AbortedTransaction>,
}

impl Scan {
    pub(in crate::log) fn next_segment(&mut self) {
        self.index = None;
        self.position = 0;
        self.state_from = 0;
    }

    /// Checks that nothing is truncated below the recovery point (rule 8) or the log start offset.
    /// The start only advances to durable offsets, and a truncation lowers only the recovery point.
    pub(in crate::log) fn check_recovery_point(
        &self,
        path: &Path,
        stop: &ScanStop,
        state: &LogState,
        later: &[Offset],
    ) -> Result<(), LogError> {
        let (named, reached) = if state.log_start_offset > self.recovery_point {
            ("log start offset", state.log_start_offset)
        } else {
            ("recovery point", self.recovery_point)
        };
        let end_needed = later.first().map_or(reached, |&next| next.min(reached));
        if stop.position >= self.state_from && state.log_end_offset >= end_needed {
            return Ok(());
        }
        let why = if stop.fault.is_empty() {
            "unexpected end of records"
        } else {
            &stop.fault
        };
        let fault = format!("{why} below the {named} {reached}");
        Err(LogError::corrupt(path, stop.position, fault))
    }

    /// Fails at a gap if there is no checkpoint to show whether compaction left it. The data after
    /// the gap may be most of the log, so it is not truncated. No crash leaves a log without its
    /// checkpoint.
    pub(in crate::log) fn check_gap(
        &self,
        path: &Path,
        stop: &ScanStop,
        log_end_offset: Offset,
        later: &[Offset],
    ) -> Result<(), OpenError> {
        let ends_whole = stop.fault.is_empty() && !stop.is_gap;
        let is_between = ends_whole && later.first().is_some_and(|&next| next > log_end_offset);
        if self.has_checkpoint || !(stop.is_gap || is_between) {
            return Ok(());
        }
        let fault = format!(
            "offsets are missing starting at {log_end_offset}, and {CHECKPOINT_FILE}, which \
             records whether compaction left gaps, is missing or corrupt; restore the partition \
             directory from a backup"
        );
        let error = LogError::corrupt(path, stop.position, fault);
        Err(OpenError::GapWithoutCheckpoint(error))
    }
}
