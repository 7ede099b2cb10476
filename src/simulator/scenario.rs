//! The broker settings, topics and clients that a seed draws before it begins.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use ringlog_client::client::NewTopic;
use ringlog_config::BrokerConfig;
use ringlog_io::sim::{MachineId, Random};

use super::group_plan::GroupsPlan;
use super::regular::RegularLoad;
use super::tiering::{LocalRetention, draw_broker_settings};
use super::transactions::TransactionPlan;

/// Where every broker of a seed listens.
const PORT: u16 = 9092;

/// The log directories of a broker; the second is on a device of its own.
const DIRECTORY: &str = "/data/ringlog";
const SECOND_DIRECTORY: &str = "/second/ringlog";

/// The name prefix of auto-created topics.
const AUTO_PREFIX: &str = "auto-";

/// The number of partitions of an auto-created topic.
const AUTO_PARTITION_COUNT: usize = 2;

/// One in this many seeds has a log that rolls and deletes many segments.
const TURNOVER_EVERY: u64 = 4;

/// The shortest interval of the tiering task. Most brokers run for under 100 ms.
const TIERING_INTERVAL_MS_MIN: u64 = 4;

/// The lowest `retention.ms` and `retention.bytes` that the administrator sets.
pub(super) const RETENTION_MS_MIN: u64 = 20;
pub(super) const RETENTION_BYTES_MIN: u64 = 500;

/// Draws the journal's settings. Small rings wrap around and overflow all the time, and a disk
/// that is stated to be slow is always written in rounds.
pub(super) fn draw_journal_settings(random: &mut Random) -> [String; 3] {
    let ring_size = match random.below(5) {
        0 => 0,
        size => (32 << 10) << size,
    };
    [
        format!("shard.journal.bytes={ring_size}"),
        format!("shard.journal.cached.enable={}", random.below(4) > 0),
        format!("log.disk.bytes.per.second={}", random.below(3) / 2 * 1000),
    ]
}

/// A topic that an administrator creates, deletes and creates again.
#[derive(Clone, Debug)]
pub(super) struct TopicPlan {
    pub(super) name: String,
    pub(super) partition_count: i32,
    pub(super) is_power_safe: bool,
    /// Set for every topic of a tiered seed, because tiering may be enabled later.
    pub(super) local_retention: Option<LocalRetention>,
    configs: BTreeMap<String, String>,
}

impl TopicPlan {
    fn draw(index: u64, random: &mut Random) -> TopicPlan {
        let is_power_safe = random.below(5) < 3;
        let mut configs = BTreeMap::new();
        let mut set = |key: &str, value: String| configs.insert(key.to_owned(), value);
        set("flush.before.ack", is_power_safe.to_string());
        // Segments end early: by a small index, or by time.
        set("index.interval.bytes", (64 << random.below(6)).to_string());
        if random.below(4) > 0 {
            set("segment.index.bytes", random.between(36, 400).to_string());
        }
        if random.below(4) == 0 {
            set("segment.ms", random.between(20, 2_000).to_string());
        }
        if !is_power_safe && random.coin() {
            set("flush.messages", random.between(2, 60).to_string());
        }
        if !is_power_safe && random.coin() {
            set("flush.ms", random.below(60).to_string());
        }
        TopicPlan {
            name: format!("t{index}"),
            partition_count: random.between(1, 3) as i32,
            is_power_safe,
            local_retention: None,
            configs,
        }
    }

    /// Makes the topic power-safe, with segments that roll by size and are removed promptly.
    fn turn_over(&mut self, random: &mut Random) {
        self.partition_count = 1;
        self.is_power_safe = true;
        self.configs.remove("segment.ms");
        let settings = [
            ("flush.before.ack", "true".to_owned()),
            ("segment.index.bytes", (1 << 20).to_string()),
            ("file.delete.delay.ms", random.below(100).to_string()),
        ];
        let settings = settings.map(|(key, value)| (key.to_owned(), value));
        self.configs.extend(settings);
    }

    fn add_tiering(&mut self, random: &mut Random, is_enabled: bool) {
        let retention = LocalRetention::draw(random, RETENTION_MS_MIN, RETENTION_BYTES_MIN);
        let settings = [
            ("remote.storage.enable", is_enabled.to_string()),
            ("remote.log.delete.on.disable", "true".to_owned()),
            ("file.delete.delay.ms", random.below(100).to_string()),
            retention.config(),
        ];
        let settings = settings.map(|(key, value)| (key.to_owned(), value));
        self.configs.extend(settings);
        self.local_retention = Some(retention);
    }

    pub(super) fn new_topic(&self) -> NewTopic {
        NewTopic {
            name: self.name.clone(),
            partition_count: Some(self.partition_count),
            replication_factor: None,
            configs: self.configs.clone(),
        }
    }
}

/// See the module.
#[derive(Clone, Debug)]
pub(super) struct Scenario {
    pub(super) config: BrokerConfig,
    pub(super) address: SocketAddr,
    pub(super) topics: Vec<TopicPlan>,
    /// Created by their first use, never deleted.
    pub(super) auto_topics: Vec<String>,
    pub(super) shard_count_max: u64,
    pub(super) producer_count: u64,
    pub(super) lane_count: u64,
    pub(super) reader_count: u64,
    pub(super) groups: GroupsPlan,
    pub(super) has_compaction: bool,
    pub(super) has_tiering: bool,
    pub(super) regular: Option<RegularLoad>,
    /// The values of the regular load imitate our own formats.
    pub(super) has_imitations: bool,
    /// If set, transactional clients replace all others.
    pub(super) transactions: Option<TransactionPlan>,
}

impl Scenario {
    pub(super) fn draw(
        random: &mut Random,
        has_second_directory: bool,
        fetch_path: &str,
        groups: GroupsPlan,
        extra_settings: &[String],
    ) -> Scenario {
        let ip: IpAddr = MachineId::FIRST.address();
        let tail_cache_bytes = 1_u64 << random.between(10, 20);
        let overrides = [
            format!("listeners=PLAINTEXT://{ip}:{PORT}"),
            if has_second_directory {
                format!("log.dirs={DIRECTORY},{SECOND_DIRECTORY}")
            } else {
                format!("log.dirs={DIRECTORY}")
            },
            format!("num.partitions={AUTO_PARTITION_COUNT}"),
            format!("shard.tail.cache.bytes={tail_cache_bytes}"),
            // Remove deleted records from disk while the clients still run.
            format!("log.retention.check.interval.ms={}", 50 << random.below(8)),
            format!("fetch.path={fetch_path}"),
            "message.max.bytes=65536".to_owned(),
            format!("log.index.size.max.bytes={}", random.between(60, 600)),
            format!("log.index.interval.bytes={}", 64 << random.below(6)),
        ];
        // From a copy of the stream, so that a seed's other draws do not depend on these.
        let journal =
            draw_journal_settings(&mut Random::stream(random.clone().next_u64(), "journal", 0));
        let overrides = [
            &overrides[..],
            &journal,
            &groups.broker_settings,
            extra_settings,
        ]
        .concat();
        let mut config = BrokerConfig::load(None, &overrides).expect("settings that go together");
        // Below what the key allows, so that the limit is reached all the time.
        config.log_unflushed_bytes_max = (64 << 10) << random.below(4);
        let has_setting = |prefix| extra_settings.iter().any(|it| it.starts_with(prefix));
        Scenario {
            config,
            address: SocketAddr::new(ip, PORT),
            topics: (0..random.between(1 + u64::from(groups.has_groups()), 3))
                .map(|index| TopicPlan::draw(index, random))
                .collect(),
            auto_topics: (0..random.below(2))
                .map(|index| format!("{AUTO_PREFIX}{index}"))
                .collect(),
            shard_count_max: random.between(1, 3),
            producer_count: random.between(1, 3),
            lane_count: random.between(1, 3),
            reader_count: random.between(1, 2),
            groups,
            has_compaction: has_setting("log.cleaner."),
            has_tiering: has_setting("remote.log."),
            regular: None,
            has_imitations: false,
            transactions: None,
        }
    }

    /// A scenario for scripts: one shard and one power-safe partition, with large caches, and a
    /// journal unless `settings` remove it. With tiering, its segments are small.
    #[cfg(test)]
    pub(super) fn scripted(random: &mut Random, settings: &[String]) -> Scenario {
        let fixed = [
            "shard.tail.cache.bytes=1048576",
            "shard.journal.bytes=1048576",
            "shard.journal.cached.enable=true",
            "log.disk.bytes.per.second=0",
            "log.index.size.max.bytes=1048576",
        ];
        let settings = [&fixed.map(str::to_owned)[..], settings].concat();
        let groups = GroupsPlan::default();
        let mut scenario = Scenario::draw(random, false, "direct", groups, &settings);
        let mut topic = TopicPlan {
            name: "t0".to_owned(),
            partition_count: 1,
            is_power_safe: true,
            local_retention: None,
            configs: [("flush.before.ack".to_owned(), "true".to_owned())].into(),
        };
        if scenario.has_tiering {
            topic.add_tiering(random, true);
            scenario.config.log_segment_size_limit = 8 << 10;
        }
        scenario.topics = vec![topic];
        scenario.shard_count_max = 1;
        scenario.auto_topics.clear();
        scenario
    }

    /// A scenario with only transactional clients, in which the cleaner and retention run often.
    pub(super) fn draw_with_transactions(
        random: &mut Random,
        seed: u64,
        has_second_directory: bool,
        fetch_path: &str,
        verifies_partitions: bool,
        tiering: Option<&mut Random>,
    ) -> Scenario {
        let mut plan = TransactionPlan::draw(random, seed, false);
        let mut settings = plan.broker_settings();
        if let Some(random) = tiering {
            plan.add_tiering(random);
            settings.extend(draw_broker_settings(random, 2 * TIERING_INTERVAL_MS_MIN));
        }
        settings.extend([
            format!("transaction.partition.verification.enable={verifies_partitions}"),
            format!("log.cleaner.backoff.ms={}", random.between(30, 300)),
            format!("log.cleaner.dedupe.buffer.size={}", random.below(2) << 20),
            format!(
                "log.retention.check.interval.ms={}",
                random.between(100, 800)
            ),
            format!("log.segment.delete.delay.ms={}", random.below(300)),
        ]);
        let groups = GroupsPlan::default();
        let mut scenario =
            Scenario::draw(random, has_second_directory, fetch_path, groups, &settings);
        if random.coin() {
            scenario.config.log_segment_size_limit = random.between(8 << 10, 16 << 10);
        }
        scenario.transactions = Some(plan);
        scenario
    }

    /// The factor by which a broker's run is stretched, given the usual one.
    pub(super) fn pace(&self, usual: u32) -> u32 {
        match self.transactions {
            // A broker must last for several transactions, and sometimes for a timeout.
            Some(_) => usual.clamp(5, 60),
            // A broker must last for a claim and an upload.
            None if self.has_tiering => self.groups.pace(usual.max(3)),
            None => self.groups.pace(usual),
        }
    }

    /// Draws the broker's settings for a seed with tiered topics.
    pub(super) fn draw_tiering_settings(random: &mut Random) -> Vec<String> {
        draw_broker_settings(random, TIERING_INTERVAL_MS_MIN)
    }

    /// Creates the first topic with tiering, and most of the others.
    pub(super) fn draw_tiered_topics(&mut self, random: &mut Random) {
        for (index, topic) in self.topics.iter_mut().enumerate() {
            let is_enabled = index == 0 || random.below(3) > 0;
            topic.add_tiering(random, is_enabled);
        }
    }

    /// In some seeds, gives all records to one log that rolls and deletes many segments.
    pub(super) fn draw_turnover(&mut self, random: &mut Random) {
        if random.below(TURNOVER_EVERY) > 0 && self.regular.is_none() {
            return;
        }
        self.config.log_segment_size_limit = random.between(8 << 10, 16 << 10);
        self.config.log_retention_check_interval = Duration::from_millis(random.between(50, 400));
        self.auto_topics.clear();
        self.topics.truncate(1);
        self.topics[0].turn_over(random);
        if let Some(load) = self.regular {
            self.config.log_segment_size_limit = load.segment_size;
            self.config.log_unflushed_bytes_max <<= random.below(6);
            self.has_imitations = random.coin();
            if self.has_imitations {
                // An imitation must know its position, which other writers would move.
                (self.producer_count, self.lane_count) = (1, 0);
                // A value above the limit can imitate corruption (docs/limitations.md).
                let limit = &mut self.config.log_unflushed_bytes_max;
                *limit = (*limit).max(load.batch_size as u64);
            }
        }
    }

    /// Returns whether segments are small enough to roll by size.
    pub(super) fn has_turnover(&self) -> bool {
        self.config.log_segment_size_limit < u64::MAX
    }

    /// The log directory that the broker can do without, if there is one.
    pub(super) fn second_directory(&self) -> Option<&Path> {
        self.config.log_dirs.get(1).map(PathBuf::as_path)
    }

    /// Returns a topic's number of partitions, and whether it is power-safe.
    pub(super) fn expected(&self, name: &str) -> Option<(usize, bool)> {
        if name.starts_with(AUTO_PREFIX) {
            return Some((AUTO_PARTITION_COUNT, true));
        }
        let plan = self.topics.iter().find(|plan| plan.name == name)?;
        Some((plan.partition_count as usize, plan.is_power_safe))
    }

    /// Every name that records go to.
    pub(super) fn names(&self) -> Vec<&str> {
        let planned = self.topics.iter().map(|plan| plan.name.as_str());
        planned
            .chain(self.auto_topics.iter().map(String::as_str))
            .collect()
    }
}
