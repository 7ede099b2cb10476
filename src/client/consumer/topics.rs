//! Follows the topics of a subscription as they are created, grown and deleted.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use futures_lite::future::{or, pending};
use regex_lite::Regex;
use ringlog_protocol::types::{Timestamp, TopicPartition};

use super::options::AutoOffsetReset;
use super::state::{Shared, State, Subscription};
use crate::admin::Admin;
use crate::error::ClientError;
use crate::fetcher::StartOffset;

/// How often metadata is requested while a subscribed topic does not exist.
const MISSING_TOPIC_INTERVAL: Duration = Duration::from_secs(1);

/// The shortest time between two periodic requests, whatever the options say.
pub(super) const INTERVAL_MIN: Duration = Duration::from_millis(10);

/// The partition count of each topic, which is 0 if the topic does not exist.
pub(super) type PartitionCounts = BTreeMap<String, i32>;

/// The partitions that existed when a subscription began.
pub(super) struct ExistingPartitions {
    counts: PartitionCounts,
    listed_at: Timestamp,
}

impl ExistingPartitions {
    /// Returns where `latest` starts a partition. It skips only records from before the
    /// subscription, although a new partition is assigned some time after its creation.
    pub(super) fn start_of(&self, key: &TopicPartition) -> StartOffset {
        match self.counts.get(&*key.topic) {
            // The topic may have been hidden instead of missing, and so have older records.
            None | Some(0) => StartOffset::Timestamp(self.listed_at),
            Some(&count) if key.partition >= count => StartOffset::Earliest,
            Some(_) => StartOffset::Latest,
        }
    }
}

/// Sets [`State::existing`] if it is needed. A regex can select any topic.
async fn list_existing(shared: &Shared, subscription: &Subscription) {
    let is_latest = shared.options.auto_offset_reset == AutoOffsetReset::Latest;
    while is_latest && shared.state.borrow().existing.is_none() {
        let names = shared.state.borrow().topics.clone().unwrap_or_default();
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        let names = matches!(subscription, Subscription::Names).then_some(&names[..]);
        let listed_at = shared.reactor.wall_clock();
        let Ok(topics) = Admin::new(&shared.client).describe_topics(names).await else {
            metadata_is_due(shared, true).await;
            continue;
        };
        let counts = topics
            .iter()
            .map(|it| (it.name.to_string(), it.partitions.len() as i32));
        let counts = counts.collect();
        shared.update(|state| state.existing = Some(ExistingPartitions { counts, listed_at }));
    }
}

/// Sets [`State::existing`], and keeps [`State::topics`] current for a regex. Never returns.
pub(super) async fn follow_subscription<T>(shared: &Shared) -> T {
    loop {
        let current = shared.wait_for(|state| state.subscription.clone()).await;
        let is_replaced = |state: &State| {
            let subscription = state.subscription.as_ref();
            !subscription.is_some_and(|it| Rc::ptr_eq(it, &current))
        };
        let follow = async {
            list_existing(shared, &current).await;
            match &*current {
                Subscription::Regex(regex) => follow_regex(shared, regex).await,
                _ => pending().await,
            }
        };
        or(shared.wait_until(is_replaced), follow).await;
    }
}

async fn follow_regex(shared: &Shared, regex: &Regex) {
    loop {
        let topics = Admin::new(&shared.client).describe_topics(None).await;
        if let Ok(topics) = &topics {
            let matches = topics.iter().filter(|topic| {
                let is_excluded = topic.is_internal && shared.options.exclude_internal_topics;
                !is_excluded && regex.is_match(&topic.name)
            });
            let names = matches.map(|topic| topic.name.to_string()).collect();
            shared.update(|state| state.topics = Some(names));
        }
        metadata_is_due(shared, topics.is_err()).await;
    }
}

pub(super) async fn partition_counts(
    shared: &Shared,
    names: &[&str],
) -> Result<PartitionCounts, ClientError> {
    let mut counts: PartitionCounts = names.iter().map(|&name| (name.to_owned(), 0)).collect();
    let admin = Admin::new(&shared.client);
    for topic in admin.describe_topics(Some(names)).await? {
        if let Some(count) = counts.get_mut(&*topic.name) {
            *count = topic.partitions.len() as i32;
        }
    }
    Ok(counts)
}

/// Waits until a topic's partition count differs from `known`.
pub(super) async fn partition_counts_change(shared: &Shared, known: &PartitionCounts) {
    let names: Vec<&str> = known.keys().map(String::as_str).collect();
    loop {
        metadata_is_due(shared, known.values().any(|count| *count == 0)).await;
        let counts = partition_counts(shared, &names).await;
        if counts.is_ok_and(|counts| counts != *known) {
            return;
        }
    }
}

/// Waits for `metadata.max.age.ms`, or until a refresh for the fetcher has found a change.
async fn metadata_is_due(shared: &Shared, is_incomplete: bool) {
    let client = &shared.client;
    let mut interval = client.options().metadata_max_age.max(INTERVAL_MIN);
    if is_incomplete {
        interval = interval.min(MISSING_TOPIC_INTERVAL);
    }
    let generation = client.generation();
    let changed = async {
        while client.generation() == generation {
            client.refreshed().notified().await;
        }
    };
    shared.reactor.timeout(interval, changed).await;
}
