//! The two rings of a running journal: stores to the cached one, and preparation of both ahead of
//! their heads.

use std::ops::Range;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use ringlog_base::types::TopicIdPartition;
use ringlog_formats::log_state::journal::{
    FRAME_DIVISOR, JournalHeader, Ring, frame_header, frame_size,
};
use ringlog_formats::log_state::journal_link::JournalId;
use ringlog_runtime::io::{File, IoClass, MappedFile, WRITE_UNIT};

use super::commit::{self, Commits};
use super::gathering::Gathering;
use super::pacing::Pacing;
use super::release::{self, Generations};
use super::ring_space::RingSpace;
use crate::log::space::space_wait::is_out_of_space;
use crate::log::write::tail::CachedBatch;
use crate::log::{LogDirectory, LogError};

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
    pub(super) commits: Commits,
    pub(super) generations: Generations,
    pub(in crate::log) gathering: Gathering,
    pub(in crate::log) pacing: Pacing,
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
            commits: Commits::default(),
            generations: Generations::default(),
            gathering: Gathering::new(ring_size),
            pacing: Pacing::default(),
        }))
    }

    /// Prepares the start of each ring, and starts the journal's tasks.
    pub(super) async fn start(self: &Rc<Self>, directory: &LogDirectory) {
        if self.has_cached_ring() {
            self.prepare(directory, Ring::Cached).await;
        }
        if self.prepare(directory, Ring::Direct).await {
            self.time_round_trip(directory).await;
        }
        let reactor = directory.reactor();
        let committing = commit::run(Rc::clone(self), directory.clone());
        reactor.spawn(committing).detach();
        let releasing = release::run(Rc::clone(self), directory.clone());
        reactor.spawn(releasing).detach();
    }

    /// Overwrites a unit of the empty ring, so that the disk's round trip is known before any load.
    async fn time_round_trip(&self, directory: &LogDirectory) {
        let (from, _) = Ring::Direct.locate(0, self.ring_size());
        let write = self
            .file
            .write_zeros(from, from + WRITE_UNIT as u64, IoClass::Commit);
        if let Some(error) = write.await.err().filter(|it| !is_out_of_space(it)) {
            directory.fail(&LogError::io(self.file.path(), error));
        }
    }

    /// Lets the journal's tasks see that the directory has stopped or failed.
    pub(super) fn wake_tasks(&self) {
        self.commits.changed.notify_all();
        self.generations.changed.notify_all();
    }

    pub(super) fn has_cached_ring(&self) -> bool {
        self.mapped.is_some()
    }

    pub(super) fn ring_size(&self) -> u64 {
        self.spaces[0].size
    }

    /// Returns the position for a batch's frame, if the ring has space for it now.
    pub(super) fn take(
        self: &Rc<Self>,
        directory: &LogDirectory,
        ring: Ring,
        size: usize,
    ) -> Option<u64> {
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
        if ring == Ring::Direct {
            directory.journal_state().router.ring_grew(new_size);
        }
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
}
