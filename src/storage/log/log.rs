//! A log's handle and its internal state.

use std::any::Any;
use std::cell::{Cell, Ref, RefCell, RefMut};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use ringlog_io::{Notify, Reactor, Semaphore};
use ringlog_log_state::{LogState, ProducerReset};
use ringlog_protocol::types::{Offset, TopicId, TopicIdPartition, TopicPartition, prefetch};

use super::schedule::{Ends, Safety, Slot, WriteState};
use super::segment::Segment;
use super::{BrokenRule, LogConfig, LogDirectory, LogError, LogProgress, OnProgress};
use crate::log::names::FUTURE_SUFFIX;
use crate::log::offset_files::high_watermarks::HighWatermark;
use crate::log::space::space_wait::SpaceWait;
use crate::log::state::checkpoint_file::CheckpointFile;
use crate::log::state::cleaner::CleanerState;
use crate::log::state::history::History;
use crate::log::state::read_ahead::ReadAhead;
use crate::log::state::readers::Readers;
use crate::log::state::replication::ReplicationState;
use crate::log::state::tail::Tail;
use crate::log::state::transactions::TransactionState;
use crate::log::state::truncated::TruncatedFiles;
use crate::log::{CheckpointEntry, extension};

/// What a log is opened with.
pub struct OpenLog {
    pub partition: TopicPartition,
    pub topic_id: TopicId,
    pub config: LogConfig,
    pub on_progress: OnProgress,
    pub producer_reset: Option<ProducerReset>,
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
    pub has_corrupt_slot: bool,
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
        let ends = self
            .directory
            .scheduling()
            .schedule(|it| it.remove(self.slot))
            .ends();
        let unwritten = ends.appended.bytes - ends.written.bytes;
        // A deletion does not bring its segments into their final form.
        for segment in core.segments.values() {
            self.directory.ahead_budget().keep(segment, 0);
        }
        self.directory.space().share().settle(unwritten);
        self.directory.tail_budget().remove_unwritten(unwritten);
        if core.tail.written_count() > 0 {
            self.directory.tail_budget().log_dropped();
        }
    }
}

/// Returns what an `acks=all` record survives with these settings.
fn guarantee(config: &LogConfig) -> Safety {
    if config.flush_before_ack || config.flush_messages == 1 {
        Safety::PowerLoss
    } else {
        Safety::Kill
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
        let is_future = name.ends_with(FUTURE_SUFFIX.as_bytes());
        let (writes, replication) = moved.unwrap_or_else(|| {
            let writes = WriteState::new(state.log_end_offset, guarantee(&options.config));
            let replication = ReplicationState::default();
            replication.producer_reset.set(options.producer_reset);
            (writes, replication)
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
            slot: directory
                .scheduling()
                .schedule(|it| it.insert(log.clone(), writes)),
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
        guarantee(&self.config.borrow()) == Safety::PowerLoss
    }

    pub(super) fn progress(&self) -> LogProgress {
        let ends = self.ends();
        let written_end = if self.directory.breaks(BrokenRule::AcknowledgesUnwritten) {
            ends.appended.end
        } else {
            ends.kill_safe.end
        };
        LogProgress {
            written_end,
            durable_end: ends.power_safe.end,
            failed: self.directory.failure(),
        }
    }

    /// Reports the log's progress to the shard. None of the log's state may be borrowed.
    pub(super) fn report_progress(&self) {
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

    /// Flushes everything that is appended now and waits for it.
    pub(super) async fn flush_all(self: &Rc<LogInner>) -> Result<(), LogError> {
        self.flush_to(self.ends().appended.bytes).await
    }

    /// Starts an operation that waits for free space until the log is closed.
    pub(super) fn space_wait(&self) -> SpaceWait<'_> {
        self.directory.space().wait_while_open(&self.is_closed)
    }

    /// Returns the log's entry in the file of high watermarks, once it has one.
    pub(super) fn high_watermark_entry(&self) -> Option<(TopicPartition, HighWatermark)> {
        let offset = self.replication.high_watermark.get()?;
        Some((
            self.partition.clone(),
            HighWatermark::new(self.topic_id, offset),
        ))
    }

    /// Gives a log that has just been opened its checkpointed high watermark.
    pub(super) fn restore_high_watermark(&self, checkpointed: Option<Offset>) {
        let state = self.state.borrow();
        let known = checkpointed.map(|it| it.clamp(state.log_start_offset, state.log_end_offset));
        self.replication.high_watermark.set(known);
        self.replication
            .checkpointed_high_watermark
            .set(known.unwrap_or(0));
    }

    pub(super) fn checkpoint_entry(&self) -> CheckpointEntry {
        CheckpointEntry {
            partition: self.partition.clone(),
            recovery_point: self.checkpoint.recovery_point(),
            log_start_offset: self.state.borrow().log_start_offset,
        }
    }

    /// Logs and counts corruption. A corrupt index is rebuilt, so only segments mark the log.
    pub(super) fn record_corruption(&self, error: &LogError) {
        if let LogError::Corrupt { path, .. } = error
            && path.extension() == Some(extension::LOG.as_ref())
        {
            self.replication.has_corruption.set(true);
        }
        self.directory.record_corruption(error);
    }

    pub(super) fn write_state(&self) -> Ref<'_, WriteState> {
        Ref::map(self.directory.scheduling().scheduler(), |it| {
            it.state(self.slot)
        })
    }

    pub(super) fn ends(&self) -> Ends {
        self.write_state().ends()
    }

    /// Applies an event to the log's part of the scheduler.
    pub(super) fn schedule<T>(&self, event: impl FnOnce(&mut WriteState) -> T) -> T {
        self.directory
            .scheduling()
            .schedule(|it| it.change(self.slot, event))
    }

    /// Notes that something which kept the log from writing has ended.
    pub(super) fn retry_writes(&self) {
        self.schedule(|_| ());
    }

    /// Waits until the segments have the first `bytes`.
    pub(super) async fn write_to(&self, bytes: u64) -> Result<(), LogError> {
        self.schedule(|it| it.demand_write(bytes));
        self.wait_until(|it| it.written.bytes >= bytes).await
    }

    /// Waits until the first `bytes` are durable in the segments.
    pub(super) async fn flush_to(&self, bytes: u64) -> Result<(), LogError> {
        self.write_to(bytes).await?;
        self.schedule(|it| it.demand_sync(bytes));
        self.wait_until(|it| it.synced.bytes >= bytes).await
    }

    /// Starts to flush all that survives a kill.
    pub(super) fn flush_written(&self) {
        self.schedule(|it| it.demand_sync(it.ends().kill_safe.bytes));
    }

    /// Reports that more of the log survives a kill, and applies `flush.messages` and `flush.ms`.
    pub(super) fn acknowledge(self: &Rc<Self>) {
        if !self.flushes_before_ack() {
            let (config, ends) = (self.config.borrow(), self.ends());
            if ends.kill_safe.end - ends.power_safe.end >= config.flush_messages {
                self.flush_written();
            } else if config.flush_ms != i64::MAX && !self.flush_timer_armed.replace(true) {
                let (log, reactor) = (Rc::downgrade(self), self.reactor.clone());
                let wait = Duration::from_millis(config.flush_ms.max(0) as u64);
                let flushing = async move {
                    reactor.sleep(wait).await;
                    if let Some(log) = log.upgrade() {
                        log.flush_timer_armed.set(false);
                        log.flush_written();
                    }
                };
                self.reactor.spawn(flushing).detach();
            }
        }
        self.report_progress();
    }
}

impl Log {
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

    /// Changes the settings. Recovery sees a new durability mode once a checkpoint has recorded it.
    pub fn set_config(&self, config: LogConfig) {
        let is_new = *self.inner.config.borrow() != config;
        if is_new {
            self.inner
                .schedule(|it| it.set_guarantee(guarantee(&config)));
            self.inner.config.replace(config);
            self.inner.directory.checkpoints().want(&self.inner);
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

    /// Returns whether reads from its directory are in flight, and none has progressed for `time`.
    pub fn is_reading_stuck(&self, time: Duration) -> bool {
        self.inner.directory.cold_reads().are_stuck(time)
    }

    /// Returns whether another disk read may begin. While reads are stuck, one may begin per
    /// `time`.
    pub fn may_read_cold(&self, time: Duration) -> bool {
        self.inner.directory.cold_reads().may_begin(time)
    }

    /// Notes where a consumer will read next. `reader` identifies it for as long as it exists.
    pub fn reader_reached<T: Any>(&self, reader: &std::sync::Weak<T>, next_offset: Offset) {
        self.inner.readers.borrow_mut().advance(reader, next_offset);
    }

    /// Makes the batches that were just appended survive a kill without waiting for their flush.
    pub fn hurry_write(&self) {
        self.inner.schedule(WriteState::hurry);
    }
}
