//! Decides which of the batches after a log's end are the log's own, and which may be part of a
//! record's value (rule 8). It does no I/O.
//!
//! Two kinds of valid batch are no proof of corruption by themselves:
//!
//! - **Within the invalid batch,** as its length says. They are values if the batch is torn, and
//!   real if the length is corrupt. The length is corrupt if the batch's CRC fits at an earlier
//!   header, or if an unbroken run of the next offsets is longer than any torn write.
//! - **Beyond a write mark's end,** after an old batch. They are values of old batches, unless one
//!   of them contains the mark, which is then a value itself.
//!
//! # Non-obvious
//! - A batch anywhere else counts even if it is a value. A torn write leaves no bytes beyond the
//!   limit, so a value there proves corruption as well as a batch does.
//! - Whether or not a batch counts, recovery saves it before it truncates.

use ringlog_protocol::batch::{BatchHeader, CRC_START, HEADER_SIZE};
use ringlog_protocol::types::Offset;

use super::judgement::Unflushed;
use super::remainder::{Remainder, RestBounds};
use super::rest_search::RestSearch;
use super::written_mark::mark_position;

/// This many bytes of old batches confirm a write mark, because they cannot be one value. The rest
/// of a large recycled file is then not read.
const OLD_SIZE_CONFIRMING: u64 = 16 << 20;

/// The result of a search after a segment's last valid batch.
pub(crate) struct Findings {
    /// Has only the batches that count.
    pub(crate) remainder: Remainder,
    /// The latest position that a flush can have reached, if the first invalid batch is torn.
    pub(crate) flushed_end_max: u64,
    /// The position and the offset after all valid batches, whether or not they count.
    pub(crate) batches_end: Option<(u64, Offset)>,
    /// The file has a write mark that may be real.
    pub(crate) is_recycled: bool,
}

/// Batches in the order of their positions.
#[derive(Clone, Copy, Default)]
struct Batches {
    count: u64,
    first: Option<u64>,
    last: Option<u64>,
    end: u64,
    end_offset: Offset,
}

impl Batches {
    fn of(position: u64, header: &BatchHeader) -> Batches {
        Batches {
            count: 1,
            first: Some(position),
            last: Some(position),
            end: position + header.size_in_bytes() as u64,
            end_offset: header.next_offset(),
        }
    }

    fn then(self, later: Batches) -> Batches {
        Batches {
            count: self.count + later.count,
            first: self.first.or(later.first),
            last: later.last.or(self.last),
            end: self.end.max(later.end),
            end_offset: self.end_offset.max(later.end_offset),
        }
    }
}

/// The first invalid batch, if its header is one that the log could have written.
struct InvalidBatch {
    header: BatchHeader,
    start: u64,
    claimed_end: u64,
    /// The CRC of its bytes before `crc_end`.
    crc: u32,
    crc_end: u64,
    /// The latest unbroken run that begins within it, and at its next offset.
    run: Option<Batches>,
    /// Where it ends if its length is corrupt.
    real_end: Option<u64>,
    /// The header of the next offset is where its length says.
    has_successor: bool,
    inside: Batches,
}

impl InvalidBatch {
    fn contains(&self, position: u64) -> bool {
        (self.start + 1..self.claimed_end).contains(&position)
    }

    fn extend_run(&mut self, position: u64, header: &BatchHeader, unflushed: Unflushed) {
        let batch = Batches::of(position, header);
        self.run = match self.run {
            Some(run) if (run.end, run.end_offset) == (position, header.base_offset) => {
                Some(run.then(batch))
            }
            _ => (self.contains(position) && header.base_offset == self.header.next_offset())
                .then_some(batch),
        };
        if let Some(first) = self.run.and_then(|it| it.first)
            && matches!(unflushed, Unflushed::Bytes(limit) if position - first >= limit)
        {
            self.real_end.get_or_insert(first);
        }
    }

    /// Returns where the batch ends if its length is corrupt. The data ends at `nonzero_end`.
    fn corrected_end(&self, unflushed: Unflushed, nonzero_end: u64) -> Option<u64> {
        // The metadata log has no limit in bytes for a run to exceed.
        let whole_run = self
            .run
            .filter(|it| unflushed == Unflushed::OneBatch && it.end >= nonzero_end);
        let end = self.real_end.or(whole_run.and_then(|it| it.first));
        end.filter(|_| !self.has_successor)
    }
}

/// Collects the finds of one [`RestSearch`].
pub(super) struct Suspects {
    from: u64,
    bounds: RestBounds,
    unflushed: Option<Unflushed>,
    /// The position of the write mark, until it turns out to be a value.
    mark_position: Option<u64>,
    invalid: Option<InvalidBatch>,
    /// Bytes of old batches that follow the invalid one.
    old_size: u64,
    counted: Batches,
    beyond_mark: Batches,
}

impl Suspects {
    pub(super) fn new(search: &RestSearch) -> Suspects {
        Suspects {
            from: search.from,
            bounds: search.bounds,
            unflushed: search.unflushed,
            mark_position: search
                .bounds
                .written_at_most
                .and(mark_position(search.size)),
            invalid: None,
            old_size: 0,
            counted: Batches::default(),
            beyond_mark: Batches::default(),
        }
    }

    /// Takes the header at the search's start, if there is a plausible one.
    pub(super) fn begin_with(&mut self, header: Option<BatchHeader>) {
        let header = header.filter(|it| self.unflushed.is_some() && !self.is_old(it));
        self.invalid = header.map(|header| InvalidBatch {
            header,
            start: self.from,
            claimed_end: self.from + header.size_in_bytes() as u64,
            crc: 0,
            crc_end: self.from + CRC_START as u64,
            run: None,
            real_end: None,
            has_successor: false,
            inside: Batches::default(),
        });
    }

    /// Takes the file's bytes from position `at` on. They may repeat earlier ones.
    pub(super) fn add_bytes(&mut self, at: u64, bytes: &[u8]) {
        let Some(invalid) = &mut self.invalid else {
            return;
        };
        let end = invalid.claimed_end.min(at + bytes.len() as u64);
        if end > invalid.crc_end {
            let new = &bytes[(invalid.crc_end - at) as usize..(end - at) as usize];
            (invalid.crc, invalid.crc_end) = (crc32c::crc32c_append(invalid.crc, new), end);
        }
    }

    /// Takes a plausible header that is not within a valid batch, after all bytes before it.
    pub(super) fn add_header(&mut self, position: u64, header: &BatchHeader) {
        let Some(invalid) = &mut self.invalid else {
            return;
        };
        if position == invalid.claimed_end {
            invalid.has_successor = header.base_offset == invalid.header.next_offset();
        } else if position >= invalid.start + HEADER_SIZE as u64
            && position == invalid.crc_end
            && invalid.crc == invalid.header.crc
        {
            invalid.real_end.get_or_insert(position);
        }
    }

    /// Takes a header whose batch may be valid.
    pub(super) fn add_unchecked(&mut self, position: u64, header: &BatchHeader) {
        if !self.is_old(header) {
            self.add(position, header);
        }
    }

    pub(super) fn add_valid(&mut self, position: u64, header: &BatchHeader) {
        let extent = position..position + header.size_in_bytes() as u64;
        if self.is_old(header) {
            if !self
                .invalid
                .as_ref()
                .is_some_and(|it| it.contains(position))
            {
                self.old_size += extent.end - extent.start;
            }
            return;
        }
        if let Some((invalid, unflushed)) = self.invalid.as_mut().zip(self.unflushed) {
            invalid.extend_run(position, header, unflushed);
        }
        self.add(position, header);
        self.mark_position = self.mark_position.filter(|it| !extent.contains(it));
    }

    fn add(&mut self, position: u64, header: &BatchHeader) {
        let is_beyond_mark = self.old_size > 0 && self.is_beyond_mark(position);
        let batches = match &mut self.invalid {
            Some(invalid) if invalid.contains(position) => &mut invalid.inside,
            _ if is_beyond_mark => &mut self.beyond_mark,
            _ => &mut self.counted,
        };
        *batches = batches.then(Batches::of(position, header));
    }

    /// Returns whether the file is recycled, and has only old batches from `position` on.
    pub(super) fn is_only_old_from(&self, position: u64) -> bool {
        self.old_size >= OLD_SIZE_CONFIRMING && self.is_beyond_mark(position)
    }

    fn is_beyond_mark(&self, position: u64) -> bool {
        (self.bounds.written_at_most).is_some_and(|end| position >= end)
    }

    fn is_old(&self, header: &BatchHeader) -> bool {
        header.base_offset < self.bounds.end_offset
    }

    /// `walked` is the result of the search's walk, which counts every batch.
    pub(super) fn finish(self, walked: &Remainder) -> Findings {
        let (mut counted, mut all) = (self.counted, self.counted.then(self.beyond_mark));
        let (mut nonzero_end, mut live_end) = (walked.nonzero_end, self.from);
        match self.mark_position {
            // The next recovery needs the mark until the old batches are gone.
            Some(position) => nonzero_end = nonzero_end.min(position).max(self.from),
            None => (counted, live_end) = (all, nonzero_end),
        }
        // A flush that has passed the header has left it plausible.
        let mut flushed_end_max = self.from + HEADER_SIZE as u64;
        if let Some((invalid, unflushed)) = self.invalid.zip(self.unflushed) {
            all = invalid.inside.then(all);
            flushed_end_max = invalid.claimed_end;
            if let Some(end) = invalid.corrected_end(unflushed, walked.nonzero_end) {
                (counted, flushed_end_max) = (invalid.inside.then(counted), end);
            }
            live_end = live_end.max(flushed_end_max.min(nonzero_end));
        }
        Findings {
            remainder: Remainder {
                nonzero_end,
                live_end: live_end.max(counted.end),
                batch_count: counted.count,
                first_batch: counted.first,
                last_batch: counted.last,
                old_batch_count: walked.old_batch_count,
            },
            flushed_end_max,
            batches_end: (all.count > 0).then_some((all.end, all.end_offset)),
            is_recycled: self.mark_position.is_some(),
        }
    }
}
