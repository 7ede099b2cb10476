//! Measures a disk once at startup, before any log is open.
//!
//! The sizes are quotients of two times, so a neighbour that slows both changes them little.

use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::time::Duration;

use ringlog_io::{
    Disk, File, FileSystem, IoClass, OpenOptions, Reactor, Task, WRITE_UNIT, WriteCache,
};
use ringlog_protocol::types::Monotonic;

use crate::log::directory_io::DirectoryIo;
use crate::log::schedule::DiskSizes;
use crate::log::segment::WRITE_SIZE_MAX;
use crate::log::{LogError, SharedDisk, StatedLimits};

const FILE_NAME: &str = ".ringlog-measure";

/// A disk with less free space than 16 times this is not measured. A choice: more is more
/// exact on a fast disk, but delays startup.
const MEASURED_SIZE_MAX: u64 = 16 << 20;

/// A burst of writes that takes this long has outlasted a cloud volume's credit. The emulated
/// volumes of `bench/disks` save up 10 ms.
const BURST_TIME: Duration = Duration::from_millis(20);

/// No step begins after this time. A choice: more lets a slow disk finish, but delays startup.
const TIME_MAX: Duration = Duration::from_millis(400);

/// A burst of small writes goes to this many files, like a round. A choice, like [`TIME_MAX`].
const FILE_COUNT: u32 = 32;

struct Bursts<'a> {
    reactor: &'a Reactor,
    disk: Disk,
    path: PathBuf,
    deadline: Monotonic,
}

/// Gives a disk its sizes, unless another of its directories has. Only a failed flush is an error.
pub(super) async fn measure_once(
    directory: &DirectoryIo,
    shared: &SharedDisk,
    stated_limits: StatedLimits,
) -> Result<(), LogError> {
    let reactor = directory.reactor();
    let facts = directory.facts();
    let known = &shared.sizes;
    if known.get().is_some() {
        return Ok(());
    }
    let bursts = Bursts {
        reactor,
        disk: directory.disk().unobserved(),
        path: directory.path().join(FILE_NAME),
        deadline: reactor.now() + TIME_MAX,
    };
    let mut sizes = DiskSizes::default();
    if facts.free_bytes >= 16 * MEASURED_SIZE_MAX {
        match bursts.run().await {
            Ok(measured) => sizes = measured,
            Err(error @ LogError::Flush { .. }) => return Err(error),
            Err(error) => {
                logging::warn!(%error, "failed to measure the disk; writes may be slower")
            }
        }
    }
    let is_measured = sizes != DiskSizes::default();
    sizes.has_cheap_syncs =
        facts.file_system == FileSystem::Xfs && facts.write_cache == WriteCache::WriteThrough;
    let sizes = known.get_or_init(|| sizes.with(stated_limits));
    let directory = directory.path().display();
    logging::info!(%directory, is_measured, mb_per_second = (sizes.bandwidth / 1e6) as u64,
        break_even_bytes = sizes.break_even_size(), light_bytes = sizes.light_size(),
        latency = ?sizes.latency, flush = ?sizes.flush_time, "scheduling writes for this disk");
    Ok(())
}

impl Bursts<'_> {
    /// What the time does not allow keeps its default.
    async fn run(&self) -> Result<DiskSizes, LogError> {
        let unit = WRITE_UNIT as u64;
        let mut sizes = DiskSizes::default();
        let mut files = vec![self.new_file(MEASURED_SIZE_MAX).await?];
        let mut latency = Duration::MAX;
        let mut flush_time = Duration::MAX;
        let mut growing = Duration::MAX;
        for index in (0..3).take_while(|it| *it == 0 || self.has_time()) {
            let range = index * unit..(index + 1) * unit;
            self.write(&files, range.clone()).await?;
            growing = growing.min(self.sync(&files).await?);
            latency = latency.min(self.write(&files, range).await?);
            flush_time = flush_time.min(self.sync(&files).await?);
        }
        sizes.latency = latency;
        sizes.flush_time = flush_time;
        sizes.growth_time = growing.saturating_sub(flush_time);
        let beyond_latency = |time: Duration| time.saturating_sub(latency).max(time / 4);
        let mut end = WRITE_SIZE_MAX / 4;
        let mut time = Duration::ZERO;
        while end < MEASURED_SIZE_MAX && time < BURST_TIME && self.has_time() {
            time = beyond_latency(self.write(&files, end..2 * end).await?);
            sizes.bandwidth = end as f64 / time.as_secs_f64();
            end *= 2;
        }
        while files.len() < FILE_COUNT as usize && self.has_time() {
            files.push(self.new_file(WRITE_SIZE_MAX / 8).await?);
        }
        // The first burst uses up a cloud volume's credit, and syncs what came before.
        for first in [4, 8].into_iter().take_while(|_| self.has_time()) {
            let range = first * unit..(first + 1) * unit;
            time = beyond_latency(self.write(&files, range).await?);
            // Slow syncs would show their flushes, which a round shares.
            if !sizes.has_slow_flushes() {
                time += self.sync(&files).await?.saturating_sub(growing);
            }
            // Too low a cost loses three times as much bandwidth as one that is too high.
            sizes.operation_time = time * 4 / 3 / FILE_COUNT;
        }
        Ok(sizes)
    }

    fn has_time(&self) -> bool {
        self.reactor.now() < self.deadline
    }

    /// Returns a file that has no name, so that it is gone with its process.
    async fn new_file(&self, size: u64) -> Result<File, LogError> {
        let failed = |error| LogError::io(&self.path, error);
        let options = OpenOptions {
            write: true,
            create: true,
            lock_within: None,
        };
        // A crash may have left the name.
        let _ = self.disk.remove_file(&self.path).await;
        let file = self.disk.open(&self.path, options).await.map_err(failed)?;
        self.disk.remove_file(&self.path).await.map_err(failed)?;
        // Without blocks the writes are slower, as those of the segments will be.
        let _ = file.allocate(0, size).await;
        Ok(file)
    }

    /// Returns the time to write this range of all files at once.
    async fn write(&self, files: &[File], range: Range<u64>) -> Result<Duration, LogError> {
        let size = (range.end - range.start).min(WRITE_SIZE_MAX) as usize;
        let parts = |file| range.clone().step_by(size).map(move |at| (file, at));
        let with_buffer = |part| (part, self.disk.buffer(size));
        let parts = Vec::from_iter(files.iter().flat_map(parts).map(with_buffer));
        let start = |((file, at), buffer)| File::write_at(file, buffer, at, IoClass::Commit);
        let time = self.time_of(parts.into_iter().map(start)).await;
        time.map_err(|error| LogError::io(&self.path, error))
    }

    async fn sync(&self, files: &[File]) -> Result<Duration, LogError> {
        let time = self.time_of(files.iter().map(File::sync_data)).await;
        time.map_err(|error| LogError::flush(&self.path, error))
    }

    /// Starts all operations at once, and waits for each even if another has failed.
    async fn time_of<T>(
        &self,
        all: impl Iterator<Item = Task<io::Result<T>>>,
    ) -> io::Result<Duration> {
        let began = self.reactor.now();
        let mut outcome = Ok(());
        for operation in Vec::from_iter(all) {
            outcome = outcome.and(operation.await.map(drop));
        }
        let time = self.reactor.now().since(began);
        outcome.map(|()| time.max(Duration::from_micros(1)))
    }
}
