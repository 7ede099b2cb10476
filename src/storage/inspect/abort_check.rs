//! Compares a segment's `.txnindex` with its markers.

use std::collections::VecDeque;
use std::io::{ErrorKind, Result};
use std::path::{Path, PathBuf};

use ringlog_log_state::{AbortedTransaction, LogState};
use ringlog_protocol::batch::{BatchHeader, BatchView, Decompressor};
use ringlog_protocol::types::Offset;

use super::files::{Files, read_small_file};
use super::report::Report;
use super::segment::SegmentOptions;
use crate::log::{extension, replay_with_aborts, segment_path};

pub(super) struct AbortCheck {
    path: PathBuf,
    /// The entries whose markers have not been reached.
    entries: VecDeque<AbortedTransaction>,
    /// From this offset on, the file may lag the segment or be ahead of it.
    settled_end: Offset,
    /// The first difference; the file is rebuilt as a whole.
    fault: Option<String>,
}

impl AbortCheck {
    pub(super) fn load(
        (files, directory): (&dyn Files, &Path),
        options: &SegmentOptions,
    ) -> Result<AbortCheck> {
        let path = segment_path(directory, options.base_offset, extension::TXN_INDEX);
        let bytes = match read_small_file(files, &path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
            read => read?,
        };
        let entries = AbortedTransaction::decode_all(&bytes);
        Ok(AbortCheck {
            path,
            fault: entries.as_ref().err().map(ToString::to_string),
            entries: entries.unwrap_or_default().into(),
            settled_end: if options.is_settled {
                Offset::MAX
            } else {
                options.recovery_point
            },
        })
    }

    /// Applies the next batch to `state`, and checks it if it is a marker.
    pub(super) fn replay(
        &mut self,
        decompressor: &mut Decompressor,
        batch: &BatchView<'_>,
        state: &mut LogState,
    ) {
        let producer = state.producers.get(batch.producer_id);
        let was_open = producer.is_some_and(|it| it.current_txn_first_offset.is_some());
        let aborted = replay_with_aborts(decompressor, batch, state);
        if batch.is_control() {
            self.marker(batch, was_open, aborted);
        }
    }

    /// Checks a control batch. `was_open` is whether its producer had an open transaction, and
    /// `aborted` describes an abort of it. Retention and compaction may have removed the
    /// transaction's first batches.
    fn marker(&mut self, batch: &BatchHeader, was_open: bool, aborted: Option<AbortedTransaction>) {
        let (id, offset) = (batch.producer_id, batch.base_offset);
        if self.fault.is_some() || offset >= self.settled_end {
            return;
        }
        let listed = self.entries.pop_front_if(|it| it.last_offset <= offset);
        let fault = match (listed, aborted) {
            (Some(it), _) if (it.producer_id, it.last_offset) != (id, offset) => {
                without_marker(&it)
            }
            (Some(_), None) if was_open => {
                format!("the transaction that is committed at offset {offset} is listed as aborted")
            }
            (Some(it), Some(found)) if it.first_offset > found.first_offset => format!(
                "the transaction that is aborted at offset {offset} begins at {}, not at {}",
                found.first_offset, it.first_offset
            ),
            (None, Some(_)) => {
                format!("the transaction that is aborted at offset {offset} is not listed")
            }
            _ => return,
        };
        self.fault = Some(fault);
    }

    pub(super) fn finish(self, report: &mut Report<'_>) {
        let left = self.entries.front();
        let left = left.filter(|it| it.last_offset < self.settled_end);
        if let Some(fault) = self.fault.or(left.map(without_marker)) {
            report.problem(&self.path, fault);
        }
    }
}

fn without_marker(entry: &AbortedTransaction) -> String {
    format!(
        "producer {} has no abort marker at offset {}",
        entry.producer_id, entry.last_offset
    )
}
