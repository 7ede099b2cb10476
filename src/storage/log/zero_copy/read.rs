//! Serving a read from the page cache: a hit, a load, and the prefetch for the next read.

use std::ops::Range;
use std::rc::Rc;

use bytes::Bytes;
use ringlog_io::{FileSlice, IoClass};
use ringlog_protocol::batch::HEADER_SIZE;
use ringlog_protocol::types::Offset;

use super::files;
use super::scan::{ScanStart, scan};
use crate::log::log::LogInner;
use crate::log::read::continuity::Continuity;
use crate::log::read::{index_search, read_size, reader};
use crate::log::segment::Segment;
use crate::log::segment::cached::CachedSegment;
use crate::log::segment::runs::{self, BATCH_SIZE_MAX, Run};
use crate::log::{COLD_READ_SIZE, CoveragePoint, FILL_TIME_MAX, Log, ReadOutcome, ReadRequest};

/// Bytes of one partition in a response, and that are loaded ahead for the next one.
const RESPONSE_SIZE_MAX: usize = 48 << 20;

/// Loads that may pass before one reaches the requested batch.
const LOAD_COUNT_MAX: usize = 4;

/// Verified whole batches: the bytes of `slice`, then `tail`.
pub struct FileRecords {
    pub slice: FileSlice,
    /// The end of the last batch if it lies in a page that is still being written; else empty.
    pub tail: Bytes,
    /// The offset after the last batch.
    pub next_offset: Offset,
}

impl FileRecords {
    /// Size of the batches in bytes.
    pub fn size(&self) -> usize {
        self.slice.size() + self.tail.len()
    }
}

impl Log {
    /// Returns batches that are verified and resident, without waiting. Call it after
    /// [`Log::read`] has returned [`ReadOutcome::Cold`] for the request.
    ///
    /// **Invariant:** the request's bound is at most the high watermark.
    pub fn read_resident(&self, request: &ReadRequest) -> Option<FileRecords> {
        let segment = self.inner.core.borrow().segment_of(request.offset)?;
        let source = Source {
            log: Rc::clone(&self.inner),
            cached: segment.cached()?,
            segment,
        };
        source.hit(&request.at_most(RESPONSE_SIZE_MAX))
    }

    /// Loads and verifies batches of the current generation, up to the request's size. Returns
    /// `None` if they must be read with [`Log::read_cold`] instead.
    ///
    /// **Invariant:** the request's bound is at most the high watermark, and the caller holds a
    /// [`Log::cold_permit`] and awaits this to its end.
    pub async fn read_through_cache(&self, request: &ReadRequest) -> Option<FileRecords> {
        let log = &self.inner;
        if !is_cold(log, request) {
            return None;
        }
        log.directory.reached(CoveragePoint::ColdRead);
        let _read = log.directory.cold_reads().begin();
        let segment = log.core.borrow().segment_of(request.offset)?;
        let _lease = segment.lease();
        let source = Source {
            log: Rc::clone(log),
            cached: files::open(log, &segment).await?,
            segment,
        };
        source.fill(&request.at_most(RESPONSE_SIZE_MAX)).await
    }

    /// Estimates the bytes from `offset` to the end of the log; stops counting after `size_max`.
    pub fn backlog_size(&self, offset: Offset, size_max: u64) -> u64 {
        let core = self.inner.core.borrow();
        let mut size = 0;
        for segment in core.segments.values().rev() {
            let end_offset = segment.end_offset.get();
            if size > size_max || end_offset <= offset {
                break;
            }
            let unread = end_offset - offset.max(segment.base_offset);
            let share = unread as f64 / (end_offset - segment.base_offset).max(1) as f64;
            size += (segment.size.get() as f64 * share) as u64;
        }
        size
    }
}

/// Returns whether one load cannot fill the request.
fn is_large(request: &ReadRequest) -> bool {
    request.size_max > COLD_READ_SIZE
}

fn is_cold(log: &LogInner, request: &ReadRequest) -> bool {
    matches!(reader::read(log, request, 0), Ok(ReadOutcome::Cold))
}

/// An open segment of a log.
#[derive(Clone)]
struct Source {
    log: Rc<LogInner>,
    segment: Rc<Segment>,
    cached: Rc<CachedSegment>,
}

/// The result of a load.
struct Loaded {
    /// Verified batches, starting with the requested one.
    batches: Vec<Run>,
    /// Bytes before this position are in the page cache.
    cached_end: u64,
    /// The bytes from `cached_end` on.
    tail: Bytes,
}

/// Verified batches from the requested one on.
struct Found {
    run: Run,
    /// The end of its last batch, if that is not in the page cache.
    tail: Bytes,
    /// An earlier read has ended where it begins.
    is_sequential: bool,
}

impl Source {
    fn hit(&self, request: &ReadRequest) -> Option<FileRecords> {
        let run = self.cached.current_runs(&self.segment).find(request)?;
        if self.is_load_better(&run, request) || run.is_only_empty(request) {
            return None;
        }
        let slice = self.slice_or_forget(&run)?;
        self.served(&run, request, true);
        Some(FileRecords {
            slice,
            tail: Bytes::new(),
            next_offset: run.next_offset,
        })
    }

    /// Loads step by step until the request is full. Other readers of the file can run between the
    /// steps.
    async fn fill(&self, request: &ReadRequest) -> Option<FileRecords> {
        let (reactor, mut size_before) = (&self.log.reactor, 0);
        let deadline = reactor.now() + FILL_TIME_MAX;
        loop {
            let _loading = self.cached.loading.acquire(1).await;
            if !self.segment.is_dropped()
                && let Some(records) = self.hit(request)
            {
                return Some(records);
            }
            let verified = self.cached.runs().find(request);
            let first =
                verified.filter(|it| is_large(request) && self.slice_or_forget(it).is_some());
            let found = match first {
                Some(first) => self.extend(first, request).await,
                None => self.miss(request).await?,
            };
            let is_enough = !is_large(request)
                || !found.tail.is_empty()
                || found.run.size <= size_before
                || !self.is_load_better(&found.run, request);
            if is_enough || reactor.now() >= deadline {
                return self.serve(found, request);
            }
            size_before = found.run.size;
        }
    }

    /// Returns the bytes of a verified run if they are still resident; otherwise forgets the run.
    fn slice_or_forget(&self, run: &Run) -> Option<FileSlice> {
        let slice = self
            .cached
            .file
            .resident_slice(run.position..run.end_position());
        if slice.is_none() {
            self.cached.runs().forget(run);
        }
        slice
    }

    /// Forgets evicted runs in the pages of `range`. Loading the range makes those pages resident
    /// again, but verifies only some of their batches.
    fn forget_evicted(&self, offset: Offset, range: &Range<u64>) {
        let page_size = self.cached.file.page_size();
        let pages = range.start - range.start % page_size..range.end.next_multiple_of(page_size);
        let runs = self.cached.runs().overlapping(offset, &pages);
        for run in runs {
            self.slice_or_forget(&run);
        }
    }

    /// Returns whether `run` ends only because later batches are not verified, and a load would
    /// return much more. A response with `run` alone could fall short of `fetch.min.bytes`.
    fn is_load_better(&self, run: &Run, request: &ReadRequest) -> bool {
        let left = self
            .segment
            .written_position
            .get()
            .saturating_sub(run.end_position());
        let missing = (request.size_max as u64).saturating_sub(run.size);
        let step_size = request.size_max.min(COLD_READ_SIZE) as u64;
        left > 0
            && run.next_offset < request.end_bound.min(self.log.ends().written.end)
            && !self.cached.runs().starts_at(run.next_offset)
            && (missing > step_size / 2 || left <= missing)
    }

    /// Loads the first batches of a request.
    async fn miss(&self, request: &ReadRequest) -> Option<Found> {
        let known_position = self.cached.runs().position_after(request.offset);
        let start = match known_position {
            Some(position) => self.start_at(position, request.offset),
            None => self.start_from_index(request.offset).await?,
        };
        let (run, tail) = self.load_selected(start, request).await?;
        Some(Found {
            run,
            tail,
            is_sequential: known_position.is_some(),
        })
    }

    /// Loads the batches after `first`, and adds those that fit.
    async fn extend(&self, first: Run, request: &ReadRequest) -> Found {
        let rest = request.after(first.size as usize, first.next_offset);
        let start = self.start_at(first.end_position(), rest.offset);
        let next = self.load_selected(start, &rest).await;
        let (run, tail) = match next.filter(|it| it.0.size <= rest.size_max as u64) {
            Some((next, tail)) => (first.followed_by(&next), tail),
            None => (first, Bytes::new()),
        };
        Found {
            run,
            tail,
            is_sequential: true,
        }
    }

    /// Returns the batches of one load that the request takes, and their bytes that are not cached.
    async fn load_selected(&self, start: ScanStart, request: &ReadRequest) -> Option<(Run, Bytes)> {
        let loaded = self.load(start, request).await?;
        let run = runs::select(loaded.batches.iter().copied(), request)?;
        // The reader's next request starts where this response ends: make that a run's boundary.
        let batches = &loaded.batches;
        let count = batches.partition_point(|batch| batch.next_offset <= run.next_offset);
        self.remember(&batches[..count], loaded.cached_end);
        self.remember(&batches[count..], loaded.cached_end);
        let tail_size = run.end_position().saturating_sub(loaded.cached_end);
        (tail_size < run.size).then(|| (run, loaded.tail.slice(..tail_size as usize)))
    }

    fn serve(&self, found: Found, request: &ReadRequest) -> Option<FileRecords> {
        if self.segment.is_dropped() || found.run.is_only_empty(request) {
            return None;
        }
        let (run, tail) = (found.run, found.tail);
        let cached = run.position..run.end_position() - tail.len() as u64;
        let slice = self.cached.file.resident_slice(cached)?;
        self.served(&run, request, found.is_sequential);
        Some(FileRecords {
            slice,
            tail,
            next_offset: run.next_offset,
        })
    }

    fn start_at(&self, position: u64, offset: Offset) -> ScanStart {
        ScanStart {
            position,
            continuity: Continuity::at(&self.log, &self.segment, offset),
            size_min: HEADER_SIZE,
        }
    }

    async fn start_from_index(&self, offset: Offset) -> Option<ScanStart> {
        let entry = index_search::start_of(&self.log, &self.segment, offset);
        let entry = entry.await.ok()?;
        Some(ScanStart {
            position: entry.position,
            continuity: Continuity::at_index(&self.log, &self.segment, entry),
            size_min: HEADER_SIZE,
        })
    }

    /// Returns the end of the pages that no write will change any more.
    fn settled_end(&self) -> u64 {
        let written = self.segment.written_position.get();
        if self.segment.is_sealed() {
            written
        } else {
            written - written % self.cached.file.page_size()
        }
    }

    /// Loads from `start` until the requested batch is verified.
    async fn load(&self, mut start: ScanStart, request: &ReadRequest) -> Option<Loaded> {
        for _ in 0..LOAD_COUNT_MAX {
            let size = read_size::usual(request.size_max).max(start.size_min) as u64;
            let end = self
                .segment
                .written_position
                .get()
                .min(start.position + size);
            let cached_end = end.min(self.settled_end());
            let is_complete = start.position + start.size_min as u64 <= end;
            if !is_complete || start.position >= cached_end || start.size_min > BATCH_SIZE_MAX {
                return None;
            }
            start.continuity.extend_to(self.segment.end_offset.get());
            let tail = self.read_tail(cached_end, end).await?;
            let (appended, offset) = (tail.clone(), request.offset);
            let verify = move |mut bytes: Vec<u8>| {
                if start.position + bytes.len() as u64 == cached_end {
                    bytes.reserve_exact(appended.len());
                    bytes.extend_from_slice(&appended);
                }
                scan(&bytes, start, offset)
            };
            let range = start.position..cached_end;
            self.forget_evicted(offset, &range);
            let scanned = self.cached.file.load(range, verify).await.ok()?;
            if !scanned.batches.is_empty() {
                return Some(Loaded {
                    batches: scanned.batches,
                    cached_end,
                    tail,
                });
            }
            start = scanned.next?;
        }
        None
    }

    /// Reads the part of the active segment's last page that is written.
    async fn read_tail(&self, position: u64, end: u64) -> Option<Bytes> {
        if position == end {
            return Some(Bytes::new());
        }
        let (file, size) = (self.segment.open_file()?, (end - position) as usize);
        file.read_at(position, size, IoClass::Background).await.ok()
    }

    /// Records the batches that lie wholly before `cached_end` as verified.
    fn remember(&self, batches: &[Run], cached_end: u64) {
        let count = batches.partition_point(|batch| batch.end_position() <= cached_end);
        if count > 0 {
            self.cached.runs().insert(&batches[..count]);
            self.log.directory.cached_files().limit_runs();
        }
    }

    /// Records that `run` goes to a reader. For a sequential reader, starts loading the next
    /// batches so that the disk works while the client receives these.
    fn served(&self, run: &Run, request: &ReadRequest, is_sequential: bool) {
        let (position, is_sealed) = (run.end_position(), self.segment.is_sealed());
        let left = self.settled_end().saturating_sub(position);
        let is_finished = is_sealed && left == 0;
        let now = self.log.reactor.now();
        self.cached.read_at.set((!is_finished).then_some(now));
        let next = ReadRequest {
            offset: run.next_offset,
            ..*request
        };
        let is_wanted = is_sequential && self.next_load(position, &next).is_some();
        if is_wanted && !self.cached.is_prefetching.replace(true) {
            let source = self.clone();
            let prefetching = async move {
                source.prefetch(position, &next).await;
                source.cached.is_prefetching.set(false);
            };
            self.log.reactor.spawn(prefetching).detach();
        }
    }

    /// Returns the position and the part of a request at `position` that is worth loading ahead.
    fn next_load(&self, position: u64, request: &ReadRequest) -> Option<(u64, ReadRequest)> {
        let (position, rest) = if self.cached.runs().starts_at(request.offset) {
            let run = self.cached.runs().find(request)?;
            let is_short = is_large(request) && self.is_load_better(&run, request);
            let rest = request.after(run.size as usize, run.next_offset);
            is_short.then(|| (run.end_position(), rest))?
        } else {
            (position, *request)
        };
        let size_min = if self.segment.is_sealed() {
            1
        } else {
            read_size::usual(rest.size_max) as u64
        };
        let is_there = self.settled_end().saturating_sub(position) >= size_min;
        (is_there && !self.segment.is_dropped() && is_cold(&self.log, &rest))
            .then_some((position, rest))
    }

    async fn prefetch(&self, position: u64, request: &ReadRequest) {
        let (reads, mut last_start) = (self.log.directory.cold_reads(), None);
        loop {
            let _permit = reads
                .permits()
                .acquire(read_size::usual(request.size_max))
                .await;
            let _loading = self.cached.loading.acquire(1).await;
            let next = self.next_load(position, request);
            let Some((start, rest)) = next.filter(|it| Some(it.0) > last_start) else {
                return;
            };
            let (_read, _lease) = (reads.begin(), self.segment.lease());
            let Some(loaded) = self.load(self.start_at(start, rest.offset), &rest).await else {
                return;
            };
            self.remember(&loaded.batches, loaded.cached_end);
            if !is_large(request) {
                return;
            }
            last_start = Some(start);
        }
    }
}
