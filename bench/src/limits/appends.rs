//! Measures the disk limit for a log: appends to new space and overwrites of it, flushed as the
//! broker flushes them in the run's durability mode.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result};
use ringlog_io::{File, Reactor, StopSignal};
pub(crate) use ringlog_node_cli::disk_probe::APPEND_SIZE;
use ringlog_node_cli::disk_probe::{self, AppendLimits, AppendTotals};

use crate::clients;
use crate::options::AckClass;

/// How many bytes the broker writes between device flushes in kill-safe mode.
pub(crate) const KILL_SAFE_FLUSH_INTERVAL: u64 = 16 << 20;
/// The probe writes one file per partition, up to this many.
const FILE_COUNT_MAX: usize = 16;
/// One measurement ends at this size even if it has time left.
const SIZE_MAX: u64 = 16 << 30;
/// Above this size, the measurements leave half of the spare space free.
const SIZE_MODEST: u64 = 1 << 30;
/// Appends and overwrites each last this many times as long as the unmeasured appends before them,
/// which use up the device's cache and burst allowance.
const MEASURED_FACTOR: u32 = 2;
/// A measurement smaller than this would mostly measure the disk's cache, so it is skipped.
const SIZE_MIN: u64 = 4 * KILL_SAFE_FLUSH_INTERVAL;
/// Overwrites are faster than appends, so they go through the files repeatedly.
const PASS_COUNT_MAX: usize = 4;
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
        let share = spare_size / MEASUREMENT_COUNT;
        let size_max = (share / 2).clamp(SIZE_MODEST, SIZE_MAX).min(share);
        (size_max >= SIZE_MIN).then_some(AppendPlan {
            class,
            file_count: partition_count.min(FILE_COUNT_MAX),
            duration,
            size_max,
        })
    }

    /// Shrinks the plan to the space that is free now, or returns `None` if that is too little.
    pub(crate) fn within(self, free_size: u64) -> Option<AppendPlan> {
        let size_max = self.size_max.min(free_size.saturating_sub(SIZE_MIN));
        (size_max >= SIZE_MIN).then_some(AppendPlan { size_max, ..self })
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
    plan: AppendPlan,
    totals: AppendTotals,
    overwrites: AppendTotals,
}

impl Appends {
    /// Creates `directory`, appends to new files in it, and overwrites them.
    pub(crate) fn measure(directory: PathBuf, plan: AppendPlan) -> Result<Appends> {
        let context = || format!("cannot measure appends in {}", directory.display());
        fs::create_dir(&directory).with_context(context)?;
        let path = directory.clone();
        let totals = clients::run(move |reactor| {
            let path = path.clone();
            async move { measure(&reactor, &path, plan).await }
        });
        let [totals, overwrites] = totals.with_context(context)?;
        tracing::debug!(totals.size, totals.flush_count, "measured appends");
        Ok(Appends {
            directory,
            plan,
            totals,
            overwrites,
        })
    }

    pub(crate) fn mb_per_s(&self) -> f64 {
        mb_per_s(self.totals)
    }

    pub(crate) fn overwrite_mb_per_s(&self) -> f64 {
        mb_per_s(self.overwrites)
    }

    /// Returns a warning if the space ran out before half of the time.
    pub(crate) fn warning(&self) -> Option<String> {
        let text = "the appends of the disk limit ran out of space early, so it may be too high";
        (self.totals.elapsed < self.plan.duration).then(|| text.to_owned())
    }
}

fn mb_per_s(totals: AppendTotals) -> f64 {
    totals.size as f64 / 1e6 / totals.elapsed.as_secs_f64().max(1e-9)
}

impl Drop for Appends {
    fn drop(&mut self) {
        // Anything left is removed with the run's directory.
        let _ = fs::remove_dir_all(&self.directory);
    }
}

/// Returns the totals of the appends and of the overwrites.
async fn measure(
    reactor: &Reactor,
    directory: &Path,
    plan: AppendPlan,
) -> Result<[AppendTotals; 2]> {
    let mut files = Vec::new();
    for index in 0..2 * plan.file_count {
        files.push(disk_probe::open(reactor, &directory.join(index.to_string())).await?);
    }
    let (unmeasured, files) = files.split_at(plan.file_count);
    let mut limits = AppendLimits {
        duration: plan.duration,
        size_max: plan.size_max / u64::from(1 + MEASURED_FACTOR),
        flush_interval: plan.flush_interval(),
    };
    limits.size_max = plan.size_max - write(reactor, unmeasured, limits).await?.size;
    limits.duration *= MEASURED_FACTOR;
    let appends = write(reactor, files, limits).await?;
    Ok([appends, overwrite(reactor, files, limits).await?])
}

/// Writes each file from its start. The time includes flushing the last bytes.
async fn write(reactor: &Reactor, files: &[File], limits: AppendLimits) -> Result<AppendTotals> {
    let mut totals = disk_probe::append(reactor, files, limits, &StopSignal::new()).await?;
    let written_at = reactor.now();
    if limits.flush_interval > APPEND_SIZE {
        for flush in Vec::from_iter(files.iter().map(File::sync_data)) {
            flush.await?;
            totals.flush_count += 1;
        }
    }
    totals.elapsed += reactor.now() - written_at;
    Ok(totals)
}

/// Overwrites all files concurrently, each up to [`PASS_COUNT_MAX`] times.
async fn overwrite(
    reactor: &Reactor,
    files: &[File],
    limits: AppendLimits,
) -> Result<AppendTotals> {
    let started = reactor.now();
    let writers = files.iter().map(|file| {
        let (own, file) = (reactor.clone(), [file.clone()]);
        reactor.spawn(async move {
            let (size_max, mut duration) = (file[0].size(), limits.duration);
            let mut passes = Vec::new();
            while !duration.is_zero() && passes.len() < PASS_COUNT_MAX {
                let pass = AppendLimits {
                    duration,
                    size_max,
                    ..limits
                };
                passes.push(write(&own, &file, pass).await?);
                duration = limits.duration.saturating_sub(own.now() - started);
            }
            anyhow::Ok(passes)
        })
    });
    let mut totals = AppendTotals::default();
    for writer in Vec::from_iter(writers) {
        for pass in writer.await? {
            totals.size += pass.size;
            totals.flush_count += pass.flush_count;
        }
    }
    totals.elapsed = reactor.now() - started;
    Ok(totals)
}

#[cfg(test)]
mod tests {
    use super::*;

    const LONG: Duration = Duration::from_secs(3600);

    #[test]
    fn new_files_grow_and_are_flushed_as_the_mode_requires() {
        let test = std::env::current_exe().unwrap();
        let base = tempfile::tempdir_in(test.parent().unwrap()).unwrap();
        for (class, flush_count) in [(AckClass::P, 32), (AckClass::K, 1 + 3)] {
            let plan = AppendPlan {
                size_max: 24 << 20,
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
            assert_eq!((sizes.len(), sizes.iter().sum::<u64>()), (6, 24 << 20));
            assert_eq!(appends.overwrites.size, 64 << 20);
            assert_eq!(appends.overwrites.flush_count == 128, class == AckClass::P);
            assert!(appends.warning().is_some());
            drop(appends);
            assert!(!directory.exists());
        }
    }

    #[test]
    fn the_plan_fits_the_spare_space() {
        let plan = |spare_size| AppendPlan::new(AckClass::P, 1000, LONG, spare_size);
        assert_eq!(
            plan(u64::MAX).map(|it| (it.size_max, it.file_count)),
            Some((16 << 30, 16))
        );
        assert_eq!(plan(200 << 20).map(|it| it.size_max), Some(100 << 20));
        assert_eq!(plan(8 << 30).map(|it| it.size_max), Some(2 << 30));
        let within = |free_size| plan(8 << 30)?.within(free_size).map(|it| it.size_max >> 20);
        assert_eq!(
            [100 << 20, 200 << 20, 9 << 30].map(within),
            [None, Some(136), Some(2048)]
        );
        assert!(plan(100 << 20).is_none());
    }
}
