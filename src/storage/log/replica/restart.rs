//! Empties a log and restarts it at any offset, as a follower must when the leader's log start
//! offset has passed its end.
//!
//! The file `OFFSET.restart` commits the restart. Then all segment files are renamed out of use, an
//! empty segment and a new checkpoint are created, and the file is removed. Recovery repeats these
//! steps if it finds the file, so a crash leaves either the old log or the empty one. The file
//! holds the snapshot of the producers that the empty log begins with, if there are any.

use std::path::{Path, PathBuf};
use std::rc::Rc;

use ringlog_log_state::{LogState, ProducerState, RecoveryCheckpoint, SNAPSHOT_SIZE_MAX};
use ringlog_protocol::types::Offset;

use super::truncation::{self, TruncationPoint};
use crate::log::index::entries::SegmentIndex;
use crate::log::log::LogInner;
use crate::log::removal::Target;
use crate::log::retention::log_start;
use crate::log::segment::Segment;
use crate::log::segment_files::remove_files;
use crate::log::{
    CHECKPOINT_FILE, LEADER_EPOCH_CHECKPOINT, Log, LogConfig, LogDirectory, LogError, checkpoint,
    extension, parse_segment_name, segment_path,
};

impl Log {
    /// Drops all records, producers and epochs. The log then starts and ends at `offset`, durably.
    /// Nothing may be appended until it returns.
    pub async fn restart_at(&self, offset: Offset) -> Result<(), LogError> {
        self.restart_with(offset, ProducerState::default()).await
    }

    /// Like [`Log::restart_at`], but the log then knows `producers`, which are those at `offset`.
    pub async fn restart_with(
        &self,
        offset: Offset,
        producers: ProducerState,
    ) -> Result<(), LogError> {
        let log = &self.inner;
        let _permit = log.replication.rewinding.acquire(1).await;
        log.check_open()?;
        if offset < 0 {
            return Err(truncation::out_of_range(log, offset));
        }
        log.is_truncating.set(true);
        let restarted = restart(log, offset, producers).await;
        truncation::finish(log);
        restarted.inspect_err(|error| log.directory.fail(error))
    }
}

async fn restart(
    log: &Rc<LogInner>,
    offset: Offset,
    producers: ProducerState,
) -> Result<(), LogError> {
    if producers.may_have_transactions_from(0) {
        log.directory.format().allow_transactions().await?;
    }
    let _paused = truncation::pause(log).await?;
    let _names = log.names.acquire(1).await;
    let marker = segment_path(&log.path, offset, extension::RESTART);
    let snapshot = snapshot_of(&producers).unwrap_or_default();
    log.space_wait().write_file(&marker, &snapshot).await?;
    logging::info!(partition = %log.partition, offset, "restarting the log without its records");
    let config = log.config.borrow().clone();
    let mut empty = empty_checkpoint(offset, producers, &config);
    (empty.state.producers.transactions).start_all_ages(log.reactor.now());
    let active = Segment::sealed(offset, 0, offset, log.reactor.wall_clock());
    let cut = TruncationPoint {
        segment: Rc::clone(&active),
        state: empty.state.clone(),
        index: SegmentIndex::new(offset),
        partial_unit: Vec::new(),
    };
    let (dropped, _) = truncation::take_back(log, cut, Offset::MIN);
    log.checkpoint.restarted_at(offset);
    log.replication.has_corruption.set(false);
    log.directory.removals().forget_below(&log.path);
    let retired = Target::Files(complete(&log.directory, &log.path, &empty).await?);
    log.directory
        .removals()
        .remove_later(config.file_delete_delay, retired, dropped);
    let open = async |path: PathBuf| {
        let options = log.directory.locked_for_writing(false);
        let opened = log.directory.disk().open(&path, options).await;
        opened.map_err(|error| LogError::io(&path, error))
    };
    let file = open(log.path.join(CHECKPOINT_FILE)).await?;
    log.checkpoint.replaced(file, &empty);
    let file = open(segment_path(&log.path, offset, extension::LOG)).await?;
    active.file.replace(Some(file));
    Ok(())
}

fn snapshot_of(producers: &ProducerState) -> Option<Vec<u8>> {
    (!producers.is_empty()).then(|| producers.encode_snapshot_with_history())
}

/// Completes the restart at `offset` that a crash interrupted.
pub(in crate::log) async fn resume(
    directory: &LogDirectory,
    log_path: &Path,
    offset: Offset,
    config: &LogConfig,
) -> Result<(), LogError> {
    let marker = segment_path(log_path, offset, extension::RESTART);
    let read = directory.disk().read_file(&marker, SNAPSHOT_SIZE_MAX).await;
    let producers = match &read.map_err(|error| LogError::io(&marker, error))?[..] {
        [] => ProducerState::default(),
        snapshot => ProducerState::decode_snapshot(snapshot).map_err(|error| {
            let fault = format!("{error}; empty the file to continue without its producer state");
            LogError::corrupt(&marker, 0, fault)
        })?,
    };
    let empty = empty_checkpoint(offset, producers, config);
    complete(directory, log_path, &empty).await.map(drop)
}

fn empty_checkpoint(
    offset: Offset,
    mut producers: ProducerState,
    config: &LogConfig,
) -> RecoveryCheckpoint {
    if producers.may_have_transactions_from(0) {
        producers.transactions.end_offset = offset;
    }
    RecoveryCheckpoint {
        state: LogState {
            producers,
            log_start_offset: offset,
            log_end_offset: offset,
            ..LogState::default()
        },
        unflushed_bytes_max: checkpoint::unflushed_bytes_max(config),
        ..SegmentIndex::new(offset).checkpoint()
    }
}

/// Completes a committed restart from whichever step it has reached. Returns the files to remove,
/// with the sizes from which they may be shrunk.
async fn complete(
    directory: &LogDirectory,
    log_path: &Path,
    empty: &RecoveryCheckpoint,
) -> Result<Vec<(PathBuf, u64)>, LogError> {
    let (disk, offset) = (directory.disk(), empty.segment_base_offset);
    // A killed process may not have synced the marker.
    let synced = disk.sync_dir(log_path).await;
    synced.map_err(|error| LogError::flush(log_path, error))?;
    let entries = disk.list_dir(log_path).await;
    let (mut renames, mut retired) = (Vec::new(), Vec::new());
    for entry in entries.map_err(|error| LogError::io(log_path, error))? {
        let parsed = parse_segment_name(&entry.name);
        let Some((base_offset, kind)) = parsed.filter(|(_, kind)| *kind != extension::RESTART)
        else {
            continue;
        };
        // Files that were already out of use get new names too, because the old ones can recur.
        let unique = format!(
            "{:016x}.{}",
            directory.reactor().random(),
            extension::DELETED
        );
        let to = segment_path(log_path, base_offset, &unique);
        renames.push((log_path.join(&entry.name), to.clone()));
        retired.push((
            to,
            if kind == extension::LOG {
                entry.size
            } else {
                0
            },
        ));
    }
    let outcomes = log_start::rename_each(directory, &renames).await;
    for ((from, _), outcome) in renames.iter().zip(outcomes) {
        match outcome {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
            outcome => outcome.map_err(|error| LogError::io(from, error))?,
        }
    }
    remove_files(disk, log_path, vec![log_path.join(LEADER_EPOCH_CHECKPOINT)]).await?;
    let path = segment_path(log_path, offset, extension::LOG);
    let create = || disk.open(&path, directory.locked_for_writing(true));
    let created = directory.space().wait().retry(create).await;
    created.map_err(|error| LogError::io(&path, error))?;
    if let Some(snapshot) = snapshot_of(&empty.state.producers) {
        // A truncation goes back to it.
        let path = segment_path(log_path, offset, extension::SNAPSHOT);
        directory
            .space()
            .wait()
            .write_file(&path, &snapshot)
            .await?;
    }
    // This write syncs the directory, which also persists the segment's name.
    let (contents, _) = checkpoint::file_contents(&empty.encode());
    let path = log_path.join(CHECKPOINT_FILE);
    directory
        .space()
        .wait()
        .write_file(&path, &contents)
        .await?;
    let marker = segment_path(log_path, offset, extension::RESTART);
    remove_files(disk, log_path, vec![marker]).await?;
    directory.check_works()?;
    Ok(retired)
}
