//! Which of a source topic's settings a mirror copies.
//!
//! Those that describe a cluster are left out: placement, throttles, flushing, tiering and unclean
//! elections. The controller gives a new topic at least its source's `min.insync.replicas`.

use ringlog_config::Overrides;
use ringlog_protocol::messages::describe_configs_response::DescribeConfigsResourceResult;
use ringlog_state::metadata::MIN_ISR_KEY;

const TIMESTAMP_BEFORE: &str = "message.timestamp.before.max.ms";
const TIMESTAMP_AFTER: &str = "message.timestamp.after.max.ms";

/// Before Kafka 3.6, this key stands for both.
const TIMESTAMP_DIFFERENCE: &str = "message.timestamp.difference.max.ms";

/// They decide which records are kept and accepted, so the source's defaults are copied too.
const EFFECTIVE: [&str; 11] = [
    "cleanup.policy",
    "compression.type",
    "delete.retention.ms",
    "max.compaction.lag.ms",
    "max.message.bytes",
    TIMESTAMP_AFTER,
    TIMESTAMP_BEFORE,
    "message.timestamp.type",
    "min.compaction.lag.ms",
    "retention.bytes",
    "retention.ms",
];

/// They are copied while the source's topic sets them to a value that is valid here.
const TUNING: [&str; 7] = [
    "compression.gzip.level",
    "compression.lz4.level",
    "compression.zstd.level",
    "min.cleanable.dirty.ratio",
    "segment.bytes",
    "segment.jitter.ms",
    "segment.ms",
];

/// Kafka's `ConfigSource.TOPIC_CONFIG`.
const SET_ON_TOPIC: i8 = 1;

pub(super) fn keys() -> impl Iterator<Item = &'static str> {
    EFFECTIVE
        .into_iter()
        .chain(TUNING)
        .chain([TIMESTAMP_DIFFERENCE, MIN_ISR_KEY])
}

/// Translates the values that Redpanda describes, and that Kafka's ranges lack.
fn kafka_value(key: &str, value: &str) -> String {
    match (key, value) {
        ("delete.retention.ms" | "segment.ms", "-1") => i64::MAX.to_string(),
        ("cleanup.policy", "none") => String::new(),
        ("compression.type", "none") => "uncompressed".to_owned(),

        _ => value.to_owned(),
    }
}

pub(super) struct SourceSettings {
    copied: Overrides,
    /// 0 if the source does not describe it.
    pub(super) min_isr: u32,
}

impl SourceSettings {
    pub(super) fn of(entries: &[DescribeConfigsResourceResult]) -> SourceSettings {
        let mut copied = Overrides::new();
        let mut min_isr = 0;
        for entry in entries {
            let (key, Some(value)) = (entry.name.as_str(), &entry.value) else {
                continue;
            };
            if EFFECTIVE.contains(&key)
                || (TUNING.contains(&key) && entry.config_source == SET_ON_TOPIC)
            {
                copied.insert(key.to_owned(), kafka_value(key, value));
            } else if key == MIN_ISR_KEY {
                min_isr = value.parse().unwrap_or(0);
            } else if key == TIMESTAMP_DIFFERENCE {
                for key in [TIMESTAMP_BEFORE, TIMESTAMP_AFTER] {
                    copied.entry(key.to_owned()).or_insert(value.to_string());
                }
            }
        }
        SourceSettings { copied, min_isr }
    }

    /// Returns the keys to set on a topic that has `current`. The mirror's `overrides` replace the
    /// source's values. For other keys they are initial values, which an operator may alter.
    pub(super) fn changes(
        &self,
        overrides: &Overrides,
        current: &Overrides,
        is_valid: impl Fn(&Overrides) -> bool,
    ) -> Overrides {
        let mut wanted = self.copied.clone();
        wanted.extend(overrides.clone());
        if wanted
            .get("cleanup.policy")
            .is_some_and(|it| it.contains("compact"))
        {
            // A compacted topic cannot be tiered.
            wanted.retain(|key, _| !key.starts_with("remote.") && !key.starts_with("local."));
        }
        wanted.retain(|key, value| {
            let is_due = current
                .get(key)
                .is_none_or(|old| old != value && self.copied.contains_key(key));
            is_due
                && (!TUNING.contains(&key.as_str())
                    || is_valid(&[(key.clone(), value.clone())].into()))
        });
        wanted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn map(pairs: &[(&str, &str)]) -> Overrides {
        pairs
            .iter()
            .map(|&(key, value)| (key.into(), value.into()))
            .collect()
    }

    #[test]
    fn an_old_compacted_topic_gets_only_settings_that_are_valid_here() {
        let entries = [
            ("cleanup.policy", "compact", 5),
            (TIMESTAMP_DIFFERENCE, "7", 5),
            ("segment.ms", "9", 5),
            ("segment.bytes", "100", SET_ON_TOPIC),
            ("min.insync.replicas", "2", SET_ON_TOPIC),
        ];
        let source = SourceSettings::of(&entries.map(|(key, value, source)| {
            DescribeConfigsResourceResult::default()
                .with_name(key.into())
                .with_value(Some(value.into()))
                .with_config_source(source)
        }));
        let overrides = map(&[("remote.storage.enable", "true"), ("flush.ms", "1")]);
        let is_valid = |it: &Overrides| !it.contains_key("segment.bytes");
        let expected = [
            ("cleanup.policy", "compact"),
            (TIMESTAMP_BEFORE, "7"),
            (TIMESTAMP_AFTER, "7"),
        ];
        let current = map(&[("flush.ms", "2")]);
        assert_eq!(source.min_isr, 2);
        assert_eq!(
            source.changes(&overrides, &current, is_valid),
            map(&expected)
        );
    }
}
