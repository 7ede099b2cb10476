//! The kernel's counters for a block device.

use std::fs;

use super::facts::device_directory;

const SECTOR_SIZE: u64 = 512;

/// Totals of all programs since the device appeared.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct DeviceCounters {
    /// Completed reads and writes, and the sum of their times.
    pub request_count: u64,
    pub request_ms: u64,
    pub size: u64,
    /// Completed flushes, which run one at a time.
    pub flush_count: u64,
    pub flush_ms: u64,
    /// The time with any request in flight.
    pub busy_ms: u64,
}

impl DeviceCounters {
    /// Never call it on a shard.
    pub fn read(device: u64) -> Option<DeviceCounters> {
        DeviceCounters::parse(&fs::read_to_string(device_directory(device).join("stat")).ok()?)
    }

    fn parse(stat: &str) -> Option<DeviceCounters> {
        let columns = stat.split_whitespace().map(|it| it.parse().ok());
        let columns: Vec<u64> = columns.collect::<Option<_>>()?;
        let sum = |read: usize, write: usize| Some(columns.get(read)? + columns.get(write)?);
        Some(DeviceCounters {
            request_count: sum(0, 4)?,
            request_ms: sum(3, 7)?,
            size: sum(2, 6)? * SECTOR_SIZE,
            flush_count: *columns.get(15)?,
            flush_ms: *columns.get(16)?,
            busy_ms: *columns.get(9)?,
        })
    }

    pub fn since(&self, earlier: &DeviceCounters) -> DeviceCounters {
        let grown = |of: fn(&DeviceCounters) -> u64| of(self).saturating_sub(of(earlier));
        // The kernel prints times with 32 bits.
        let passed = |of: fn(&DeviceCounters) -> u64| {
            u64::from((of(self) as u32).wrapping_sub(of(earlier) as u32))
        };
        DeviceCounters {
            request_count: grown(|it| it.request_count),
            request_ms: passed(|it| it.request_ms),
            size: grown(|it| it.size),
            flush_count: grown(|it| it.flush_count),
            flush_ms: passed(|it| it.flush_ms),
            busy_ms: passed(|it| it.busy_ms),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counters_add_reads_and_writes_and_survive_a_wrapped_time() {
        let earlier = DeviceCounters::parse("1 0 8 4294967295 2 0 16 5 0 7 0 0 0 0 0 3 4\n");
        let later = DeviceCounters::parse("  2 0 16 9 12 0 96 25 1 37 0 0 0 0 0 5 14\n");
        let expected = DeviceCounters {
            request_count: 11,
            request_ms: 30,
            size: 88 * 512,
            flush_count: 2,
            flush_ms: 10,
            busy_ms: 30,
        };
        assert_eq!(later.unwrap().since(&earlier.unwrap()), expected);
        assert_eq!(DeviceCounters::parse("1 2 3"), None);
    }
}
