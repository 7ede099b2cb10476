//! Measures a disk once at startup, before any log is open.
//!
//! The sizes are quotients of two times, so a neighbour that slows both changes them little.

use std::path::Path;
use std::time::Duration;

use ringlog_base::types::Monotonic;
use ringlog_runtime::io::{Disk, DiskFacts, File, IoClass, OpenOptions, Reactor, WRITE_UNIT};

use crate::log::schedule::DiskSizes;
use crate::log::segment::WRITE_SIZE_MAX;
use crate::log::{DirectoryOptions, Journals, LogError};

const FILE_NAME: &str = ".ringlog-measure";

/// A disk with less free space than 16 times this is not measured.
const MEASURED_SIZE_MAX: u64 = 16 << 20;

/// A burst of writes that takes this long has outlasted a cloud volume's credit.
const BURST_TIME: Duration = Duration::from_millis(20);

/// No step begins after this time.
const TIME_MAX: Duration = Duration::from_millis(400);

/// The small operations of one burst.
const OPERATION_COUNT: u64 = 32;

struct Bursts<'a> {
    reactor: &'a Reactor,
    disk: Disk,
    file: File,
    deadline: Monotonic,
}

/// Gives a disk its sizes, unless another of its directories has. Only a failed flush is an error.
pub(super) async fn measure_once(
    reactor: &Reactor,
    disk: &Disk,
    options: &DirectoryOptions,
    facts: &DiskFacts,
    journals: &Journals,
) -> Result<(), LogError> {
    let (known, directory) = (&options.small_writes.sizes, options.path.display());
    if known.get().is_some() {
        return Ok(());
    }
    let mut sizes = DiskSizes::default();
    if facts.free_bytes >= 16 * MEASURED_SIZE_MAX {
        match measure(reactor, disk, &options.path).await {
            Ok(measured) => sizes = measured,
            Err(error @ LogError::Flush { .. }) => return Err(error),
            Err(error) => {
                logging::warn!(%error, "failed to measure the disk; writes may be slower")
            }
        }
    }
    let is_measured = sizes != DiskSizes::default();
    let sizes = known.get_or_init(|| sizes.with(journals.stated_limits));
    logging::info!(%directory, is_measured, mb_per_second = (sizes.bandwidth / 1e6) as u64,
        break_even_bytes = sizes.break_even_size(), light_bytes = sizes.light_size(),
        latency = ?sizes.latency, flush = ?sizes.flush_time, "scheduling writes for this disk");
    Ok(())
}

/// Writes a temporary file in `directory`. What the time does not allow keeps its default.
async fn measure(reactor: &Reactor, disk: &Disk, directory: &Path) -> Result<DiskSizes, LogError> {
    let (disk, path) = (disk.unobserved(), directory.join(FILE_NAME));
    let options = OpenOptions {
        write: true,
        create: true,
        lock_within: None,
    };
    let failed = |error| LogError::io(&path, error);
    let file = disk.open(&path, options).await.map_err(failed)?;
    let bursts = Bursts {
        reactor,
        disk,
        file,
        deadline: reactor.now() + TIME_MAX,
    };
    let measured = bursts.run().await;
    let removed = bursts.disk.remove_file(&path).await;
    measured.and_then(|sizes| removed.map(|()| sizes).map_err(failed))
}

impl Bursts<'_> {
    async fn run(&self) -> Result<DiskSizes, LogError> {
        let (unit, mut sizes) = (WRITE_UNIT as u64, DiskSizes::default());
        // Without blocks the writes are slower, as those of the segments will be.
        let _ = self.file.allocate(0, MEASURED_SIZE_MAX).await;
        let mut shortest = [Duration::MAX; 3];
        for position in [0, unit, 2 * unit]
            .into_iter()
            .take_while(|it| *it == 0 || self.has_time())
        {
            self.write(position, unit, 1, 0).await?;
            let growing = self.sync(1).await?;
            let times = [
                self.write(position, unit, 1, 0).await?,
                self.sync(1).await?,
                growing,
            ];
            shortest = std::array::from_fn(|index| shortest[index].min(times[index]));
        }
        let [latency, flush_time, growing] = shortest;
        (sizes.latency, sizes.flush_time) = (latency, flush_time);
        sizes.growth_time = growing.saturating_sub(flush_time);
        let beyond_latency = |time: Duration| time.saturating_sub(latency).max(time / 4);
        let (mut end, mut time) = (WRITE_SIZE_MAX / 4, Duration::ZERO);
        while end < MEASURED_SIZE_MAX && time < BURST_TIME && self.has_time() {
            let size = end.min(WRITE_SIZE_MAX);
            time = beyond_latency(self.write(end, size, end / size, size).await?);
            (sizes.bandwidth, end) = (end as f64 / time.as_secs_f64(), 2 * end);
        }
        self.sync(1).await?;
        let stride = end / 2 / OPERATION_COUNT;
        for _ in (0..2).take_while(|_| self.has_time()) {
            let mut time = self.write(end / 2, unit, OPERATION_COUNT, stride).await?;
            time = beyond_latency(time);
            // A sync takes a kernel worker. Slow ones would show the flushes instead.
            if !sizes.has_slow_flushes() {
                time += self
                    .sync(OPERATION_COUNT)
                    .await?
                    .saturating_sub(2 * flush_time);
            }
            // Too low a cost loses three times as much bandwidth as one that is too high.
            sizes.operation_time = time * 7 / 6 / OPERATION_COUNT as u32;
        }
        Ok(sizes)
    }

    fn has_time(&self) -> bool {
        self.reactor.now() < self.deadline
    }

    /// Returns the time of `count` writes at once, `stride` bytes apart.
    async fn write(
        &self,
        at: u64,
        size: u64,
        count: u64,
        stride: u64,
    ) -> Result<Duration, LogError> {
        let buffers = Vec::from_iter((0..count).map(|_| self.disk.buffer(size as usize)));
        let (began, mut outcome) = (self.reactor.now(), Ok(()));
        let start = |(buffer, index)| {
            self.file
                .write_at(buffer, at + index * stride, IoClass::Commit)
        };
        for write in Vec::from_iter(buffers.into_iter().zip(0..count).map(start)) {
            outcome = outcome.and(write.await.map(drop));
        }
        outcome.map_err(|error| LogError::io(self.file.path(), error))?;
        Ok(self.since(began))
    }

    /// Returns the time of `count` syncs at once.
    async fn sync(&self, count: u64) -> Result<Duration, LogError> {
        let (began, mut outcome) = (self.reactor.now(), Ok(()));
        for sync in Vec::from_iter((0..count).map(|_| self.file.sync_data())) {
            outcome = outcome.and(sync.await);
        }
        outcome.map_err(|error| LogError::flush(self.file.path(), error))?;
        Ok(self.since(began))
    }

    fn since(&self, began: Monotonic) -> Duration {
        self.reactor
            .now()
            .since(began)
            .max(Duration::from_micros(1))
    }
}
