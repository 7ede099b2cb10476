//! The settings of share groups and the share coordinator.

use std::time::Duration;

use crate::{BrokerConfig, Overrides, Settings, table};

/// Where a share group starts in a partition for which it has no start offset.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ShareOffsetReset {
    Earliest,
    Latest,
    /// At the first record that is no older than this.
    ByDuration(Duration),
}

impl ShareOffsetReset {
    /// Parses a value of `share.auto.offset.reset`.
    pub(crate) fn parse(text: &str) -> Option<ShareOffsetReset> {
        match text {
            "earliest" => Some(ShareOffsetReset::Earliest),
            "latest" => Some(ShareOffsetReset::Latest),
            _ => parse_duration(text.strip_prefix("by_duration:")?).map(Self::ByDuration),
        }
    }
}

/// Parses an ISO 8601 duration of the form `PnDTnHnMn.nS`, in either case.
fn parse_duration(text: &str) -> Option<Duration> {
    let text = text.to_ascii_uppercase();
    let text = text.strip_prefix('P').filter(|rest| !rest.is_empty())?;
    let (days, mut time) = match text.split_once('T') {
        Some((_, "")) => return None,
        Some(parts) => parts,
        None => (text, ""),
    };
    let mut seconds = match days {
        "" => 0,
        _ => (days.strip_suffix('D')?.parse::<u64>().ok()?).checked_mul(86_400)?,
    };
    for (unit, factor) in [('H', 3600), ('M', 60)] {
        if let Some((count, rest)) = time.split_once(unit) {
            seconds = seconds.checked_add(count.parse::<u64>().ok()?.checked_mul(factor)?)?;
            time = rest;
        }
    }
    let mut nanoseconds = 0;
    if !time.is_empty() {
        let number = time.strip_suffix('S')?;
        let (whole, fraction) = number.split_once(['.', ',']).unwrap_or((number, ""));
        if fraction.len() > 9 || !fraction.bytes().all(|digit| digit.is_ascii_digit()) {
            return None;
        }
        seconds = seconds.checked_add(whole.parse().ok()?)?;
        nanoseconds = format!("{fraction:0<9}").parse().ok()?;
    }
    // Callers subtract the duration from a timestamp in milliseconds.
    (seconds < i64::MAX as u64 / 1000).then(|| Duration::new(seconds, nanoseconds))
}

/// Where a share group sends the records that are rejected or reach the delivery limit.
pub struct DeadLetterTopic {
    pub name: String,
    pub copies_records: bool,
}

impl DeadLetterTopic {
    /// The group key that names the topic.
    pub const KEY: &'static str = "errors.deadletterqueue.topic.name";

    pub fn of_group(overrides: Option<&Overrides>) -> Option<DeadLetterTopic> {
        let name = overrides?.get(Self::KEY).filter(|it| !it.is_empty())?;
        let copy = overrides?.get("errors.deadletterqueue.copy.record.enable");
        Some(DeadLetterTopic {
            name: name.clone(),
            copies_records: copy.is_some_and(|it| it == "true"),
        })
    }
}

/// The effective settings of one share group.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ShareGroupSettings {
    pub session_timeout_ms: i32,
    pub heartbeat_interval_ms: i32,
    pub assignment_interval_ms: i32,
    pub record_lock_duration: Duration,
    pub offset_reset: ShareOffsetReset,
    pub is_read_committed: bool,
    pub delivery_count_limit: i16,
    pub record_locks_max: i32,
    pub allows_renewal: bool,
    pub has_dead_letter_topic: bool,
}

/// The values of the keys in `table/share.rs`.
#[derive(Clone, Debug)]
pub struct ShareSettings {
    group_defaults: ShareGroupSettings,
    pub group_size_max: usize,
    /// The limit for the whole broker.
    pub sessions_max: usize,
    /// The limit for the whole broker.
    pub memory_bytes: usize,
    pub write_timeout: Duration,
    pub load_buffer_size: usize,
    pub updates_per_snapshot: usize,
    pub cold_snapshot_interval: Duration,
    pub prune_interval: Duration,
}

impl ShareSettings {
    /// Returns the broker's defaults, with the overrides of a group's config resource.
    pub fn of_group(&self, overrides: Option<&Overrides>) -> ShareGroupSettings {
        let default = self.group_defaults;
        let Some(overrides) = overrides else {
            return default;
        };
        let text = |name: &str| overrides.get(name).map(|value| value.trim());
        let int = |name: &str| text(name)?.parse::<i32>().ok();
        let lock_ms = int("share.record.lock.duration.ms");
        ShareGroupSettings {
            session_timeout_ms: int("share.session.timeout.ms")
                .unwrap_or(default.session_timeout_ms),
            heartbeat_interval_ms: int("share.heartbeat.interval.ms")
                .unwrap_or(default.heartbeat_interval_ms),
            assignment_interval_ms: int("share.assignment.interval.ms")
                .unwrap_or(default.assignment_interval_ms),
            record_lock_duration: lock_ms.map_or(default.record_lock_duration, |ms| {
                Duration::from_millis(ms.unsigned_abs().into())
            }),
            offset_reset: text("share.auto.offset.reset")
                .and_then(ShareOffsetReset::parse)
                .unwrap_or(default.offset_reset),
            is_read_committed: text("share.isolation.level") == Some("read_committed"),
            delivery_count_limit: int("share.delivery.count.limit")
                .and_then(|limit| i16::try_from(limit).ok())
                .unwrap_or(default.delivery_count_limit),
            record_locks_max: int("share.partition.max.record.locks")
                .unwrap_or(default.record_locks_max),
            allows_renewal: text("share.renew.acknowledge.enable") != Some("false"),
            has_dead_letter_topic: text(DeadLetterTopic::KEY).is_some_and(|it| !it.is_empty()),
        }
    }
}

impl BrokerConfig {
    /// Returns the share group keys that are set. Release 0.1.0 accepted them without effect.
    #[doc(hidden)]
    pub fn share_keys_in_effect(&self) -> Vec<&'static str> {
        let names = table::SHARE_KEYS.iter().map(|key| key.name);
        names.filter(|name| self.settings.is_set(name)).collect()
    }

    #[doc(hidden)]
    pub fn share_settings(&self) -> ShareSettings {
        ShareSettings::of(&self.settings)
    }
}

impl ShareSettings {
    pub fn of(settings: &Settings) -> ShareSettings {
        let int = |name| i32::try_from(settings.number(name)).expect("the key is an int");
        let size = |name| usize::try_from(settings.number(name)).unwrap_or(0);
        let time = |name| Duration::from_millis(settings.number(name).unsigned_abs());
        ShareSettings {
            group_defaults: ShareGroupSettings {
                session_timeout_ms: int("group.share.session.timeout.ms"),
                heartbeat_interval_ms: int("group.share.heartbeat.interval.ms"),
                assignment_interval_ms: int("group.share.assignment.interval.ms"),
                record_lock_duration: time("group.share.record.lock.duration.ms"),
                offset_reset: ShareOffsetReset::Latest,
                is_read_committed: false,
                delivery_count_limit: int("group.share.delivery.count.limit") as i16,
                record_locks_max: int("group.share.partition.max.record.locks"),
                allows_renewal: true,
                has_dead_letter_topic: false,
            },
            group_size_max: size("group.share.max.size"),
            sessions_max: size("group.share.max.share.sessions"),
            memory_bytes: size("share.coordinator.memory.bytes"),
            write_timeout: time("share.coordinator.write.timeout.ms"),
            load_buffer_size: size("share.coordinator.load.buffer.size"),
            updates_per_snapshot: size("share.coordinator.snapshot.update.records.per.snapshot"),
            cold_snapshot_interval: time("share.coordinator.cold.partition.snapshot.interval.ms"),
            prune_interval: time("share.coordinator.state.topic.prune.interval.ms"),
        }
    }
}
