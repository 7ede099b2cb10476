//! The topic that a restore creates, and the checks against the cluster's settings.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Result, anyhow, bail, ensure};
use ringlog_client::client::NewTopic;
use ringlog_config::{
    DISABLE_COUNT, Lender, Overrides, REMOTE_STORAGE_ENABLE, RESTORED_FROM, RestoreSource,
    STORE_URL, Settings, StoreLocation, TopicConfig, VALUE_SIZE_MAX,
};
use ringlog_controller::RECORDS_PER_REQUEST_MAX;
use ringlog_protocol::types::{NodeId, PartitionIndex, Timestamp, TopicId};
use ringlog_state::metadata::{DEFAULT_FACTOR_KEY, MIN_ISR_KEY};
use ringlog_storage::remote::catalog::StoredTopic;
use ringlog_storage::remote::{Limits, topic_directory};

use super::arguments::RestoreArgs;
use super::stored::offsets;
use crate::topic::parse_configs;

/// These name the brokers of the old cluster.
const DROPPED_KEYS: [&str; 2] = [
    "leader.replication.throttled.replicas",
    "follower.replication.throttled.replicas",
];

/// The broker keys that decide what a topic without its own retention deletes.
const RETENTION_KEYS: [&str; 5] = [
    "log.cleanup.policy",
    "log.retention.bytes",
    "log.retention.hours",
    "log.retention.minutes",
    "log.retention.ms",
];

/// The broker keys that the checks read.
pub(super) fn broker_keys() -> Vec<&'static str> {
    [&RETENTION_KEYS[..], &[STORE_URL, DEFAULT_FACTOR_KEY]].concat()
}

/// The values of [`broker_keys`] on each broker. Empty if the user may not describe them.
pub(super) type Brokers = BTreeMap<NodeId, Overrides>;

pub(super) struct Plan {
    pub(super) stored: StoredTopic,
    pub(super) topic: NewTopic,
    /// The settings that `--config` replaces.
    overridden: Overrides,
}

impl Plan {
    /// `unique` is random, and names the directory of a topic that only borrows the objects.
    pub(super) fn new(
        stored: StoredTopic,
        args: &RestoreArgs,
        now: Timestamp,
        unique: TopicId,
    ) -> Result<Plan> {
        let overridden = parse_configs(&args.configs)?;
        for key in [REMOTE_STORAGE_ENABLE, RESTORED_FROM] {
            let is_free = !overridden.contains_key(key);
            ensure!(
                is_free,
                "a restore sets `{key}` itself; remove it from --config"
            );
        }
        let count = stored.description.partition_count as usize;
        let mut configs = stored.description.configs.clone();
        configs.retain(|key, _| !DROPPED_KEYS.contains(&key.as_str()));
        configs.remove(DISABLE_COUNT);
        configs.extend(overridden.clone());
        configs.insert(REMOTE_STORAGE_ENABLE.to_owned(), "true".to_owned());
        let own = (!args.take_over).then(|| topic_directory(&stored.name, unique));
        configs.insert(RESTORED_FROM.to_owned(), source(&stored, own, count, now)?);
        let topic = NewTopic {
            name: args.new_name.clone().unwrap_or_else(|| stored.name.clone()),
            partition_count: Some(count as i32),
            replication_factor: args.replication_factor,
            configs,
        };
        Ok(Plan {
            stored,
            topic,
            overridden,
        })
    }

    pub(super) fn partitions(&self) -> std::ops::Range<PartitionIndex> {
        0..self.topic.partition_count.unwrap_or(0)
    }

    /// Leaders cap `min.insync.replicas` at the replication factor, so the topic would be less
    /// durable than the stored one without any error.
    pub(super) fn check_min_isr(&self, brokers: &Brokers) -> Result<()> {
        let number = |values: &Overrides, key| values.get(key)?.trim().parse::<i32>().ok();
        let defaults = brokers
            .values()
            .filter_map(|it| number(it, DEFAULT_FACTOR_KEY));
        let factor = self.topic.replication_factor.map(i32::from);
        if let Some(factor) = factor.or_else(|| defaults.min())
            && let Some(min_isr) = number(&self.topic.configs, MIN_ISR_KEY)
            && min_isr > factor
            && !self.overridden.contains_key(MIN_ISR_KEY)
        {
            bail!(
                "the stored {MIN_ISR_KEY}={min_isr} exceeds the replication factor {factor}; \
                 raise --replication-factor, or pass --config {MIN_ISR_KEY}={factor}"
            );
        }
        Ok(())
    }

    /// Fails if the new topic's retention would delete stored records on any broker. The defaults
    /// of the old cluster are not stored, and may have been longer.
    pub(super) fn check_retention(&self, brokers: &Brokers, now: Timestamp) -> Result<()> {
        const ADVICE: &str = "pass --config retention.ms=-1 --config retention.bytes=-1 to keep \
                              all records, or --allow-expiry";
        let own = ["retention.ms", "retention.bytes"];
        if brokers.is_empty() && !own.iter().all(|&it| self.topic.configs.contains_key(it)) {
            bail!("cannot read the brokers' default retention, which may delete records; {ADVICE}");
        }
        let none = Overrides::new();
        for values in brokers.values().chain(brokers.is_empty().then_some(&none)) {
            let limits = self.limits(values)?;
            let expired = self.stored.manifests.values().filter_map(|manifest| {
                let end = manifest.expired_end(limits, 0, Some(now))?;
                Some(i128::from(end - manifest.start_offset()))
            });
            let count: i128 = expired.sum();
            ensure!(
                count == 0,
                "retention.ms={} and retention.bytes={} would at once delete {count} stored \
                 offsets; {ADVICE}",
                limits.age_ms().unwrap_or(-1),
                limits.size.map_or(-1, i128::from),
            );
        }
        Ok(())
    }

    /// Returns the total retention of the new topic on a broker with these values.
    fn limits(&self, broker: &Overrides) -> Result<Limits> {
        let defaults = RETENTION_KEYS.iter();
        let defaults = defaults.filter_map(|&key| Some(format!("{key}={}", broker.get(key)?)));
        let broker = Settings::load(None, &Vec::from_iter(defaults))?;
        let topic = TopicConfig::resolve(&broker, &self.topic.configs)?;
        let limits = Limits {
            age: topic.retention,
            size: topic.retention_bytes,
        };
        Ok(if topic.cleanup_policy.delete {
            limits
        } else {
            Limits::default()
        })
    }
}

/// Returns the value of `remote.storage.restored.from`. With a directory of its `own`, the topic
/// borrows the stored one.
fn source(
    stored: &StoredTopic,
    own: Option<String>,
    partition_count: usize,
    now: Timestamp,
) -> Result<String> {
    let too_many = || {
        anyhow!(
            "topic `{}` has {partition_count} partitions, whose end offsets exceed the \
             {VALUE_SIZE_MAX} bytes of `{RESTORED_FROM}`",
            stored.name
        )
    };
    if partition_count > RECORDS_PER_REQUEST_MAX {
        return Err(too_many());
    }
    let partitions = (0..).take(partition_count);
    let mut source = RestoreSource {
        directory: stored.directory.clone(),
        // With the time, two clusters that restore before either has written get different ones.
        generation: (stored.generation.saturating_add(1)).max(u64::try_from(now).unwrap_or(0)),
        end_offsets: partitions.map(|it| offsets(stored, it).end).collect(),
        lenders: stored.lenders.clone(),
    };
    if let Some(own) = own {
        source.lenders.push(Lender {
            directory: std::mem::replace(&mut source.directory, own),
            generation: source.generation,
        });
    }
    let text = Some(source.to_string()).filter(|text| text.len() <= VALUE_SIZE_MAX);
    text.ok_or_else(too_many)
}

/// Fails if a broker has no store or another one. Returns false if that cannot be determined.
pub(super) fn check_store(store: &StoreLocation, brokers: &Brokers) -> Result<bool> {
    let mut is_certain = !brokers.is_empty();
    for (id, values) in brokers {
        let Some(url) = values.get(STORE_URL) else {
            bail!(
                "broker {id} has no object store; start it with \
                 remote.log.storage.system.enable=true and {STORE_URL}={store}"
            );
        };
        match (url.parse::<StoreLocation>(), store) {
            (Ok(StoreLocation::Directory(theirs)), StoreLocation::Directory(ours))
                if theirs.is_relative() || is_same_directory(&theirs, ours) =>
            {
                // The broker's working directory is not known.
                is_certain &= theirs.is_absolute();
            }
            (Ok(theirs), _) => ensure!(
                theirs == *store,
                "broker {id} uses the store {theirs}, not {store}; a topic is restored in place, \
                 so change the broker's `{STORE_URL}`, or pass --skip-store-check if both name \
                 the same store"
            ),
            // It is the reference of a config provider.
            (Err(_), _) => is_certain = false,
        }
    }
    Ok(is_certain)
}

fn is_same_directory(one: &Path, other: &Path) -> bool {
    let resolved = |path: &Path| path.canonicalize().unwrap_or_else(|_| path.to_owned());
    resolved(one) == resolved(other)
}
