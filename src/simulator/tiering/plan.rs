//! Which seeds have tiered topics, and their settings.

use ringlog_io::sim::Random;

pub(super) const URL: &str = "s3://simulated/ringlog";

/// Returns whether a seed has tiered topics: 5, 6, 12, 13 and so on. The period is coprime to that
/// of consumer groups and share groups, so every combination occurs.
pub fn is_tiered_seed(seed: u64) -> bool {
    seed % 7 >= 5
}

/// How much of a tiered partition stays on disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum LocalRetention {
    Ms(u64),
    Bytes(u64),
}

impl LocalRetention {
    /// The limits must not exceed any total retention that the topic may get.
    pub(crate) fn draw(random: &mut Random, ms_max: u64, size_max: u64) -> LocalRetention {
        if random.coin() {
            LocalRetention::Ms(random.between(1, ms_max))
        } else {
            LocalRetention::Bytes(random.between(1, size_max))
        }
    }

    pub(crate) fn config(self) -> (&'static str, String) {
        match self {
            LocalRetention::Ms(ms) => ("local.retention.ms", ms.to_string()),
            LocalRetention::Bytes(size) => ("local.retention.bytes", size.to_string()),
        }
    }

    /// The settings of a tiered topic with this retention.
    pub(crate) fn topic_configs(self) -> [(&'static str, String); 2] {
        [("remote.storage.enable", "true".to_owned()), self.config()]
    }
}

/// Draws the settings of all nodes. The tiering task runs every `interval_ms_min` to eight times
/// that.
pub(crate) fn draw_broker_settings(random: &mut Random, interval_ms_min: u64) -> Vec<String> {
    let interval_ms = interval_ms_min << random.below(4);
    let mut numbers = vec![
        ("manager.task.interval.ms", interval_ms),
        ("manager.task.retry.backoff.ms", interval_ms_min),
        ("manager.task.retry.backoff.max.ms", interval_ms * 8),
        (
            "manager.orphan.scan.interval.ms",
            random.between(1_000, 4_000),
        ),
        ("manager.copier.thread.pool.size", random.between(1, 4)),
        ("read.memory.bytes", 1 << random.between(20, 27)),
    ];
    for key in [
        "manager.copy.max.bytes.per.second",
        "manager.fetch.max.bytes.per.second",
    ] {
        if random.below(6) == 0 {
            numbers.push((key, 1 << random.between(17, 20)));
        }
    }
    let mut settings = vec![
        "remote.log.storage.system.enable=true".to_owned(),
        format!("remote.log.storage.url={URL}"),
        // The simulated store replaces the S3 client, so nothing connects to this address.
        "remote.log.storage.s3.endpoint=http://127.0.0.1:1".to_owned(),
        "remote.list.offsets.request.timeout.ms=1000".to_owned(),
    ];
    let numbers = numbers.iter();
    settings.extend(numbers.map(|(key, value)| format!("remote.log.{key}={value}")));
    settings
}
