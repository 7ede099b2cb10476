//! The settings of streams groups.

use std::str::FromStr;
use std::time::Duration;

use crate::{Overrides, Settings};

/// The name of the only task assignor.
pub const STREAMS_ASSIGNOR: &str = "sticky";

/// The values of the keys in `table/streams.rs`, for the broker or for one group.
#[derive(Clone, Debug)]
pub struct StreamsSettings {
    pub session_timeout_ms: i32,
    pub heartbeat_interval_ms: i32,
    pub initial_rebalance_delay_ms: i32,
    pub assignment_interval: Duration,
    pub standby_count: usize,
    pub required_tags: Vec<String>,
    pub group_size_max: usize,
}

fn parsed<T: FromStr>(overrides: Option<&Overrides>, name: &str) -> Option<T> {
    overrides?.get(name)?.trim().parse().ok()
}

impl StreamsSettings {
    /// Applies the overrides of a group's config resource.
    pub fn of_group(&self, own: Option<&Overrides>) -> StreamsSettings {
        let tags = parsed::<String>(own, "streams.rack.aware.assignment.tags").map(|list| {
            let tags = list.split(',').map(str::trim).filter(|it| !it.is_empty());
            tags.map(str::to_owned).collect()
        });
        StreamsSettings {
            session_timeout_ms: parsed(own, "streams.session.timeout.ms")
                .unwrap_or(self.session_timeout_ms),
            heartbeat_interval_ms: parsed(own, "streams.heartbeat.interval.ms")
                .unwrap_or(self.heartbeat_interval_ms),
            initial_rebalance_delay_ms: parsed(own, "streams.initial.rebalance.delay.ms")
                .unwrap_or(self.initial_rebalance_delay_ms),
            assignment_interval: parsed(own, "streams.assignment.interval.ms")
                .map_or(self.assignment_interval, Duration::from_millis),
            standby_count: parsed(own, "streams.num.standby.replicas")
                .unwrap_or(self.standby_count),
            required_tags: tags.unwrap_or_else(|| self.required_tags.clone()),
            group_size_max: self.group_size_max,
        }
    }

    pub fn heartbeat_interval(&self) -> Duration {
        Duration::from_millis(self.heartbeat_interval_ms.unsigned_abs().into())
    }

    pub(super) fn of(settings: &Settings) -> StreamsSettings {
        let int = |name| i32::try_from(settings.number(name)).expect("the key is an int");
        let size = |name| usize::try_from(settings.number(name)).unwrap_or(0);
        let interval_ms = settings.number("group.streams.assignment.interval.ms");
        StreamsSettings {
            session_timeout_ms: int("group.streams.session.timeout.ms"),
            heartbeat_interval_ms: int("group.streams.heartbeat.interval.ms"),
            initial_rebalance_delay_ms: int("group.streams.initial.rebalance.delay.ms"),
            assignment_interval: Duration::from_millis(interval_ms.unsigned_abs()),
            standby_count: size("group.streams.num.standby.replicas"),
            required_tags: settings
                .list("group.streams.rack.aware.assignment.tags")
                .to_vec(),
            group_size_max: size("group.streams.max.size"),
        }
    }
}
