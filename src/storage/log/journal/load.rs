//! Reads the journals of the previous process, and what earlier ones have left (rules 14 and 15).

use std::collections::BTreeSet;
use std::io::{Error, ErrorKind};
use std::path::Path;

use bytes::Bytes;
use ringlog_formats::log_state::journal::{
    FrameScan, JOURNAL_HEADER_SIZE, JournalHeader, Ring, parse_ring_name, split_batches,
};
use ringlog_formats::log_state::journal_link::{FrameSet, RETIRED_FILE, RetiredJournal};
use ringlog_runtime::io::{File, IoClass, WRITE_UNIT};

use super::home::{Home, list_files};
use crate::log::{LogDirectory, LogError};

const READ_SIZE: usize = 1 << 20;

/// Both rings of the largest size, twice.
const FILE_SIZE_MAX: usize = 4 << 30;

impl LogDirectory {
    /// Reads this shard's share of the old journals. Every shard calls it before any opens a log.
    #[doc(hidden)]
    pub async fn load_journals(&self) -> Result<(), LogError> {
        let (own, count) = (self.reactor().shard().index(), self.reactor().shard_count());
        let loaded = self.load_where(|shard| usize::from(shard) % count == own);
        loaded.await.inspect_err(|error| self.fail(error))
    }

    pub(super) async fn load_where(&self, is_own: impl Fn(u16) -> bool) -> Result<(), LogError> {
        let files = list_files(self.disk(), self.path()).await?;
        let names = files.iter().map(|it| it.name.as_str());
        let home = self.journal_home().await?;
        let ring_files = if home.path == self.path() {
            &files
        } else {
            &home.list_files().await?
        };
        let rings = ring_files.iter().filter_map(|it| parse_ring_name(&it.name));
        let shards: BTreeSet<_> = rings.map(|(shard, _)| shard).collect();
        self.journals().with(self.path(), |backlog| {
            backlog.has_old_files |= !shards.is_empty();
            backlog.unclaimed.extend(names.filter_map(FrameSet::parse));
        });
        if files.iter().any(|it| it.name == RETIRED_FILE) {
            let path = self.path().join(RETIRED_FILE);
            let read = self.disk().read_file(&path, FILE_SIZE_MAX).await;
            match RetiredJournal::decode_all(&read.map_err(|error| LogError::io(&path, error))?) {
                Some(retired) => self.journals().with(self.path(), |it| it.retired = retired),
                None if is_own(0) => logging::warn!(path = %path.display(),
                    "ignoring this corrupt file; a partition that has been absent since a crash \
                     may be offline when it returns"),
                None => {}
            }
        }
        for shard in shards.into_iter().filter(|&shard| is_own(shard)) {
            self.load_journal(&home, shard).await?;
        }
        Ok(())
    }

    async fn load_journal(&self, home: &Home, shard: u16) -> Result<(), LogError> {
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
            let is_retired = self.journals().with(self.path(), |backlog| {
                backlog.half_removed.insert(shard);
                backlog.retired.iter().any(|it| it.id == journal)
            });
            return is_retired
                .then_some(())
                .ok_or_else(|| incomplete(&direct, Ring::Cached, shard));
        }
        let mut scans = Vec::new();
        for (ring, file) in [(Ring::Cached, cached), (Ring::Direct, Some(direct))] {
            let Some(file) = file else { continue };
            let mut scan = FrameScan::new(ring, header);
            while let Some((position, size)) = scan.wanted(READ_SIZE) {
                scan.add(&read(&file, position, size).await?);
            }
            scans.push((ring, scan));
        }
        // A log must not take a partly read journal for a whole one.
        self.journals().with(self.path(), |backlog| {
            backlog.journals.insert(shard, journal);
            for (ring, scan) in scans {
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
        let opened = home.disk.open(&path, self.locked_for_writing(false));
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
        let read = self.disk().read_file(path, FILE_SIZE_MAX).await;
        let contents = read.map_err(|error| LogError::io(path, error))?;
        Ok(split_batches(contents.into()))
    }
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
