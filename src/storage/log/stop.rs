//! Closes a log, for a clean shutdown or for deletion.

use std::rc::Rc;

use super::log::LogInner;
use super::write::roll;
use super::{CoveragePoint, LogError};
use crate::log::{LEADER_EPOCH_CHECKPOINT, Log, checkpoint, extension, segment_path};

/// See [`Log::stop`].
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

/// See [`Log::delete`].
pub(super) async fn delete(log: &Rc<LogInner>) -> Result<(), LogError> {
    log.check_readable()?;
    log.is_closed.set(true);
    drop(log.replication.rewinding.acquire(1).await);
    if log.write_state().is_syncing() {
        log.directory.reached(CoveragePoint::DeletionDuringFlush);
    }
    // Submitted operations must finish before the rename.
    match end_work(log).await {
        // The work will never finish, and no more starts. Deleting the log frees space.
        Err(LogError::Full { .. }) => {}
        ended => ended?,
    }
    close(log).await;
    let segments = log.core.borrow().segments.values().cloned().collect();
    log.directory
        .partitions()
        .put_aside(&log.partition, segments)
        .await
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

impl Log {
    /// Stops and closes the log. It writes and flushes all batches, truncates the active segment to
    /// its data, and writes the indexes, the snapshot and the checkpoint.
    pub async fn stop(&self) -> Result<(), LogError> {
        let stopped = stop(&self.inner).await;
        stopped.inspect_err(|error| self.inner.directory.fail_if_flush(error))
    }

    /// Stops and deletes the log. On return its directory is renamed to
    /// `<topic>-<n>.<uuid>-delete`, and it is removed later.
    pub async fn delete(&self) -> Result<(), LogError> {
        let deleted = delete(&self.inner).await;
        deleted.inspect_err(|error| self.inner.directory.fail_if_flush(error))
    }
}
