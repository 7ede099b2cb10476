//! Creates, configures, grows, empties and deletes topics.

use std::collections::BTreeMap;

use axum::Json;
use axum::response::{IntoResponse, Response};
use ringlog_client::client::{Admin, Client, ClientError, ConfigTarget, NewTopic, TopicResult};
use ringlog_protocol::types::KafkaErrorCode;
use serde::Deserialize;
use serde_json::json;

use crate::cluster::{Snapshot, Topic};
use crate::pages::settings::{self, Change};
use crate::pages::{shared, version};
use crate::web::{Context, Error, Input, Result, format};

/// Guards against a typing error. The command line can create more.
const PARTITION_COUNT_MAX: i32 = 10_000;

/// Returns the topic in the path, unless it belongs to the brokers.
pub(super) fn user_topic(cx: &Context) -> Result<Topic> {
    let snapshot = cx.cluster.snapshot();
    match shared::topic(&snapshot, cx.path_param("topic"))? {
        topic if topic.is_internal => Err(Error::invalid("topics.is_internal").with(&topic.name)),
        topic => Ok(topic.clone()),
    }
}

/// Returns the topic in the path as it is now, if the user has confirmed a change to it.
async fn confirmed_topic(cx: &Context, input: &Confirmation) -> Result<Topic> {
    let name = user_topic(cx)?.name;
    cx.confirm(&input.confirm, &name)?;
    let topic = cx.cluster.current_topic(&name).await?;
    if input.id.as_ref().is_some_and(|id| *id != topic.id) {
        return Err(version::stale_form());
    }
    Ok(topic)
}

fn check(results: Vec<TopicResult>) -> Result<(), ClientError> {
    results.into_iter().try_for_each(|it| it.result.map(drop))
}

fn check_count(count: i32) -> Result<i32> {
    if (1..=PARTITION_COUNT_MAX).contains(&count) {
        Ok(count)
    } else {
        Err(Error::invalid("topics.count_rule")
            .with(PARTITION_COUNT_MAX)
            .at("partitions"))
    }
}

/// Returns whether a topic has at least `count` partitions, and their offsets are known.
fn is_ready(snapshot: &Snapshot, name: &str, count: usize) -> bool {
    snapshot.topics.get(name).is_some_and(|topic| {
        let mut partitions = topic.partitions.iter();
        topic.partition_count >= count && partitions.all(|it| it.end_offset.is_some())
    })
}

#[derive(Deserialize)]
pub(super) struct Creation {
    name: String,
    partitions: Option<i32>,
    replication_factor: Option<i16>,
    cleanup_policy: Option<String>,
    retention_ms: Option<i64>,
    /// One `key=value` on each line.
    #[serde(default)]
    configuration: String,
}

pub(super) async fn create(cx: Context, Input(input): Input<Creation>) -> Result<Response> {
    let mut configs = BTreeMap::new();
    configs.extend(
        input
            .cleanup_policy
            .map(|it| ("cleanup.policy".to_owned(), it)),
    );
    configs.extend(
        input
            .retention_ms
            .map(|it| ("retention.ms".to_owned(), it.to_string())),
    );
    for line in input
        .configuration
        .lines()
        .filter(|it| !it.trim().is_empty())
    {
        let pair = line.split_once('=');
        let rule = || {
            Error::invalid("topics.line_rule")
                .with(line)
                .at("configuration")
        };
        let (key, value) = pair.ok_or_else(rule)?;
        configs.insert(key.trim().to_owned(), value.trim().to_owned());
    }
    let name = input.name.trim();
    cx.require_change(name).await?;
    let topic = NewTopic {
        name: name.to_owned(),
        partition_count: input.partitions.map(check_count).transpose()?,
        replication_factor: input.replication_factor,
        configs,
    };
    let counts = [
        topic.partition_count.map(|it| format!("partitions={it}")),
        topic.replication_factor.map(|it| format!("replicas={it}")),
    ];
    let configs = topic.configs.iter().map(|(key, it)| format!("{key}={it}"));
    let detail: Vec<String> = counts.into_iter().flatten().chain(configs).collect();
    let create = async move |admin: Admin| check(admin.create_topics(&[topic], false).await?);
    let create = async { Ok(cx.cluster.admin(create).await?) };
    cx.audited("topic.create", name, &detail.join(" "), create)
        .await?;
    cx.cluster.refresh_until(|it| is_ready(it, name, 1)).await;
    let location = if cx.cluster.snapshot().topics.contains_key(name) {
        cx.topic_link(name)
    } else {
        cx.link("/topics")
    };
    cx.done(location, cx.t1("ui.created", name))
}

pub(super) async fn configure(cx: Context, Input(change): Input<Change>) -> Result<Response> {
    let name = cx.path_param("topic");
    let target = ConfigTarget::Topic(name.to_owned());
    settings::change(&cx, target, ("topic.configure", name), &change).await?;
    let location = cx.topic_link(name) + "/configuration";
    cx.done(location, cx.t1("ui.saved", &change.name))
}

#[derive(Deserialize)]
pub(super) struct Growth {
    partitions: i32,
    #[serde(flatten)]
    confirmation: Confirmation,
}

pub(super) async fn grow(cx: Context, Input(input): Input<Growth>) -> Result<Response> {
    let count = check_count(input.partitions)?;
    // It cannot be undone, and it changes the partition of most keys.
    let topic = confirmed_topic(&cx, &input.confirmation).await?;
    let name = &topic.name;
    let detail = format!("{} → {count}", topic.partition_count);
    let grown = name.clone();
    let grow =
        async move |admin: Admin| check(admin.create_partitions(&[(&grown, count)], false).await?);
    let grow = async { Ok(cx.cluster.admin(grow).await?) };
    cx.audited("topic.grow", name, &detail, grow).await?;
    cx.cluster
        .refresh_until(|it| is_ready(it, name, count as usize))
        .await;
    cx.done(cx.topic_link(name), cx.t2("topics.grown", name, count))
}

#[derive(Deserialize)]
pub(super) struct Confirmation {
    #[serde(default)]
    confirm: String,
    /// The topic ID that the page showed.
    id: Option<String>,
}

/// Returns what the topic holds now, for the dialogs that change it.
pub(super) async fn contents(cx: Context) -> Result<Response> {
    let snapshot = cx.cluster.snapshot();
    let known = shared::topic(&snapshot, cx.path_param("topic"))?;
    let topic = cx.cluster.current_topic(&known.name).await?;
    let partitions = Vec::from_iter(topic.partitions.iter().map(|it| it.index));
    let ranges = cx.reader(&topic, false).ranges(&partitions).await?;
    let records: i64 = ranges.values().map(|it| it.end - it.start).sum();
    let groups = format::count(known.group_count);
    let groups = format::at_least(groups, !snapshot.totals.has_all_groups);
    let counts = (format::count(partitions.len()), format::count(records));
    let message = cx.t3("topics.contents", counts.0, counts.1, groups);
    let body = json!({ "message": message, "partitions": partitions.len(), "records": records });
    Ok(Json(body).into_response())
}

pub(super) async fn empty(cx: Context, Input(input): Input<Confirmation>) -> Result<Response> {
    let topic = confirmed_topic(&cx, &input).await?;
    let (name, emptied) = (&topic.name, topic.name.clone());
    let all: Vec<_> = topic.partitions.iter().map(|it| (it.index, None)).collect();
    let empty = async move |client: Client| {
        // The client's cached metadata may lack new partitions.
        client.refresh().await?;
        Admin::new(&client).delete_records(&emptied, &all).await
    };
    let empty = async {
        let results = cx.cluster.run(empty).await?;
        let mut errors = results.iter().filter_map(|it| it.as_ref().err());
        if errors.any(|it| it.kafka_code() == Some(KafkaErrorCode::POLICY_VIOLATION)) {
            return Err(Error::invalid("topics.is_compacted").with(name));
        }
        shared::all_changed(results)
    };
    let starts = cx.audited("topic.empty", name, "", empty).await?;
    let has_moved = |snapshot: &Snapshot| {
        let partitions = snapshot.topics.get(name).into_iter();
        let mut pairs = partitions.flat_map(|it| &it.partitions).zip(&starts);
        pairs.all(|(partition, start)| partition.start_offset >= Some(*start))
    };
    cx.cluster.refresh_until(has_moved).await;
    cx.done(cx.topic_link(name), cx.t1("topics.emptied", name))
}

pub(super) async fn delete(cx: Context, Input(input): Input<Confirmation>) -> Result<Response> {
    let name = confirmed_topic(&cx, &input).await?.name;
    let deleted = name.clone();
    let delete = async move |admin: Admin| check(admin.delete_topics(&[&deleted]).await?);
    let delete = async { Ok(cx.cluster.admin(delete).await?) };
    cx.audited("topic.delete", &name, "", delete).await?;
    cx.cluster
        .refresh_until(|it| !it.topics.contains_key(&name))
        .await;
    cx.done(cx.link("/topics"), cx.t1("ui.deleted", &name))
}
