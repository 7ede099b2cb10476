//! What the scheduler knows of a disk, and the sizes that follow from that.

use std::ops::RangeInclusive;
use std::time::Duration;

use ringlog_io::OPERATION_SIZE_MAX;

use crate::log::segment::WRITE_SIZE_MAX;

/// Fewer new bytes take the journal, because a segment write is padded to whole units of 4 KiB.
/// A choice: less wastes bandwidth on padding, and more writes more bytes twice.
pub(super) const SMALL_SIZE_MAX: u64 = 12 << 10;

/// Padding of one unit takes about 4 % of a write of this size. That share is a choice.
pub(super) const EFFICIENT_SIZE_MIN: u64 = 96 << 10;

/// The least light size, unless the disk needs longer than [`LIGHT_TIME_MAX`] for it. It is what
/// the default disk writes in that time.
const LIGHT_SIZE_MIN: u64 = 250_000;

/// A choice: more lowers the latency of a moderate load (row `quarter`), but writes it twice.
const LIGHT_TIME_MAX: Duration = Duration::from_millis(2);

/// A flush is slow from this time on. Files must then be synced together, so that they share it
/// (design decision 31). The threshold is a choice.
pub(in crate::log) const SLOW_FLUSH_MIN: Duration = Duration::from_micros(500);

/// From this latency on, a disk is slow. A round would take several such writes, so the journal
/// takes what the bandwidth allows in one. The largest write takes a disk of 5 MB/s about 200 ms,
/// and the journal would halve that disk's rate. The row `slow-writes` has a latency of 300 ms.
pub(in crate::log) const SLOW_WRITE_TIME: Duration = Duration::from_millis(225);

/// With slow flushes, a round overlaps another only if its bytes take as long as this many flushes.
/// A choice: overlapping keeps the disk busy during the syncs, but halves the bytes per sync.
const OVERLAP_FLUSH_COUNT: u32 = 64;

/// The write window holds what the disk writes in this time and in two of its round trips (design
/// decision 21). A choice: more keeps the disk busier, but delays commits (row `quiet`).
const WINDOW_TIME: Duration = Duration::from_millis(12);

/// A disk seeks if its break-even size is at least this, so that even the largest write loses a
/// third of its time. The threshold is a choice.
const SEEKING_SIZE_MIN: u64 = WRITE_SIZE_MAX / 2;

/// Kill-safe logs leave at least this many bytes in the device's cache before they flush it, and as
/// many as take this many flushes. A choice: more saves flushes, but lengthens the next one that an
/// acknowledgement waits for.
const FLUSH_STEP_SIZES: RangeInclusive<u64> = 16 << 20..=1 << 30;
const FLUSH_STEP_COUNT: u32 = 64;

/// A shard checkpoints its logs after the least of these sizes, which bounds what recovery reads.
/// Where checkpoints stall the disk, it waits for what the disk transfers in this time. That is
/// half of what the default disk needs for the least size.
const CHECKPOINT_SIZES: RangeInclusive<u64> = 256 << 20..=2 << 30;
const CHECKPOINT_TIME: Duration = Duration::from_secs(1);

/// What the configuration says about a disk.
#[derive(Clone, Copy, Default, Debug)]
pub struct StatedLimits {
    pub bytes_per_second: Option<f64>,
    pub operations_per_second: Option<f64>,
}

/// An explicit `shard.journal.route`: the power-safe batches that the journal takes at any load.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum FixedRoute {
    Small,
    Medium,
    Large,
    All,
}

impl FixedRoute {
    /// Returns whether it takes a batch while its log has `unflushed_size` bytes waiting.
    pub(super) fn takes(self, batch_size: u64, unflushed_size: u64) -> bool {
        let batch_size_max = match self {
            FixedRoute::Small => 8 << 10,
            FixedRoute::Medium => 64 << 10,
            FixedRoute::Large => u64::MAX,
            FixedRoute::All => return true,
        };
        batch_size < batch_size_max && unflushed_size <= OPERATION_SIZE_MAX
    }
}

#[derive(Clone, Copy, PartialEq, Debug)]
pub(in crate::log) struct DiskSizes {
    /// In bytes per second.
    pub(in crate::log) bandwidth: f64,
    /// What one more small write costs a busy disk.
    pub(in crate::log) operation_time: Duration,
    /// The time of a small write on an idle disk.
    pub(in crate::log) latency: Duration,
    pub(in crate::log) flush_time: Duration,
    /// What a sync of a growing file takes longer than a flush.
    pub(in crate::log) growth_time: Duration,
    /// It has XFS and no write cache, so concurrent `RWF_DSYNC` writes share what a sync costs.
    pub(in crate::log) has_cheap_syncs: bool,
}

impl Default for DiskSizes {
    /// A disk that was not measured counts as a general-purpose cloud volume.
    fn default() -> DiskSizes {
        DiskSizes {
            bandwidth: 125e6,
            operation_time: Duration::from_secs(1) / 3000,
            latency: Duration::from_millis(1),
            flush_time: Duration::ZERO,
            growth_time: Duration::ZERO,
            has_cheap_syncs: false,
        }
    }
}

impl DiskSizes {
    pub(super) fn size_in(&self, time: Duration) -> u64 {
        (self.bandwidth * time.as_secs_f64()) as u64
    }

    /// A smaller write costs as much as one of this size.
    pub(in crate::log) fn break_even_size(&self) -> u64 {
        self.size_in(self.operation_time).min(1 << 30)
    }

    /// A larger write is hardly cheaper for each byte.
    pub(super) fn efficient_size(&self) -> u64 {
        EFFICIENT_SIZE_MIN.max(2 * self.break_even_size())
    }

    /// A smaller round does not overlap another. Slow flushes stall most drives, and each round
    /// needs several.
    pub(super) fn overlapping_size_min(&self) -> u64 {
        if self.has_slow_flushes() {
            self.size_in(OVERLAP_FLUSH_COUNT * self.flush_time)
        } else {
            0
        }
    }

    /// With fewer bytes in flight, writing them twice is faster than syncing their segments.
    pub(in crate::log) fn light_size(&self) -> u64 {
        let least = self.size_in(LIGHT_TIME_MAX).min(LIGHT_SIZE_MIN);
        self.size_in(self.growth_time).max(least)
    }

    /// Returns how long a round transfers nothing, however large it is.
    pub(super) fn idle_time(&self) -> Duration {
        2 * self.latency + self.flush_time
    }

    pub(in crate::log) fn has_slow_flushes(&self) -> bool {
        self.flush_time >= SLOW_FLUSH_MIN
    }

    pub(in crate::log) fn seeks(&self) -> bool {
        self.break_even_size() >= SEEKING_SIZE_MIN
    }

    /// Returns the default of `shard.flush.step.bytes`.
    pub(in crate::log) fn flush_step_size(&self) -> u64 {
        let size = self.size_in(FLUSH_STEP_COUNT * self.flush_time);
        size.clamp(*FLUSH_STEP_SIZES.start(), *FLUSH_STEP_SIZES.end())
    }

    /// Returns how many logs' checkpoints take no longer than the flush that they can share.
    pub(in crate::log) fn checkpoints_per_flush(&self) -> usize {
        (self.flush_time.as_nanos() / self.operation_time.as_nanos().max(1)) as usize
    }

    /// Returns the bytes after which a shard checkpoints all its logs.
    pub(in crate::log) fn checkpoint_size(&self) -> u64 {
        let size_min = *CHECKPOINT_SIZES.start();
        if self.has_slow_flushes() || self.seeks() {
            (self.size_in(CHECKPOINT_TIME)).clamp(size_min, *CHECKPOINT_SIZES.end())
        } else {
            size_min
        }
    }
}

/// Returns how long a write may stay in the window of a disk with this latency.
pub(super) fn window_time(latency: Duration) -> Duration {
    WINDOW_TIME + 2 * latency
}
