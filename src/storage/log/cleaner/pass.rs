//! One pass over a log: builds the key map, then rewrites and swaps the segments.

use std::rc::Rc;
use std::time::Duration;

use ringlog_log_state::{BatchDigest, SegmentManifest};
use ringlog_protocol::batch::Decompressor;
use ringlog_protocol::metrics::Counter;
use ringlog_protocol::types::Offset;

use super::filter::{Fault, Filter, Retained, earliest};
use super::input::{Input, Slice};
use super::job::{CleanRequest, Job};
use super::key_map::KeyMap;
use super::markers::Markers;
use super::output::{self, Cleaned, Output};
use super::plan::{self, Plan};
use super::resources::{BrokenCleaning, QueueTicket};
use super::transactions::Transactions;
use super::{swap, unchanged};
use crate::log::aborts::{aborted, aborted_files};
use crate::log::segment::Segment;
use crate::log::{Log, LogError, checkpoint};

/// The result of a pass.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct CleanReport {
    /// No key occurs twice below this offset.
    pub clean_end: Offset,
    /// Bytes of the segments that were cleaned, before and after the pass.
    pub size_before: u64,
    pub size_after: u64,
    pub removed_count: u64,
    /// The key map filled up, so another pass is due at once.
    pub is_partial: bool,
}

impl Log {
    /// Runs one pass of the cleaner if the log is due. A failure loses nothing, and swaps before it
    /// stay in effect. [`LogError::Closed`] means that the pass was cancelled.
    ///
    /// **Invariant:** the caller awaits it to its end.
    pub async fn clean(&self, request: &CleanRequest<'_>) -> Result<Option<CleanReport>, LogError> {
        let log = &self.inner;
        if log.suspends_cleaning() {
            return Ok(None);
        }
        let _running = log.cleaner.pause().await;
        match run(&Job::new(log, request)).await {
            // Retention overtook the pass.
            Err(LogError::OffsetOutOfRange { .. }) => Err(LogError::Closed),
            Err(error) => {
                log.directory.fail_if_flush(&error);
                log.record_corruption(&error);
                Err(error)
            }
            cleaned => cleaned,
        }
    }
}

async fn run(job: &Job<'_>) -> Result<Option<CleanReport>, LogError> {
    let Some(plan) = plan::plan(job).await? else {
        return Ok(None);
    };
    let mut pass = Pass { job, filter: None };
    let outcome = match pass.build_map(&plan).await {
        Ok(()) => pass.rewrite(&plan).await,
        Err(error) => Err(error),
    };
    pass.free_map().await;
    outcome
}

/// `ticket` is present if the pass has queued for memory, and includes the wait time.
fn new_filter(
    job: &Job<'_>,
    plan: &Plan,
    ticket: Option<(&QueueTicket, Duration)>,
) -> Result<Filter, LogError> {
    let (log, request) = (job.log, job.request);
    let share = (request.resources).begin_pass(job.check()?.key_map_size, ticket.map(|it| it.0));
    let waited_ms = ticket.map_or(0, |it| it.1.as_millis() as i64);
    let secrets = [(); 2].map(|()| [log.reactor.random(), log.reactor.random()]);
    let state = log.state.borrow();
    let last_batches = state.producers.iter().filter_map(|it| it.batches().last());
    let epoch_starts = state.epochs.entries().iter().map(|it| it.start_offset);
    Ok(Filter {
        map: KeyMap::new(share, secrets),
        transactions: None,
        markers: Markers::new(&state.producers),
        decompressor: Decompressor::new(),
        first_dirty: plan.first_dirty,
        map_end: plan.dirty_end,
        log_start_offset: state.log_start_offset,
        producer_ends: last_batches.map(|batch| batch.last_offset).collect(),
        epoch_starts: epoch_starts
            .filter(|it| *it > state.log_start_offset)
            .collect(),
        now: request.expiry_time(),
        new_horizon: (request.now)
            .map(|now| (now + waited_ms).saturating_add(request.config.delete_retention_ms)),
        keeps_first_values: job.breaks(BrokenCleaning::KeepsFirstValues),
    })
}

/// The result of cleaning one or more segments.
enum Outcome {
    Rewritten(Box<Cleaned>),
    Unchanged(SegmentManifest),
}

/// A segment that was read up to its first change.
struct Examined<'a> {
    input: Input<'a>,
    /// The digest of the slices before that change.
    unchanged: BatchDigest,
    /// The retained part of the changed slice. It has the delete horizon of the earlier ones.
    retained: Retained,
}

struct Pass<'a> {
    job: &'a Job<'a>,
    /// `None` while a worker thread has it.
    filter: Option<Box<Filter>>,
}

impl<'a> Pass<'a> {
    fn filter(&mut self) -> &mut Filter {
        self.filter.as_mut().expect("no slice is being processed")
    }

    async fn process<T: Send + 'static>(
        &mut self,
        input: &Input<'_>,
        slice: Slice,
        step: fn(&mut Filter, &[u8]) -> Result<T, Fault>,
    ) -> Result<T, LogError> {
        let mut filter = self.filter.take().expect("one slice at a time");
        let bytes = slice.bytes;
        let work = move || (step(&mut filter, &bytes), filter);
        let (outcome, filter) = self.job.compute(slice.is_heavy, work).await;
        filter.map.share.record_progress();
        self.filter = Some(filter);
        outcome.map_err(|(at, error)| input.corrupt(slice.position + at as u64, error))
    }

    /// Maps the keys. If other passes kept the map small, queues for memory and maps them again.
    async fn build_map(&mut self, plan: &Plan) -> Result<(), LogError> {
        let (job, began) = (self.job, self.job.log.reactor.now());
        self.filter = Some(Box::new(new_filter(job, plan, None)?));
        self.map_keys(plan).await?;
        if !self.filter().map.share.is_crowded {
            return Ok(());
        }
        self.free_map().await;
        let ticket = job.wait_for_turn().await?;
        let waited = job.log.reactor.now().since(began);
        self.filter = Some(Box::new(new_filter(job, plan, Some((&ticket, waited)))?));
        self.map_keys(plan).await
    }

    /// Freeing a large map takes milliseconds.
    async fn free_map(&mut self) {
        let filter = self.filter.take();
        self.job.compute(true, move || drop(filter)).await;
    }

    async fn map_keys(&mut self, plan: &Plan) -> Result<(), LogError> {
        let (job, first_dirty) = (self.job, plan.first_dirty);
        for segment in &plan.segments {
            let dirty = segment.base_offset.max(first_dirty)..segment.end_offset.get();
            if dirty.is_empty() || dirty.start >= self.filter().map_end {
                continue;
            }
            let mut input = Input::open(job, segment).await?;
            while let Some(slice) = input.next().await? {
                if slice.has_transactions && self.filter().transactions.is_none() {
                    let found = Transactions::scan(job, dirty.start, plan.dirty_end).await?;
                    let filter = self.filter();
                    filter.map_end = filter.map_end.min(found.decided_end.max(first_dirty));
                    filter.transactions = Some(found);
                }
                self.process(&input, slice, Filter::map_keys).await?;
                let map_end = self.filter().map_end;
                if input
                    .last_batch
                    .is_some_and(|last| last.last_offset() >= map_end)
                {
                    break;
                }
            }
        }
        Ok(())
    }

    async fn rewrite(&mut self, plan: &Plan) -> Result<Option<CleanReport>, LogError> {
        let (job, log) = (self.job, self.job.log);
        let (map_end, now) = (self.filter().map_end, self.filter().now);
        let has_keys = map_end > plan.first_dirty;
        self.filter().markers.is_complete = has_keys;
        let is_affected = |segment: &&Rc<Segment>| {
            segment.base_offset < map_end
                && (has_keys || plan::has_expired_tombstones(segment, now))
        };
        let segments: Vec<_> = plan.segments.iter().filter(is_affected).cloned().collect();
        let Some(last) = segments.last() else {
            return Ok(None);
        };
        // Recovery resumes at a byte position, so neither checkpoint may point into these files.
        for _ in 0..2 {
            if log.checkpoint.recovery_floor() < last.end_offset.get() {
                checkpoint::advance(log).await?;
            }
        }
        job.check()?;
        log.directory.format().raise().await?;
        let mut report = CleanReport {
            clean_end: map_end,
            is_partial: has_keys && map_end < plan.dirty_end,
            ..CleanReport::default()
        };
        let mut rest = &segments[..];
        while let Some(first) = rest.first() {
            let outcome = self.clean_segments(rest).await;
            if outcome.is_err() && !log.directory.is_lost() {
                output::discard(job, first.base_offset).await;
            }
            let (count, manifest, removed_count) = match outcome? {
                Outcome::Unchanged(manifest) => (1, manifest, 0),
                Outcome::Rewritten(cleaned) => {
                    let summary = (
                        cleaned.inputs.len(),
                        cleaned.manifest,
                        cleaned.removed_count,
                    );
                    swap::swap(job, *cleaned).await?;
                    summary
                }
            };
            report.size_before += rest[..count].iter().map(|it| it.size.get()).sum::<u64>();
            report.size_after += manifest.digest.size;
            report.removed_count += removed_count;
            rest = &rest[count..];
            // An interrupted pass resumes even if it has lowered the dirty ratio.
            log.cleaner.wanted_end.update(|end| end.max(plan.dirty_end));
            let metrics = log.directory.metrics();
            metrics.count(Counter::CleanerRemovedRecords, removed_count);
        }
        log.directory.metrics().count(Counter::CleanerPasses, 1);
        Ok(Some(report))
    }

    /// Keeps the first of `segments`, or cleans as many as fit into one new segment.
    async fn clean_segments(&mut self, segments: &[Rc<Segment>]) -> Result<Outcome, LogError> {
        let (job, first) = (self.job, &segments[0]);
        job.check()?;
        let (log, base_offset) = (job.log, first.base_offset);
        let snapshot = aborted_files::read_snapshot((log.directory.disk(), &log.path), base_offset);
        if let Some(producers) = snapshot.await? {
            self.filter().markers.add_snapshot(&producers);
        }
        let mut examined = None;
        if unchanged::may_stay(job, first, segments.get(1)) {
            let read = self.examine(first).await?;
            let (map_end, horizon) = (self.filter().map_end, read.retained.delete_horizon);
            if read.unchanged.size == first.size.get()
                && let Some(manifest) = unchanged::manifest_of(first, &read.input, map_end, horizon)
            {
                unchanged::keep(job, first, manifest).await?;
                return Ok(Outcome::Unchanged(manifest));
            }
            examined = Some(read);
        }
        let mut output = Output::create(job, base_offset).await?;
        for segment in segments {
            if !output.has_room_for(segment) {
                break;
            }
            output.begin_input(aborted::load(log, segment).await?.ok_or(LogError::Closed)?);
            let mut input = match examined.take() {
                Some(examined) => self.catch_up(segment, examined, &mut output).await?,
                None => Input::open(job, segment).await?,
            };
            while let Some(slice) = input.next().await? {
                let retained = self.process(&input, slice, Filter::retain).await?;
                output.append(retained).await?;
            }
            output.add_input(segment, input.last_batch);
        }
        let cleaned = output.finish(self.filter().map_end).await?;
        Ok(Outcome::Rewritten(Box::new(cleaned)))
    }

    /// Filters a segment without writing, until a slice changes.
    async fn examine<'s>(&mut self, segment: &'s Rc<Segment>) -> Result<Examined<'s>, LogError>
    where
        'a: 's,
    {
        let mut examined = Examined {
            input: Input::open(self.job, segment).await?,
            unchanged: BatchDigest::default(),
            retained: Retained::default(),
        };
        while let Some(slice) = examined.input.next().await? {
            let bytes = slice.bytes.clone();
            let retained = self.process(&examined.input, slice, Filter::retain).await?;
            let horizon = earliest(examined.retained.delete_horizon, retained.delete_horizon);
            let has_changed = retained.bytes != bytes;
            if has_changed {
                examined.retained = retained;
            }
            examined.retained.delete_horizon = horizon;
            if has_changed {
                break;
            }
            examined.unchanged = examined.input.digest;
        }
        Ok(examined)
    }

    /// Writes the examined batches, and returns the rest. The filter must see each batch only once,
    /// so the unchanged ones are read again and copied.
    async fn catch_up<'s>(
        &mut self,
        segment: &Rc<Segment>,
        examined: Examined<'s>,
        output: &mut Output<'_>,
    ) -> Result<Input<'s>, LogError> {
        let mut again = Input::open(self.job, segment).await?;
        while again.digest.size < examined.unchanged.size
            && let Some(slice) = again.next().await?
        {
            let copied = self.process(&again, slice, Filter::copy).await?;
            output.append(copied).await?;
        }
        // The same bytes give the same slices.
        if again.digest != examined.unchanged {
            return Err(again.corrupt(0, "the segment has changed between two reads"));
        }
        output.append(examined.retained).await?;
        Ok(examined.input)
    }
}
