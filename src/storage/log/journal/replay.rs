//! Appends the journal's batches to a log that was recovered from its segments (rule 14).

use std::collections::BTreeMap;
use std::path::Path;
use std::rc::Rc;

use bytes::Bytes;
use ringlog_log_state::LogState;
use ringlog_log_state::journal::{UNREPLAYED_FILE, order_batches};
use ringlog_log_state::journal_link::JournalLink;
use ringlog_protocol::batch::{BatchHeader, HEADER_SIZE};
use ringlog_protocol::types::{Offset, TopicIdPartition};

use super::backlog::BrokenJournal;
use super::claim::Claim;
use super::lifecycle::Journaling;
use crate::log::log::LogInner;
use crate::log::schedule::{Run, Safety};
use crate::log::segment_files::remove_files;
use crate::log::{LogError, RecoveryReport, checkpoint, discontinuity};

impl Journaling {
    /// Keeps the journal's batches for the log in `path`, which could not be opened.
    pub(in crate::log) fn failed_to_open(&self, partition: TopicIdPartition, path: &Path) {
        self.journals
            .failed_to_open(self.directory.path(), partition, path);
    }
}

/// Continues a log with the batches of its claim. They are durable where they are, so the log is
/// usable at once, even on a full disk, and writes them in the background.
pub(in crate::log) fn replay(
    log: &Rc<LogInner>,
    mut claim: Claim,
    report: &mut RecoveryReport,
    append: impl Fn(Bytes),
) {
    let mut batches = std::mem::take(&mut claim.batches);
    // A power-safe log has every batch that it needs in the direct ring or in its segments.
    if claim.has_torn_cached_frame && !log.flushes_before_ack() {
        batches.push(Bytes::new());
    }
    let journals = &log.directory.journaling().journals;
    if !journals.breaks(BrokenJournal::ReplaysNothing) {
        append_contiguous(log, batches.clone(), report, append);
    }
    let has_work = claim.has_saved_file
        || !(claim.entries.is_empty() && claim.files.is_empty())
        || (claim.link.needed().is_some() && !report.created);
    batches.append(&mut claim.stored_batches);
    if !contains_all(&log.state.borrow(), batches) {
        // The log may be an older copy, or may have replayed an older copy of the journal.
        claim.entries.clear();
        claim.files.clear();
    }
    take(log, &claim, has_work);
    if !has_work {
        return;
    }
    let to = log.ends().appended;
    log.schedule(|it| it.journaled(Run { from: 0, to }, Safety::PowerLoss));
    log.checkpoint.link.is_replaying.set(true);
    // A truncation must wait until the batches cannot be replayed again.
    let permit = log.replication.rewinding.try_acquire(1);
    let permit = permit.expect("the log is still being opened");
    let (log, reactor) = (Rc::clone(log), log.reactor.clone());
    let storing = async move {
        let _permit = permit;
        if let Err(error) = store(&log, claim, to.bytes).await {
            log.directory.fail(&error);
        }
    };
    reactor.spawn(storing).detach();
}

/// Returns whether a log has all valid ones of these batches, or has had them.
pub(super) fn contains_all(state: &LogState, mut batches: Vec<Bytes>) -> bool {
    let contains = |batch: BatchHeader| {
        let epoch = state.epochs.epoch_for_offset(batch.base_offset);
        batch.base_offset < state.log_end_offset
            && epoch.is_none_or(|it| it == batch.partition_leader_epoch)
    };
    batches.retain(|it| BatchHeader::parse(it).is_ok_and(|header| !contains(header)));
    order_batches(batches, Offset::MIN).is_empty()
}

/// Takes the claimed batches out of the backlog. With `has_work`, the journals that the log depends
/// on stay until [`store`] has completed.
fn take(log: &LogInner, claim: &Claim, has_work: bool) {
    for (path, backlog) in &mut log.directory.journaling().journals.locked().directories {
        let mut is_needed = path == log.directory.path();
        for (set, entry) in backlog.entries_of(log.key()) {
            entry.open_log = Some(log.path.clone());
            if claim.entries.contains(&(path.clone(), *set)) {
                (entry.batches, entry.is_claimed, is_needed) = (Vec::new(), true, true);
            }
        }
        for (_, set) in &claim.files {
            backlog.unclaimed.remove(set);
        }
        if has_work && is_needed {
            backlog.replaying.insert(log.key());
        }
    }
}

/// Makes the first `bytes` durable in the segments, and then ends the log's link.
async fn store(log: &Rc<LogInner>, claim: Claim, bytes: u64) -> Result<(), LogError> {
    let (directory, state) = (&log.directory, &log.checkpoint.link);
    log.flush_to(bytes).await?;
    state.wanted.set(match claim.link {
        JournalLink::Needs(id) | JournalLink::Stored(id) if claim.has_source(id) => {
            JournalLink::Stored(id)
        }
        _ => JournalLink::Independent,
    });
    let permit = directory.journaling().unlinking.acquire(1).await;
    if state.durable.get() != state.wanted.get() {
        checkpoint::make(log).await?;
    }
    drop(permit);
    if claim.has_saved_file {
        remove_files(
            directory.disk(),
            &log.path,
            vec![log.path.join(UNREPLAYED_FILE)],
        )
        .await?;
    }
    for (path, set) in claim.files {
        directory
            .journaling()
            .old()
            .remove_unclaimed(&path.join(set.file_name()))
            .await;
    }
    state.is_replaying.set(false);
    directory.journaling().journals.replayed(log.key());
    Ok(())
}

fn append_contiguous(
    log: &LogInner,
    batches: Vec<Bytes>,
    report: &mut RecoveryReport,
    append: impl Fn(Bytes),
) {
    let from = log.state.borrow().log_end_offset;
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
            append(Bytes::copy_from_slice(&bytes));
        }
    }
    let end = log.state.borrow().log_end_offset;
    let dropped = sizes.split_off(&end);
    if !dropped.is_empty() {
        let (batches, bytes) = (dropped.len() as u64, dropped.values().sum::<usize>() as u64);
        report.dropped_batches += batches;
        report.dropped_bytes += bytes;
        logging::warn!(partition = %log.partition, end, batches, bytes,
            "recovery is truncating the log before batches in the journal that are torn or do not \
             continue it. This is normal for unflushed writes after a crash; if disk corruption \
             caused it, acknowledged records are lost");
    }
}
