//! `bench groups store` and `load`: how long a restarted broker takes to serve committed offsets.
//!
//! A coordinator serves a partition of `__consumer_offsets` only after loading all of it. `load`
//! therefore times one group in each partition, and verifies all groups afterwards.

use std::collections::{BTreeMap, BTreeSet};
use std::time::SystemTime;

use anyhow::{Result, bail, ensure};
use clap::Args;
use ringlog_client::client::{Admin, Connection, NewTopic};
use ringlog_protocol::messages::metadata_request::MetadataRequestTopic;
use ringlog_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use ringlog_protocol::messages::{MetadataRequest, OffsetFetchRequest};
use ringlog_protocol::types::KafkaErrorCode;
use ringlog_protocol::{Api, coordinator_partition};
use ringlog_state::metadata::GROUP_METADATA_TOPIC;

use super::command::Figures;
use super::requests::{Cluster, commit_request, is_served, text};

/// Both commands use this topic, and `store` keeps it.
const TOPIC: &str = "ringlog-bench-offsets";

/// Each group has an offset for each partition.
const PARTITION_COUNT: i32 = 100;

/// The number of concurrent commits in `store`.
const WRITER_COUNT: u32 = 32;

#[derive(Args, Clone, Debug)]
pub(super) struct OffsetsArgs {
    /// Number of groups, with 100 offsets each; 0 gives the baseline without offsets
    #[arg(long, value_name = "N", default_value_t = 10_000)]
    groups: u32,
}

fn group_id(group: u32) -> String {
    format!("{TOPIC}-{group}")
}

/// Returns a group's partitions with their offsets, which differ between all groups and partitions.
fn offsets(group: u32) -> impl Iterator<Item = (i32, i64)> {
    let first = i64::from(group) * i64::from(PARTITION_COUNT);
    (0..PARTITION_COUNT).zip(first..)
}

pub(super) async fn store(cluster: &Cluster, args: &OffsetsArgs) -> Result<Figures> {
    let client = cluster.client().await?;
    let topic = NewTopic {
        name: TOPIC.to_owned(),
        partition_count: Some(PARTITION_COUNT),
        ..NewTopic::default()
    };
    for created in Admin::new(&client).create_topics(&[topic], false).await? {
        match created.result {
            Err(error) if error.kafka_code() != Some(KafkaErrorCode::TOPIC_ALREADY_EXISTS) => {
                bail!(error)
            }
            _ => {}
        }
    }
    client.created_topic(TOPIC).await?;
    cluster.coordinator(&group_id(0)).await?;
    let start = cluster.reactor.now();
    let spawn = |first| {
        let groups = (first..args.groups).step_by(WRITER_COUNT as usize);
        cluster.reactor.spawn(write(cluster.clone(), groups))
    };
    for writer in (0..WRITER_COUNT).map(spawn).collect::<Vec<_>>() {
        writer.await?;
    }
    let figures = [
        ("offsets", offset_count(args)),
        ("store_s", (cluster.reactor.now() - start).as_secs_f64()),
    ];
    Ok(Figures(figures.into()))
}

fn offset_count(args: &OffsetsArgs) -> f64 {
    f64::from(args.groups) * f64::from(PARTITION_COUNT)
}

async fn write(cluster: Cluster, groups: impl Iterator<Item = u32>) -> Result<()> {
    let mut connections = BTreeMap::new();
    for group in groups {
        let address = cluster.coordinator(&group_id(group)).await?;
        if !connections.contains_key(&address) {
            connections.insert(address.clone(), cluster.open(&address).await?);
        }
        let request = commit_request(&group_id(group), TOPIC, offsets(group));
        cluster.commit(&connections[&address], &request).await?;
    }
    Ok(())
}

pub(super) async fn load(cluster: &Cluster, args: &OffsetsArgs) -> Result<Figures> {
    let start = cluster.reactor.now();
    let address = cluster.bootstrap_address()?;
    let listening = async || Ok(cluster.shared(&address).await.ok());
    let connection = cluster.until("the broker to start", listening).await?;
    let count = offsets_partition_count(cluster, &connection).await?;
    let mut partitions = BTreeSet::new();
    let is_first = |group: &u32| partitions.insert(coordinator_partition(&group_id(*group), count));
    for group in (0..u32::MAX).filter(is_first).take(count as usize) {
        verify(cluster, args, group).await?;
    }
    let (waited, served_at) = (
        cluster.reactor.now() - start,
        SystemTime::UNIX_EPOCH.elapsed()?,
    );
    for group in 0..args.groups {
        verify(cluster, args, group).await?;
    }
    let figures = [
        ("offsets", offset_count(args)),
        ("served_after_s", waited.as_secs_f64()),
        ("served_at_unix_s", served_at.as_secs_f64()),
    ];
    Ok(Figures(figures.into()))
}

async fn offsets_partition_count(cluster: &Cluster, connection: &Connection) -> Result<i32> {
    let name = Some(text(GROUP_METADATA_TOPIC).into());
    let request = MetadataRequest::default()
        .with_topics(Some(vec![MetadataRequestTopic::default().with_name(name)]))
        .with_allow_auto_topic_creation(false);
    let version = connection.version(Api::Metadata, 9)?;
    let what = "__consumer_offsets to exist; run `bench groups store` first";
    let count = cluster.until(what, async || {
        let topics = connection.call(version, &request).await?.topics;
        let count = topics.first().map(|topic| topic.partitions.len() as i32);
        Ok(count.filter(|count| *count > 0))
    });
    count.await
}

/// Waits until the group is served, and checks its offsets. A group beyond `--groups` may have any.
async fn verify(cluster: &Cluster, args: &OffsetsArgs, group: u32) -> Result<()> {
    let id = group_id(group);
    let connection = cluster.shared(&cluster.coordinator(&id).await?).await?;
    let topic = OffsetFetchRequestTopic::default()
        .with_name(text(TOPIC).into())
        .with_partition_indexes((0..PARTITION_COUNT).collect());
    let request = OffsetFetchRequest::default()
        .with_group_id(text(&id).into())
        .with_topics(Some(vec![topic]));
    let version = connection.version(Api::OffsetFetch, 7)?;
    let fetched = cluster.until("the coordinator to load", async || {
        let response = connection.call(version, &request).await?;
        Ok(is_served(Api::OffsetFetch, response.error_code)?.then_some(response.topics))
    });
    let topics = fetched.await?;
    let partitions = topics.iter().flat_map(|topic| &topic.partitions);
    let found: BTreeMap<i32, i64> = partitions
        .map(|partition| (partition.partition_index, partition.committed_offset))
        .collect();
    ensure!(
        group >= args.groups || found.into_iter().eq(offsets(group)),
        "group `{id}` does not have the offsets that `bench groups store` committed"
    );
    Ok(())
}
