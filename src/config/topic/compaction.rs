//! The settings of the log cleaner and of compacted topics.

use std::time::Duration;

use crate::settings::Settings;
use crate::value::Value;

/// The cleaner pauses at least this long between rounds, whatever `log.cleaner.backoff.ms` says.
const BACKOFF_MIN: Duration = Duration::from_millis(10);

/// The broker's `log.cleaner.*` settings.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct CleanerConfig {
    pub is_enabled: bool,
    pub backoff: Duration,
    /// Bytes of all key maps together.
    pub key_map_size: usize,
    /// Reads and writes of all cleanings together; `None` is unlimited.
    pub bytes_per_second: Option<f64>,
}

impl CleanerConfig {
    pub fn of(broker: &Settings) -> CleanerConfig {
        let backoff_ms = broker.number("log.cleaner.backoff.ms").unsigned_abs();
        let key_map_size = broker.number("log.cleaner.dedupe.buffer.size");
        let rate = double(broker, "log.cleaner.io.max.bytes.per.second");
        CleanerConfig {
            is_enabled: broker.boolean("log.cleaner.enable")
                && broker.number("log.cleaner.threads") > 0,
            backoff: Duration::from_millis(backoff_ms).max(BACKOFF_MIN),
            key_map_size: usize::try_from(key_map_size).unwrap_or(0),
            bytes_per_second: (rate > 0.0 && rate < f64::MAX).then_some(rate),
        }
    }
}

/// The settings of a topic whose `cleanup.policy` includes `compact`.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct CompactionConfig {
    pub delete_retention_ms: i64,
    pub min_dirty_ratio: f64,
    pub min_lag_ms: i64,
    /// `i64::MAX` is unlimited.
    pub max_lag_ms: i64,
}

impl CompactionConfig {
    pub(crate) fn of(topic: &Settings) -> CompactionConfig {
        CompactionConfig {
            delete_retention_ms: topic.number("delete.retention.ms"),
            min_dirty_ratio: double(topic, "min.cleanable.dirty.ratio"),
            min_lag_ms: topic.number("min.compaction.lag.ms"),
            max_lag_ms: topic.number("max.compaction.lag.ms"),
        }
    }
}

fn double(settings: &Settings, name: &str) -> f64 {
    match settings.value(name) {
        Some(Value::Double(value)) => *value,
        other => panic!("{name} is not a DOUBLE that is always set: {other:?}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::TopicConfig;

    fn broker(options: &[&str]) -> Settings {
        let options: Vec<_> = options.iter().map(|&option| option.to_owned()).collect();
        Settings::load(None, &options).unwrap()
    }

    #[test]
    fn the_cleaner_has_kafkas_defaults_and_follows_its_keys() {
        let default = CleanerConfig {
            is_enabled: true,
            backoff: Duration::from_secs(15),
            key_map_size: 128 << 20,
            bytes_per_second: None,
        };
        assert_eq!(CleanerConfig::of(&broker(&[])), default);
        let changed = broker(&[
            "log.cleaner.enable=false",
            "log.cleaner.backoff.ms=0",
            "log.cleaner.dedupe.buffer.size=4096",
            "log.cleaner.io.max.bytes.per.second=1e6",
        ]);
        let expected = CleanerConfig {
            is_enabled: false,
            backoff: BACKOFF_MIN,
            key_map_size: 4096,
            bytes_per_second: Some(1e6),
        };
        assert_eq!(CleanerConfig::of(&changed), expected);
        assert!(!CleanerConfig::of(&broker(&["log.cleaner.threads=0"])).is_enabled);
    }

    #[test]
    fn a_topic_overrides_the_brokers_defaults() {
        let broker = broker(&[
            "log.cleaner.delete.retention.ms=1",
            "log.cleaner.min.cleanable.ratio=0.2",
            "log.cleaner.min.compaction.lag.ms=3",
            "log.cleaner.max.compaction.lag.ms=40",
        ]);
        let resolve = |pairs: &[(&str, &str)]| {
            let pairs = pairs.iter().map(|&(name, text)| (name.into(), text.into()));
            let topic = TopicConfig::resolve(&broker, &pairs.collect()).unwrap();
            let config = topic.compaction;
            let lags = config.min_lag_ms..config.max_lag_ms;
            (config.delete_retention_ms, config.min_dirty_ratio, lags)
        };
        assert_eq!(resolve(&[]), (1, 0.2, 3..40));
        let own = [
            ("cleanup.policy", "delete,compact"),
            ("delete.retention.ms", "5"),
            ("min.cleanable.dirty.ratio", "0.6"),
            ("min.compaction.lag.ms", "7"),
            ("max.compaction.lag.ms", "8"),
        ];
        assert_eq!(resolve(&own), (5, 0.6, 7..8));
    }
}
