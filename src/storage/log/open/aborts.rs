//! Gives the segments of a log that is being opened their aborted transactions.

use std::collections::BTreeMap;
use std::rc::Rc;

use ringlog_log_state::{AbortSummary, AbortedTransaction, RecoveryCheckpoint};
use ringlog_protocol::types::Offset;

use crate::log::abort_index::AbortIndex;
use crate::log::aborts::aborted_files;
use crate::log::log::LogInner;
use crate::log::open::Opening;
use crate::log::segment::Segment;
use crate::log::segment_files::remove_files;
use crate::log::{LogError, extension, segment_path};

type Segments = BTreeMap<Offset, Rc<Segment>>;

impl Opening<'_> {
    /// Attaches the checkpoint's summaries to the `older` segments, which are not scanned. Returns
    /// the entries of the checkpoint's own segment up to the recovery point.
    pub(super) async fn checkpointed_aborts(
        &self,
        checkpoint: &RecoveryCheckpoint,
        older: &Segments,
    ) -> Result<Vec<AbortedTransaction>, LogError> {
        let (base_offset, state) = (checkpoint.segment_base_offset, &checkpoint.state);
        let summaries = &state.producers.transactions.summaries;
        let earlier = summaries.iter().filter(|it| it.base_offset < base_offset);
        self.attach_summaries(earlier, older);
        let summary = summaries.iter().find(|it| it.base_offset == base_offset);
        let is_listed = summary.is_some() || self.txn_indexes.contains_key(&base_offset);
        if !is_listed || checkpoint.segment_position == 0 {
            return Ok(Vec::new());
        }
        let place = (self.directory.disk(), self.path.as_path());
        let file = aborted_files::read(place, base_offset).await?;
        let verified = match summary {
            Some(summary) => summary.verify(&file),
            // Either the file is ahead of the checkpoint, or Ringlog 0.1.0 imported it.
            None => AbortedTransaction::decode_all(&file).ok().and_then(|all| {
                let is_ahead = all.iter().all(|it| it.last_offset >= state.log_end_offset);
                is_ahead.then(Vec::new)
            }),
        };
        if let Some(entries) = verified {
            return Ok(entries);
        }
        let sizes = older.values().map(|it| (it.base_offset, it.size.get()));
        let own = (base_offset, checkpoint.segment_position);
        let sizes: Vec<_> = sizes.chain([own]).collect();
        aborted_files::rebuild(place, &sizes).await.1
    }

    fn attach_summaries<'a>(
        &self,
        summaries: impl Iterator<Item = &'a AbortSummary>,
        segments: &Segments,
    ) {
        let attach = |segment: &Segment, summary| {
            segment.aborted.replace(AbortIndex::on_disk(summary));
        };
        // Ringlog 0.1.0 imported these files without a summary.
        for (&base_offset, _) in self.txn_indexes.iter().filter(|(_, size)| **size > 0) {
            if let Some(segment) = segments.get(&base_offset) {
                attach(segment, AbortSummary::unknown(base_offset));
            }
        }
        for summary in summaries {
            match segments.range(..=summary.base_offset).next_back() {
                Some((&base_offset, segment)) if base_offset == summary.base_offset => {
                    attach(segment, *summary);
                }
                // The cleaner has merged the segment into this one since the checkpoint.
                Some((&base_offset, segment)) => {
                    attach(segment, AbortSummary::unknown(base_offset));
                }
                None => {}
            }
        }
    }

    /// Gives a scanned segment its entries, and makes its file match them.
    pub(super) async fn keep_aborts(
        &self,
        segment: &Segment,
        entries: Vec<AbortedTransaction>,
        is_active: bool,
    ) -> Result<(), LogError> {
        let (place, base_offset) = (
            (self.directory.disk(), self.path.as_path()),
            segment.base_offset,
        );
        if entries.is_empty() {
            return Ok(());
        }
        let bytes = AbortedTransaction::encode_all(&entries);
        let is_written = aborted_files::read(place, base_offset).await? == bytes
            || aborted_files::write(place, base_offset, bytes).await?;
        segment.aborted.replace(if is_active || !is_written {
            AbortIndex::in_memory(base_offset, entries, !is_written)
        } else {
            AbortIndex::on_disk(AbortSummary::of(base_offset, &entries))
        });
        Ok(())
    }

    /// Removes the files of segments that are gone or have no aborted transactions.
    pub(super) async fn remove_unused_aborts(&self, segments: &Segments) -> Result<(), LogError> {
        let is_used = |segment: &Rc<Segment>| segment.aborted.borrow().may_have_file();
        let bases = self.txn_indexes.keys();
        let unused = bases.filter(|base_offset| !segments.get(base_offset).is_some_and(is_used));
        let paths = unused.map(|&base| segment_path(&self.path, base, extension::TXN_INDEX));
        let paths: Vec<_> = paths.collect();
        if paths.is_empty() {
            return Ok(());
        }
        remove_files(self.directory.disk(), &self.path, paths).await
    }
}

/// Completes the transaction state of a log that has been opened.
pub(super) async fn finish(log: &LogInner) -> Result<(), LogError> {
    let (has_transactions, end) = {
        let mut state = log.state.borrow_mut();
        let end = state.log_end_offset;
        let transactions = &mut state.producers.transactions;
        transactions.summaries = Vec::new();
        transactions.start_all_ages(log.reactor.now());
        (transactions.end_offset > 0, end)
    };
    let has_aborts = |segment: &Rc<Segment>| segment.aborted.borrow().count() > 0;
    if log.core.borrow().segments.values().any(has_aborts) {
        log.transactions.aborted_end.set(end);
    }
    if has_transactions {
        // An import leaves the directory at version 1.
        log.directory.format().allow_transactions().await
    } else {
        Ok(())
    }
}
