//! Follows the topics of a subscription as they are created, grown and deleted.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use futures_lite::future::{or, pending};
use regex_lite::Regex;

use super::state::{Shared, State, Subscription};
use crate::client::admin::Admin;
use crate::client::error::CallError;

/// How often metadata is requested while a subscribed topic does not exist.
const MISSING_TOPIC_INTERVAL: Duration = Duration::from_secs(1);

/// The shortest time between two periodic requests, whatever the options say.
pub(super) const INTERVAL_MIN: Duration = Duration::from_millis(10);

/// The partition count of each topic, which is 0 if the topic does not exist.
pub(super) type PartitionCounts = BTreeMap<String, i32>;

/// Keeps [`State::topics`] current for regex subscriptions. Never returns.
pub(super) async fn follow_subscription<T>(shared: &Shared) -> T {
    loop {
        let current = shared.wait_for(|state| state.subscription.clone()).await;
        let is_replaced = |state: &State| {
            let subscription = state.subscription.as_ref();
            !subscription.is_some_and(|it| Rc::ptr_eq(it, &current))
        };
        let follow = async {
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
) -> Result<PartitionCounts, CallError> {
    let mut counts: PartitionCounts = names.iter().map(|&name| (name.to_owned(), 0)).collect();
    let admin = Admin::new(&shared.client);
    for topic in admin.topic_views(Some(names)).await? {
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
