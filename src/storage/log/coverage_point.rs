//! Coverage points: rare states that a simulation counts, to show which ones it has tested.

use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use ringlog_log_state::journal::Ring;
use ringlog_protocol::types::Offset;

macro_rules! coverage {
    ($($(#[doc = $doc:literal])* $variant:ident, $name:literal;)*) => {
        /// A rare state of a log or its directory.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub enum CoveragePoint {
            $($(#[doc = $doc])* $variant,)*
        }

        impl CoveragePoint {
            pub const ALL: &[CoveragePoint] = &[$(CoveragePoint::$variant,)*];

            /// In lower case, for reports.
            pub fn name(self) -> &'static str {
                match self {
                    $(CoveragePoint::$variant => $name,)*
                }
            }
        }
    };
}

coverage! {
    /// Recovery dropped something after the end of a log.
    TornTail, "torn tail";
    /// Recovery began at a checkpoint and found records after it.
    RecoveryBehindCheckpoint, "recovery behind a checkpoint";
    /// A segment was rolled while a flush of its log was in flight.
    RollDuringFlush, "roll during a flush";
    /// A checkpoint was requested during a roll.
    CheckpointDuringRoll, "checkpoint during a roll";
    /// A log was deleted while a flush of it was in flight.
    DeletionDuringFlush, "deletion during a flush";
    /// Never reached, because files are not recycled.
    SegmentRecycled, "segment recycled";
    /// Never reached, because files are not recycled.
    WrittenMarkMoved, "written mark moved";
    /// Recovery searched beyond the end of a recycled segment.
    RecoveryOverRecycled, "recovery over a recycled segment";
    /// Recovery found whole batches of a recycled segment after its end.
    TornTailAmongOld, "torn tail among old batches";
    /// Records were read from disk.
    ColdRead, "cold read";
    /// At startup, the directory of a deleted topic still had its original name.
    StrayDirectory, "stray directory";
    /// One of several log directories failed, and a partition with it.
    PartitionLost, "partition lost with its directory";
    /// A partition was not opened, because its directory is offline.
    PartitionOffline, "partition of an offline directory";
    /// Startup completed a deletion that a crash had interrupted.
    DeletionFinishedAtStart, "deletion finished at start";
    /// Startup found flipped bits in a `partition.metadata`.
    TopicIdMended, "topic id mended";
}

/// A way for a batch to reach the disk, besides a plain write to its segment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum WritePath {
    DurableSegmentWrite,
    CachedRing,
    SmallInDirectRing,
    MediumInDirectRing,
    LargeInDirectRing,
    Round,
}

impl WritePath {
    /// Each path with its name in reports.
    const ALL: [(WritePath, &str); 6] = [
        (
            WritePath::DurableSegmentWrite,
            "segment write with RWF_DSYNC",
        ),
        (WritePath::CachedRing, "journal: cached batch"),
        (WritePath::SmallInDirectRing, "journal: small batch"),
        (WritePath::MediumInDirectRing, "journal: medium batch"),
        (WritePath::LargeInDirectRing, "journal: large batch"),
        (WritePath::Round, "wait for a round"),
    ];

    pub(crate) fn in_ring(ring: Ring, batch_size: u64) -> WritePath {
        match batch_size >> 10 {
            _ if ring == Ring::Cached => WritePath::CachedRing,
            ..8 => WritePath::SmallInDirectRing,
            8..64 => WritePath::MediumInDirectRing,
            64.. => WritePath::LargeInDirectRing,
        }
    }
}

/// A report of corruption, with the same facts as its log message.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum CorruptionReport {
    /// Recovery will truncate the log in this directory to `end`.
    Cut { log: PathBuf, end: Offset },
    /// The log with this file stays closed.
    Offline { file: PathBuf, position: u64 },
    /// The log in this directory begins later than it should, because segments are missing.
    Missing {
        log: PathBuf,
        from: Offset,
        to: Offset,
    },
    /// A read has failed.
    Unreadable { file: PathBuf, position: u64 },
}

/// The most reports that are kept until they are taken. Later ones are dropped.
const REPORT_COUNT_MAX: usize = 1024;

/// Counts coverage points and keeps reports, over all logs and shards that share it. The default
/// does neither.
#[derive(Clone, Debug, Default)]
pub struct CoveragePoints {
    kept: Option<Arc<Kept>>,
    /// Drops all reports, to break the reporting guarantee on purpose.
    is_silent: bool,
}

#[derive(Debug, Default)]
struct Kept {
    counts: [AtomicU64; CoveragePoint::ALL.len()],
    path_counts: [AtomicU64; WritePath::ALL.len()],
    reports: Mutex<Vec<CorruptionReport>>,
    /// The files of unclaimed batches that were logged.
    files: Mutex<Vec<PathBuf>>,
}

impl Kept {
    fn reports(&self) -> MutexGuard<'_, Vec<CorruptionReport>> {
        self.reports.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl CoveragePoints {
    /// Creates an instance that counts, starting at zero.
    pub fn counting() -> CoveragePoints {
        CoveragePoints {
            kept: Some(Arc::default()),
            is_silent: false,
        }
    }

    /// Returns a clone that drops reports if `is_silent` is set.
    pub fn silenced(&self, is_silent: bool) -> CoveragePoints {
        let kept = self.kept.clone();
        CoveragePoints { kept, is_silent }
    }

    pub fn count(&self, point: CoveragePoint) -> u64 {
        let kept = self.kept.as_deref();
        kept.map_or(0, |kept| {
            kept.counts[point as usize].load(Ordering::Relaxed)
        })
    }

    pub fn reached(&self, point: CoveragePoint) {
        if let Some(kept) = &self.kept {
            kept.counts[point as usize].fetch_add(1, Ordering::Relaxed);
        }
    }

    pub(crate) fn count_path(&self, path: impl FnOnce() -> WritePath) {
        if let Some(kept) = &self.kept {
            kept.path_counts[path() as usize].fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Returns how often each write path was taken, by its name.
    pub fn path_counts(&self) -> impl Iterator<Item = (&'static str, u64)> {
        WritePath::ALL.into_iter().map(|(path, name)| {
            let count = |kept: &Kept| kept.path_counts[path as usize].load(Ordering::Relaxed);
            (name, self.kept.as_deref().map_or(0, count))
        })
    }

    pub fn report(&self, report: impl FnOnce() -> CorruptionReport) {
        if let Some(kept) = self.kept.as_ref().filter(|_| !self.is_silent) {
            let mut reports = kept.reports();
            if reports.len() < REPORT_COUNT_MAX {
                reports.push(report());
            }
        }
    }

    pub(crate) fn report_kept(&self, file: PathBuf) {
        if let Some(kept) = &self.kept {
            let mut files = kept.files.lock().unwrap_or_else(PoisonError::into_inner);
            if files.len() < REPORT_COUNT_MAX {
                files.push(file);
            }
        }
    }

    /// Returns the files of unclaimed batches that were logged.
    pub fn kept_files(&self) -> Vec<PathBuf> {
        self.kept.as_deref().map_or(Vec::new(), |kept| {
            kept.files
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .clone()
        })
    }

    /// The reports since the last call.
    pub fn take_reports(&self) -> Vec<CorruptionReport> {
        let kept = self.kept.as_deref();
        kept.map_or(Vec::new(), |kept| std::mem::take(&mut *kept.reports()))
    }
}
