//! Measures the disk limit for a log: sequential appends to new space, flushed as the broker
//! flushes them in the run's durability mode.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result};
pub(crate) use ringlog::cli::disk_probe::APPEND_SIZE;
use ringlog::cli::disk_probe::{self, AppendLimits, AppendTotals};
use ringlog::io::{Reactor, StopSignal};

use crate::load::clients;
use crate::options::AckClass;

/// How many bytes the broker writes between device flushes in kill-safe mode.
pub(crate) const KILL_SAFE_FLUSH_INTERVAL: u64 = 16 << 20;
/// The probe writes one file per partition, up to this many.
const FILE_COUNT_MAX: usize = 16;
/// One measurement ends at this size even if it has time left.
const SIZE_MAX: u64 = 1 << 30;
/// A measurement smaller than this would mostly measure the disk's cache, so it is skipped.
const SIZE_MIN: u64 = 4 * KILL_SAFE_FLUSH_INTERVAL;
/// One measurement before the load and one after it.
const MEASUREMENT_COUNT: u64 = 2;

/// What to measure.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AppendPlan {
    class: AckClass,
    pub(crate) file_count: usize,
    duration: Duration,
    size_max: u64,
}

impl AppendPlan {
    /// Returns `None` if `spare_size`, the free space that the run does not need, is too small.
    pub(crate) fn new(
        class: AckClass,
        partition_count: usize,
        duration: Duration,
        spare_size: u64,
    ) -> Option<AppendPlan> {
        let size_max = SIZE_MAX.min(spare_size / MEASUREMENT_COUNT);
        (size_max >= SIZE_MIN).then_some(AppendPlan {
            class,
            file_count: partition_count.min(FILE_COUNT_MAX),
            duration,
            size_max,
        })
    }

    fn flush_interval(&self) -> u64 {
        match self.class {
            AckClass::P => APPEND_SIZE,
            AckClass::K => KILL_SAFE_FLUSH_INTERVAL,
        }
    }
}

/// One measurement. Its files are removed when it is dropped; keep it until the load has ended,
/// because deleting files slows down a disk that is mounted with `discard`.
pub(crate) struct Appends {
    directory: PathBuf,
    totals: AppendTotals,
}

impl Appends {
    /// Creates `directory` and appends to new files in it.
    pub(crate) fn measure(directory: PathBuf, plan: AppendPlan) -> Result<Appends> {
        let context = || format!("cannot measure appends in {}", directory.display());
        fs::create_dir(&directory).with_context(context)?;
        let path = directory.clone();
        let totals = clients::run(move |reactor| {
            let path = path.clone();
            async move { append(&reactor, &path, plan).await }
        });
        let totals = totals.with_context(context)?;
        tracing::debug!(totals.size, totals.flush_count, "measured appends");
        Ok(Appends { directory, totals })
    }

    pub(crate) fn mb_per_s(&self) -> f64 {
        self.totals.size as f64 / 1e6 / self.totals.elapsed.as_secs_f64().max(1e-9)
    }
}

impl Drop for Appends {
    fn drop(&mut self) {
        // Anything left is removed with the run's directory.
        let _ = fs::remove_dir_all(&self.directory);
    }
}

async fn append(reactor: &Reactor, directory: &Path, plan: AppendPlan) -> Result<AppendTotals> {
    let mut files = Vec::new();
    for index in 0..plan.file_count {
        files.push(disk_probe::open(reactor, &directory.join(index.to_string())).await?);
    }
    let limits = AppendLimits {
        duration: plan.duration,
        size_max: plan.size_max,
        flush_interval: plan.flush_interval(),
    };
    disk_probe::append(reactor, &files, limits, &StopSignal::new()).await
}

#[cfg(test)]
mod tests {
    use super::*;

    const LONG: Duration = Duration::from_secs(3600);

    #[test]
    fn new_files_grow_and_are_flushed_as_the_mode_requires() {
        let test = std::env::current_exe().unwrap();
        let base = tempfile::tempdir_in(test.parent().unwrap()).unwrap();
        for (class, flush_count) in [(AckClass::P, 32), (AckClass::K, 1)] {
            let plan = AppendPlan {
                size_max: 16 << 20,
                ..AppendPlan::new(class, 3, LONG, u64::MAX).unwrap()
            };
            let directory = base.path().join("appends");
            let appends = Appends::measure(directory.clone(), plan).unwrap();
            assert_eq!(
                (appends.totals.size, appends.totals.flush_count),
                (16 << 20, flush_count)
            );
            let files = fs::read_dir(&directory).unwrap();
            let sizes: Vec<u64> = files
                .map(|it| it.unwrap().metadata().unwrap().len())
                .collect();
            assert_eq!((sizes.len(), sizes.iter().sum::<u64>()), (3, 16 << 20));
            drop(appends);
            assert!(!directory.exists());
        }
    }

    #[test]
    fn the_plan_fits_the_spare_space() {
        let plan = |spare_size| AppendPlan::new(AckClass::P, 1000, LONG, spare_size);
        assert_eq!(
            plan(u64::MAX).map(|it| (it.size_max, it.file_count)),
            Some((1 << 30, 16))
        );
        assert_eq!(plan(200 << 20).map(|it| it.size_max), Some(100 << 20));
        assert!(plan(100 << 20).is_none());
    }
}
