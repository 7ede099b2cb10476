//! Checks that the running journals still have their files, and records their ends (rule 15).
//!
//! **Invariant:** a recorded end is already durable in its journal, so no crash makes a journal
//! look outdated. The record itself needs no flush, because an older one only proves less.

use std::io::{Error, ErrorKind};
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use ringlog_io::{Disk, File, IoClass, OpenOptions, WRITE_UNIT};
use ringlog_log_state::journal::Ring;
use ringlog_log_state::journal_link::JournalId;
use ringlog_log_state::ring_ends::{RING_ENDS_FILE, RingEnds};

use super::lifecycle::Journaling;
use crate::log::log::LogInner;
use crate::log::{Log, LogError, checkpoint};

/// Each iteration records all journals' ends, and checks one journal's files.
const INTERVAL: Duration = Duration::from_secs(1);

/// A running journal. Its shard updates it, and the watching shard reads it.
pub(super) struct Watched {
    /// The paths of its rings, each with its device and inode.
    files: Vec<(PathBuf, (u64, u64))>,
    ends: Mutex<RingEnds>,
}

impl Watched {
    pub(super) async fn new(
        disk: &Disk,
        journal: JournalId,
        paths: impl Iterator<Item = &PathBuf>,
    ) -> Result<Arc<Watched>, LogError> {
        let mut files = Vec::new();
        for path in paths {
            let found = disk.space(path).await;
            let found = found.map_err(|error| LogError::io(path, error))?;
            files.push((path.clone(), found.directory));
        }
        let ends = Mutex::new(RingEnds {
            journal,
            positions: [0; 2],
            file_size: 0,
        });
        Ok(Arc::new(Watched { files, ends }))
    }

    fn ends(&self) -> MutexGuard<'_, RingEnds> {
        self.ends.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records that every later recovery reads `ring` up to `position`, or starts after it.
    pub(super) fn reached(&self, ring: Ring, position: u64) {
        let known = &mut self.ends().positions[ring as usize];
        *known = position.max(*known);
    }

    /// Records that the direct ring's file durably has this size.
    pub(super) fn grown_to(&self, file_size: u64) {
        let known = &mut self.ends().file_size;
        *known = file_size.max(*known);
    }

    /// Returns a ring that was removed or replaced. The journal's writes report any other failure.
    async fn lost_file(&self, disk: &Disk) -> Option<&PathBuf> {
        for (path, identity) in &self.files {
            let is_lost = match disk.space(path).await {
                Ok(found) => found.directory != *identity,
                Err(error) => {
                    matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory)
                }
            };
            if is_lost {
                return Some(path);
            }
        }
        None
    }
}

/// The open [`RING_ENDS_FILE`], and its contents.
#[derive(Default)]
struct Recorded {
    file: Option<File>,
    ends: Vec<RingEnds>,
}

impl Journaling {
    /// Runs until the directory stops, or a journal loses a file. The caller must then let every
    /// shard [abandon its journal](Journaling::abandon), and fail the directory with the
    /// returned error. One shard calls it, once.
    pub async fn watch(&self) -> Option<LogError> {
        let (reactor, mut recorded, mut index) = (self.directory.reactor(), Recorded::default(), 0);
        while !self.directory.is_stopped() {
            let running = self
                .journals
                .with(self.directory.path(), |it| it.running.clone());
            if !running.is_empty() {
                index = (index + 1) % running.len();
                if let Some(error) = self.check_files(&running[index]).await {
                    return Some(error);
                }
            }
            match self.record_ends(&running, &mut recorded).await {
                Err(error) if error.is_no_space() || error.is_out_of_descriptors() => {
                    logging::debug!(%error, "failed to record the journals' ends; retrying");
                }
                Err(error) => self.directory.fail(&error),
                Ok(()) => {}
            }
            reactor.sleep(reactor.until_multiple_of(INTERVAL)).await;
        }
        None
    }

    async fn check_files(&self, journal: &Watched) -> Option<LogError> {
        let home = self.folder().home().await.ok()?;
        let lost = journal.lost_file(&home.disk).await;
        // A clean shutdown removes the files.
        let path = lost.filter(|_| !self.directory.is_stopped())?;
        if let Err(error) = self.directory.current_space(self.directory.disk()).await {
            // The segments are gone too, so nothing can be saved.
            self.directory.fail(&error);
            return None;
        }
        let text = format!(
            "this journal file was removed or replaced, or its disk was unmounted. The segments in \
             {} have all its records. Make sure that {} exists on the right disk, remove any \
             journal files that are left, and restart the broker",
            self.directory.path().display(),
            home.path.display()
        );
        Some(LogError::io(path, Error::other(text)))
    }

    async fn record_ends(
        &self,
        running: &[Arc<Watched>],
        recorded: &mut Recorded,
    ) -> Result<(), LogError> {
        let ends = Vec::from_iter(running.iter().map(|it| *it.ends()));
        if ends == recorded.ends {
            return Ok(());
        }
        let _permit = self.changing.acquire(1).await;
        self.directory.check_runs()?;
        // These writes must not hide a disk that completes no others.
        let disk = self.directory.disk().unobserved();
        let path = self.directory.path().join(RING_ENDS_FILE);
        let failed = |error| LogError::io(&path, error);
        let size = RingEnds::encoded_size(self.directory.reactor().shard_count());
        let mut contents = RingEnds::encode_all(&ends);
        contents.resize(size.next_multiple_of(WRITE_UNIT), 0);
        if let Some(file) = &recorded.file {
            let mut buffer = disk.buffer(contents.len());
            buffer.as_mut_slice().copy_from_slice(&contents);
            let written = file.write_at(buffer, 0, IoClass::Commit).await;
            written.map_err(failed)?;
        } else {
            let created = disk.write_file(&path, contents).await;
            created.map_err(|error| LogError::replacing(&path, error))?;
            let options = OpenOptions {
                write: true,
                ..OpenOptions::default()
            };
            recorded.file = Some(disk.open(&path, options).await.map_err(failed)?);
        }
        recorded.ends = ends;
        Ok(())
    }

    /// Stops using this shard's journal, and waits until no open log depends on it.
    pub async fn abandon(&self) -> Result<(), LogError> {
        self.is_abandoned.set(true);
        let reactor = self.directory.reactor();
        let start = |Log { inner }| reactor.spawn(async move { unlink(&inner).await });
        let mut outcome = Ok(());
        for task in Vec::from_iter(self.open_logs.visit().map(start)) {
            outcome = outcome.and(match task.await {
                Err(LogError::Closed) => Ok(()),
                unlinked => unlinked,
            });
        }
        outcome
    }
}

async fn unlink(log: &Rc<LogInner>) -> Result<(), LogError> {
    // A replay or a truncation ends first.
    let _rewinding = log.replication.rewinding.acquire(1).await;
    let _permit = log.directory.journaling().unlinking.acquire(1).await;
    log.flush_all().await?;
    log.checkpoint.link.end();
    checkpoint::make(log).await
}
