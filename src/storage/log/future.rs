//! The copy of a log that is moving to another log directory (KIP-113), and the switch to it.
//!
//! The copy is an ordinary log in `TOPIC-N.UUID-future` that follows its source like a follower.
//! The switch has three durable steps, after both logs have been stopped:
//!
//! 1. The source is renamed to `TOPIC-N.TOPIC_ID-moved`.
//! 2. The copy is renamed to `TOPIC-N`.
//! 3. The source is deleted.
//!
//! Startup deletes a `-future` directory whose source has its batches. It deletes a `-moved` one if
//! step 2 was done, and otherwise renames it back. So one complete log is in use after any crash.

use std::io::{Error, ErrorKind};
use std::rc::Rc;

use bytes::Bytes;
use ringlog_protocol::batch::{NO_LEADER_EPOCH, NO_TIMESTAMP, empty_batch};
use ringlog_protocol::types::Offset;

use crate::log::names::{FUTURE_SUFFIX, MOVED_SUFFIX, identified_name};
use crate::log::removal::Target;
use crate::log::{
    DELETED_SUFFIX, Log, LogDirectory, LogError, OpenLog, ReadRequest, ReplicateError, open, stop,
};

/// Bytes of a copy that may wait in memory for its disk.
const UNWRITTEN_SIZE_MAX: u64 = 4 << 20;

/// A log's copy in another directory. The source is not compacted while it exists, because the copy
/// could otherwise keep a value and miss its tombstone.
pub struct FutureLog {
    source: Log,
    copy: Log,
}

/// Batches that were read from the source.
pub struct Chunk {
    pub records: Bytes,
    /// They reach the end of what the source had written.
    pub is_last: bool,
}

impl FutureLog {
    /// Creates an empty copy of `source` in `target`.
    pub async fn create(source: &Log, target: &LogDirectory) -> Result<Self, LogError> {
        let options = OpenLog {
            partition: source.partition().clone(),
            topic_id: source.topic_id(),
            config: source.inner.config.borrow().clone(),
            on_progress: Rc::new(|_| {}),
            producer_reset: None,
        };
        let path = target
            .partitions()
            .path_aside(&options.partition.to_string(), FUTURE_SUFFIX);
        let name = path.file_name().unwrap_or_default().display().to_string();
        let opened = open::open_at(target, options, path).await;
        let opened = opened.map_err(LogError::from);
        let opened = opened.inspect_err(|error| target.fail_if_flush(error));
        if opened.is_err() && !target.removes_nothing() {
            // The first error is reported, and the next startup deletes any leftovers.
            let _ = target.partitions().discard(&name).await;
        }
        let (copy, _) = opened?;
        source.inner.replication.is_copied.set(true);
        drop(source.inner.cleaner.pause().await);
        let source = source.clone();
        Ok(FutureLog { source, copy })
    }

    /// Returns whether `log` is the source, and not another opening of the same partition.
    pub fn is_copy_of(&self, log: &Log) -> bool {
        Rc::ptr_eq(&self.source.inner, &log.inner)
    }

    pub fn source(&self) -> &Log {
        &self.source
    }

    pub fn copy(&self) -> &Log {
        &self.copy
    }

    fn end(&self) -> Offset {
        self.copy.state().log_end_offset
    }

    /// Returns by how many offsets the copy lags.
    pub fn offset_lag(&self) -> Offset {
        (self.source.state().log_end_offset - self.end()).max(0)
    }

    /// Estimates the bytes that are still to be copied; stops counting after `size_max`.
    pub fn backlog_size(&self, size_max: u64) -> u64 {
        self.source.backlog_size(self.end(), size_max)
    }

    fn is_source_truncated(&self) -> bool {
        self.source
            .inner
            .replication
            .lowest_truncation
            .get()
            .is_some()
    }

    /// Applies the source's settings, truncations and log start offset to the copy.
    async fn follow(&self) -> Result<(), LogError> {
        let (source, copy) = (&self.source.inner, &self.copy);
        source.check_open()?;
        copy.set_config(source.config.borrow().clone());
        let mut is_diverged = false;
        if let Some(cut) = source.replication.lowest_truncation.take() {
            match copy.truncate_to(cut).await {
                Err(LogError::OffsetOutOfRange { .. }) => is_diverged = true,
                truncated => truncated.map(drop)?,
            }
        }
        let (start, own_start) = (self.source.state().log_start_offset, self.start());
        if is_diverged || !(own_start..=self.end()).contains(&start) {
            copy.restart_at(start).await?;
        } else if own_start < start {
            copy.raise_log_start(start).await?;
            copy.drop_old_segments(start).await?;
        }
        Ok(())
    }

    fn start(&self) -> Offset {
        self.copy.state().log_start_offset
    }

    /// Reads the next batches, up to `size_max` bytes or one larger batch.
    pub async fn read(&self, size_max: usize) -> Result<Chunk, LogError> {
        self.follow().await?;
        let (offset, end_bound) = (self.end(), self.source.written_end());
        let request = ReadRequest {
            offset,
            size_max,
            end_bound,
        };
        let read = self.source.read_cold(request).await;
        if self.is_source_truncated() || offset < self.source.state().log_start_offset {
            return Ok(Chunk {
                records: Bytes::new(),
                is_last: false,
            });
        }
        let read = read?;
        let records = match &read.chunks[..] {
            [] if offset < end_bound => self.fill_gap(end_bound)?,
            [piece] => piece.clone(),
            chunks => chunks.concat().into(),
        };
        let last = self
            .source
            .inner
            .core
            .borrow()
            .segment_of(read.next_offset - 1);
        if read.size > 0 && last.is_some_and(|it| !it.is_sealed()) {
            // A power loss must not leave the copy ahead of the source: startup would keep it.
            self.source.flush_all().await?;
        }
        let is_last = read.size == 0 || read.next_offset >= end_bound;
        Ok(Chunk { records, is_last })
    }

    /// Returns an empty batch that ends at `end`, for an imported log that ends in a gap.
    fn fill_gap(&self, end: Offset) -> Result<Bytes, LogError> {
        if end > self.source.inner.checkpoint.gaps_end() {
            let fault = format!("offsets {} to {end} are missing", self.end());
            return Err(LogError::corrupt(&self.source.inner.path, 0, fault));
        }
        let epoch = self.source.state().epochs.epoch_for_offset(end - 1);
        let batch = empty_batch(end - 1, epoch.unwrap_or(NO_LEADER_EPOCH), NO_TIMESTAMP);
        Ok(Bytes::copy_from_slice(&batch))
    }

    /// Appends the last result of [`FutureLog::read`], unless the source was truncated since.
    pub async fn append(&self, records: Bytes) -> Result<(), ReplicateError> {
        let copy = &self.copy.inner;
        if records.is_empty() || self.is_source_truncated() {
            return Ok(());
        }
        if self.source.inner.checkpoint.gaps_end() > 0 {
            // Version 1 has gaps only in whole segments from an import.
            copy.directory.format().raise().await?;
        }
        if !self.copy.admit(records.len()) {
            return Err(LogError::io(&copy.path, ErrorKind::StorageFull.into()).into());
        }
        self.copy
            .set_producer_reset(self.source.inner.replication.producer_reset.get());
        let now = copy.reactor.wall_clock();
        self.copy
            .append_replicated(records, now, || true, |_| {})
            .await?;
        let has_room =
            copy.wait_until(|it| it.appended.bytes - it.written.bytes <= UNWRITTEN_SIZE_MAX);
        Ok(has_room.await?)
    }

    /// Copies the rest of a source that takes no more appends, and stops the copy.
    pub async fn complete(&self) -> Result<(), ReplicateError> {
        let source = &self.source;
        drop(source.inner.replication.rewinding.acquire(1).await);
        source.flush_all().await?;
        let directory = &source.inner.directory;
        directory
            .journaling()
            .release_frames(source.inner.key())
            .await?;
        loop {
            let chunk = self.read(UNWRITTEN_SIZE_MAX as usize).await?;
            if chunk.records.is_empty() && chunk.is_last {
                break;
            }
            self.append(chunk.records).await?;
        }
        // The source also knows producers and epochs whose batches have been deleted.
        let state = source.state().clone();
        if state.log_end_offset != self.end() {
            return Err(ReplicateError::Changed);
        }
        self.copy.state().producers = state.producers;
        self.copy.state().epochs = state.epochs;
        Ok(self.copy.stop().await?)
    }

    /// Takes the source out of use; both logs have been stopped. After an error, the source is
    /// still in place or its directory has failed.
    pub async fn retire_source(&self) -> Result<(), LogError> {
        let (source, target) = (&self.source.inner, &self.copy.inner.directory);
        let is_same = self.offset_lag() == 0 && !self.is_source_truncated();
        if !is_same || self.start() != self.source.state().log_start_offset {
            let error = Error::other("the log changed after it was copied");
            return Err(LogError::io(&source.path, error));
        }
        let taken = target.path().join(source.partition.to_string());
        match target.disk().list_dir(&taken).await {
            Err(error) if error.kind() == ErrorKind::NotFound => target.check_works()?,
            Err(error) => return Err(LogError::io(&taken, error)),
            Ok(_) => return Err(LogError::io(&taken, ErrorKind::AlreadyExists.into())),
        }
        let directory = &source.directory;
        let moved = directory.path().join(self.moved_name());
        directory
            .partitions()
            .save_unserved(&source.partition)
            .await?;
        // An earlier move may have failed to delete its source.
        directory.partitions().discard(&self.moved_name()).await?;
        if let Err(error) = directory.disk().rename(&source.path, &moved).await {
            let is_rejected = error.kind() == ErrorKind::CrossesDevices;
            let error = LogError::io(&source.path, error);
            // After any other error the rename may have happened.
            if !is_rejected && !error.is_out_of_space() {
                directory.fail(&error);
            }
            return Err(error);
        }
        directory.partitions().forget(&source.partition);
        let synced = directory
            .partitions()
            .sync_names()
            .await
            .and(directory.check_works());
        synced.inspect_err(|error| directory.fail(error))
    }

    /// Gives the copy the partition's name and deletes the retired source. After an error the
    /// target directory has failed, and the next startup finds one of the two.
    pub async fn promote(&self) -> Result<(), LogError> {
        let (source, copy) = (&self.source.inner, &self.copy.inner);
        let (target, disk) = (&copy.directory, copy.directory.disk());
        let path = target.path().join(copy.partition.to_string());
        let renamed = async {
            let renamed = target
                .space()
                .wait()
                .retry(|| disk.rename(&copy.path, &path));
            renamed.await.map_err(|error| LogError::io(&path, error))?;
            target
                .partitions()
                .sync_names()
                .await
                .and(target.check_works())
        };
        renamed.await.inspect_err(|error| target.fail(error))?;
        target.removals().forget_below(&copy.path);
        target
            .offset_files()
            .high_watermarks()
            .keep(source.high_watermark_entry());
        let directory = &source.directory;
        let moved = directory.path().join(self.moved_name());
        let aside = directory
            .partitions()
            .path_aside(&source.partition.to_string(), DELETED_SUFFIX);
        if let Err(error) = directory.disk().rename(&moved, &aside).await {
            logging::warn!(path = %moved.display(), %error,
                "failed to delete a moved log; the next startup will retry");
            return Ok(());
        }
        let segments = source.core.borrow().segments.values().cloned().collect();
        let target = Target::Directory {
            path: aside,
            is_moved_durably: directory.partitions().sync_names().await.is_ok(),
        };
        directory
            .removals()
            .remove_later(directory.removals().delete_delay(), target, segments);
        Ok(())
    }

    fn moved_name(&self) -> String {
        identified_name(
            self.source.partition(),
            self.source.topic_id(),
            MOVED_SUFFIX,
        )
    }

    /// Deletes the copy. What cannot be deleted now is deleted at the next startup.
    pub async fn abandon(&self) {
        let copy = &self.copy.inner;
        self.source.inner.replication.is_copied.set(false);
        stop::abandon(copy).await;
        let name = copy.path.file_name().unwrap_or_default().to_string_lossy();
        if !copy.directory.removes_nothing()
            && let Err(error) = copy.directory.partitions().discard(&name).await
        {
            logging::warn!(%error, "failed to delete a copy; the next startup will retry");
        }
    }
}
