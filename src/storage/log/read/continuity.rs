//! Checks that the batches in a segment are those that were written there.
//!
//! A batch's CRC covers neither its offset nor its length, and cannot reveal missing batches: a
//! lost or misdirected write leaves intact old batches. So each batch must begin where the previous
//! one ends, and all must lie within the segment's offsets.
//!
//! A cleaned segment has gaps. There the batch after a gap counts only once the next header shows
//! that it ends in time, so that a corrupt base offset cannot make a consumer skip records.

use ringlog_log_state::SegmentManifest;
use ringlog_protocol::batch::{BatchHeader, BatchView, HEADER_SIZE};
use ringlog_protocol::types::Offset;

use crate::log::BrokenRule;
use crate::log::index::entries::IndexStart;
use crate::log::log::LogInner;
use crate::log::segment::Segment;

/// The expectations for the next batch in a forward scan of a segment.
#[derive(Clone, Copy, Debug)]
pub(in crate::log) struct Continuity {
    /// Its base offset, unless it is found through the index.
    expected: Option<Offset>,
    /// Its last offset, if it is found through the index.
    indexed_last_offset: Option<Offset>,
    /// Below this offset others may be missing (`RecoveryCheckpoint::gaps_end`).
    gaps_end: Offset,
    base_offset: Offset,
    end_offset: Offset,
    /// The end offset in the manifest, if the cleaner wrote the segment.
    cleaned_end: Option<Offset>,
    /// Offsets are missing before the last batch that was followed.
    is_after_gap: bool,
    /// [`BrokenRule::ServesUnchecked`]
    believes_all: bool,
}

impl Continuity {
    /// Starts at an index entry. The segment's first batch must begin at the segment's base offset.
    pub(in crate::log) fn at_index(
        log: &LogInner,
        segment: &Segment,
        start: IndexStart,
    ) -> Continuity {
        Continuity {
            expected: (start.position == 0).then_some(segment.base_offset),
            indexed_last_offset: start.last_offset,
            ..Continuity::at(log, segment, segment.base_offset)
        }
    }

    /// Starts at a batch whose base offset is known.
    pub(in crate::log) fn at(log: &LogInner, segment: &Segment, expected: Offset) -> Continuity {
        Continuity {
            expected: Some(expected),
            indexed_last_offset: None,
            gaps_end: log.checkpoint.gaps_end(),
            base_offset: segment.base_offset,
            end_offset: segment.end_offset.get(),
            cleaned_end: segment.manifest.get().map(|manifest| manifest.end_offset),
            is_after_gap: false,
            believes_all: log.directory.breaks(BrokenRule::ServesUnchecked),
        }
    }

    /// Updates the end offset of a segment that may have grown.
    pub(in crate::log) fn extend_to(&mut self, end_offset: Offset) {
        self.end_offset = end_offset;
    }

    /// Checks the next header and advances past it. A skipped batch needs no CRC check: if its
    /// length or last offset were corrupt, the next header would not match.
    pub(in crate::log) fn follow(&mut self, header: &BatchHeader) -> Result<(), String> {
        if self.believes_all {
            return Ok(());
        }
        let (base_offset, last_offset) = (header.base_offset, header.last_offset());
        if header.last_offset_delta < 0 {
            return Err(format!(
                "invalid last offset delta {}",
                header.last_offset_delta
            ));
        }
        if base_offset < self.base_offset || last_offset >= self.end_offset {
            return Err(format!(
                "batch offsets {base_offset} to {last_offset} are outside the segment's range of \
                 {} to {}",
                self.base_offset,
                self.end_offset - 1
            ));
        }
        if let Some(expected) = self.expected {
            let is_gap = base_offset > expected && base_offset < self.gaps_end;
            if base_offset != expected && !is_gap {
                return Err(format!(
                    "found base offset {base_offset}, expected {expected}"
                ));
            }
        }
        if let Some(indexed) = self.indexed_last_offset.take()
            && last_offset != indexed
        {
            return Err(format!(
                "the batch ends at offset {last_offset}, but the index has {indexed}"
            ));
        }
        self.is_after_gap = self.expected.is_some_and(|expected| base_offset > expected);
        self.expected = Some(last_offset + 1);
        Ok(())
    }

    fn cleaned_batches_end(&self) -> Option<Offset> {
        let batches_end = |end| SegmentManifest::batches_end(self.base_offset, end);
        self.cleaned_end.map(batches_end)
    }

    /// Returns how many bytes after the followed batch [`Continuity::check_bytes`] needs.
    pub(in crate::log) fn lookahead_size(&self) -> usize {
        let has_successor = self.expected < self.cleaned_batches_end();
        if self.is_after_gap && has_successor {
            HEADER_SIZE
        } else {
            0
        }
    }

    /// Checks that a sealed segment may end here.
    pub(in crate::log) fn end(&self) -> Result<(), String> {
        if self.believes_all {
            return Ok(());
        }
        if let Some(indexed) = self.indexed_last_offset {
            return Err(format!(
                "the indexed batch ending at offset {indexed} is missing"
            ));
        }
        let may_be_missing = match self.cleaned_end {
            Some(end) => end == self.end_offset && self.expected >= self.cleaned_batches_end(),
            None => self.end_offset <= self.gaps_end,
        };
        match self.expected {
            Some(missing) if missing < self.end_offset && !may_be_missing => {
                let last = self.end_offset - 1;
                Err(format!("offsets {missing} to {last} are missing"))
            }
            _ => Ok(()),
        }
    }

    /// Checks the bytes of a batch whose header is valid, and its lookahead.
    pub(in crate::log) fn check_bytes(&self, bytes: &[u8]) -> Result<(), String> {
        if self.believes_all {
            return Ok(());
        }
        let batch = BatchView::parse(bytes).map_err(|error| error.to_string())?;
        batch.check_crc().map_err(|error| error.to_string())?;
        match BatchHeader::parse(&bytes[batch.size_in_bytes()..]) {
            Ok(next) if next.base_offset <= batch.last_offset() => Err(format!(
                "the batch ends at offset {}, but the next one begins at {}",
                batch.last_offset(),
                next.base_offset
            )),
            _ => Ok(()),
        }
    }
}
