//! The options of a consumer. Names and defaults are Kafka's.

use std::time::Duration;

use ringlog_protocol::types::Timestamp;

use crate::fetcher::{FetchOptions, StartOffset};

/// Options of a [`Consumer`](super::Consumer). Start from [`ConsumerOptions::for_group`] or the
/// default, which has no group.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ConsumerOptions {
    /// `group.id`. Required for subscriptions and commits.
    pub group_id: Option<String>,
    /// `group.instance.id`. A static member keeps its partitions across a restart that is shorter
    /// than its session timeout (KIP-345).
    pub group_instance_id: Option<String>,
    /// `group.protocol`
    pub group_protocol: GroupProtocol,
    /// `partition.assignment.strategy`, in order of preference. Classic protocol only. Rebalancing
    /// is cooperative if this lists only [`Assignor::CooperativeSticky`].
    pub assignors: Vec<Assignor>,
    /// `group.remote.assignor`. Consumer protocol only; `None` selects the broker's default.
    pub remote_assignor: Option<String>,
    /// `session.timeout.ms`. Classic protocol only; otherwise the broker sets it.
    pub session_timeout: Duration,
    /// `heartbeat.interval.ms`. Classic protocol only; otherwise the broker sets it.
    pub heartbeat_interval: Duration,
    /// `max.poll.interval.ms`. A member that does not poll for this long leaves the group, and
    /// joins again at its next poll.
    pub max_poll_interval: Duration,
    /// `max.poll.records`
    pub max_poll_records: usize,
    /// `enable.auto.commit`. Has no effect without a group.
    pub enable_auto_commit: bool,
    /// `auto.commit.interval.ms`
    pub auto_commit_interval: Duration,
    /// `auto.offset.reset`
    pub auto_offset_reset: AutoOffsetReset,
    /// `exclude.internal.topics`, for [`subscribe_regex`](super::Consumer::subscribe_regex).
    pub exclude_internal_topics: bool,
    /// The fetch properties. [`ConsumerOptions::auto_offset_reset`] replaces their `reset`.
    pub fetch: FetchOptions,
}

impl Default for ConsumerOptions {
    fn default() -> ConsumerOptions {
        ConsumerOptions {
            group_id: None,
            group_instance_id: None,
            group_protocol: GroupProtocol::Classic,
            assignors: vec![Assignor::Range, Assignor::CooperativeSticky],
            remote_assignor: None,
            session_timeout: Duration::from_secs(45),
            heartbeat_interval: Duration::from_secs(3),
            max_poll_interval: Duration::from_secs(300),
            max_poll_records: 500,
            enable_auto_commit: true,
            auto_commit_interval: Duration::from_secs(5),
            auto_offset_reset: AutoOffsetReset::Latest,
            exclude_internal_topics: true,
            fetch: FetchOptions::default(),
        }
    }
}

impl ConsumerOptions {
    /// Returns the defaults with this `group.id`.
    pub fn for_group(group_id: &str) -> ConsumerOptions {
        ConsumerOptions {
            group_id: Some(group_id.to_owned()),
            ..ConsumerOptions::default()
        }
    }

    /// Returns the reason why the options are unusable, if they are.
    pub(super) fn check(&self) -> Result<(), &'static str> {
        let is_classic = self.group_protocol == GroupProtocol::Classic;
        if self.group_id.as_deref() == Some("") {
            Err("group.id is empty; specify a name")
        } else if self.group_instance_id.as_deref() == Some("") {
            Err("group.instance.id is empty; specify a name or remove the property")
        } else if self.max_poll_records == 0 {
            Err("max.poll.records must be at least 1")
        } else if self.max_poll_interval.is_zero() {
            Err("max.poll.interval.ms must be at least 1")
        } else if is_classic && self.assignors.is_empty() {
            Err("partition.assignment.strategy is empty; specify at least one assignor")
        } else if is_classic && self.heartbeat_interval >= self.session_timeout {
            Err("heartbeat.interval.ms must be less than session.timeout.ms")
        } else {
            Ok(())
        }
    }

    pub(super) fn commits_automatically(&self) -> bool {
        self.enable_auto_commit && self.group_id.is_some()
    }
}

/// The protocol by which a consumer takes part in its group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum GroupProtocol {
    /// JoinGroup and SyncGroup. One member computes the assignment.
    Classic,
    /// ConsumerGroupHeartbeat (KIP-848). The broker computes the assignment.
    Consumer,
}

/// An assignor of the classic protocol. Each interoperates with the Java client's of the same name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Assignor {
    /// Gives each member a contiguous range of each topic's partitions.
    Range,
    /// Deals all partitions out in turn.
    RoundRobin,
    /// Balances the partitions and moves as few as possible.
    Sticky,
    /// As `Sticky`, but members keep consuming the partitions that do not move (KIP-429).
    CooperativeSticky,
}

impl Assignor {
    /// Returns the protocol name in JoinGroup, such as `cooperative-sticky`.
    pub fn name(self) -> &'static str {
        match self {
            Assignor::Range => "range",
            Assignor::RoundRobin => "roundrobin",
            Assignor::Sticky => "sticky",
            Assignor::CooperativeSticky => "cooperative-sticky",
        }
    }

    /// Parses a protocol name or the name of the Java class, with or without its package.
    pub fn from_name(name: &str) -> Option<Assignor> {
        let class = name.strip_prefix("org.apache.kafka.clients.consumer.");
        match class.unwrap_or(name) {
            "range" | "RangeAssignor" => Some(Assignor::Range),
            "roundrobin" | "round-robin" | "RoundRobinAssignor" => Some(Assignor::RoundRobin),
            "sticky" | "StickyAssignor" => Some(Assignor::Sticky),
            "cooperative-sticky" | "CooperativeStickyAssignor" => Some(Assignor::CooperativeSticky),
            _ => None,
        }
    }
}

/// Where to read a partition that has no committed offset, or whose position is out of range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum AutoOffsetReset {
    Earliest,
    /// The end. A partition that is added after the consumer has subscribed starts at its beginning
    /// instead, and a new topic at the time of the subscription.
    Latest,
    /// Makes `poll` return an error.
    None,
    /// The first record that is at most this old, or the end if there is none (KIP-1106).
    ByDuration(Duration),
    /// The first record at or after this time, or the end if there is none. Kafka has no such
    /// policy.
    AtTimestamp(Timestamp),
}

impl AutoOffsetReset {
    pub(super) fn start(self, now: Timestamp) -> Option<StartOffset> {
        let timestamp = match self {
            AutoOffsetReset::Earliest => return Some(StartOffset::Earliest),
            AutoOffsetReset::Latest => return Some(StartOffset::Latest),
            AutoOffsetReset::None => return None,
            AutoOffsetReset::ByDuration(age) => {
                now.saturating_sub(i64::try_from(age.as_millis()).unwrap_or(i64::MAX))
            }
            AutoOffsetReset::AtTimestamp(timestamp) => timestamp,
        };
        // Negative timestamps have other meanings in ListOffsets.
        Some(StartOffset::Timestamp(timestamp.max(0)))
    }
}
