//! Appends the journal's batches to a log that was recovered from its segments (rule 14).

use std::collections::BTreeMap;
use std::path::Path;
use std::rc::Rc;

use bytes::Bytes;

use super::backlog::BrokenJournal;
use super::coverage::Run;
use crate::batch::HEADER_SIZE;
use crate::log::log::LogInner;
use crate::log::recovery::cut::remove_files;
use crate::log::replica::replication::append_batches;
use crate::log::{LogDirectory, LogError, RecoveryReport, discontinuity};
use crate::log_state::journal::{UNREPLAYED_FILE, order_batches};
use crate::types::{Offset, TopicIdPartition};

impl LogDirectory {
    /// Reads the saved batches of the log in `path`, which has an [`UNREPLAYED_FILE`].
    pub(in crate::log) async fn saved_batches(&self, path: &Path) -> Result<Vec<Bytes>, LogError> {
        let batches = self.read_unreplayed(path).await?;
        // A killed process may not have synced the file's name.
        let synced = self.disk().sync_dir(path).await;
        synced.map_err(|error| LogError::flush(path, error))?;
        Ok(batches)
    }

    /// Keeps the journal's batches for the log in `path`, which could not be opened.
    pub(in crate::log) fn failed_to_open(&self, partition: TopicIdPartition, path: &Path) {
        self.journals().failed_to_open(self.path(), partition, path);
    }
}

/// Continues a log with the batches from the old journals and the `saved` ones. They are durable
/// there, so the log is usable at once, even on a full disk, and writes them in the background.
pub(in crate::log) fn replay(
    log: &Rc<LogInner>,
    saved: Option<Vec<Bytes>>,
    report: &mut RecoveryReport,
) {
    let directory = &log.directory;
    let mut batches = directory.journals().take(directory.path(), log.key());
    let has_file = saved.is_some();
    if batches.is_empty() && !has_file {
        return;
    }
    batches.extend(saved.into_iter().flatten());
    // A new log has no history: the batches are those of one that was deleted.
    if !report.created && !directory.breaks_journal(BrokenJournal::ReplaysNothing) {
        append_contiguous(log, batches, report);
    }
    let mut core = log.core.borrow_mut();
    let replayed = Run::prefix(core.appended_bytes, core.active().end_offset.get());
    core.placement.written.add(replayed);
    core.placement.durable.add(replayed);
    drop(core);
    // A truncation must wait until the batches cannot be replayed again.
    let turn = log.replication.rewinding.try_acquire(1);
    let turn = turn.expect("the log is still being opened");
    let (log, reactor) = (Rc::clone(log), log.reactor.clone());
    let storing = async move {
        let _turn = turn;
        let directory = &log.directory;
        let mut stored = log.flush_to(replayed.to).await;
        if stored.is_ok() && has_file {
            let path = log.path.join(UNREPLAYED_FILE);
            stored = remove_files(directory.disk(), &log.path, vec![path]).await;
        }
        match stored {
            Ok(()) => directory.journals().replayed(directory.path(), log.key()),
            Err(error) => directory.fail(&error),
        }
    };
    reactor.spawn(storing).detach();
}

fn append_contiguous(log: &Rc<LogInner>, batches: Vec<Bytes>, report: &mut RecoveryReport) {
    let (from, now) = (log.state.borrow().log_end_offset, log.reactor.wall_clock());
    // A corrupt frame has no offset, and may have been the log's last.
    let base_offset = |batch: &Bytes| {
        batch
            .first_chunk()
            .map_or(Offset::MAX, |it| Offset::from_be_bytes(*it))
    };
    let sizes = batches
        .iter()
        .map(|it| (base_offset(it), it.len().max(HEADER_SIZE)));
    let mut sizes: BTreeMap<_, _> = sizes.filter(|(offset, _)| *offset >= from).collect();
    for (header, bytes) in order_batches(batches, from) {
        let state = log.state.borrow();
        let is_next = discontinuity(&header, state.log_end_offset, &state).is_none();
        drop(state);
        if is_next {
            // The tail would otherwise keep the whole ring in memory.
            append_batches(log, &Bytes::copy_from_slice(&bytes), now);
        }
    }
    let end = log.state.borrow().log_end_offset;
    let dropped = sizes.split_off(&end);
    if !dropped.is_empty() {
        let (batches, bytes) = (dropped.len() as u64, dropped.values().sum::<usize>() as u64);
        report.dropped_batches += batches;
        report.dropped_bytes += bytes;
        tracing::warn!(partition = %log.partition, end, batches, bytes,
            "recovery is truncating the log before batches in the journal that are torn or do not \
             continue it. This is normal for unflushed writes after a crash; if disk corruption \
             caused it, acknowledged records are lost");
    }
}
