//! The intervals, rates and memory of a broker's uploads and downloads.

use std::time::Duration;

use super::super::settings::Settings;
use super::store::{COPIER_THREADS, thread_count};

/// Plain data: each shard keeps its own copy. Rates and sizes are for the whole node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RemoteSettings {
    pub task_interval: Duration,
    pub retry_backoff: Duration,
    /// At least `retry_backoff`.
    pub retry_backoff_max: Duration,
    pub orphan_scan_interval: Duration,
    /// Bytes per second; `None` is unlimited.
    pub copy_rate: Option<u64>,
    /// Bytes per second; `None` is unlimited.
    pub fetch_rate: Option<u64>,
    pub lookup_timeout: Duration,
    pub read_memory_size: usize,
    pub copier_threads: usize,
}

impl RemoteSettings {
    /// Reads the static or the dynamic settings of a broker.
    pub fn of(broker: &Settings) -> RemoteSettings {
        // Adding a longer time to an instant could overflow.
        const DURATION_MAX: Duration = Duration::from_secs(100 * 365 * 86_400);
        let duration =
            |name| Duration::from_millis(broker.number(name).unsigned_abs()).min(DURATION_MAX);
        let rate = |name| {
            let rate = broker.number(name);
            (rate < i64::MAX).then_some(rate.unsigned_abs())
        };
        let retry_backoff = duration("remote.log.manager.task.retry.backoff.ms");
        let retry_backoff_max = duration("remote.log.manager.task.retry.backoff.max.ms");
        let read_memory_size = broker.number("remote.log.read.memory.bytes");
        RemoteSettings {
            task_interval: duration("remote.log.manager.task.interval.ms"),
            retry_backoff: retry_backoff.min(retry_backoff_max),
            retry_backoff_max,
            orphan_scan_interval: duration("remote.log.manager.orphan.scan.interval.ms"),
            copy_rate: rate("remote.log.manager.copy.max.bytes.per.second"),
            fetch_rate: rate("remote.log.manager.fetch.max.bytes.per.second"),
            lookup_timeout: duration("remote.list.offsets.request.timeout.ms"),
            read_memory_size: usize::try_from(read_memory_size).unwrap_or(usize::MAX),
            copier_threads: thread_count(broker, COPIER_THREADS),
        }
    }
}
