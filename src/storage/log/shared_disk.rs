//! What the shards and log directories of one disk share.

use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use ringlog_io::Transfers;
use ringlog_protocol::metrics::DiskReport;
use ringlog_protocol::types::Monotonic;

use crate::log::schedule::{DiskSizes, SharedRound};

/// The shortest time over which the gauges average. A shard reports ten times in it.
pub(super) const SAMPLE_TIME: Duration = Duration::from_millis(500);

/// Keeps the writes of all shards to one disk in step. Clones share the state.
#[derive(Clone, Debug, Default)]
pub struct SharedDisk {
    pub(super) round: Arc<SharedRound>,
    /// Set by the first directory that opens.
    pub(super) sizes: Arc<OnceLock<DiskSizes>>,
    sample: Arc<Mutex<Sample>>,
}

#[derive(Debug, Default)]
struct Sample {
    since: Monotonic,
    transfers: Transfers,
    batch_size: u64,
    last: DiskReport,
}

impl SharedDisk {
    /// Returns the disk's limits, and its load in the last sample.
    pub fn report(&self) -> DiskReport {
        let sample = self.sample.lock().unwrap_or_else(PoisonError::into_inner);
        sample.last
    }

    /// Adds what a shard has transferred and appended. A limit rises to any rate that was reached.
    pub(super) fn count(&self, transfers: Transfers, batch_size: u64, now: Monotonic) {
        let sample = &mut *self.sample.lock().unwrap_or_else(PoisonError::into_inner);
        sample.transfers += transfers;
        sample.batch_size += batch_size;
        let time = now.since(sample.since);
        let Some(sizes) = self.sizes.get().filter(|_| time >= SAMPLE_TIME) else {
            return;
        };
        let transfers = &sample.transfers;
        let last = sample.last;
        let rate = |count: u64| count as f64 / time.as_secs_f64();
        let bytes = rate(transfers.size);
        let operations = rate(transfers.operation_count);
        let operation_limit = 1.0 / sizes.operation_time.as_secs_f64();
        let bytes_per_second = bytes.max(sizes.bandwidth).max(last.bytes_per_second);
        let operations_per_second =
            (operations.max(operation_limit)).max(last.operations_per_second);
        let last = DiskReport {
            bytes_per_second,
            operations_per_second,
            busy_ratio: (bytes / bytes_per_second).max(operations / operations_per_second),
            write_amplification: match sample.batch_size {
                0 => 0.0,
                size => (transfers.size - transfers.read_size) as f64 / size as f64,
            },
        };
        *sample = Sample {
            since: now,
            last,
            ..Sample::default()
        };
    }
}
