//! Decides whether what a mirror's source returns continues the copy.
//!
//! Copied batches carry the destination's leader epochs, so a new leader does not know the
//! source's. It fetches the last copied batch again instead, and continues only if that matches.

use std::ops::Range;
use std::time::Duration;

use ringlog_protocol::batch::{
    BatchError, BatchHeader, BatchIter, CrcCheck, NO_LEADER_EPOCH, ScanEnd,
};
use ringlog_protocol::types::{LeaderEpoch, MirrorStop, Monotonic, Offset, Timestamp};

/// A source that ends before the copy for this long has truncated. Until then, the response may
/// be from a deposed leader.
const SHORTER_TIME_MAX: Duration = Duration::from_secs(15);

/// One partition of the source's Fetch response.
#[derive(Clone, Copy)]
pub struct SourceFetch<'a> {
    pub records: &'a [u8],
    pub high_watermark: Offset,
    pub log_start_offset: Offset,
    pub diverging_end: Option<Offset>,
}

/// When a gap in a compacted topic may hide a tombstone.
#[derive(Clone, Copy)]
pub struct GapPolicy {
    /// Tombstones from before this time may have expired.
    pub expired_before: Timestamp,
    /// The operator has accepted gaps in what the source had at this time.
    pub accepted_at: Timestamp,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum CopyStep {
    FetchAgain,
    /// Append these bytes of the response, which end with this batch.
    Append(Range<usize>, BatchHeader),
    /// The source has no records before this offset. The log must end there.
    SkipTo(Offset),
    /// The source has expired records before this offset that were never copied. The log must end
    /// there, without records or open transactions.
    Restart(Offset),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum CopyFault {
    #[error(transparent)]
    Stop(#[from] MirrorStop),
    #[error("the source's log ends before the copy")]
    Shorter,
    #[error("the source has sent a corrupt batch: {0}")]
    Corrupt(BatchError),
}

/// A leader's position in the source's partition.
#[derive(Debug)]
pub struct MirrorCursor {
    end: Offset,
    /// The batch before `end`, unless it is no longer in the local log.
    last: Option<BatchHeader>,
    /// The source's leader epoch of that batch, if known.
    last_epoch: LeaderEpoch,
    is_compared: bool,
    /// There was a sign of truncation, so only a match lets the copy continue.
    is_suspect: bool,
    /// The log may have records of its own, so only an identical last batch lets the copy continue.
    needs_proof: bool,
    is_proven: bool,
    /// The next fetch only asks whether the source's log reaches `end`. One from the offset before
    /// it succeeds even if the last record is gone.
    is_probing: bool,
    shorter_since: Option<Monotonic>,
    /// The operator wants no records below this offset.
    wanted_start: Offset,
    source_start: Offset,
    source_end: Option<Offset>,
    /// The source's log start, while it is beyond `end` and the copy may continue there.
    skip_to: Option<Offset>,
    /// The first end offset at which the copy had all that the source reported.
    caught_up_end: Option<Offset>,
    /// The copy has all that the source had at this time, or began at it.
    complete_at: Timestamp,
    /// A source end that the copy has yet to reach, and when it was requested.
    goal: Option<(Offset, Timestamp)>,
}

impl MirrorCursor {
    pub fn new(
        end: Offset,
        last: Option<BatchHeader>,
        created_at: Timestamp,
        now: Timestamp,
    ) -> MirrorCursor {
        let mut cursor = MirrorCursor {
            end,
            last,
            last_epoch: NO_LEADER_EPOCH,
            is_compared: false,
            is_suspect: false,
            needs_proof: false,
            is_proven: end == 0,
            is_probing: false,
            shorter_since: None,
            wanted_start: 0,
            source_start: 0,
            source_end: None,
            skip_to: None,
            caught_up_end: None,
            complete_at: created_at,
            goal: None,
        };
        cursor.update_completeness(now);
        cursor
    }

    pub fn end(&self) -> Offset {
        self.end
    }

    pub fn last(&self) -> Option<&BatchHeader> {
        self.last.as_ref()
    }

    pub fn is_compared(&self) -> bool {
        self.is_compared
    }

    pub fn source_end(&self) -> Option<Offset> {
        self.source_end
    }

    pub fn complete_at(&self) -> Timestamp {
        self.complete_at
    }

    /// Returns the log start offset to adopt. A start beyond the copy deletes nothing.
    pub fn start_to_follow(&self) -> Option<Offset> {
        Some(self.source_start).filter(|&start| self.is_compared && start <= self.end)
    }

    /// Returns the fetch offset and the last fetched epoch.
    pub fn position(&self) -> (Offset, LeaderEpoch) {
        if self.end == 0 {
            return (self.source_start, NO_LEADER_EPOCH);
        }
        if let Some(start) = self.skip_to {
            return (start, NO_LEADER_EPOCH);
        }
        let overlaps = !self.is_compared && !self.is_probing && self.source_start < self.end;
        (self.end - Offset::from(overlaps), self.last_epoch)
    }

    /// Sets whether the log may have been written after a promotion that the metadata lacks.
    pub fn set_needs_proof(&mut self, needs_proof: bool) {
        self.needs_proof = needs_proof;
    }

    /// Makes an empty copy begin at `start`, from the next connection on.
    pub fn set_wanted_start(&mut self, start: Offset) {
        if self.end == 0 || start <= self.end {
            self.wanted_start = start;
        }
    }

    fn lacks_proof(&self) -> bool {
        self.needs_proof && !self.is_proven
    }

    /// The remedy of `stop` deletes the topic, which is safe only for a copy.
    fn unless_unconfirmed(&self, stop: MirrorStop) -> MirrorStop {
        if self.lacks_proof() {
            MirrorStop::Unconfirmed
        } else {
            stop
        }
    }

    /// The next fetch goes to another broker or connection.
    pub fn reconnected(&mut self) {
        self.is_compared = false;
        self.source_start = self.wanted_start;
        self.skip_to = None;
    }

    /// Continues at the source's log start, after [`MirrorStop::RecordsExpired`].
    pub fn skip_to_start(&mut self, start: Offset) {
        assert!(
            start > self.end && !self.lacks_proof(),
            "only a copy that the source has passed skips"
        );
        self.skip_to = Some(start);
    }

    /// Returns whether the records below `high_watermark` were once all that the source had.
    pub fn has_caught_up(&self, high_watermark: Offset) -> bool {
        self.caught_up_end.is_some_and(|it| it <= high_watermark)
    }

    fn record_catching_up(&mut self) {
        self.caught_up_end = self
            .caught_up_end
            .or(self.source_end.filter(|&it| it <= self.end));
    }

    /// The log has followed a [`CopyStep::Restart`], so it is like a new copy.
    pub fn restarted(&mut self, sent_at: Timestamp) {
        (self.last_epoch, self.complete_at) = (NO_LEADER_EPOCH, sent_at);
    }

    /// The source, which starts at `start`, has responded with OFFSET_OUT_OF_RANGE.
    pub fn out_of_range(&mut self, start: Offset, now: Monotonic) -> Result<(), CopyFault> {
        if self.end > 0 && start > self.end {
            return Err(self.unless_unconfirmed(MirrorStop::RecordsExpired).into());
        }
        if self.end > 0 && start <= self.position().0 {
            // A source that does not know the epoch responds in the same way.
            self.last_epoch = NO_LEADER_EPOCH;
            return Err(self.is_shorter(now));
        }
        if start < self.wanted_start {
            return Err(CopyFault::Shorter);
        }
        self.source_start = start;
        Ok(())
    }

    fn is_shorter(&mut self, now: Monotonic) -> CopyFault {
        (self.is_compared, self.is_suspect) = (false, true);
        if now.since(*self.shorter_since.get_or_insert(now)) >= SHORTER_TIME_MAX {
            return self.unless_unconfirmed(MirrorStop::Truncated).into();
        }
        CopyFault::Shorter
    }

    /// Judges the response to a fetch from [`MirrorCursor::position`].
    pub fn fetched(
        &mut self,
        fetch: SourceFetch<'_>,
        gaps: Option<GapPolicy>,
    ) -> Result<CopyStep, CopyFault> {
        if let Some(end) = fetch.diverging_end {
            if end < self.end {
                return Err(self.unless_unconfirmed(MirrorStop::Truncated).into());
            }
            // Either the logs differ, or compaction has erased the epoch on this broker.
            (self.is_compared, self.is_suspect) = (false, true);
            self.last_epoch = NO_LEADER_EPOCH;
            return Ok(CopyStep::FetchAgain);
        }
        if std::mem::take(&mut self.is_probing) {
            return Ok(CopyStep::FetchAgain);
        }
        let offset = self.position().0;
        let mut batches = BatchIter::new(fetch.records, CrcCheck::Skip);
        let first = batches.next().map(|it| *it.header());
        match batches.end() {
            Some(ScanEnd::Corrupt(BatchError::OldMagic(_))) => Err(MirrorStop::OldFormat)?,
            Some(ScanEnd::Corrupt(error)) => return Err(CopyFault::Corrupt(error)),
            Some(ScanEnd::Zeros) => return Err(CopyFault::Corrupt(BatchError::Length(0))),
            _ => {}
        }
        if !self.is_compared {
            // A new leader's high watermark lags, which is no sign of truncation.
            if fetch.high_watermark < self.end {
                self.is_probing = offset < self.end;
                return Err(CopyFault::Shorter);
            }
            if first.is_none() && offset < self.end {
                return Ok(CopyStep::FetchAgain);
            }
            self.compare(first.filter(|it| it.base_offset < self.end))?;
        }
        self.source_end = Some(fetch.high_watermark);
        self.source_start = self.source_start.max(fetch.log_start_offset);
        self.record_catching_up();
        if self.skip_to.is_some() {
            // The log start may lie inside a batch.
            let next = first.map(|it| it.base_offset.min(offset));
            let next = next.or((offset == fetch.high_watermark).then_some(offset));
            if let Some(next) = next.filter(|&it| it > self.end) {
                return Ok(CopyStep::Restart(next));
            }
        }
        if offset > self.end && offset == fetch.high_watermark {
            return Ok(CopyStep::SkipTo(offset));
        }
        self.continuation(fetch.records, gaps)
    }

    fn compare(&mut self, theirs: Option<BatchHeader>) -> Result<(), MirrorStop> {
        let pair = self.last.zip(theirs);
        let pair = pair.filter(|(ours, theirs)| ours.record_count > 0 && theirs.record_count > 0);
        self.is_proven |=
            pair.is_some_and(|(ours, theirs)| ours.crc == theirs.crc && is_same(&ours, &theirs));
        if self.lacks_proof() {
            return Err(MirrorStop::Unconfirmed);
        }
        if !pair.map_or(!self.is_suspect, |(ours, theirs)| is_same(&ours, &theirs)) {
            return Err(MirrorStop::Truncated);
        }
        if let Some(theirs) = theirs.filter(|it| it.record_count > 0) {
            self.last_epoch = theirs.partition_leader_epoch;
        }
        (self.is_compared, self.is_suspect, self.shorter_since) = (true, false, None);
        Ok(())
    }

    fn continuation(&self, records: &[u8], gaps: Option<GapPolicy>) -> Result<CopyStep, CopyFault> {
        let is_late =
            |it: GapPolicy| (it.accepted_at..=it.expired_before).contains(&self.complete_at);
        let refuses_gaps = self.end > 0 && gaps.is_some_and(is_late);
        let (mut range, mut last, mut next) = (0..0, None, self.end);
        for batch in BatchIter::new(records, CrcCheck::Skip) {
            range.end += batch.size_in_bytes();
            if last.is_none() && batch.next_offset() <= self.end {
                range.start = range.end;
                continue;
            }
            let has_gap = batch.base_offset > next || batch.record_count <= batch.last_offset_delta;
            if has_gap && refuses_gaps {
                return Err(MirrorStop::TombstonesExpired.into());
            }
            if last.is_none() && batch.base_offset < self.end {
                if batch.record_count > 0 {
                    return Err(MirrorStop::Truncated.into());
                }
                return Ok(CopyStep::SkipTo(batch.next_offset()));
            }
            (last, next) = (Some(*batch.header()), batch.next_offset());
        }
        Ok(last.map_or(CopyStep::FetchAgain, |last| CopyStep::Append(range, last)))
    }

    /// The log now ends with `last`, from a fetch that was sent at `sent_at`.
    pub fn appended(&mut self, last: BatchHeader, sent_at: Timestamp) {
        assert!(last.next_offset() > self.end, "the copy only grows");
        if self.end == 0 {
            self.complete_at = sent_at;
        }
        self.is_proven = true;
        (self.end, self.last) = (last.next_offset(), Some(last));
        self.skip_to.take_if(|start| *start <= self.end);
        self.record_catching_up();
        // A cleaner's empty batch may carry an earlier epoch than its offset had.
        let has_epoch = last.record_count > 0;
        self.last_epoch = if has_epoch {
            last.partition_leader_epoch
        } else {
            NO_LEADER_EPOCH
        };
    }

    /// The last reported source end held for a fetch that was sent at `sent_at`.
    pub fn confirmed(&mut self, sent_at: Timestamp) {
        let Some(end) = self.source_end.filter(|_| self.is_compared) else {
            return;
        };
        if self.goal.is_none() || end <= self.end {
            self.goal = Some((end, sent_at));
        }
        self.update_completeness(sent_at);
    }

    fn update_completeness(&mut self, now: Timestamp) {
        let reached = self.goal.take_if(|(end, _)| *end <= self.end);
        // The records that follow a batch were written after it.
        let written = self.last.map(|it| it.max_timestamp).filter(|&it| it <= now);
        let times = reached.map(|(_, at)| at).into_iter().chain(written);
        self.complete_at = times.fold(self.complete_at, Timestamp::max);
    }
}

/// Compaction on either side keeps a batch's offsets and producer, but not its checksum.
fn is_same(ours: &BatchHeader, theirs: &BatchHeader) -> bool {
    let identity = |it: &BatchHeader| (it.base_offset, it.last_offset_delta, it.producer());
    let is_rewritten = |it: &BatchHeader| {
        it.record_count <= it.last_offset_delta || it.delete_horizon_ms().is_some()
    };
    identity(ours) == identity(theirs)
        && (ours.crc == theirs.crc || is_rewritten(ours) || is_rewritten(theirs))
}

#[cfg(test)]
mod tests;
