//! A log's handle and its internal state.

use std::cell::{Cell, RefCell, RefMut};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use ringlog_base::types::{
    Monotonic, Offset, Timestamp, TopicId, TopicIdPartition, TopicPartition, prefetch,
};
use ringlog_formats::log_state::{LogState, ProducerReset};
use ringlog_runtime::io::{Notify, Permit, Reactor, Semaphore};

use super::aborts::aborted::TransactionState;
use super::cleaner::CleanerState;
use super::read::ahead::ReadAhead;
use super::read::history::History;
use super::read::reader::{self, Turn};
use super::recovery::checkpoint::CheckpointFile;
use super::recovery::open_error::OpenError;
use super::recovery::truncated::TruncatedFiles;
use super::replica::replication::ReplicationState;
use super::schedule::{Ends, Safety, Slot, WriteState};
use super::segment::Segment;
use super::write::readers::Readers;
use super::write::tail::Tail;
use super::{
    AppendPlan, BatchToAppend, BorrowedBatch, BrokenRule, DirectMode, LogConfig, LogDirectory,
    LogError, LogProgress, OnProgress, ReadBatches, ReadOutcome, ReadRequest, TimestampOffset,
    VerifyPace,
};

/// What a log is opened with.
pub struct OpenLog {
    pub partition: TopicPartition,
    pub topic_id: TopicId,
    pub config: LogConfig,
    pub on_progress: OnProgress,
}

impl OpenLog {
    pub(super) fn key(&self) -> TopicIdPartition {
        TopicIdPartition {
            topic_id: self.topic_id,
            partition: self.partition.partition,
        }
    }
}

/// What recovery found.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct RecoveryReport {
    /// The log did not exist, and was created.
    pub created: bool,
    /// Bytes read to find the end.
    pub scanned_bytes: u64,
    /// There were segments but no valid checkpoint, so the scan began with the first segment.
    pub lost_checkpoint: bool,
    /// One of the two checkpoint slots is unreadable, and it may have been the newer one.
    pub has_spoilt_slot: bool,
    /// A range of offsets that the checkpoint has, but no segment. The log now starts after it.
    pub missing: Option<(Offset, Offset)>,
    /// The whole batches, and the bytes, that recovery discarded after the log end.
    pub dropped_batches: u64,
    pub dropped_bytes: u64,
}

/// A partition's log. A handle: clones are the same log.
#[derive(Clone)]
pub struct Log {
    pub(super) inner: Rc<LogInner>,
}

/// State that must survive a move to another shard also belongs in `DetachedLog`.
pub(super) struct LogInner {
    pub(super) reactor: Reactor,
    pub(super) directory: LogDirectory,
    pub(super) partition: TopicPartition,
    pub(super) topic_id: TopicId,
    /// `<log directory>/<topic>-<n>`.
    pub(super) path: PathBuf,
    pub(super) is_future: bool,
    pub(super) config: RefCell<LogConfig>,
    pub(super) state: RefCell<LogState>,
    pub(super) core: RefCell<Core>,
    pub(super) on_progress: OnProgress,
    /// Notified whenever `on_progress` is called.
    pub(super) progressed: Notify,
    /// Where the directory's scheduler keeps how far the log is written.
    pub(super) slot: Slot,
    /// The number of the journal's last generation that has this log, and the log's index in it.
    pub(super) membership: Cell<Option<(u64, usize)>>,
    pub(super) flush_timer_armed: Cell<bool>,
    pub(super) is_closed: Cell<bool>,
    /// See [`Log::begin_leaving`].
    pub(super) is_leaving: Cell<bool>,
    /// Nothing may be appended during a truncation.
    pub(super) is_truncating: Cell<bool>,
    /// See [`Log::generation`].
    pub(super) generation: Cell<u64>,
    /// Serialises opening, renaming and removing of names within the log's directory.
    pub(super) names: Semaphore,
    /// Rolls and seals run one after the other.
    pub(super) sealing: Semaphore,
    pub(super) checkpoint: CheckpointFile,
    /// A moving average of the bytes in a write.
    pub(super) mean_write_size: Cell<u64>,
    pub(super) readers: RefCell<Readers>,
    pub(super) read_ahead: RefCell<Vec<ReadAhead>>,
    pub(super) history: RefCell<History>,
    pub(super) cleaner: CleanerState,
    pub(super) replication: ReplicationState,
    pub(super) transactions: TransactionState,
    pub(super) truncated: RefCell<TruncatedFiles>,
}

/// A log's batches, in memory and on disk.
#[derive(Default)]
pub(super) struct Core {
    /// By base offset; the last one is active. Never empty.
    pub(super) segments: BTreeMap<Offset, Rc<Segment>>,
    pub(super) tail: Tail,
    /// The submitted bytes of the last unit, if it is only partly filled.
    pub(super) partial_unit: Vec<u8>,
    /// Segments with writes that no flush covers yet.
    pub(super) unflushed: Vec<Rc<Segment>>,
}

impl Core {
    pub(super) fn active(&self) -> &Rc<Segment> {
        let (_, active) = self.segments.last_key_value().expect("a log has a segment");
        active
    }

    /// The segment that holds `offset`, an offset of the log.
    pub(super) fn segment_of(&self, offset: Offset) -> Option<Rc<Segment>> {
        let (_, segment) = self.segments.range(..=offset).next_back()?;
        Some(Rc::clone(segment))
    }
}

impl Drop for LogInner {
    fn drop(&mut self) {
        let core = self.core.get_mut();
        let ends = self.directory.schedule(|it| it.remove(self.slot)).ends();
        let unwritten = ends.appended.bytes - ends.written.bytes;
        // A deletion does not bring its segments into their final form.
        for segment in core.segments.values() {
            self.directory.keep_ahead(segment, 0);
        }
        self.directory.space().settle(unwritten);
        self.directory.tail_budget().remove_unwritten(unwritten);
        if core.tail.written_count() > 0 {
            self.directory.tail_budget().log_dropped();
        }
    }
}

/// Returns what an `acks=all` record survives with these settings.
fn promise(config: &LogConfig) -> Safety {
    match config.flush_before_ack || config.flush_messages == 1 {
        true => Safety::PowerLoss,
        false => Safety::Kill,
    }
}

impl LogInner {
    /// Creates a log from the state that was found on disk.
    pub(super) fn new(
        directory: &LogDirectory,
        options: OpenLog,
        path: PathBuf,
        (state, core): (LogState, Core),
        checkpoint: CheckpointFile,
        moved: Option<(WriteState, ReplicationState)>,
    ) -> Rc<LogInner> {
        let name = path.as_os_str().as_encoded_bytes();
        let is_future = name.ends_with(super::replica::future::FUTURE_SUFFIX.as_bytes());
        let (writes, replication) = moved.unwrap_or_else(|| {
            let writes = WriteState::new(state.log_end_offset, promise(&options.config));
            (writes, ReplicationState::default())
        });
        Rc::new_cyclic(|log| LogInner {
            is_future,
            reactor: directory.reactor().clone(),
            directory: directory.clone(),
            partition: options.partition,
            topic_id: options.topic_id,
            path,
            config: RefCell::new(options.config),
            state: RefCell::new(state),
            core: RefCell::new(core),
            on_progress: options.on_progress,
            progressed: Notify::new(),
            slot: directory.schedule(|it| it.insert(log.clone(), writes)),
            membership: Cell::new(None),
            flush_timer_armed: Cell::new(false),
            is_closed: Cell::new(false),
            is_leaving: Cell::new(false),
            is_truncating: Cell::new(false),
            // From the clock, so that a log that is opened again does not repeat a generation.
            generation: Cell::new(directory.reactor().now().0),
            names: Semaphore::new(1),
            sealing: Semaphore::new(1),
            checkpoint,
            mean_write_size: Cell::new(0),
            readers: RefCell::default(),
            read_ahead: RefCell::default(),
            history: RefCell::default(),
            cleaner: CleanerState::default(),
            replication,
            transactions: TransactionState::default(),
            truncated: RefCell::default(),
        })
    }

    /// Returns whether this is the copy of a log that is moving here.
    pub(super) fn is_future(&self) -> bool {
        self.is_future
    }

    /// Returns what identifies the log in a journal.
    pub(super) fn key(&self) -> TopicIdPartition {
        TopicIdPartition {
            topic_id: self.topic_id,
            partition: self.partition.partition,
        }
    }

    /// Returns whether the log is power-safe.
    pub(super) fn flushes_before_ack(&self) -> bool {
        promise(&self.config.borrow()) == Safety::PowerLoss
    }

    pub(super) fn progress(&self) -> LogProgress {
        let ends = self.ends();
        let written_end = match self.directory.breaks(BrokenRule::AcknowledgesUnwritten) {
            true => ends.appended.end,
            false => ends.kill_safe.end,
        };
        LogProgress {
            written_end,
            durable_end: ends.power_safe.end,
            failed: self.directory.failure(),
        }
    }

    /// Reports the log's progress to the shard. None of the log's state may be borrowed.
    pub(super) fn tell_progress(&self) {
        self.progressed.notify_all();
        (self.on_progress)(self.progress());
    }

    /// Returns an error if the log is closed, or its directory has failed or is full.
    pub(super) fn check_open(&self) -> Result<(), LogError> {
        if self.is_closed.get() {
            return Err(LogError::Closed);
        }
        self.directory.check_works()
    }

    /// Returns an error if the log cannot be read. A directory that is only full stays readable.
    pub(super) fn check_readable(&self) -> Result<(), LogError> {
        match self.check_open() {
            Err(LogError::Full { .. }) => Ok(()),
            open => open,
        }
    }

    /// Waits until `condition` holds. Returns an error if the directory fails first.
    pub(super) async fn wait_until(
        &self,
        condition: impl Fn(Ends) -> bool,
    ) -> Result<(), LogError> {
        loop {
            let progressed = self.progressed.notified();
            if condition(self.ends()) {
                return Ok(());
            }
            if let Some(failure) = self.directory.failure() {
                return Err(failure);
            }
            progressed.await;
        }
    }

    /// Adds a batch to the active segment, whose size and offset limits must allow it.
    pub(super) fn push(self: &Rc<LogInner>, batch: &BorrowedBatch<'_>) {
        assert!(
            batch.last_offset >= batch.base_offset,
            "a batch has records"
        );
        let mut core = self.core.borrow_mut();
        let active = Rc::clone(core.active());
        let (position, size) = (active.size.get(), batch.size() as u64);
        let index = active.loaded_index().expect("the active index is loaded");
        index.borrow_mut().add_batch(
            batch.last_offset,
            batch.max_timestamp,
            position,
            size,
            self.config.borrow().index_interval_bytes,
        );
        active.size.set(position + size);
        active.end_offset.set(batch.last_offset + 1);
        if core.tail.is_predicted(batch.size())
            && let Some(positions) = self.directory.positions().filter(|_| !self.is_future)
        {
            positions.appended(self.key(), batch.body, position + size);
        }
        (core.tail).push(batch, active, position, self.ends().appended.bytes);
        drop(core);
        super::write::writer::appended(self, size, batch.base_offset..batch.last_offset + 1);
        self.directory.space().charge(size);
        self.directory.tail_budget().add_unwritten(size);
        self.directory.checkpoints().resume();
    }

    /// Flushes everything that is appended now and waits for it.
    pub(super) async fn flush_all(self: &Rc<LogInner>) -> Result<(), LogError> {
        self.flush_to(self.ends().appended.bytes).await
    }
}

impl Log {
    /// Opens a log. Creates it if it does not exist, and recovers it unless it was stopped cleanly.
    ///
    /// Returns [`LogError::Corrupt`], and changes nothing, if a torn write cannot explain the
    /// files.
    pub async fn open(
        directory: &LogDirectory,
        options: OpenLog,
    ) -> Result<(Log, RecoveryReport), LogError> {
        let opened = Log::open_with_cause(directory, options, None).await;
        opened.map_err(|failure| failure.error().clone())
    }

    /// Opens a log like [`Log::open`], and classifies a failure by its remedy.
    pub async fn open_with_cause(
        directory: &LogDirectory,
        options: OpenLog,
        producer_reset: Option<ProducerReset>,
    ) -> Result<(Log, RecoveryReport), OpenError> {
        let opened = super::open::open(directory, options, producer_reset).await;
        opened.inspect_err(|failure| directory.fail_if_flush(failure.error()))
    }

    pub fn partition(&self) -> &TopicPartition {
        &self.inner.partition
    }

    pub fn topic_id(&self) -> TopicId {
        self.inner.topic_id
    }

    /// The log directory that it is in.
    pub fn directory(&self) -> &Path {
        self.inner.directory.path()
    }

    /// Whether its directory has failed.
    pub fn has_failed(&self) -> bool {
        self.inner.directory.has_failed()
    }

    /// Returns whether its directory's data can no longer be trusted. A directory that is only full
    /// stays readable.
    pub fn is_lost(&self) -> bool {
        self.inner.directory.is_lost()
    }

    /// Borrows what the partition's state machine reads and changes. Do not hold it across an
    /// await.
    pub fn state(&self) -> RefMut<'_, LogState> {
        self.inner.state.borrow_mut()
    }

    pub fn prefetch(&self) {
        prefetch(Rc::as_ptr(&self.inner));
    }

    /// Prefetches what the next append changes. It waits for [`Log::prefetch`].
    pub fn prefetch_end(&self) {
        let core = self.inner.core.borrow();
        core.tail.prefetch_end();
        self.inner.progressed.prefetch();
        prefetch(Rc::as_ptr(&self.inner.on_progress).cast::<[usize; 4]>());
        let active = core.active();
        prefetch(Rc::as_ptr(active));
        if let Some(index) = &*active.index.borrow() {
            prefetch(Rc::as_ptr(index));
        }
    }

    /// Rolls the segment if the batch does not fit. Call it before the state machine accepts the
    /// batch, because the roll's producer snapshot must not include it.
    pub fn prepare_append(&self, plan: &AppendPlan, now: Timestamp) {
        if self.inner.check_open().is_ok() {
            super::write::roll::roll_if_needed(&self.inner, plan, now);
        }
    }

    /// Appends a batch at the log end. It is written and flushed after this call returns. A failed
    /// or closed log ignores the batch. A transactional batch or a marker also updates
    /// [`Log::state`], which therefore must not be borrowed.
    pub fn append(&self, batch: BatchToAppend) {
        self.append_borrowed(&batch.borrowed());
    }

    /// Like [`Log::append`].
    pub fn append_borrowed(&self, batch: &BorrowedBatch<'_>) {
        if self.inner.check_open().is_err() {
            return;
        }
        let inner = &self.inner;
        assert!(
            !inner.is_truncating.get(),
            "{} is being truncated",
            inner.partition
        );
        assert_eq!(
            batch.base_offset,
            inner.core.borrow().active().end_offset.get(),
            "a batch continues the log {}",
            inner.partition
        );
        super::write::transactional::appending(inner, batch);
        inner.push(batch);
    }

    /// Returns whether the log is open and its directory has not failed. Otherwise [`Log::append`]
    /// does nothing, so the partition's state machine must not accept a batch either.
    pub fn takes_batches(&self) -> bool {
        !self.inner.is_closed.get() && !self.inner.directory.has_failed()
    }

    /// Returns whether the log is being stopped or deleted, and accepts no more batches.
    pub fn is_closed(&self) -> bool {
        self.inner.is_closed.get()
    }

    /// Returns the written and the durable end offsets, and any failure.
    pub fn progress(&self) -> LogProgress {
        self.inner.progress()
    }

    pub fn written_end(&self) -> Offset {
        self.inner.ends().kill_safe.end
    }

    pub fn durable_end(&self) -> Offset {
        self.inner.ends().power_safe.end
    }

    /// Appended bytes that are not yet written.
    pub fn unwritten_bytes(&self) -> u64 {
        let ends = self.inner.ends();
        ends.appended.bytes - ends.kill_safe.bytes
    }

    /// Returns the unwritten bytes of all logs in its directory, on all shards. Their memory is not
    /// freed until the disk has written them.
    pub fn unwritten_bytes_of_directory(&self) -> u64 {
        self.inner.directory.unwritten().total()
    }

    /// Returns whether this shard has pending writes in the log's directory, and none has made
    /// progress for `time`.
    pub fn is_directory_stuck(&self, time: Duration) -> bool {
        let directory = &self.inner.directory;
        let changed_at = match self.is_directory_out_of_space() {
            // Failed retries are no progress.
            true => Monotonic(0),
            false => directory.disk().last_changed_at(),
        };
        let journal = directory.journal().map(Rc::as_ref);
        directory.unwritten().is_stuck(time, changed_at, journal)
    }

    /// Written bytes that no flush has made durable.
    pub fn unflushed_bytes(&self) -> u64 {
        let ends = self.inner.ends();
        ends.kill_safe.bytes - ends.power_safe.bytes
    }

    /// Starts a flush of everything written so far, even if the log is kill-safe.
    pub fn flush(&self) {
        self.inner.flush_written();
    }

    /// Flushes everything appended so far, even if the log is kill-safe, and waits for it.
    pub async fn flush_all(&self) -> Result<(), LogError> {
        self.inner.flush_all().await
    }

    /// Makes everything that is written durable, even if the directory is full.
    pub async fn harden(&self) -> Result<(), LogError> {
        super::write::committer::harden(&self.inner).await
    }

    /// Changes the settings. Recovery sees a new durability mode once a checkpoint has recorded it.
    pub fn set_config(&self, config: LogConfig) {
        let is_new = *self.inner.config.borrow() != config;
        if is_new {
            self.inner.schedule(|it| it.set_guarantee(promise(&config)));
            self.inner.config.replace(config);
            self.inner.directory.want_checkpoint(&self.inner);
        }
    }

    /// Returns the number of batches that were appended since the log was opened.
    pub fn appended_batch_count(&self) -> u64 {
        self.inner.core.borrow().tail.next_number()
    }

    /// Logical bytes of all segments.
    pub fn size_in_bytes(&self) -> u64 {
        let core = self.inner.core.borrow();
        core.segments
            .values()
            .map(|segment| segment.size.get())
            .sum()
    }

    /// Changes whenever the batch at an existing offset may be replaced by a different one.
    pub fn generation(&self) -> u64 {
        self.inner.generation.get()
    }

    /// Reads what is in memory, without waiting.
    pub fn read(&self, request: ReadRequest) -> Result<ReadOutcome, LogError> {
        self.read_taking(request, usize::MAX)
    }

    /// Like [`Log::read`], but returns the bytes of whole batches only up to `taken_size_max`. The
    /// other batches are only measured, and pin no memory. They can be read later, unless the log
    /// is truncated in between.
    pub fn read_taking(
        &self,
        request: ReadRequest,
        taken_size_max: usize,
    ) -> Result<ReadOutcome, LogError> {
        reader::read(&self.inner, &request, taken_size_max)
    }

    /// Reads from memory, or from disk if necessary.
    pub async fn read_cold(&self, request: ReadRequest) -> Result<ReadBatches, LogError> {
        reader::read_cold(&self.inner, request).await
    }

    /// Waits until the directory's budget for client reads has the bytes that the request reads at
    /// once. Dropping the future cancels the wait.
    pub async fn cold_turn(&self, request: &ReadRequest) -> Turn<'_> {
        Turn::begin(self.inner.directory.cold_reads().turns(), request).await
    }

    /// Like [`Log::read_cold`], with the bytes that `turn` has reserved. It waits for more if the
    /// first batch is larger. They stay reserved until the permit is dropped.
    ///
    /// **Invariant:** the future is never dropped early, as the disk may still write to its memory.
    pub async fn read_cold_in_turn(
        &self,
        request: ReadRequest,
        mut turn: Turn<'_>,
    ) -> Result<(ReadBatches, Option<Permit>), LogError> {
        let read = self.read_direct(request, DirectMode::Once, &mut turn);
        Ok((read.await?.0, turn.permit))
    }

    /// Returns whether reads from its directory are in flight, and none has progressed for `time`.
    pub fn is_reading_stuck(&self, time: Duration) -> bool {
        self.inner.directory.cold_reads().are_stuck(time)
    }

    /// Returns whether another disk read may begin. While reads are stuck, one may begin per
    /// `time`.
    pub fn may_read_cold(&self, time: Duration) -> bool {
        self.inner.directory.cold_reads().may_begin(time)
    }

    /// The first record below `end_bound` that is not earlier than `timestamp`.
    pub async fn offset_for_timestamp(
        &self,
        timestamp: Timestamp,
        end_bound: Offset,
    ) -> Result<Option<TimestampOffset>, LogError> {
        let _read = self.inner.directory.cold_reads().begin();
        super::read::time_lookup::offset_for_timestamp(&self.inner, timestamp, end_bound).await
    }

    /// The record below `end_bound` with the largest timestamp, the first of several (ListOffsets
    /// -3, KIP-734).
    pub async fn max_timestamp(
        &self,
        end_bound: Offset,
    ) -> Result<Option<TimestampOffset>, LogError> {
        let _read = self.inner.directory.cold_reads().begin();
        super::read::time_lookup::max_timestamp(&self.inner, end_bound).await
    }

    /// Verifies all sealed segments, no faster than `pace` allows. Each corruption is logged and
    /// counted once. An error means that the segments could not be read.
    pub async fn verify(&self, pace: VerifyPace) -> Result<(), LogError> {
        super::read::verification::verify(&self.inner, pace).await
    }

    /// Returns what the log's retention settings remove, without moving the start. It rolls the
    /// active segment if that has expired too. Without `now`, only the size limit applies.
    pub async fn expiry(
        &self,
        high_watermark: Offset,
        now: Option<Timestamp>,
    ) -> Result<super::Expiry, LogError> {
        super::retention::log_start::expiry(&self.inner, high_watermark, now).await
    }

    /// Raises the log start offset to `offset`, but not above the log end, and returns whether it
    /// rose. On return it is durable, and reads below it are rejected.
    pub async fn raise_log_start(&self, offset: Offset) -> Result<bool, LogError> {
        super::retention::log_start::raise_log_start(&self.inner, offset).await
    }

    /// Deletes the segments that lie wholly below both `below` and the durable log start offset,
    /// and returns their number. Their files are renamed to `.deleted`, and removed after
    /// `file.delete.delay.ms`. Reads in progress can finish.
    pub async fn drop_old_segments(&self, below: Offset) -> Result<usize, LogError> {
        super::retention::log_start::drop_old_segments(&self.inner, below).await
    }

    /// Removes the batch that contains `offset` and all later batches. Returns the new log end,
    /// which is durable, or [`LogError::OffsetOutOfRange`] below the log start offset.
    ///
    /// Nothing may be appended until it returns. The remaining batches stay readable, and retries
    /// of them are still recognized.
    pub async fn truncate_to(&self, offset: Offset) -> Result<Offset, LogError> {
        super::replica::truncation::truncate_to(&self.inner, offset).await
    }

    /// Stops and closes the log. It writes and flushes all batches, truncates the active segment to
    /// its data, and writes the indexes, the snapshot and the checkpoint.
    pub async fn stop(&self) -> Result<(), LogError> {
        let stopped = super::stop::stop(&self.inner).await;
        stopped.inspect_err(|error| self.inner.directory.fail_if_flush(error))
    }

    /// Stops and deletes the log. On return its directory is renamed to
    /// `<topic>-<n>.<uuid>-delete`, and it is removed later.
    pub async fn delete(&self) -> Result<(), LogError> {
        let deleted = super::stop::delete(&self.inner).await;
        deleted.inspect_err(|error| self.inner.directory.fail_if_flush(error))
    }
}
