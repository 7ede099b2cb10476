//! Closes a log, for a clean shutdown or for deletion.

use std::path::PathBuf;
use std::rc::Rc;

use ringlog_base::types::{FILE_NAME_SIZE_MAX, TopicPartition};

use super::log::LogInner;
use super::recovery::checkpoint;
use super::removal::Target;
use super::segment::{Segment, extension, segment_path};
use super::write::roll;
use super::{Landmark, LogDirectory, LogError};

/// The suffix of a directory that is marked as deleted.
pub const DELETED_SUFFIX: &str = "-delete";

/// Returns whether a deletion, and not an operator, has given a directory its name.
pub fn is_deleted_name(name: &str) -> bool {
    let parts = name
        .strip_suffix(DELETED_SUFFIX)
        .and_then(|it| it.rsplit_once('.'));
    parts.is_some_and(|(_, id)| id.len() == 32 && id.bytes().all(|it| it.is_ascii_hexdigit()))
}

/// Name of Kafka's leader epoch checkpoint.
pub const LEADER_EPOCH_CHECKPOINT: &str = "leader-epoch-checkpoint";

/// See [`Log::stop`](super::Log::stop).
pub(super) async fn stop(log: &Rc<LogInner>) -> Result<(), LogError> {
    log.check_open()?;
    log.is_closed.set(true);
    drop(log.replication.rewinding.acquire(1).await);
    log.flush_all().await?;
    end_rolls(log).await?;
    let sealing = log.sealing.acquire(1).await;
    let active = Rc::clone(log.core.borrow().active());
    roll::finish_file(log, &active).await?;
    let index = active.loaded_index().expect("the active index is loaded");
    index.borrow_mut().seal();
    roll::write_indexes(log, &active).await?;
    log.checkpoint.indexes_written(&active);
    drop(sealing);
    write_state_files(log).await?;
    log.checkpoint.link.end();
    checkpoint::make(log).await?;
    if !log.is_future() {
        log.directory.keep_entry(log);
    }
    close(log).await;
    Ok(())
}

/// Waits until running rolls have created and sealed their segments.
pub(super) async fn end_rolls(log: &LogInner) -> Result<(), LogError> {
    let segments: Vec<_> = log.core.borrow().segments.values().cloned().collect();
    for segment in segments {
        let is_active = Rc::ptr_eq(&segment, log.core.borrow().active());
        loop {
            let changed = segment.changed.notified();
            if segment.has_durable_name() && (is_active || segment.is_sealed()) {
                break;
            }
            log.directory.check_works()?;
            changed.await;
        }
    }
    Ok(())
}

/// Writes Kafka's files for the state at the log's end: its producers and its leader epochs.
async fn write_state_files(log: &LogInner) -> Result<(), LogError> {
    let (log_end_offset, snapshot, epochs) = {
        let state = log.state.borrow();
        let snapshot = state.producers.encode_snapshot();
        (state.log_end_offset, snapshot, state.epochs.encode())
    };
    let _names = log.names.acquire(1).await;
    let snapshot_path = segment_path(&log.path, log_end_offset, extension::SNAPSHOT);
    let epochs_path = log.path.join(LEADER_EPOCH_CHECKPOINT);
    for (path, contents) in [
        (snapshot_path, snapshot),
        (epochs_path, epochs.into_bytes()),
    ] {
        log.space_wait().write_file(&path, &contents).await?;
    }
    Ok(())
}

/// Closes the files once the log has no operation in flight.
async fn close(log: &Rc<LogInner>) {
    let _cleaning = log.cleaner.pause().await;
    let _running = log.checkpoint.pause().await;
    // On a full disk, the caller has not waited for sealing.
    let _sealing = log.sealing.acquire(1).await;
    let _names = log.names.acquire(1).await;
    log.checkpoint.close();
    log.read_ahead.borrow_mut().clear();
    let segments: Vec<_> = log.core.borrow().segments.values().cloned().collect();
    for segment in segments {
        segment.file.replace(None);
    }
    log.directory.forget(log);
}

/// See [`Log::delete`](super::Log::delete).
pub(super) async fn delete(log: &Rc<LogInner>) -> Result<(), LogError> {
    log.check_readable()?;
    log.is_closed.set(true);
    drop(log.replication.rewinding.acquire(1).await);
    if log.write_state().is_syncing() {
        log.directory.reached(Landmark::DeletionDuringFlush);
    }
    // Submitted operations must finish before the rename.
    match end_work(log).await {
        // The work will never finish, and no more starts. Deleting the log frees space.
        Err(LogError::Full { .. }) => {}
        ended => ended?,
    }
    close(log).await;
    let segments = log.core.borrow().segments.values().cloned().collect();
    put_aside(&log.directory, &log.partition, segments).await
}

/// Closes a log whose contents no longer matter.
pub(super) async fn abandon(log: &Rc<LogInner>) {
    let was_closed = log.is_closed.replace(true);
    if log.directory.is_lost() || (was_closed && log.directory.is_stopped()) {
        return;
    }
    // An error means that the directory has failed, and nothing more is written to it.
    let _ = end_work(log).await;
    close(log).await;
}

async fn end_work(log: &Rc<LogInner>) -> Result<(), LogError> {
    log.flush_all().await?;
    end_rolls(log).await
}

/// Renames a partition's directory out of use, and removes it once `segments` have no readers.
async fn put_aside(
    directory: &LogDirectory,
    partition: &TopicPartition,
    segments: Vec<Rc<Segment>>,
) -> Result<(), LogError> {
    directory.forget_stopped(partition);
    let name = partition.to_string();
    let path = directory.path().join(&name);
    let aside = directory.path_aside(&name, DELETED_SUFFIX);
    let disk = directory.disk();
    let failed = |error| LogError::io(&path, error);
    let renamed = directory.space_wait().retry(|| disk.rename(&path, &aside));
    match renamed.await {
        Err(error) if error.kind() == std::io::ErrorKind::CrossesDevices => {
            directory.removals().forget_below(&path);
            return super::lower_layer::remove_in_place(disk, &path).await;
        }
        renamed => renamed.map_err(failed)?,
    }
    let synced = disk.sync_dir(directory.path()).await;
    synced.map_err(|error| LogError::flush(directory.path(), error))?;
    directory.removals().forget_below(&path);
    let target = Target::Directory {
        path: aside,
        is_moved_durably: true,
    };
    directory.remove_later(directory.delete_delay(), target, segments);
    Ok(())
}

impl LogDirectory {
    /// Returns an unused path for the partition directory `name` when it is taken out of use. It is
    /// unique even if long names are shortened to fit the suffix and differ only in the removed
    /// part.
    pub fn path_aside(&self, name: &str, suffix: &str) -> PathBuf {
        let reactor = self.reactor();
        let id = (u128::from(reactor.random()) << 64) | u128::from(reactor.random());
        let added = format!(".{id:032x}{suffix}");
        let kept = name.floor_char_boundary(FILE_NAME_SIZE_MAX - added.len());
        self.path().join(format!("{}{added}", &name[..kept]))
    }

    /// As [`Log::delete`](super::Log::delete), for a log that could not be opened.
    pub async fn delete_unopened(&self, partition: &TopicPartition) -> Result<(), LogError> {
        let deleted = put_aside(self, partition, Vec::new()).await;
        deleted.inspect_err(|error| self.fail_if_flush(error))
    }
}
