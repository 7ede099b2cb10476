//! Decides which batches of old journals belong to a log, before recovery changes it (rule 15).
//!
//! Several directories may have held a partition: the original, a backup, or an empty one that
//! replaced it for a while. Only the one whose checkpoint names a journal gets its batches.

use std::io::Error;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use bytes::Bytes;
use ringlog_log_state::journal::{UNREPLAYED_FILE, continuing_batches};
use ringlog_log_state::journal_link::{FrameSet, JournalId, JournalLink, RetiredJournal};
use ringlog_protocol::types::{Offset, TopicIdPartition};

use super::backlog::{BrokenJournal, Shared};
use super::lifecycle::Journaling;
use crate::log::{LogError, MixedCheck, OpenError, OpenLog, RecoveryReport, is_future_name};

/// What a log that is being opened has outside its segments.
#[derive(Default)]
pub(in crate::log) struct Claim {
    /// What its checkpoints record until the batches are durable in its segments.
    pub(in crate::log) link: JournalLink,
    /// Its directory has an [`UNREPLAYED_FILE`].
    pub(in crate::log) has_saved_file: bool,
    pub(super) batches: Vec<Bytes>,
    /// Its link says that the segments have these. They are only compared, because the log may
    /// have discarded them since.
    pub(super) stored_batches: Vec<Bytes>,
    pub(super) has_torn_cached_frame: bool,
    /// The entries and the files that the batches come from, each with its log directory.
    pub(super) entries: Vec<(PathBuf, FrameSet)>,
    pub(super) files: Vec<(PathBuf, FrameSet)>,
}

impl Claim {
    /// Returns how many bytes from offset `from` on replay appends to a log that ends at `end`.
    pub(in crate::log) fn restored_size(&self, end: Offset, from: Offset) -> u64 {
        let batches = continuing_batches(self.batches.clone(), end).into_iter();
        let restored = batches.filter(|(header, _)| header.base_offset >= from);
        restored.map(|(_, bytes)| bytes.len() as u64).sum()
    }

    pub(in crate::log) fn mixed_check(&self, recovery_point: Offset) -> MixedCheck {
        MixedCheck::new(recovery_point, self.batches.clone())
    }

    fn add(&mut self, journal: JournalId, batches: &[Bytes], has_torn_cached_frame: bool) {
        if self.link == JournalLink::Stored(journal) {
            self.stored_batches.extend_from_slice(batches);
        } else {
            self.batches.extend_from_slice(batches);
            self.has_torn_cached_frame |= has_torn_cached_frame;
        }
    }

    /// Returns whether batches of this journal were found.
    pub(super) fn has_source(&self, journal: JournalId) -> bool {
        self.entries
            .iter()
            .chain(&self.files)
            .any(|(_, set)| set.journal == journal)
    }
}

impl Shared {
    /// Guesses the link of a log whose newest checkpoint may be lost.
    fn infer(&mut self, own: &Path, partition: TopicIdPartition, link: JournalLink) -> JournalLink {
        if let Some(journal) = link.needed() {
            let set = FrameSet { partition, journal };
            let mut all = self.directories.values();
            if all.any(|it| it.entries.contains_key(&set) || it.unclaimed.contains(&set)) {
                return link;
            }
        }
        let is_relocated = self.relocated.contains(&partition);
        let near = self
            .directories
            .iter_mut()
            .filter(|(path, _)| is_relocated || *path == own);
        let mut journals = near
            .flat_map(|(_, it)| it.entries_of(partition))
            .map(|(set, _)| set.journal);
        journals
            .find(|id| *id != JournalId::UNLINKED)
            .map_or(link, JournalLink::Needs)
    }

    /// Adds the log's entries and files to `claim`.
    fn collect(&mut self, own: &Path, partition: TopicIdPartition, claim: &mut Claim) {
        let link = claim.link;
        let named = match link {
            JournalLink::Needs(id) | JournalLink::Stored(id) => Some(id),
            JournalLink::Unrecorded | JournalLink::Independent => None,
        };
        let in_file = named.or((link == JournalLink::Unrecorded).then_some(JournalId::UNLINKED));
        let in_file = in_file.map(|journal| FrameSet { partition, journal });
        let is_relocated = self.relocated.contains(&partition);
        for (path, backlog) in &mut self.directories {
            if let Some(set) = in_file.filter(|it| backlog.unclaimed.contains(it)) {
                claim.files.push((path.clone(), set));
            }
            for (set, entry) in backlog.entries_of(partition) {
                // Release 0.3.0 journals a log's batches whatever its checkpoint says.
                let is_unlinked = set.journal == JournalId::UNLINKED;
                if named == Some(set.journal) || (is_unlinked && (is_relocated || path == own)) {
                    claim.entries.push((path.clone(), *set));
                    claim.add(set.journal, &entry.batches, entry.has_torn_cached_frame);
                }
            }
        }
    }

    /// Returns whether a journal that has provided no batches is known to have none of the log.
    fn rules_out(&self, own: &Path, set: FrameSet) -> bool {
        let all = self.directories.values();
        // Release 0.3.0 has then replayed and removed the journal, without ending the link.
        let was_rolled_back = self
            .directories
            .get(own)
            .is_some_and(|it| it.has_journal(JournalId::UNLINKED));
        was_rolled_back
            || all.clone().any(|it| it.has_journal(set.journal))
            || RetiredJournal::rule_out(all.flat_map(|it| &it.retired), set)
    }
}

/// A log that is being opened.
pub(in crate::log) struct Claimant<'a> {
    pub(in crate::log) options: &'a OpenLog,
    pub(in crate::log) path: &'a Path,
    pub(in crate::log) report: &'a RecoveryReport,
    /// It has a checkpoint file or batches. Otherwise a crash may have interrupted its creation.
    pub(in crate::log) has_history: bool,
}

impl Journaling {
    /// Fills in a log's claim. Fails if the log needs a journal that no log directory has.
    pub(in crate::log) async fn claim_batches(
        self: &Rc<Self>,
        log: &Claimant<'_>,
        claim: &mut Claim,
    ) -> Result<(), OpenError> {
        let partition = log.options.key();
        if log.report.created {
            self.await_deferred().await;
            claim.link = self.first_link(log);
            return Ok(());
        }
        let is_uncertain =
            log.has_history && (log.report.lost_checkpoint || log.report.has_corrupt_slot);
        let missing = {
            let mut shared = self.journals.locked();
            if is_uncertain {
                claim.link = shared.infer(self.directory.path(), partition, claim.link);
            }
            shared.collect(self.directory.path(), partition, claim);
            claim.link.needed().filter(|&journal| {
                !claim.has_source(journal)
                    && !shared.rules_out(self.directory.path(), FrameSet { partition, journal })
            })
        };
        for (path, set) in claim.files.clone() {
            let batches = self.old().read_batches(&path.join(set.file_name())).await?;
            claim.add(set.journal, &batches, false);
        }
        if claim.has_saved_file {
            let path = log.path.join(UNREPLAYED_FILE);
            claim.batches.extend(self.old().read_batches(&path).await?);
            // A killed process may not have synced the file's name.
            let synced = self.directory.disk().sync_dir(log.path).await;
            synced.map_err(|error| LogError::flush(log.path, error))?;
        }
        let Some(journal) = missing.filter(|_| claim.batches.is_empty()) else {
            return Ok(());
        };
        // The older slot of a checkpoint file often has a link that the newer one has ended.
        if claim.has_saved_file
            || is_uncertain
            || self.journals.breaks(BrokenJournal::IgnoresMissingJournal)
        {
            logging::warn!(partition = %log.options.partition, %journal,
                "opening the log without its journal; records that only the journal had are lost");
            return Ok(());
        }
        Err(missing_journal(log.path, FrameSet { partition, journal }))
    }

    fn first_link(&self, log: &Claimant<'_>) -> JournalLink {
        if log.options.config.waits_for_each_batch || !self.has_journal() {
            return JournalLink::Unrecorded;
        }
        let journal = self
            .running()
            .filter(|_| !is_future_name(&log.path.to_string_lossy()));
        journal.map_or(JournalLink::Independent, |it| JournalLink::Needs(it.id))
    }
}

fn missing_journal(log: &Path, set: FrameSet) -> OpenError {
    let text = format!(
        "the log was not closed cleanly, and its newest records may be only in journal {}, which \
         is in no online log directory. Add the log directory that held the partition to log.dirs, \
         with its ringlog-* files, and restart the broker. If they are lost, stop the broker and \
         run `ringlog log accept-loss {}`",
        set.journal,
        log.display()
    );
    OpenError::MissingJournal(LogError::io(log, Error::other(text)))
}
