//! Reads the journals of the previous process, and what earlier ones have left (rules 14 and 15).

use std::collections::BTreeSet;
use std::io::{Error, ErrorKind};
use std::path::Path;
use std::rc::Rc;

use bytes::Bytes;
use ringlog_io::{Disk, File, IoClass, OpenOptions, WRITE_UNIT};
use ringlog_log_state::journal::{
    FrameScan, JOURNAL_HEADER_SIZE, JournalHeader, Ring, journal_shard, parse_ring_name,
    split_batches,
};
use ringlog_log_state::journal_link::{FrameSet, RETIRED_FILE, RetiredJournal};
use ringlog_log_state::ring_ends::{RING_ENDS_FILE, RingEnds, outdated_journal};

use super::backlog::Backlog;
use super::home::{Home, JournalFolder, list_files};
use crate::log::directory_io::DirectoryIo;
use crate::log::partitions::PartitionDirectories;
use crate::log::space::space_monitor::DirectorySpace;
use crate::log::{Journals, LogError};

const READ_SIZE: usize = 1 << 20;

/// Both rings of the largest size, twice.
const FILE_SIZE_MAX: usize = 4 << 30;

/// Reads and removes the journals that a log directory has on disk. Each shard has its own.
pub struct OldJournals {
    pub(super) directory: Rc<DirectoryIo>,
    pub(super) space: Rc<DirectorySpace>,
    pub(super) journals: Journals,
    pub(super) folder: Rc<JournalFolder>,
    pub(super) partitions: Rc<PartitionDirectories>,
}

impl OldJournals {
    pub(in crate::log) fn new(
        folder: JournalFolder,
        space: &Rc<DirectorySpace>,
        partitions: &Rc<PartitionDirectories>,
    ) -> OldJournals {
        OldJournals {
            directory: Rc::clone(&folder.directory),
            space: Rc::clone(space),
            journals: folder.journals.clone(),
            folder: Rc::new(folder),
            partitions: Rc::clone(partitions),
        }
    }

    pub(super) fn with_backlog<T>(&self, body: impl FnOnce(&mut Backlog) -> T) -> T {
        self.journals.with(self.directory.path(), body)
    }

    /// Reads this shard's share of the old journals. Every shard calls it before any opens a log.
    pub async fn load(&self) -> Result<(), LogError> {
        let reactor = self.directory.reactor();
        let (own, count) = (reactor.shard().index(), reactor.shard_count());
        let loaded = self.load_where(|shard| usize::from(shard) % count == own);
        loaded.await.inspect_err(|error| self.directory.fail(error))
    }

    pub(super) async fn load_where(&self, is_own: impl Fn(u16) -> bool) -> Result<(), LogError> {
        let files = list_files(self.directory.disk(), self.directory.path()).await?;
        let names = files.iter().map(|it| it.name.as_str());
        let home = self.folder.home().await?;
        let ring_files = if home.path == self.directory.path() {
            &files
        } else {
            if is_own(0) && names.clone().any(|it| parse_ring_name(it).is_some()) {
                logging::warn!(directory = %self.directory.path().display(),
                    journals = %home.path.display(),
                    "ignoring the journal files in the log directory, because its journals are in \
                     another folder; shut down cleanly and start again to replay them");
            }
            &home.list_files().await?
        };
        let rings = ring_files.iter().filter_map(|it| parse_ring_name(&it.name));
        let shards: BTreeSet<_> = rings.map(|(shard, _)| shard).collect();
        self.with_backlog(|backlog| {
            backlog.has_old_files |= !shards.is_empty();
            backlog.unclaimed.extend(names.filter_map(FrameSet::parse));
        });
        if files.iter().any(|it| it.name == RETIRED_FILE) {
            let path = self.directory.path().join(RETIRED_FILE);
            let read = self.directory.disk().read_file(&path, FILE_SIZE_MAX).await;
            match RetiredJournal::decode_all(&read.map_err(|error| LogError::io(&path, error))?) {
                Some(retired) => self.with_backlog(|it| it.retired = retired),
                None if is_own(0) => logging::warn!(path = %path.display(),
                    "ignoring this corrupt file; a partition that has been absent since a crash \
                     may be offline when it returns"),
                None => {}
            }
        }
        let mut recorded = Vec::new();
        if files.iter().any(|it| it.name == RING_ENDS_FILE) {
            let path = self.directory.path().join(RING_ENDS_FILE);
            let read = self.directory.disk().read_file(&path, FILE_SIZE_MAX).await;
            match RingEnds::decode_all(&read.map_err(|error| LogError::io(&path, error))?) {
                Some(ends) => recorded = ends,
                None if is_own(0) => logging::warn!(path = %path.display(),
                    "ignoring this torn or corrupt file; an older copy of a journal would go \
                     unnoticed"),
                None => {}
            }
        }
        for shard in shards.into_iter().filter(|&shard| is_own(shard)) {
            self.load_journal(&home, shard, &recorded).await?;
        }
        Ok(())
    }

    async fn load_journal(
        &self,
        home: &Home,
        shard: u16,
        recorded: &[RingEnds],
    ) -> Result<(), LogError> {
        let direct = self.open_ring(home, Ring::Direct, shard).await?;
        let cached = self.open_ring(home, Ring::Cached, shard).await?;
        let Some(direct) = direct else {
            // A crash while the journal is created leaves an unused cached ring.
            if let Some(cached) = cached
                && read(&cached, 0, WRITE_UNIT)
                    .await?
                    .iter()
                    .any(|it| *it != 0)
            {
                return Err(incomplete(&cached, Ring::Direct, shard));
            }
            return Ok(());
        };
        let header = JournalHeader::decode(&read(&direct, 0, JOURNAL_HEADER_SIZE).await?);
        let header = header
            .ok_or_else(|| unusable(&direct, "both copies of the journal's header are corrupt"))?;
        let journal = header.id();
        if header.has_cached_ring == Some(true) && cached.is_none() {
            // A crash while the journal is removed leaves its direct ring.
            let is_retired = self.with_backlog(|backlog| {
                backlog.half_removed.insert(shard);
                backlog.retired.iter().any(|it| it.id == journal)
            });
            return is_retired
                .then_some(())
                .ok_or_else(|| incomplete(&direct, Ring::Cached, shard));
        }
        let (ends, scans) = scan_rings(header, cached.as_ref(), &direct).await?;
        if ends.is_outdated_by(recorded) {
            let text = outdated_journal(self.directory.path());
            return Err(LogError::io(direct.path(), Error::other(text)));
        }
        // A log must not take a partly read journal for a whole one.
        self.with_backlog(|backlog| {
            backlog.journals.insert(shard, journal);
            for (ring, scan) in Ring::ALL.into_iter().zip(scans) {
                for (partition, batch) in scan.finish() {
                    let entry = backlog
                        .entries
                        .entry(FrameSet { partition, journal })
                        .or_default();
                    if ring == Ring::Cached && batch.is_empty() {
                        entry.has_torn_cached_frame = true;
                    } else {
                        entry.batches.push(batch);
                    }
                }
            }
        });
        Ok(())
    }

    /// Opens a ring after the last write of its process (rule 4), and makes it durable, because
    /// recovered records count as durable.
    async fn open_ring(
        &self,
        home: &Home,
        ring: Ring,
        shard: u16,
    ) -> Result<Option<File>, LogError> {
        let path = home.path.join(ring.file_name(shard));
        let opened = home
            .disk
            .open(&path, self.directory.locked_for_writing(false));
        let file = match opened.await {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            opened => opened.map_err(|error| LogError::io(&path, error))?,
        };
        let synced = file.sync_data().await;
        synced.map_err(|error| LogError::flush(&path, error))?;
        Ok(Some(file))
    }

    /// Returns the batches that an earlier startup saved in a file.
    pub(super) async fn read_batches(&self, path: &Path) -> Result<Vec<Bytes>, LogError> {
        let read = self.directory.disk().read_file(path, FILE_SIZE_MAX).await;
        let contents = read.map_err(|error| LogError::io(path, error))?;
        Ok(split_batches(contents.into()))
    }
}

/// Returns the ends of the complete journals in `folder`, without locking or changing them.
pub(super) async fn read_ends(disk: &Disk, folder: &Path) -> Result<Vec<RingEnds>, LogError> {
    let (files, mut found) = (list_files(disk, folder).await?, Vec::new());
    let open = async |name: &str| {
        let path = folder.join(name);
        let opened = disk.open(&path, OpenOptions::default()).await;
        opened.map_err(|error| LogError::io(&path, error))
    };
    for shard in files.iter().filter_map(|it| journal_shard(&it.name)) {
        let direct = open(&Ring::Direct.file_name(shard)).await?;
        let cached = match open(&Ring::Cached.file_name(shard)).await {
            Err(error) if error.is_not_found() => None,
            opened => Some(opened?),
        };
        let header = JournalHeader::decode(&read(&direct, 0, JOURNAL_HEADER_SIZE).await?);
        let is_complete = |it: &JournalHeader| cached.is_some() || it.has_cached_ring != Some(true);
        if let Some(header) = header.filter(is_complete) {
            found.push(scan_rings(header, cached.as_ref(), &direct).await?.0);
        }
    }
    Ok(found)
}

/// Finds the frames of both rings, in the order of [`Ring::ALL`].
async fn scan_rings(
    header: JournalHeader,
    cached: Option<&File>,
    direct: &File,
) -> Result<(RingEnds, [FrameScan; 2]), LogError> {
    let mut scans = Ring::ALL.map(|ring| FrameScan::new(ring, header));
    for (scan, file) in scans.iter_mut().zip([cached, Some(direct)]) {
        let Some(file) = file else { continue };
        while let Some((position, size)) = scan.wanted(READ_SIZE) {
            scan.add(&read(file, position, size).await?);
        }
    }
    let ends = RingEnds {
        journal: header.id(),
        positions: scans.each_ref().map(FrameScan::end),
        file_size: direct.size(),
    };
    Ok((ends, scans))
}

async fn read(file: &File, position: u64, size: usize) -> Result<Bytes, LogError> {
    let read = file.read_at(position, size, IoClass::Background).await;
    read.map_err(|error| LogError::io(file.path(), error))
}

fn incomplete(present: &File, missing: Ring, shard: u16) -> LogError {
    let name = missing.file_name(shard);
    unusable(
        present,
        &format!(
            "the journal's other file, {name}, is missing. If this file came from another log \
             directory, move it back and list that directory in log.dirs"
        ),
    )
}

fn unusable(file: &File, cause: &str) -> LogError {
    let text = format!(
        "{cause}. You can restore the journal, or move its .direct and .cached files away to start \
         without the records that were acknowledged up to about a minute before the crash"
    );
    LogError::io(file.path(), Error::new(ErrorKind::InvalidData, text))
}
