//! The handle of a log, and what is behind it.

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
    /// The log was made anew.
    pub created: bool,
    /// Bytes read to find the end.
    pub scanned_bytes: u64,
    /// There were segments and no checkpoint that can be believed: the scan began with the first.
    pub lost_checkpoint: bool,
    /// One of the two last checkpoints cannot be read; the other may be the older one.
    pub has_spoilt_slot: bool,
    /// From here to there the checkpoint has records and no segment: the log starts behind them.
    pub missing: Option<(Offset, Offset)>,
    /// Whole batches and bytes behind the end that were dropped.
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
    /// Told with `on_progress`.
    pub(super) progressed: Notify,
    /// Where the directory's scheduler keeps how far the log is written.
    pub(super) slot: Slot,
    /// The number of the journal's last generation that has this log, and the log's index in it.
    pub(super) membership: Cell<Option<(u64, usize)>>,
    pub(super) flush_timer_armed: Cell<bool>,
    pub(super) is_closed: Cell<bool>,
    /// See [`Log::begin_leaving`].
    pub(super) is_leaving: Cell<bool>,
    /// Its end is being taken back: nothing may be appended.
    pub(super) is_truncating: Cell<bool>,
    /// See [`Log::generation`].
    pub(super) generation: Cell<u64>,
    /// Serialises opening, renaming and removing of names within the log's directory.
    pub(super) names: Semaphore,
    /// Rolls and seals run one after the other.
    pub(super) sealing: Semaphore,
    pub(super) checkpoint: CheckpointFile,
    /// Bytes of a write, of the last ones more than of those before.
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
    /// What the last unit of the submitted part holds, when it ends inside one.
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
    /// A log as it was found on disk.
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

    /// Class P.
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

    /// Tells the shard how far the log is. Nothing of the log may be borrowed.
    pub(super) fn tell_progress(&self) {
        self.progressed.notify_all();
        (self.on_progress)(self.progress());
    }

    /// An error when the log takes no more work.
    pub(super) fn check_open(&self) -> Result<(), LogError> {
        if self.is_closed.get() {
            return Err(LogError::Closed);
        }
        self.directory.check_works()
    }

    /// An error when the log cannot be read: one whose directory is only full can.
    pub(super) fn check_readable(&self) -> Result<(), LogError> {
        match self.check_open() {
            Err(LogError::Full { .. }) => Ok(()),
            open => open,
        }
    }

    /// Waits until `condition` holds of the log; an error when it never will.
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

    /// Adds a batch to the active segment, which has room for it and its offsets.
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
    /// Opens a log, makes it if it is not there, recovers it if it was not stopped cleanly.
    ///
    /// [`LogError::Corrupt`] when what is on disk cannot be the torn end of a crash: nothing is
    /// changed then.
    pub async fn open(
        directory: &LogDirectory,
        options: OpenLog,
    ) -> Result<(Log, RecoveryReport), LogError> {
        let opened = Log::open_with_cause(directory, options, None).await;
        opened.map_err(|failure| failure.error().clone())
    }

    /// Opens a log like [`Log::open`], and classifies a failure by its remedy.
    #[doc(hidden)]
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

    /// Whether nothing in its directory can be relied on any more. One that is only full is read
    /// on.
    pub fn is_lost(&self) -> bool {
        self.inner.directory.is_lost()
    }

    /// What the partition's state machine reads and changes. Not across an await.
    pub fn state(&self) -> RefMut<'_, LogState> {
        self.inner.state.borrow_mut()
    }

    #[doc(hidden)]
    pub fn prefetch(&self) {
        prefetch(Rc::as_ptr(&self.inner));
    }

    /// Prefetches what the next append changes. It waits for [`Log::prefetch`].
    #[doc(hidden)]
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

    /// Rolls the segment if the batch does not fit any more. Before the state machine's step:
    /// the producer snapshot of a roll is that of the state before the batch.
    pub fn prepare_append(&self, plan: &AppendPlan, now: Timestamp) {
        if self.inner.check_open().is_ok() {
            super::write::roll::roll_if_needed(&self.inner, plan, now);
        }
    }

    /// Appends a batch that continues the log; written and flushed behind this call. On a failed
    /// or closed log it does nothing: that was told. A transactional batch or a marker also updates
    /// [`Log::state`], which therefore must not be borrowed.
    pub fn append(&self, batch: BatchToAppend) {
        self.append_borrowed(&batch.borrowed());
    }

    /// Like [`Log::append`].
    #[doc(hidden)]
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

    /// Whether [`Log::append`] appends: the log is not closed, its directory has not failed. While
    /// it does not, the partition's state machine may append nothing either.
    pub fn takes_batches(&self) -> bool {
        !self.inner.is_closed.get() && !self.inner.directory.has_failed()
    }

    /// Whether it takes no more batches: it is being stopped or deleted.
    pub fn is_closed(&self) -> bool {
        self.inner.is_closed.get()
    }

    /// How far the records have come.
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

    /// The same of all logs of its directory, on all shards: memory that nothing gives back before
    /// the disk has taken it.
    pub fn unwritten_bytes_of_directory(&self) -> u64 {
        self.inner.directory.unwritten().total()
    }

    /// Whether the disk of its directory has taken nothing of this shard for so long, and owes it
    /// something.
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

    /// Asks for a flush of everything written so far, whatever the class.
    pub fn flush(&self) {
        self.inner.flush_written();
    }

    /// Flushes everything appended so far, whatever the class, and waits for it.
    pub async fn flush_all(&self) -> Result<(), LogError> {
        self.inner.flush_all().await
    }

    /// Makes durable what is written now, also where the directory is full.
    pub async fn harden(&self) -> Result<(), LogError> {
        super::write::committer::harden(&self.inner).await
    }

    /// Changes the settings; those of the flush class count once a checkpoint has recorded them.
    pub fn set_config(&self, config: LogConfig) {
        let is_new = *self.inner.config.borrow() != config;
        if is_new {
            self.inner.schedule(|it| it.set_promise(promise(&config)));
            self.inner.config.replace(config);
            self.inner.directory.want_checkpoint(&self.inner);
        }
    }

    /// Returns the number of batches that were appended since the log was opened.
    #[doc(hidden)]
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
    #[doc(hidden)]
    pub fn generation(&self) -> u64 {
        self.inner.generation.get()
    }

    /// Reads what is in memory, without waiting.
    pub fn read(&self, request: ReadRequest) -> Result<ReadOutcome, LogError> {
        self.read_taking(request, usize::MAX)
    }

    /// As [`Log::read`], and of what it returns only whole batches up to `taken_size_max` bytes are
    /// taken. The others are only measured and pin no memory. They can be read later, unless the
    /// log is truncated in between.
    pub fn read_taking(
        &self,
        request: ReadRequest,
        taken_size_max: usize,
    ) -> Result<ReadOutcome, LogError> {
        reader::read(&self.inner, &request, taken_size_max)
    }

    /// Reads from disk if need be; any read may be given to it.
    pub async fn read_cold(&self, request: ReadRequest) -> Result<ReadBatches, LogError> {
        reader::read_cold(&self.inner, request).await
    }

    /// Waits until so many of the bytes are free that its directory reads for clients as the
    /// request has to read at once. Who does not want it any more may stop waiting.
    pub async fn cold_turn(&self, request: &ReadRequest) -> Turn<'_> {
        Turn::begin(self.inner.directory.cold_reads().turns(), request).await
    }

    /// As [`Log::read_cold`], in its turn, which may have to wait for more bytes if the first batch
    /// is larger. They are taken until the permit is dropped.
    ///
    /// **Invariant:** once begun it is awaited to its end: the disk may still write to its memory.
    pub async fn read_cold_in_turn(
        &self,
        request: ReadRequest,
        mut turn: Turn<'_>,
    ) -> Result<(ReadBatches, Option<Permit>), LogError> {
        let read = self.read_direct(request, DirectMode::Once, &mut turn);
        Ok((read.await?.0, turn.permit))
    }

    /// Whether something is being read from the disk of its directory, and nothing has come from
    /// there for so long.
    pub fn is_reading_stuck(&self, time: Duration) -> bool {
        self.inner.directory.cold_reads().are_stuck(time)
    }

    /// Whether to begin one more read from there, which brings nothing while that is stuck.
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

    /// Reads all sealed segments again, no faster than `pace` allows: what is damaged is told and
    /// counted, once. The error is one of reading at all.
    pub async fn verify(&self, pace: VerifyPace) -> Result<(), LogError> {
        super::read::verification::verify(&self.inner, pace).await
    }

    /// Moves the log's start to the oldest segment that is to be kept by age and size, at most to
    /// `high_watermark`; `true` if it moved, and then it is durable. `now` is compared with the
    /// records' timestamps.
    pub async fn apply_retention(
        &self,
        high_watermark: Offset,
        now: Timestamp,
    ) -> Result<bool, LogError> {
        match self.expiry(high_watermark, Some(now)).await?.end {
            Some(end) => self.raise_log_start(end).await,
            None => Ok(false),
        }
    }

    /// Returns what the log's retention settings remove, without moving the start. It rolls the
    /// active segment if that has expired too. Without `now`, only the size limit applies.
    #[doc(hidden)]
    pub async fn expiry(
        &self,
        high_watermark: Offset,
        now: Option<Timestamp>,
    ) -> Result<super::Expiry, LogError> {
        super::retention::log_start::expiry(&self.inner, high_watermark, now).await
    }

    /// Moves the log's start to `offset`, at most to its end, and never back; `true` if it moved.
    /// That it is there or behind is durable then. Reads below are refused from now on.
    pub async fn raise_log_start(&self, offset: Offset) -> Result<bool, LogError> {
        super::retention::log_start::raise_log_start(&self.inner, offset).await
    }

    /// Takes the segments wholly below the durable log start and `below` out of use; how many.
    /// Their files are renamed to `.deleted` and go after `file.delete.delay.ms`. Reads under way
    /// end well.
    pub async fn drop_old_segments(&self, below: Offset) -> Result<usize, LogError> {
        super::retention::log_start::drop_old_segments(&self.inner, below).await
    }

    /// Takes back the batch that contains `offset` and all behind it; gives the log's new end,
    /// which is durable. [`LogError::OffsetOutOfRange`] below the log's start.
    ///
    /// Nothing may be appended until it returns. Readers get what is before the cut. Retries of
    /// the batches before the cut are still recognized.
    pub async fn truncate_to(&self, offset: Offset) -> Result<Offset, LogError> {
        super::replica::truncation::truncate_to(&self.inner, offset).await
    }

    /// Clean stop of this log: everything written and flushed, the active segment cut to its size,
    /// indexes, snapshot and checkpoint written. The log is closed then.
    pub async fn stop(&self) -> Result<(), LogError> {
        let stopped = super::stop::stop(&self.inner).await;
        stopped.inspect_err(|error| self.inner.directory.fail_if_flush(error))
    }

    /// Stops and removes the log: its directory is renamed to `<topic>-<n>.<uuid>-delete` when
    /// this returns, and removed behind that.
    pub async fn delete(&self) -> Result<(), LogError> {
        let deleted = super::stop::delete(&self.inner).await;
        deleted.inspect_err(|error| self.inner.directory.fail_if_flush(error))
    }
}
