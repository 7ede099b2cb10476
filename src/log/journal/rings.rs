//! The two rings of a running journal: stores to the cached one, group commits of the direct one,
//! and preparation of both ahead of their heads.

use std::cell::{Cell, RefCell};
use std::ops::Range;
use std::path::PathBuf;
use std::rc::{Rc, Weak};
use std::time::Duration;

use super::backlog::BrokenJournal;
use super::coverage::Run;
use super::placement;
use super::release::{self, Generations};
use super::ring_space::RingSpace;
use crate::io::{File, IoClass, MappedFile, Notify};
use crate::log::log::LogInner;
use crate::log::segment::align_up;
use crate::log::space::space_wait::is_out_of_space;
use crate::log::write::tail::CachedBatch;
use crate::log::write::writer::WRITE_SIZE_MAX;
use crate::log::{LogDirectory, LogError};
use crate::log_state::journal::{JournalHeader, Ring, frame_header, frame_size};
use crate::log_state::journal_link::JournalId;
use crate::metrics::Distribution;
use crate::types::TopicIdPartition;

/// A frame takes at most this fraction of a ring, and a group commit this one.
const FRAME_DIVISOR: u64 = 16;
const GROUP_DIVISOR: u64 = 4;

/// A ring that could not grow for lack of disk space tries again after this time.
const GROWTH_RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The journal of one shard in one log directory.
pub(in crate::log) struct Journal {
    pub(super) id: JournalId,
    /// Indexed by [`Ring`].
    pub(super) spaces: [RingSpace; 2],
    /// `None` if the file system or `shard.journal.cached.enable` rules a mapping out.
    mapped: Option<MappedFile>,
    mapped_path: PathBuf,
    pub(super) file: File,
    group: RefCell<Group>,
    group_began: Notify,
    pub(super) generations: Generations,
    /// The bytes that a log gathers for one write.
    pub(super) gather_size: Cell<u64>,
}

/// The frames of the next group commit, which end at the direct ring's head.
#[derive(Default)]
struct Group {
    frames: Vec<u8>,
    /// The batches of kill-safe logs. The flush must not count for them, because their frames are
    /// released as soon as the segments are written.
    unflushed: Runs,
    flushed: Runs,
}

#[derive(Default)]
struct Runs(Vec<(Weak<LogInner>, Run)>);

impl Runs {
    fn push(&mut self, log: &Rc<LogInner>, run: Run) {
        match self.0.last_mut() {
            Some((last, before)) if last.as_ptr() == Rc::as_ptr(log) && before.to == run.from => {
                (before.to, before.end) = (run.to, run.end);
            }
            _ => self.0.push((Rc::downgrade(log), run)),
        }
    }

    fn of_open_logs(&self) -> impl Iterator<Item = (Rc<LogInner>, Run)> {
        let runs = self.0.iter();
        runs.filter_map(|(log, run)| Some((log.upgrade()?, *run)))
    }
}

impl Journal {
    /// Creates the files. The shard has no others in this directory.
    pub(super) async fn create(
        directory: &LogDirectory,
        ring_size: u64,
        is_cached: bool,
    ) -> Result<Rc<Journal>, LogError> {
        let (disk, reactor) = (directory.disk(), directory.reactor());
        let [mapped_path, path] =
            Ring::ALL.map(|ring| directory.path().join(ring.file_name(reactor.shard().0)));
        let id = JournalId(reactor.random().max(1));
        let id = directory
            .journals()
            .add_running(directory.path(), reactor.shard().0, id);
        let mut mapped = None;
        if is_cached {
            let created = disk.create_mapped(&mapped_path, ring_size as usize).await;
            mapped = Some(created.map_err(|error| LogError::io(&mapped_path, error))?);
            // A header must never name a ring that a power loss can take away.
            directory.sync_names().await?;
        }
        let header = JournalHeader {
            salt: id.0,
            ring_size,
            starts: [0; 2],
            has_cached_ring: Some(is_cached),
        };
        let written = disk.write_file(&path, header.encode()).await;
        written.map_err(|error| LogError::replacing(&path, error))?;
        let file = disk.open(&path, directory.locked_for_writing(false)).await;
        Ok(Rc::new(Journal {
            id,
            spaces: Ring::ALL.map(|_| RingSpace::new(ring_size)),
            mapped,
            mapped_path,
            file: file.map_err(|error| LogError::io(&path, error))?,
            group: RefCell::default(),
            group_began: Notify::new(),
            generations: Generations::default(),
            gather_size: Cell::new(release::gather_size(ring_size, 1)),
        }))
    }

    /// Prepares the start of each ring, and starts the journal's tasks.
    pub(super) async fn start(self: &Rc<Self>, directory: &LogDirectory) {
        if self.has_cached_ring() {
            self.prepare(directory, Ring::Cached).await;
        }
        self.prepare(directory, Ring::Direct).await;
        let reactor = directory.reactor();
        let committing = Rc::clone(self).commit_groups(directory.clone());
        reactor.spawn(committing).detach();
        let releasing = release::run(Rc::clone(self), directory.clone());
        reactor.spawn(releasing).detach();
    }

    /// Lets the journal's tasks see that the directory has stopped or failed.
    pub(super) fn wake_tasks(&self) {
        self.group_began.notify_all();
        self.generations.changed.notify_all();
    }

    pub(super) fn has_cached_ring(&self) -> bool {
        self.mapped.is_some()
    }

    pub(super) fn ring_size(&self) -> u64 {
        self.spaces[0].size
    }

    /// Returns the position for a batch's frame, if the ring has space for it now.
    fn take(self: &Rc<Self>, directory: &LogDirectory, ring: Ring, size: usize) -> Option<u64> {
        let (space, size) = (&self.spaces[ring as usize], frame_size(size));
        if size as u64 > space.size / FRAME_DIVISOR {
            return None;
        }
        let position = space.take(size);
        if space.needs_preparing() {
            space.is_preparing.set(true);
            let (journal, directory) = (Rc::clone(self), directory.clone());
            let reactor = directory.reactor().clone();
            let preparing = async move {
                if !journal.prepare(&directory, ring).await {
                    directory.reactor().sleep(GROWTH_RETRY_INTERVAL).await;
                }
                journal.spaces[ring as usize].is_preparing.set(false);
            };
            reactor.spawn(preparing).detach();
        }
        position
    }

    /// Prepares the next step of a ring. Returns whether that succeeded.
    async fn prepare(&self, directory: &LogDirectory, ring: Ring) -> bool {
        let space = &self.spaces[ring as usize];
        let Range { start, end } = space.next_range(directory.reactor().now());
        let new_size = if start < space.size { end - start } else { 0 };
        if directory.is_stopped() || (new_size > 0 && !directory.space().claim_optional(new_size)) {
            return false;
        }
        let (from, _) = ring.locate(start, space.size);
        let prepared = self.prepare_range(ring, from..from + end - start, new_size > 0);
        let prepared = prepared.await;
        directory.space().settle(new_size);
        match &prepared {
            // The direct ring needs nothing after its first lap.
            Ok(()) if ring == Ring::Direct && end == space.size => space.prepared.set(u64::MAX),
            Ok(()) => space.prepared.set(end),
            Err(error) if error.is_no_space() => {}
            Err(error) => directory.fail(error),
        }
        prepared.is_ok()
    }

    async fn prepare_range(
        &self,
        ring: Ring,
        range: Range<u64>,
        is_new: bool,
    ) -> Result<(), LogError> {
        if let (Ring::Cached, Some(mapped)) = (ring, &self.mapped) {
            let prepared = mapped.prepare(range, is_new).await;
            return prepared.map_err(|error| LogError::io(&self.mapped_path, error));
        }
        let (file, path) = (&self.file, self.file.path());
        let zeroed = file.write_zeros(range.start, range.end, IoClass::Background);
        zeroed.await.map_err(|error| LogError::io(path, error))?;
        let synced = file.sync_data().await;
        synced.map_err(|error| LogError::flush(path, error))
    }

    /// Copies a batch into the cached ring. Returns whether it had space.
    pub(super) fn store(
        self: &Rc<Self>,
        directory: &LogDirectory,
        partition: TopicIdPartition,
        batch: &CachedBatch,
    ) -> Result<bool, LogError> {
        let Some(mapped) = &self.mapped else {
            return Ok(false);
        };
        let Some(mut position) = self.take(directory, Ring::Cached, batch.size()) else {
            return Ok(false);
        };
        let header = frame_header(self.id.0, position, partition, [&batch.head, &batch.body]);
        for mut bytes in [&header[..], &batch.head, &batch.body] {
            while !bytes.is_empty() {
                let (in_file, to_end) = Ring::Cached.locate(position, self.ring_size());
                let (now, later) = bytes.split_at(bytes.len().min(to_end as usize));
                let stored = mapped.store(in_file, now);
                stored.map_err(|error| LogError::io(&self.mapped_path, error))?;
                (position, bytes) = (position + now.len() as u64, later);
            }
        }
        Ok(true)
    }

    /// Makes the cached ring durable.
    pub(in crate::log) async fn sync_cached(&self) -> Result<(), LogError> {
        let Some(mapped) = &self.mapped else {
            return Ok(());
        };
        let synced = mapped.sync_data().await;
        synced.map_err(|error| LogError::flush(&self.mapped_path, error))
    }

    /// Adds a batch to the next group commit. Returns whether the direct ring had space.
    pub(super) fn stage(
        self: &Rc<Self>,
        log: &Rc<LogInner>,
        batch: &CachedBatch,
        run: Run,
        needs_flush: bool,
    ) -> bool {
        let mut group = self.group.borrow_mut();
        let staged_size = group.frames.len();
        if staged_size as u64 > self.ring_size() / GROUP_DIVISOR {
            return false;
        }
        let Some(position) = self.take(&log.directory, Ring::Direct, batch.size()) else {
            return false;
        };
        let header = frame_header(self.id.0, position, log.key(), [&batch.head, &batch.body]);
        for bytes in [&header[..], &batch.head, &batch.body] {
            group.frames.extend_from_slice(bytes);
        }
        group
            .frames
            .resize(staged_size + frame_size(batch.size()), 0);
        if needs_flush {
            group.flushed.push(log, run);
        } else {
            group.unflushed.push(log, run);
        }
        if staged_size == 0 {
            self.group_began.notify_all();
        }
        true
    }

    /// Commits one group after the other. The next one gathers meanwhile; there is no timer.
    async fn commit_groups(self: Rc<Self>, directory: LogDirectory) {
        let mut group = Group::default();
        while !directory.is_stopped() {
            let began = self.group_began.notified();
            std::mem::swap(&mut group, &mut self.group.borrow_mut());
            if group.frames.is_empty() {
                began.await;
                continue;
            }
            let size = group.frames.len() as u64;
            directory.unwritten().journal_write_began(size);
            let committed = self.commit(&directory, &group).await;
            directory.unwritten().journal_write_ended(size);
            if let Err(error) = committed {
                directory.fail(&error);
            }
            group.frames.clear();
            group.unflushed.0.clear();
            group.flushed.0.clear();
        }
    }

    async fn commit(&self, directory: &LogDirectory, group: &Group) -> Result<(), LogError> {
        let head = &self.spaces[Ring::Direct as usize].head;
        let position = head.get() - group.frames.len() as u64;
        // The next group starts in a new unit, so no acknowledged unit is written twice (rule 2).
        head.set(align_up(head.get()));
        self.write(directory, position, &group.frames).await?;
        directory.check_works()?;
        let unflushed = group.unflushed.of_open_logs();
        for (log, run) in unflushed.chain(group.flushed.of_open_logs()) {
            let mut core = log.core.borrow_mut();
            if core.placement.written.add(run) {
                directory.unwritten().update(&mut core);
                drop(core);
                placement::acknowledge(&log);
            }
        }
        if group.flushed.0.is_empty() {
            return Ok(());
        }
        let metrics = directory.metrics();
        metrics.record(Distribution::FlushLogs, group.flushed.0.len() as u64);
        metrics.record(Distribution::FlushSize, group.frames.len() as u64);
        if !directory.breaks_journal(BrokenJournal::SkipsFlush) {
            let synced = self.file.sync_data().await;
            synced.map_err(|error| LogError::flush(self.file.path(), error))?;
        }
        // A flush that failed on another shard may have discarded this write (rule 10).
        directory.check_works()?;
        for (log, run) in group.flushed.of_open_logs() {
            if log.core.borrow_mut().placement.durable.add(run) {
                log.tell_progress();
            }
        }
        Ok(())
    }

    /// Writes `frames` at `position` of the direct ring, padded to a unit.
    async fn write(
        &self,
        directory: &LogDirectory,
        mut position: u64,
        mut frames: &[u8],
    ) -> Result<(), LogError> {
        let mut writes = Vec::new();
        while !frames.is_empty() {
            let (in_file, to_end) = Ring::Direct.locate(position, self.ring_size());
            let size = to_end.min(WRITE_SIZE_MAX).min(frames.len() as u64);
            let (now, later) = frames.split_at(size as usize);
            let write = move || {
                let mut buffer = directory.write_buffer(align_up(size) as usize);
                buffer.extend(now);
                self.file
                    .write_at(buffer.finish(), in_file, IoClass::Commit)
            };
            writes.push((write(), write));
            (position, frames) = (position + size, later);
        }
        let mut outcome = Ok(());
        for (first, write) in writes {
            let written = match first.await {
                // A copy-on-write file system needs space even here.
                Err(error) if is_out_of_space(&error) => {
                    directory.serving_wait().retry(write).await
                }
                written => written,
            };
            outcome = outcome.and(written.map(drop));
        }
        outcome.map_err(|error| LogError::io(self.file.path(), error))
    }
}
