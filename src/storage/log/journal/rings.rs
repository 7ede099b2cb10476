//! The two rings of a running journal: stores to the cached one, and preparation of both ahead of
//! their heads.

use std::cell::Cell;
use std::ops::Range;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ringlog_io::{File, IoClass, MappedFile};
use ringlog_log_state::journal::{
    FRAME_DIVISOR, JOURNAL_HEADER_SIZE, JournalHeader, Ring, frame_header, frame_size,
};
use ringlog_log_state::journal_link::JournalId;
use ringlog_protocol::types::TopicIdPartition;

use super::commit::{self, Commits};
use super::home::Home;
use super::lifecycle::{JournalOptions, Journaling};
use super::release::{self, Generations};
use super::ring_space::RingSpace;
use super::watch::Watched;
use crate::log::directory_io::DirectoryIo;
use crate::log::flusher::Flusher;
use crate::log::scheduling::Scheduling;
use crate::log::space::space_monitor::DirectorySpace;
use crate::log::{Journals, LogError, TailBudget};

/// A ring that could not grow for lack of disk space tries again after this time.
const GROWTH_RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The journal of one shard in one log directory.
pub(in crate::log) struct Journal {
    pub(super) directory: Rc<DirectoryIo>,
    pub(super) space: Rc<DirectorySpace>,
    pub(super) scheduling: Rc<Scheduling>,
    pub(super) flusher: Rc<Flusher>,
    pub(super) tail_budget: TailBudget,
    pub(super) journals: Journals,
    pub(super) id: JournalId,
    pub(super) home: Rc<Home>,
    /// Indexed by [`Ring`].
    pub(super) spaces: [RingSpace; 2],
    /// `None` if the file system or `shard.journal.cached.enable` rules a mapping out.
    mapped: Option<MappedFile>,
    mapped_path: PathBuf,
    has_reported_full: Cell<bool>,
    pub(super) file: File,
    pub(super) commits: Commits,
    pub(super) generations: Generations,
    /// The size up to which the rings may grow.
    pub(super) size_max: u64,
    /// They take no frames until they have this size.
    pub(super) growing_to: Cell<Option<u64>>,
    pub(super) watched: Arc<Watched>,
}

impl Journal {
    /// Creates the files. The shard has no others in this directory.
    pub(super) async fn create(
        owner: &Journaling,
        home: Rc<Home>,
        options: JournalOptions,
    ) -> Result<Rc<Journal>, LogError> {
        let JournalOptions {
            ring_size,
            ring_size_max,
            is_cached,
        } = options;
        let directory = &owner.directory;
        let disk = &home.disk;
        let reactor = directory.reactor();
        let [mapped_path, path] =
            Ring::ALL.map(|it| home.path.join(it.file_name(reactor.shard().0)));
        let id = JournalId(reactor.random().max(1));
        let id = owner
            .journals
            .add_running(directory.path(), reactor.shard().0, id);
        let mut mapped = None;
        if is_cached {
            let created = disk
                .create_mapped(&mapped_path, ring_size_max as usize)
                .await;
            mapped = Some(created.map_err(|error| LogError::io(&mapped_path, error))?);
            // A header must never name a ring that a power loss can take away.
            let synced = disk.sync_dir(&home.path).await;
            synced.map_err(|error| LogError::flush(&home.path, error))?;
            directory.check_works()?;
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
        let paths = is_cached.then_some(&mapped_path).into_iter().chain([&path]);
        let watched = Watched::new(disk, id, paths).await?;
        Ok(Rc::new(Journal {
            directory: Rc::clone(directory),
            space: Rc::clone(&owner.space),
            scheduling: Rc::clone(&owner.scheduling),
            flusher: Rc::clone(&owner.flusher),
            tail_budget: owner.tail_budget.clone(),
            journals: owner.journals.clone(),
            id,
            watched,
            home,
            size_max: ring_size_max,
            growing_to: Cell::new(None),
            spaces: Ring::ALL.map(|_| RingSpace::new(ring_size)),
            mapped,
            mapped_path,
            has_reported_full: Cell::new(false),
            file: file.map_err(|error| LogError::io(&path, error))?,
            commits: Commits::default(),
            generations: Generations::default(),
        }))
    }

    /// Prepares the start of each ring, and starts the journal's tasks.
    pub(super) async fn start(self: &Rc<Self>) {
        self.prepare_starts().await;
        let reactor = self.directory.reactor();
        self.journals.with(self.directory.path(), |it| {
            it.running.push(Arc::clone(&self.watched))
        });
        let committing = commit::run(Rc::clone(self));
        reactor.spawn(committing).detach();
        let releasing = release::run(Rc::clone(self));
        reactor.spawn(releasing).detach();
    }

    /// Prepares the first step of each empty ring, and tells the scheduler their size.
    pub(super) async fn prepare_starts(&self) {
        self.scheduling
            .schedule(|it| it.set_journal(self.ring_size(), self.is_separate()));
        if self.has_cached_ring() {
            self.prepare(Ring::Cached).await;
        }
        self.spaces[Ring::Direct as usize].skip_allocated();
        self.prepare(Ring::Direct).await;
    }

    /// Sets the rings' size and their starts, so that they survive a kill.
    pub(super) async fn write_header(
        &self,
        ring_size: u64,
        starts: [u64; 2],
    ) -> Result<(), LogError> {
        let header = JournalHeader {
            salt: self.id.0,
            ring_size,
            starts,
            has_cached_ring: Some(self.has_cached_ring()),
        };
        let write = || {
            let mut buffer = self.directory.write_buffer(JOURNAL_HEADER_SIZE);
            buffer.extend(&header.encode());
            self.file.write_at(buffer.finish(), 0, IoClass::Commit)
        };
        let written = self.space.serving_wait().retry(write).await;
        written.map_err(|error| LogError::io(self.file.path(), error))?;
        self.directory.check_works()
    }

    /// Makes the written header durable. It has these starts.
    pub(super) async fn sync_header(&self, starts: [u64; 2]) -> Result<(), LogError> {
        let synced = self.file.sync_data().await;
        synced.map_err(|error| LogError::flush(self.file.path(), error))?;
        self.directory.check_works()?;
        for (ring, start) in Ring::ALL.into_iter().zip(starts) {
            self.watched.reached(ring, start);
        }
        Ok(())
    }

    /// Lets the journal's tasks see that the directory has stopped or failed.
    pub(super) fn wake_tasks(&self) {
        self.commits.changed.notify_all();
        self.commits.progressed.notify_all();
        self.generations.changed.notify_all();
    }

    pub(in crate::log) fn has_cached_ring(&self) -> bool {
        self.mapped.is_some()
    }

    pub(in crate::log) fn ring_size(&self) -> u64 {
        self.spaces[0].size()
    }

    pub(super) fn heads(&self) -> [u64; 2] {
        self.spaces.each_ref().map(|space| space.head.get())
    }

    /// Returns whether the journal has a disk of its own.
    pub(in crate::log) fn is_separate(&self) -> bool {
        self.home.is_separate
    }

    /// Returns whether the ring of kill-safe logs has little space now, and will soon have more.
    pub(in crate::log) fn awaits_space(&self) -> bool {
        let ring = if self.has_cached_ring() {
            Ring::Cached
        } else {
            Ring::Direct
        };
        self.spaces[ring as usize].awaits_space()
    }

    /// Returns the position for a batch's frame, if the ring has space for it now.
    pub(super) fn take(self: &Rc<Self>, ring: Ring, size: usize) -> Option<u64> {
        let is_too_large = frame_size(size) as u64 > self.ring_size() / FRAME_DIVISOR;
        if is_too_large || self.growing_to.get().is_some() {
            return None;
        }
        let space = &self.spaces[ring as usize];
        let position = space.take(frame_size(size));
        if space.needs_preparing() {
            space.is_preparing.set(true);
            let journal = Rc::clone(self);
            let preparing = async move {
                if !journal.prepare(ring).await {
                    let reactor = journal.directory.reactor();
                    reactor.sleep(GROWTH_RETRY_INTERVAL).await;
                }
                journal.spaces[ring as usize].is_preparing.set(false);
                journal.commits.progressed.notify_all();
                journal.scheduling.ring_space_added();
            };
            self.directory.reactor().spawn(preparing).detach();
        }
        position
    }

    /// Prepares the next step of a ring. Returns whether that succeeded.
    async fn prepare(&self, ring: Ring) -> bool {
        let space = &self.spaces[ring as usize];
        let Range { start, end } = space.next_range(self.directory.reactor().now());
        let is_new = space.is_new(start);
        let has_own_space = self.home.facts.directory.0 != self.directory.facts().directory.0;
        let claimed_size = if is_new && !has_own_space {
            end - start
        } else {
            0
        };
        if self.directory.is_stopped() {
            return false;
        }
        if claimed_size > 0 && !self.space.share().claim_optional(claimed_size) {
            return false;
        }
        let (from, _) = ring.locate(start, space.size());
        let prepared = self
            .prepare_range(ring, from..from + end - start, is_new)
            .await;
        self.space.share().settle(claimed_size);
        match &prepared {
            Ok(()) => {
                space.extend(start..end, self.directory.reactor().now());
                // The direct ring needs nothing after its first lap.
                if ring == Ring::Direct {
                    space.skip_allocated();
                }
            }
            Err(error) if error.is_no_space() => {
                // The log directory reports its own lack of space.
                if has_own_space && !self.has_reported_full.get() {
                    self.has_reported_full.set(true);
                    logging::warn!(%error, "the journal's disk is full; small appends are slower \
                         until it has space");
                }
            }
            Err(error) => self.directory.fail(error),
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
        let file = &self.file;
        let path = self.file.path();
        // In blocks that are only allocated, each commit would also wait for the file system's log.
        let zeroed = file.write_zeros(range.start, range.end, IoClass::Background);
        zeroed.await.map_err(|error| LogError::io(path, error))?;
        let synced = file.sync_data().await;
        synced.map_err(|error| LogError::flush(path, error))?;
        if !self.directory.has_failed() {
            self.watched.grown_to(range.end);
        }
        Ok(())
    }

    /// Copies a batch into the cached ring. Returns whether it had space.
    pub(super) fn store(
        self: &Rc<Self>,
        partition: TopicIdPartition,
        [head, body]: [&Bytes; 2],
    ) -> Result<bool, LogError> {
        let Some(mapped) = &self.mapped else {
            return Ok(false);
        };
        let Some(mut position) = self.take(Ring::Cached, head.len() + body.len()) else {
            return Ok(false);
        };
        let header = frame_header(self.id.0, position, partition, [head, body]);
        for mut bytes in [&header[..], head, body] {
            while !bytes.is_empty() {
                let (in_file, to_end) = Ring::Cached.locate(position, self.ring_size());
                let (now, later) = bytes.split_at(bytes.len().min(to_end as usize));
                let stored = mapped.store(in_file, now);
                stored.map_err(|error| LogError::io(&self.mapped_path, error))?;
                position += now.len() as u64;
                bytes = later;
            }
        }
        Ok(true)
    }

    /// Makes the cached ring durable, and the header from which recovery finds its frames.
    pub(in crate::log) async fn sync_cached(&self) -> Result<(), LogError> {
        let Some(mapped) = &self.mapped else {
            return Ok(());
        };
        let synced = mapped.sync_data().await;
        synced.map_err(|error| LogError::flush(&self.mapped_path, error))?;
        let synced = self.file.sync_data().await;
        synced.map_err(|error| LogError::flush(self.file.path(), error))
    }
}
