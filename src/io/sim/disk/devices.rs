//! The devices of a machine, and their limits on bytes and operations.

use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use super::operation::DiskOperation;
use super::state::DiskState;

/// A larger transfer counts as several operations, as on a cloud volume.
const OPERATION_SIZE_MAX: u64 = 256 << 10;

const NANOS_PER_SECOND: u64 = 1_000_000_000;

/// The performance of a device. Transfers are served in order, within both limits.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DiskLimits {
    /// Added to each transfer.
    pub latency: Duration,
    pub operations_per_second: u64,
    pub bytes_per_second: u64,
    /// Added to each sync. Those that overlap do not delay each other.
    pub flush_time: Duration,
    /// The idle time that the device can make up for.
    pub burst: Duration,
}

/// A device with properties beyond [`DiskLimits`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Drive {
    pub limits: DiskLimits,
    /// Added to the time for the bytes of a write that does not continue the previous one.
    pub seek_time: Duration,
    /// A flush waits for the queue, and nothing else runs meanwhile. Waiting syncs share one.
    pub flush_stalls: bool,
}

impl From<DiskLimits> for Drive {
    fn from(limits: DiskLimits) -> Drive {
        Drive {
            limits,
            seek_time: Duration::ZERO,
            flush_stalls: false,
        }
    }
}

/// Times are in nanoseconds.
pub(super) struct Limiter {
    drive: Drive,
    /// The times up to which each limit is used.
    operations_used_to: u64,
    bytes_used_to: u64,
    last_flush: Range<u64>,
    /// The descriptor and the end of the last write.
    head: (u64, u64),
}

impl Limiter {
    fn new(drive: Drive) -> Limiter {
        Limiter {
            drive,
            operations_used_to: 0,
            bytes_used_to: 0,
            last_flush: 0..0,
            head: (0, 0),
        }
    }

    /// Returns when a transfer of `size` bytes that is submitted at `now` ends.
    fn transfer(&mut self, now: u64, size: u64) -> u64 {
        let limits = self.drive.limits;
        let earliest = now.saturating_sub(limits.burst.as_nanos() as u64);
        let starts_at = self.operations_used_to.max(earliest);
        let count = size.div_ceil(OPERATION_SIZE_MAX);
        self.operations_used_to =
            starts_at + count * NANOS_PER_SECOND / limits.operations_per_second;
        self.bytes_used_to =
            self.bytes_used_to.max(earliest) + size * NANOS_PER_SECOND / limits.bytes_per_second;
        now.max(starts_at).max(self.bytes_used_to) + limits.latency.as_nanos() as u64
    }

    fn write(&mut self, now: u64, (descriptor, position): (u64, u64), size: u64) -> u64 {
        let head = std::mem::replace(&mut self.head, (descriptor, position + size));
        if head != (descriptor, position) && !self.drive.seek_time.is_zero() {
            let seek_time = self.drive.seek_time.as_nanos() as u64;
            self.bytes_used_to = self.bytes_used_to.max(now) + seek_time;
        }
        self.transfer(now, size)
    }

    /// Returns when a sync that is submitted at `now` ends.
    fn flush(&mut self, now: u64) -> u64 {
        let time = self.drive.limits.flush_time.as_nanos() as u64;
        if !self.drive.flush_stalls {
            return now + time;
        }
        if self.last_flush.start < now {
            let start = self.bytes_used_to.max(now);
            (self.last_flush, self.bytes_used_to) = (start..start + time, start + time);
        }
        self.last_flush.end
    }
}

impl DiskState {
    /// The number of the device that a path is on.
    pub(in crate::sim) fn device_of(&self, path: &Path) -> u64 {
        let mounted = self.mounts.iter().rposition(|at| path.starts_with(at));
        mounted.map_or(0, |index| index as u64 + 1)
    }

    pub(in crate::sim) fn limit(&mut self, path: &Path, drive: Drive) {
        let limiter = self.limiters.entry(self.device_of(path));
        limiter.or_insert(Limiter::new(drive)).drive = drive;
    }

    /// Returns the nanoseconds that its device's limits add to an operation.
    pub(in crate::sim) fn limited_time(&mut self, operation: &DiskOperation, now: u64) -> u64 {
        if self.limiters.is_empty() {
            return 0;
        }
        let device = self.device_of(self.path_of(operation));
        let Some(limiter) = self.limiters.get_mut(&device) else {
            return 0;
        };
        match operation {
            DiskOperation::Write {
                descriptor,
                position,
                data,
            } => limiter.write(now, (*descriptor, *position), data.len() as u64) - now,
            DiskOperation::Read { size, .. } => limiter.transfer(now, *size as u64) - now,
            DiskOperation::Sync { .. } | DiskOperation::SyncUnits { .. } => {
                limiter.flush(now) - now
            }
            _ => 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_transfers_meet_the_operation_limit_and_large_ones_the_bandwidth() {
        for (size, burst_ms, expected_ms) in
            [(4096, 0, 334), (125_000, 0, 1001), (125_000, 10, 991)]
        {
            let mut limiter = Limiter::new(Drive::from(DiskLimits {
                latency: Duration::from_millis(1),
                operations_per_second: 3000,
                bytes_per_second: 125_000_000,
                flush_time: Duration::ZERO,
                burst: Duration::from_millis(burst_ms),
            }));
            let ends = (0..1000).map(|_| limiter.transfer(NANOS_PER_SECOND, size));
            let nanos = ends.max().unwrap() - NANOS_PER_SECOND;
            assert_eq!(nanos.div_ceil(1_000_000), expected_ms, "{size} bytes");
        }
    }

    #[test]
    fn a_local_drive_seeks_and_stalls_for_flushes_that_waiting_syncs_share() {
        const MS: u64 = 1_000_000;
        let mut limiter = Limiter::new(Drive {
            limits: DiskLimits {
                latency: Duration::ZERO,
                operations_per_second: NANOS_PER_SECOND,
                bytes_per_second: 1_000_000,
                flush_time: Duration::from_millis(5),
                burst: Duration::ZERO,
            },
            seek_time: Duration::from_millis(2),
            flush_stalls: true,
        });
        assert_eq!(limiter.write(0, (1, 0), 1000), 3 * MS);
        assert_eq!(limiter.write(0, (1, 1000), 1000), 4 * MS);
        assert_eq!([MS, 2 * MS].map(|now| limiter.flush(now)), [9 * MS; 2]);
        assert_eq!(limiter.write(5 * MS, (1, 2000), 1000), 10 * MS);
        assert_eq!(limiter.flush(5 * MS), 15 * MS);
    }
}
