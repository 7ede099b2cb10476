//! Tracks corruption in a directory's files, so that each position is logged and counted once,
//! however often it is read.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::path::PathBuf;

use ringlog_protocol::metrics::{Counter, ShardMetrics};

use crate::log::LogError;

/// Corrupt positions that are remembered, per directory and shard. A disk with more has failed, and
/// logging them adds nothing.
const ENTRIES_MAX: usize = 1_000;

/// The corrupt positions in one shard's logs in one directory.
#[derive(Default)]
pub(super) struct Corruptions {
    positions: RefCell<BTreeSet<(PathBuf, u64)>>,
}

impl Corruptions {
    /// Logs and counts a [`LogError::Corrupt`], unless its position is already known.
    pub(super) fn record(&self, error: &LogError, metrics: &ShardMetrics) {
        let LogError::Corrupt {
            path,
            position,
            fault,
        } = error
        else {
            return;
        };
        let mut places = self.positions.borrow_mut();
        if places.len() == ENTRIES_MAX || !places.insert((path.clone(), *position)) {
            return;
        }
        metrics.count_one(Counter::CorruptBatches);
        logging::error!(
            path = %path.display(), position, fault,
            "corrupt log file; reads that need the corrupt data fail, and all other records are \
             still served. Stop the broker and run `ringlog log verify` to find the extent"
        );
        if places.len() == ENTRIES_MAX {
            logging::error!(
                "found corruption in {ENTRIES_MAX} locations; further locations will not be logged"
            );
        }
    }
}
