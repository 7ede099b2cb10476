//! The settings of the group coordinator.

use std::ops::RangeInclusive;
use std::time::Duration;

use crate::{BrokerConfig, Overrides, Settings, ShareSettings, StreamsSettings, table};

/// An assignor that the coordinator runs for KIP-848 groups.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ServerAssignor {
    Uniform,
    Range,
}

impl ServerAssignor {
    pub fn name(self) -> &'static str {
        match self {
            ServerAssignor::Uniform => "uniform",
            ServerAssignor::Range => "range",
        }
    }
}

/// The timing of a KIP-848 group.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ConsumerTiming {
    pub session_timeout_ms: i32,
    pub heartbeat_interval_ms: i32,
    pub assignment_interval_ms: i32,
}

/// The values of the keys in `table/groups.rs`.
#[derive(Clone, Debug)]
pub struct GroupSettings {
    pub classic_session_timeouts_ms: RangeInclusive<i32>,
    pub classic_group_size_max: usize,
    pub initial_rebalance_delay_ms: i32,
    consumer_timing: ConsumerTiming,
    pub consumer_group_size_max: usize,
    pub inline_assignment_size_max: usize,
    /// The first is the default.
    pub assignors: Vec<ServerAssignor>,
    pub allows_upgrade: bool,
    pub allows_downgrade: bool,
    pub memory_size_max: usize,
    pub offset_metadata_size_max: usize,
    pub offsets_retention_ms: i64,
    pub offsets_retention_check_interval: Duration,
    pub commit_timeout: Duration,
    pub load_buffer_size: usize,
    pub share: ShareSettings,
    pub streams: StreamsSettings,
}

impl GroupSettings {
    /// Returns the broker's timing, with the overrides of a group's config resource.
    pub fn consumer_timing(&self, overrides: Option<&Overrides>) -> ConsumerTiming {
        let own = |name: &str| overrides?.get(name)?.trim().parse().ok();
        let default = self.consumer_timing;
        ConsumerTiming {
            session_timeout_ms: own("consumer.session.timeout.ms")
                .unwrap_or(default.session_timeout_ms),
            heartbeat_interval_ms: own("consumer.heartbeat.interval.ms")
                .unwrap_or(default.heartbeat_interval_ms),
            assignment_interval_ms: own("consumer.assignment.interval.ms")
                .unwrap_or(default.assignment_interval_ms),
        }
    }
}

impl BrokerConfig {
    /// Returns the group keys that are set. Release 0.1.0 accepted them without effect.
    #[doc(hidden)]
    pub fn group_keys_in_effect(&self) -> Vec<&'static str> {
        let names = table::GROUP_KEYS.iter().map(|key| key.name);
        names.filter(|name| self.settings.is_set(name)).collect()
    }

    #[doc(hidden)]
    pub fn group_settings(&self) -> GroupSettings {
        GroupSettings::of(&self.settings)
    }
}

impl GroupSettings {
    pub fn of(settings: &Settings) -> GroupSettings {
        let int = |name| i32::try_from(settings.number(name)).expect("the key is an int");
        let size = |name| usize::try_from(settings.number(name)).unwrap_or(0);
        let time = |name| Duration::from_millis(settings.number(name).unsigned_abs());
        let known = [ServerAssignor::Uniform, ServerAssignor::Range];
        let assignors = settings.list("group.consumer.assignors").iter();
        let assignors = assignors.filter_map(|name| known.into_iter().find(|it| it.name() == name));
        let policy = settings
            .text("group.consumer.migration.policy")
            .to_ascii_lowercase();
        GroupSettings {
            classic_session_timeouts_ms: int("group.min.session.timeout.ms")
                ..=int("group.max.session.timeout.ms"),
            classic_group_size_max: size("group.max.size"),
            initial_rebalance_delay_ms: int("group.initial.rebalance.delay.ms"),
            consumer_timing: ConsumerTiming {
                session_timeout_ms: int("group.consumer.session.timeout.ms"),
                heartbeat_interval_ms: int("group.consumer.heartbeat.interval.ms"),
                assignment_interval_ms: int("group.consumer.assignment.interval.ms"),
            },
            consumer_group_size_max: size("group.consumer.max.size"),
            inline_assignment_size_max: size("group.assignment.inline.max.size"),
            assignors: assignors.collect(),
            allows_upgrade: matches!(&*policy, "upgrade" | "bidirectional"),
            allows_downgrade: matches!(&*policy, "downgrade" | "bidirectional"),
            memory_size_max: size("group.coordinator.memory.bytes"),
            offset_metadata_size_max: size("offset.metadata.max.bytes"),
            offsets_retention_ms: settings.number("offsets.retention.minutes") * 60_000,
            offsets_retention_check_interval: time("offsets.retention.check.interval.ms"),
            commit_timeout: time("offsets.commit.timeout.ms"),
            load_buffer_size: size("offsets.load.buffer.size"),
            share: ShareSettings::of(settings),
            streams: StreamsSettings::of(settings),
        }
    }
}
