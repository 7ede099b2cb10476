//! Judges, reports, saves and erases what follows a segment's last valid batch (rules 7 and 8).

use std::cell::RefCell;

use ringlog_protocol::types::Offset;

use crate::log::open::Opening;
use crate::log::recovery::cut::{truncate_file, zero_after};
use crate::log::recovery::written_mark;
use crate::log::replay::batches::{ScanStop, SegmentScan};
use crate::log::segment::align_up;
use crate::log::{
    BrokenRule, CorruptionReport, CoveragePoint, Findings, Judgement, LogError, RestBounds,
    RestSearch, Unflushed, extension, segment_path,
};

/// Where the valid batches of a scanned segment end.
pub(super) struct SegmentEnd<'a> {
    pub(super) scan: &'a SegmentScan<'a>,
    pub(super) base_offset: Offset,
    /// The position at which the scan began.
    pub(super) from: u64,
    pub(super) stop: &'a ScanStop,
    pub(super) end_offset: Offset,
    /// The base offsets of the later segments' files.
    pub(super) later: &'a [Offset],
}

impl SegmentEnd<'_> {
    /// Returns whether no later segment continues this one.
    pub(super) fn ends_log(&self) -> bool {
        self.later.first() != Some(&self.end_offset)
    }
}

/// The data after the last valid batch, unless it is corruption.
#[derive(Clone, Copy, Debug)]
enum Tail {
    /// Nothing that was written.
    Empty,
    /// Parts of batches that the journal has.
    Journaled { bytes: u64 },
    /// Writes that no flush had covered.
    Torn { bytes: u64, batches: u64 },
}

impl Opening<'_> {
    /// Truncates a segment to its valid batches, and the log too if it ends there. Fails without a
    /// change if the rest is corruption.
    pub(super) async fn truncate_at(
        &mut self,
        end: &SegmentEnd<'_>,
        unflushed_bytes_max: u64,
    ) -> Result<(), LogError> {
        assert!(
            end.stop.position <= end.scan.size,
            "the batches are in the file"
        );
        let (position, end_offset) = (end.stop.position, end.end_offset);
        let unflushed = if self.directory.breaks(BrokenRule::CutsCorruption) {
            Unflushed::Unlimited
        } else {
            let waits_for_each_batch = self.options.config.waits_for_each_batch;
            Unflushed::of(unflushed_bytes_max, waits_for_each_batch)
        };
        let bounds = RestBounds {
            base_offset: end.base_offset,
            end_offset,
            written_at_most: end.scan.written_at_most,
        };
        let found = self
            .examine(end.scan, position, bounds, Some(unflushed))
            .await?;
        let tail = self.judge(end, &found, unflushed).await?;
        // First, or a crash could leave a truncation that no recovery has reported.
        self.report_tail(tail, end.end_offset);
        if let Some((batches_end, batches_end_offset)) = found.batches_end
            && batches_end - position > self.claim.restored_size(end_offset, end_offset)
        {
            self.save_truncated(
                end.scan,
                position..batches_end,
                end_offset..batches_end_offset,
            )
            .await?;
        }
        if end.ends_log() {
            // Before the torn batch is erased, or the next recovery could take them for corruption.
            self.drop_after_end(end.later, end.end_offset).await?;
        }
        self.erase(end, found.remainder.nonzero_end).await
    }

    async fn judge(
        &self,
        end: &SegmentEnd<'_>,
        found: &Findings,
        unflushed: Unflushed,
    ) -> Result<Tail, LogError> {
        let (position, end_offset, rest) = (end.stop.position, end.end_offset, &found.remainder);
        let mut judgement =
            Judgement::within(unflushed, end.scan.path, end.stop, found.flushed_end_max);
        judgement.add_rest(rest, position)?;
        let restores = |from, size| size == 0 || size <= self.claim.restored_size(end_offset, from);
        let mut is_journaled = restores(end_offset, rest.live_end - position);
        let dropped = if end.ends_log() { end.later } else { &[] };
        for &base_offset in dropped {
            let path = segment_path(&self.path, base_offset, extension::LOG);
            let file = self.open_segment(&path).await?;
            let scan = SegmentScan {
                file: &file,
                path: &path,
                size: file.size(),
                written_at_most: written_mark::read(&file, base_offset).await?,
                aborted: RefCell::default(),
                ..*end.scan
            };
            let bounds = RestBounds {
                base_offset,
                end_offset,
                written_at_most: scan.written_at_most,
            };
            let found = self.examine(&scan, 0, bounds, None).await?;
            let rest = found.remainder;
            judgement.add_rest(&rest, 0)?;
            is_journaled &= restores(base_offset, rest.live_end);
        }
        Ok(match (judgement.byte_count, judgement.batch_count) {
            (0, _) => Tail::Empty,
            (bytes, _) if is_journaled => Tail::Journaled { bytes },
            (bytes, batches) => Tail::Torn { bytes, batches },
        })
    }

    /// Examines a segment from position `from` on.
    async fn examine(
        &self,
        scan: &SegmentScan<'_>,
        from: u64,
        mut bounds: RestBounds,
        unflushed: Option<Unflushed>,
    ) -> Result<Findings, LogError> {
        if self.directory.breaks(BrokenRule::BelievesOldBatches) {
            bounds.base_offset = 0;
            bounds.end_offset = 0;
        }
        let search = RestSearch {
            size: scan.size,
            from,
            bounds,
            unflushed,
        };
        let found = search
            .run(async |at, size| scan.read(at, size).await, drop)
            .await?;
        if found.is_recycled {
            self.directory.reached(CoveragePoint::RecoveryOverRecycled);
            if found.remainder.batch_count > 0 {
                self.directory.reached(CoveragePoint::TornTailAmongOld);
            }
        }
        Ok(found)
    }

    fn report_tail(&mut self, tail: Tail, end: Offset) {
        let partition = &self.options.partition;
        match tail {
            Tail::Empty => return,
            Tail::Journaled { bytes } => logging::info!(%partition, end, bytes,
                "recovery is replacing a partly written end of the log from the journal"),
            Tail::Torn { bytes, batches } => {
                self.report.dropped_batches += batches;
                self.report.dropped_bytes += bytes;
                logging::warn!(%partition, end, batches, bytes,
                    "recovery is truncating the log after the last valid batch. This is normal for \
                     unflushed writes after a crash; if disk corruption caused it, acknowledged \
                     records are lost");
            }
        }
        let log = self.path.clone();
        self.directory
            .coverage()
            .report(|| CorruptionReport::Cut { log, end });
    }

    /// Zeroes the file from its last valid batch to `nonzero_end`, truncates it there and syncs it,
    /// which also makes the scanned batches durable.
    async fn erase(&mut self, end: &SegmentEnd<'_>, nonzero_end: u64) -> Result<(), LogError> {
        let (scan, position) = (end.scan, end.stop.position);
        // The next write to the last unit must find zeros. That unit may have bytes beyond the file
        // size, if a power loss kept a write without its size, or a recycled file's old batches.
        let may_hide_bytes = end.ends_log()
            && (scan.size < align_up(position) || scan.written_at_most.is_some())
            && !self.directory.breaks(BrokenRule::LeavesHiddenBytes);
        let zeros_end = if may_hide_bytes {
            nonzero_end.max(align_up(position))
        } else {
            nonzero_end
        };
        let (disk, file) = (self.directory.disk(), (scan.file, scan.path));
        if position == end.from && position == scan.size {
            if zeros_end > position {
                return zero_after(disk, file, position, zeros_end).await;
            }
            // A killed process may have truncated the file without syncing it.
            let synced = scan.file.sync_all().await;
            return synced.map_err(|error| LogError::flush(scan.path, error));
        }
        self.is_changed = true;
        if self.directory.breaks(BrokenRule::CutsNothing) {
            return Ok(());
        }
        truncate_file(disk, file, position, zeros_end).await
    }
}
