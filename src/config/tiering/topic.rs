//! A topic's settings for tiered storage.

use std::sync::Arc;
use std::time::Duration;

use super::super::settings::Settings;
use super::restore_source::{RESTORED_FROM, RestoreSource};
use crate::broker::dynamic::Overrides;

pub const REMOTE_STORAGE_ENABLE: &str = "remote.storage.enable";
pub const DISABLE_COUNT: &str = "remote.storage.disable.count";
pub(super) const COPY_DISABLE: &str = "remote.log.copy.disable";
pub(super) const DELETE_ON_DISABLE: &str = "remote.log.delete.on.disable";

/// The local retention that stands for the total retention.
pub(super) const SAME_AS_TOTAL: i64 = -2;

/// The keys that limit a tiered log in one unit.
pub(super) struct Limits {
    pub(super) total: &'static str,
    pub(super) local: &'static str,
    pub(super) copy_lag: &'static str,
}

pub(super) const BY_SIZE: Limits = Limits {
    total: "retention.bytes",
    local: "local.retention.bytes",
    copy_lag: "remote.copy.lag.bytes",
};

pub(super) const BY_TIME: Limits = Limits {
    total: "retention.ms",
    local: "local.retention.ms",
    copy_lag: "remote.copy.lag.ms",
};

/// Returns whether a topic with these overrides is tiered. The key has no broker default.
pub fn is_tiered(overrides: &Overrides) -> bool {
    let text = overrides.get(REMOTE_STORAGE_ENABLE);
    text.is_some_and(|text| text.trim().eq_ignore_ascii_case("true"))
}

/// Returns how often the tiering of a topic with these overrides was switched off.
pub fn disable_count(overrides: &Overrides) -> u64 {
    let count = overrides.get(DISABLE_COUNT).and_then(|it| it.parse().ok());
    count.unwrap_or(0)
}

/// Part of `TopicConfig`. The limits apply only if `is_enabled` is set.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TieringConfig {
    pub is_enabled: bool,
    pub is_copy_disabled: bool,
    pub deletes_on_disable: bool,
    pub disable_count: u64,
    /// At most the total retention; `None` is unlimited.
    pub local_retention: Option<Duration>,
    /// At most the total retention; `None` is unlimited.
    pub local_retention_bytes: Option<u64>,
    /// `None`: age never makes a segment due for upload.
    pub copy_lag: Option<Duration>,
    /// `None`: newer data never makes a segment due for upload.
    pub copy_lag_bytes: Option<u64>,
    pub restored_from: Option<Arc<RestoreSource>>,
}

impl TieringConfig {
    /// Returns where the history of a restored topic's partition ends, if it has records.
    pub fn restored_end(&self, partition: i32) -> Option<i64> {
        let ends = &self.restored_from.as_ref()?.end_offsets;
        ends.get(partition as usize).copied().filter(|&end| end > 0)
    }

    pub(crate) fn of(topic: &Settings) -> TieringConfig {
        // The controller stores only values that parse.
        let restored_from = (topic.text_if_set(RESTORED_FROM)).and_then(|text| text.parse().ok());
        TieringConfig {
            is_enabled: topic.boolean(REMOTE_STORAGE_ENABLE),
            is_copy_disabled: topic.boolean(COPY_DISABLE),
            deletes_on_disable: topic.boolean(DELETE_ON_DISABLE),
            disable_count: topic.number(DISABLE_COUNT).unsigned_abs(),
            local_retention: BY_TIME.local_retention(topic).map(Duration::from_millis),
            local_retention_bytes: BY_SIZE.local_retention(topic),
            copy_lag: BY_TIME.copy_lag(topic).map(Duration::from_millis),
            copy_lag_bytes: BY_SIZE.copy_lag(topic),
            restored_from: restored_from.map(Arc::new),
        }
    }

    /// Returns whether a sealed segment has reached either lag (KIP-1241). `age` is that of its
    /// largest timestamp, and `newer_bytes` the size of the log after it. Kafka treats a timestamp
    /// in the future as due, so pass `Duration::MAX` for one.
    pub fn is_copy_due(&self, age: Duration, newer_bytes: u64) -> bool {
        self.copy_lag.is_some_and(|lag| age >= lag)
            || self.copy_lag_bytes.is_some_and(|lag| newer_bytes >= lag)
    }
}

impl Limits {
    /// The controller checks a topic's limits against each other, but the broker defaults among
    /// them may change afterwards.
    fn local_retention(&self, topic: &Settings) -> Option<u64> {
        let total = u64::try_from(topic.number(self.total)).ok();
        match u64::try_from(topic.number(self.local)) {
            Ok(local) if !topic.boolean(COPY_DISABLE) => {
                Some(total.map_or(local, |total| total.min(local)))
            }
            _ => total,
        }
    }

    fn copy_lag(&self, topic: &Settings) -> Option<u64> {
        let lag = u64::try_from(topic.number(self.copy_lag)).ok();
        lag.or_else(|| self.local_retention(topic))
    }
}
