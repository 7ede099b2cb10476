//! What was found damaged in the files of a directory: each place is told and counted once, however
//! often it is read.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::path::PathBuf;

use ringlog_base::metrics::{ShardCounter, ShardMetrics};

use crate::log::LogError;

/// Places that are remembered, per directory and shard. A disk that has more of them is lost, and
/// its log need not grow for it.
const PLACES_MAX: usize = 1_000;

/// The damaged places of one directory, of the logs of one shard.
#[derive(Default)]
pub(in crate::log) struct Corruptions {
    places: RefCell<BTreeSet<(PathBuf, u64)>>,
}

impl Corruptions {
    /// Tells and counts a [`LogError::Corrupt`] of a place that was not known.
    pub(in crate::log) fn note(&self, error: &LogError, metrics: &ShardMetrics) {
        let LogError::Corrupt {
            path,
            position,
            fault,
        } = error
        else {
            return;
        };
        let mut places = self.places.borrow_mut();
        if places.len() == PLACES_MAX || !places.insert((path.clone(), *position)) {
            return;
        }
        metrics.count_one(ShardCounter::CorruptBatches);
        logging::error!(
            path = %path.display(), position, fault,
            "corrupt log file; reads that need the corrupt data fail, and all other records are \
             still served. Stop the broker and run `ringlog log verify` to find the extent"
        );
        if places.len() == PLACES_MAX {
            logging::error!(
                "found corruption in {PLACES_MAX} locations; further locations will not be logged"
            );
        }
    }
}
