//! The consumer groups of a seed and the broker settings that they need.

use std::ops::RangeInclusive;

use ringlog_io::sim::Random;

/// A seed has consumer groups if it leaves this remainder when divided by [`GROUPS_EVERY`].
const GROUPS_REMAINDER: u64 = 2;
const GROUPS_EVERY: u64 = 4;

/// One seed with groups in this many treats every assignment as large.
const OFFLOADED_EVERY: u64 = 3;

pub(super) const OFFSETS_TOPIC: &str = "__consumer_offsets";

/// The topic that a seed with groups never deletes, so that some offsets must last the whole run.
pub(super) const LASTING_TOPIC: &str = "t0";

/// Timing of all members, in milliseconds. A broker runs for a few session timeouts.
pub(super) const HEARTBEAT_INTERVAL_MS: u64 = 50;
pub(super) const SESSION_TIMEOUT_MS: u64 = 400;
pub(super) const REBALANCE_TIMEOUT_MS: u64 = 300;

const PACE: RangeInclusive<u32> = 20..=80;

/// The protocols that a group's members use.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Protocols {
    Classic,
    /// KIP-848.
    Consumer,
    /// Each member chooses when it starts, so the group migrates in both directions.
    Mixed,
}

/// One consumer group.
#[derive(Clone, Debug)]
pub(super) struct GroupPlan {
    pub(super) id: String,
    pub(super) protocols: Protocols,
    /// Whether classic members use the cooperative assignor.
    pub(super) is_cooperative: bool,
    /// The largest number of members that run at once.
    pub(super) slot_count: usize,
}

/// All groups of a seed. Most seeds have none.
#[derive(Clone, Debug, Default)]
pub(super) struct GroupsPlan {
    pub(super) groups: Vec<GroupPlan>,
    /// Whether `__consumer_offsets` is in kill-safe mode, so that a power loss may roll it back.
    pub(super) is_kill_safe: bool,
    pub(super) broker_settings: Vec<String>,
}

impl GroupsPlan {
    pub(super) fn draw(seed: u64, random: &mut Random) -> GroupsPlan {
        if seed % GROUPS_EVERY != GROUPS_REMAINDER {
            return GroupsPlan::default();
        }
        let groups = (0..random.between(1, 2)).map(|index| GroupPlan {
            id: format!("g{index}"),
            protocols: match random.below(4) {
                0 => Protocols::Classic,
                1 => Protocols::Consumer,
                _ => Protocols::Mixed,
            },
            is_cooperative: random.coin(),
            slot_count: random.between(2, 4) as usize,
        });
        let groups = groups.collect();
        let settings = [
            ("offsets.topic.num.partitions", random.between(1, 3)),
            ("group.initial.rebalance.delay.ms", 30 * random.below(3)),
            ("group.min.session.timeout.ms", SESSION_TIMEOUT_MS),
            ("group.consumer.min.session.timeout.ms", SESSION_TIMEOUT_MS),
            ("group.consumer.session.timeout.ms", SESSION_TIMEOUT_MS),
            ("group.consumer.min.heartbeat.interval.ms", 1),
            (
                "group.consumer.heartbeat.interval.ms",
                HEARTBEAT_INTERVAL_MS,
            ),
        ];
        let mut settings = settings.to_vec();
        if seed.is_multiple_of(OFFLOADED_EVERY) {
            settings.push(("group.assignment.inline.max.size", 0));
            settings.push((
                "group.consumer.assignment.interval.ms",
                HEARTBEAT_INTERVAL_MS,
            ));
        }
        GroupsPlan {
            groups,
            is_kill_safe: random.below(5) == 0,
            broker_settings: settings
                .iter()
                .map(|(key, value)| format!("{key}={value}"))
                .collect(),
        }
    }

    pub(super) fn has_groups(&self) -> bool {
        !self.groups.is_empty()
    }

    /// Returns whether the coordinator creates and writes the topic. The group checks cover it.
    pub(super) fn owns(&self, topic: &str) -> bool {
        self.has_groups() && topic == OFFSETS_TOPIC
    }

    /// Returns whether the topic must not be deleted.
    pub(super) fn keeps(&self, topic: &str) -> bool {
        self.has_groups() && topic == LASTING_TOPIC
    }

    /// Returns the factor by which record clients and faults slow down, given the factor without
    /// groups. Members keep their own pace, so a broker must last for several rebalances.
    pub(super) fn pace(&self, usual: u32) -> u32 {
        if self.has_groups() {
            usual.clamp(*PACE.start(), *PACE.end())
        } else {
            usual
        }
    }
}
