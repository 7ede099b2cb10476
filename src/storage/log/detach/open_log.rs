//! Detaches a log from one shard, and attaches it to another.

use std::cell::RefCell;
use std::mem::take;
use std::path::PathBuf;
use std::rc::Rc;

use ringlog_io::{DetachedFile, File, Semaphore};
use ringlog_log_state::{LogState, ProducerReset};
use ringlog_protocol::types::{Offset, TopicId, TopicPartition};

use super::segments::{DetachedSegment, SegmentTable};
use crate::log::copied_cells::copied_cells;
use crate::log::index::entries::SegmentIndex;
use crate::log::log::{Core, LogInner};
use crate::log::removal::DetachedRemovals;
use crate::log::schedule::{Safety, WriteState};
use crate::log::segment::Segment;
use crate::log::state::checkpoint_file::detach::DetachedCheckpoint;
use crate::log::state::history::History;
use crate::log::state::replication::ReplicationState;
use crate::log::state::tail::Tail;
use crate::log::state::truncated::TruncatedFiles;
use crate::log::{Log, LogConfig, LogDirectory, OnProgress, OpenLog};

copied_cells! {
    ReplicationCells of ReplicationState {
        high_watermark: Option<Offset>,
        checkpointed_high_watermark: Offset,
        has_corruption: bool,
        caches_tail: bool,
        is_copied: bool,
        lowest_truncation: Option<Offset>,
        producer_reset: Option<ProducerReset>,
        catch_up_bytes: u64,
    } and {
        rewinding: Semaphore::new(1),
    }
}

/// An open log that belongs to no shard. Its segments have all its batches.
pub struct DetachedLog {
    partition: TopicPartition,
    topic_id: TopicId,
    path: PathBuf,
    config: LogConfig,
    state: LogState,
    core: DetachedCore,
    writes: WriteState,
    checkpoint: DetachedCheckpoint,
    removals: DetachedRemovals,
    cleaner_wanted_end: Offset,
    history: History,
    segments: Vec<DetachedSegment>,
    replication: ReplicationCells,
    generation: u64,
    aborted_end: Offset,
    has_flush_timer: bool,
    truncated: TruncatedFiles,
}

struct DetachedCore {
    segments: Vec<usize>,
    unflushed: Vec<usize>,
    active_file: DetachedFile,
    active_index: SegmentIndex,
    partial_unit: Vec<u8>,
    batch_count: u64,
}

impl Log {
    /// Makes appends bypass the journal, cancels compaction, and suspends periodic checkpoints and
    /// verification.
    pub fn begin_leaving(&self) {
        self.inner.is_leaving.set(true);
    }

    pub fn cancel_leaving(&self) {
        if self.inner.is_leaving.take() {
            self.inner.directory.checkpoints().want(&self.inner);
        }
    }

    /// Returns whether compaction or a removal of files is running, which can take seconds.
    pub fn has_long_work(&self) -> bool {
        let log = &self.inner;
        self.inner.cleaner.is_running() || log.directory.removals().is_running_in(&log.path)
    }

    /// Like [`Log::has_long_work`], but includes checkpoints and rolls.
    pub fn has_background_work(&self) -> bool {
        let log = &self.inner;
        self.has_long_work() || !log.checkpoint.is_idle() || log.sealing.available() == 0
    }

    /// Returns whether all batches are written, and no flush is due or running.
    pub fn is_settled(&self) -> bool {
        self.inner.write_state().is_settled()
    }

    /// Returns whether nothing on this shard uses the log, except through this handle.
    pub fn can_detach(&self) -> bool {
        let (log, core) = (&self.inner, self.inner.core.borrow());
        Rc::strong_count(log) == 1
            && self.is_settled()
            && !self.has_background_work()
            && core
                .active()
                .file
                .borrow()
                .as_ref()
                .is_some_and(File::is_idle)
            && log.directory.journaling().try_release_frames(log.key())
    }

    /// Takes the log from this shard. [`Log::can_detach`] must hold.
    pub fn detach(self) -> DetachedLog {
        assert!(self.can_detach(), "rule 16");
        let (log, mut segments) = (&*self.inner, SegmentTable::default());
        log.directory.forget(log);
        // Without `..`, so that a new field must either move or be left behind here.
        let LogInner {
            partition,
            topic_id,
            path,
            config,
            state,
            core,
            checkpoint,
            cleaner,
            history,
            replication,
            generation,
            transactions,
            flush_timer_armed,
            truncated,
            // These belong to this shard.
            reactor: _,
            directory: _,
            on_progress: _,
            progressed: _,
            slot: _,
            membership: _,
            is_leaving: _,
            // A log that moves has their initial values.
            is_future: _,
            is_closed: _,
            is_truncating: _,
            names: _,
            sealing: _,
            // Caches and estimates start again.
            mean_write_size: _,
            readers: _,
            read_ahead: _,
        } = log;
        DetachedLog {
            partition: partition.clone(),
            topic_id: *topic_id,
            path: path.clone(),
            config: config.borrow().clone(),
            state: state.take(),
            core: DetachedCore::take(&mut core.borrow_mut(), &mut segments),
            writes: log.schedule(|it| std::mem::replace(it, WriteState::new(0, Safety::Kill))),
            checkpoint: checkpoint.detach(),
            removals: DetachedRemovals::take(log.directory.removals(), path, |it| segments.add(it)),
            cleaner_wanted_end: cleaner.wanted_end.get(),
            history: history.take(),
            segments: segments.detach(),
            replication: ReplicationCells::of(replication),
            generation: generation.get(),
            aborted_end: transactions.aborted_end.get(),
            has_flush_timer: flush_timer_armed.get(),
            truncated: truncated.take(),
        }
    }
}

impl DetachedLog {
    /// Continues the log in this shard's view of the same log directory.
    pub fn attach(self, directory: &LogDirectory, on_progress: OnProgress) -> Log {
        assert_eq!(self.path.parent(), Some(directory.path()));
        let segments = Vec::from_iter(self.segments.into_iter().map(|it| it.attach(directory)));
        let options = OpenLog {
            partition: self.partition,
            topic_id: self.topic_id,
            config: self.config,
            on_progress,
            producer_reset: None,
        };
        let contents = (self.state, self.core.attach(directory, &segments));
        let checkpoint = self.checkpoint.attach(directory.disk());
        let moved = Some((self.writes, self.replication.restore()));
        let log = LogInner::new(directory, options, self.path, contents, checkpoint, moved);
        log.generation.set(self.generation);
        log.transactions.aborted_end.set(self.aborted_end);
        log.truncated.replace(self.truncated);
        self.removals.attach(directory.removals(), &segments);
        log.cleaner.wanted_end.set(self.cleaner_wanted_end);
        log.history.replace(self.history);
        directory.insert(&log);
        directory.checkpoints().want(&log);
        // That checkpoint also gets the new link, so the logs of a group share one flush for it.
        let was_linked = log.checkpoint.link.durable.get().needed().is_some();
        if let Some(journal) = directory.journal().filter(|_| was_linked) {
            log.link_to(journal);
        }
        let log = Log { inner: log };
        if self.has_flush_timer {
            log.flush();
        }
        log
    }
}

impl DetachedCore {
    fn take(core: &mut Core, table: &mut SegmentTable) -> DetachedCore {
        let active = core.active();
        let index = active.loaded_index().expect("the active index is loaded");
        DetachedCore {
            segments: core.segments.values().map(|it| table.add(it)).collect(),
            unflushed: core.unflushed.iter().map(|it| table.add(it)).collect(),
            active_file: active.file.take().expect("it is open").detach(),
            active_index: index.replace(SegmentIndex::new(active.base_offset)),
            partial_unit: take(&mut core.partial_unit),
            batch_count: core.tail.next_number(),
        }
    }

    fn attach(self, directory: &LogDirectory, table: &[Rc<Segment>]) -> Core {
        let segment = |index: usize| Rc::clone(&table[index]);
        let segments = self.segments.into_iter().map(segment);
        let core = Core {
            segments: segments.map(|it| (it.base_offset, it)).collect(),
            tail: Tail::starting_at(self.batch_count),
            partial_unit: self.partial_unit,
            unflushed: self.unflushed.into_iter().map(segment).collect(),
        };
        let (active, file) = (core.active(), self.active_file.attach(directory.disk()));
        active.file.replace(Some(file));
        active
            .index
            .replace(Some(Rc::new(RefCell::new(self.active_index))));
        core
    }
}
