//! The devices of a machine, and their limits on bytes and operations.

use std::path::Path;
use std::time::Duration;

use super::operation::DiskOperation;
use super::state::DiskState;

/// A larger transfer counts as several operations, as on a cloud volume.
const OPERATION_SIZE_MAX: u64 = 256 << 10;

const NANOS_PER_SECOND: u64 = 1_000_000_000;

/// What a device can do. Transfers are served in order, within both limits.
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

pub(super) struct Limiter {
    limits: DiskLimits,
    /// The times up to which each limit is used, in nanoseconds.
    operations_used_to: u64,
    bytes_used_to: u64,
}

impl Limiter {
    /// Returns when a transfer of `size` bytes that is submitted at `now` ends.
    fn transfer(&mut self, now: u64, size: u64) -> u64 {
        let limits = self.limits;
        let earliest = now.saturating_sub(limits.burst.as_nanos() as u64);
        let starts_at = self.operations_used_to.max(earliest);
        let count = size.div_ceil(OPERATION_SIZE_MAX);
        self.operations_used_to =
            starts_at + count * NANOS_PER_SECOND / limits.operations_per_second;
        self.bytes_used_to =
            self.bytes_used_to.max(earliest) + size * NANOS_PER_SECOND / limits.bytes_per_second;
        now.max(starts_at).max(self.bytes_used_to) + limits.latency.as_nanos() as u64
    }
}

impl DiskState {
    /// The number of the device that a path is on.
    pub(in crate::io::sim) fn device_of(&self, path: &Path) -> u64 {
        let mounted = self.mounts.iter().rposition(|at| path.starts_with(at));
        mounted.map_or(0, |index| index as u64 + 1)
    }

    pub(in crate::io::sim) fn limit(&mut self, path: &Path, limits: DiskLimits) {
        let limiter = Limiter {
            limits,
            operations_used_to: 0,
            bytes_used_to: 0,
        };
        let device = self.device_of(path);
        self.limiters.entry(device).or_insert(limiter).limits = limits;
    }

    /// Returns the nanoseconds that its device's limits add to an operation.
    pub(in crate::io::sim) fn limited_time(&mut self, operation: &DiskOperation, now: u64) -> u64 {
        if self.limiters.is_empty() {
            return 0;
        }
        let device = self.device_of(self.path_of(operation));
        let Some(limiter) = self.limiters.get_mut(&device) else {
            return 0;
        };
        match operation {
            DiskOperation::Write { data, .. } => limiter.transfer(now, data.len() as u64) - now,
            DiskOperation::Read { size, .. } => limiter.transfer(now, *size as u64) - now,
            DiskOperation::Sync { .. } | DiskOperation::SyncUnits { .. } => {
                limiter.limits.flush_time.as_nanos() as u64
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
            let mut limiter = Limiter {
                limits: DiskLimits {
                    latency: Duration::from_millis(1),
                    operations_per_second: 3000,
                    bytes_per_second: 125_000_000,
                    flush_time: Duration::ZERO,
                    burst: Duration::from_millis(burst_ms),
                },
                operations_used_to: 0,
                bytes_used_to: 0,
            };
            let ends = (0..1000).map(|_| limiter.transfer(NANOS_PER_SECOND, size));
            let nanos = ends.max().unwrap() - NANOS_PER_SECOND;
            assert_eq!(nanos.div_ceil(1_000_000), expected_ms, "{size} bytes");
        }
    }
}
