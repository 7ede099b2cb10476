//! The transactional topics, IDs and broker settings of a seed.

use ringlog_io::sim::Random;

use super::deliveries::DELIVERY_COUNT_MAX;
use crate::compaction;
use crate::tiering::LocalRetention;

/// The topic that keeps all records. Transactional ID `n` commits offsets for its partition `n`.
pub(super) const KEPT_TOPIC: &str = "kept";
pub(super) const ID_COUNT: usize = 3;
pub(super) const GROUP_COUNT: usize = 2;

pub(super) const SHARE_GROUP: &str = "workers";
pub(super) const DEAD_LETTER_TOPIC: &str = "dlq.workers";

/// The lowest `retention.ms` of a topic.
const RETENTION_MS_MIN: u64 = 200;

/// How records leave a topic.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Policy {
    Keep,
    Retention,
    Compaction,
}

#[derive(Clone, Debug)]
pub(crate) struct Topic {
    pub(crate) name: &'static str,
    pub(crate) policy: Policy,
    pub(crate) partition_count: i32,
    pub(crate) is_power_safe: bool,
    /// Set if the topic is tiered.
    pub(crate) local_retention: Option<LocalRetention>,
    pub(super) configs: Vec<(&'static str, String)>,
}

#[derive(Clone, Debug)]
pub(crate) struct TransactionPlan {
    /// The topics that producers write.
    pub(crate) topics: Vec<Topic>,
    pub(super) dead_letter_topic: Option<Topic>,
    /// The number of partitions of each internal topic.
    pub(crate) internal_partition_count: i32,
    pub(crate) is_internal_power_safe: bool,
    /// Whether a second producer sometimes takes over each transactional ID.
    pub(super) has_rival: [bool; ID_COUNT],
    abort_interval_ms: u64,
    load_buffer_size: u64,
    /// The broker settings of the share group; empty if the seed has none.
    share_settings: Vec<String>,
}

impl TransactionPlan {
    pub(crate) fn draw(random: &mut Random, seed: u64, is_cluster: bool) -> TransactionPlan {
        let mut topics = Vec::new();
        for (name, policy, partition_count) in [
            (KEPT_TOPIC, Policy::Keep, ID_COUNT as i32),
            ("expiring", Policy::Retention, 1),
            (compaction::TOPIC, Policy::Compaction, 1),
        ] {
            if policy != Policy::Keep && random.below(3) == 0 {
                continue;
            }
            let is_power_safe = random.below(6) > 0;
            let mut configs = draw_configs(random, policy, is_cluster);
            configs.push(("flush.before.ack", is_power_safe.to_string()));
            topics.push(Topic {
                name,
                policy,
                partition_count,
                is_power_safe,
                local_retention: None,
                configs,
            });
        }
        TransactionPlan {
            topics,
            dead_letter_topic: dead_letter_topic(seed),
            internal_partition_count: random.between(1, 2) as i32,
            is_internal_power_safe: random.below(8) > 0,
            has_rival: [false, random.coin(), true],
            abort_interval_ms: random.between(50, 400),
            load_buffer_size: 1 << random.between(8, 20),
            share_settings: match seed % 4 {
                3 => draw_share_settings(random),
                _ => Vec::new(),
            },
        }
    }

    /// Enables tiering on the topics that are not compacted.
    pub(crate) fn add_tiering(&mut self, random: &mut Random) {
        for topic in &mut self.topics {
            let size_max = match topic.policy {
                Policy::Keep => 4_000,
                Policy::Retention => 1,
                Policy::Compaction => continue,
            };
            let retention = LocalRetention::draw(random, RETENTION_MS_MIN, size_max);
            topic.configs.extend(retention.topic_configs());
            topic.local_retention = Some(retention);
        }
    }

    pub(super) fn has_share_group(&self) -> bool {
        !self.share_settings.is_empty()
    }

    pub(crate) fn broker_settings(&self) -> Vec<String> {
        let (count, interval) = (self.internal_partition_count, self.abort_interval_ms);
        let buffer_size = self.load_buffer_size;
        let mut settings = vec![
            format!("offsets.topic.num.partitions={count}"),
            format!("transaction.state.log.num.partitions={count}"),
            format!("transaction.state.log.load.buffer.size={buffer_size}"),
            format!("transaction.abort.timed.out.transaction.cleanup.interval.ms={interval}"),
            format!("log.flush.before.ack={}", self.is_internal_power_safe),
            format!("share.coordinator.state.topic.num.partitions={count}"),
        ];
        settings.extend_from_slice(&self.share_settings);
        settings
    }

    /// Returns `None` for an internal topic.
    pub(crate) fn topic(&self, name: &str) -> Option<&Topic> {
        self.all_topics().find(|topic| topic.name == name)
    }

    /// Returns the topics that the clients create.
    pub(crate) fn all_topics(&self) -> impl Iterator<Item = &Topic> {
        self.topics.iter().chain(&self.dead_letter_topic)
    }
}

/// Two of three share groups have a dead-letter topic. Large values must be omitted or compressed.
fn dead_letter_topic(seed: u64) -> Option<Topic> {
    let (size_max, compression) = match seed % 12 {
        3 => ("340", "uncompressed"),
        7 => ("450", "producer"),
        _ => return None,
    };
    let configs = [
        ("errors.deadletterqueue.group.enable", "true"),
        ("flush.before.ack", "true"),
        ("max.message.bytes", size_max),
        ("compression.type", compression),
    ];
    Some(Topic {
        name: DEAD_LETTER_TOPIC,
        policy: Policy::Keep,
        partition_count: 1,
        is_power_safe: true,
        local_retention: None,
        configs: configs.map(|(key, value)| (key, value.to_owned())).into(),
    })
}

/// Short locks and sessions, and frequent snapshots and pruning.
fn draw_share_settings(random: &mut Random) -> Vec<String> {
    let mut draw = |low, high| random.between(low, high);
    let group = [
        ("min.session.timeout.ms", 1_000),
        ("session.timeout.ms", draw(1_500, 5_000)),
        ("min.heartbeat.interval.ms", 100),
        ("heartbeat.interval.ms", 200),
        ("min.record.lock.duration.ms", 1_000),
        ("record.lock.duration.ms", 1_000),
        ("partition.max.record.locks", 100),
        ("delivery.count.limit", DELIVERY_COUNT_MAX as u64),
    ];
    let coordinator = [
        ("write.timeout.ms", draw(500, 1_500)),
        ("load.buffer.size", 1 << draw(8, 20)),
        ("snapshot.update.records.per.snapshot", draw(0, 30)),
        ("cold.partition.snapshot.interval.ms", draw(200, 3_000)),
        ("state.topic.prune.interval.ms", draw(200, 3_000)),
    ];
    let group = group.map(|(key, value)| format!("group.share.{key}={value}"));
    let coordinator = coordinator.map(|(key, value)| format!("share.coordinator.{key}={value}"));
    [&group[..], &coordinator[..]].concat()
}

fn draw_configs(
    random: &mut Random,
    policy: Policy,
    is_cluster: bool,
) -> Vec<(&'static str, String)> {
    match policy {
        Policy::Keep => Vec::new(),
        Policy::Retention if random.coin() => {
            vec![(
                "retention.ms",
                random.between(RETENTION_MS_MIN, 3_000).to_string(),
            )]
        }
        Policy::Retention => vec![("retention.bytes", random.between(1, 20_000).to_string())],
        Policy::Compaction => {
            let mut configs = vec![
                ("cleanup.policy", "compact".to_owned()),
                (
                    "min.cleanable.dirty.ratio",
                    format!("0.{}", random.below(5)),
                ),
            ];
            // For a cluster, `default_cluster::tombstones` has the scenarios of expiry.
            if !is_cluster {
                configs.push(("delete.retention.ms", random.below(500).to_string()));
            }
            configs
        }
    }
}

pub(super) fn transactional_id(id: usize) -> String {
    format!("application-{id}")
}

pub(super) fn group_id(group: usize) -> String {
    format!("readers-{group}")
}
