//! Looks up the offsets of many partitions with one ListOffsets request to each leader.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::join_all;
use ringlog_protocol::StrBytes;
use ringlog_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use ringlog_protocol::messages::{ListOffsetsRequest, ListOffsetsResponse, TopicName};
use ringlog_protocol::types::{NodeId, Offset, PartitionIndex};

use super::bridge::{Bridge, Lane};
use super::error::KafkaError;
use super::handle::Cluster;
use super::snapshot::Topic;

/// Looks up the high watermark. A value of zero or more looks up a timestamp.
pub const LATEST: i64 = -1;
/// Looks up the log start offset.
pub const EARLIEST: i64 = -2;
/// Looks up the first offset on the leader's disk.
pub(super) const EARLIEST_LOCAL: i64 = -4;
/// Looks up the last stable offset. This value is not sent.
pub const LAST_STABLE: i64 = i64::MIN;

/// Adds [`EARLIEST_LOCAL`]. Later versions only add other lookups in tiered storage.
const VERSION_MAX: i16 = 8;

/// The partitions of each topic that one broker leads.
pub(super) type Led = Vec<(Arc<str>, Vec<PartitionIndex>)>;

pub(super) fn topic_name(name: &str) -> TopicName {
    TopicName(StrBytes::from_string(name.to_owned()))
}

pub(super) async fn list(
    bridge: &Bridge,
    route: (NodeId, Lane),
    led: &Led,
    lookup: i64,
) -> Result<ListOffsetsResponse, KafkaError> {
    let is_stable = lookup == LAST_STABLE;
    let topics = led.iter().map(|(name, partitions)| {
        let partitions = partitions.iter().map(|&index| {
            ListOffsetsPartition::default()
                .with_partition_index(index)
                .with_timestamp(if is_stable { LATEST } else { lookup })
        });
        ListOffsetsTopic::default()
            .with_name(topic_name(name))
            .with_partitions(partitions.collect())
    });
    let request = ListOffsetsRequest::default()
        .with_replica_id((-1).into())
        .with_isolation_level(i8::from(is_stable))
        .with_topics(topics.collect());
    bridge.request(route, VERSION_MAX, |_| request).await
}

/// Groups partitions by their leader. Fails if one does not exist or has no leader.
pub(super) fn by_leader(
    topic: &Topic,
    partitions: impl Iterator<Item = PartitionIndex>,
) -> Result<BTreeMap<NodeId, Vec<PartitionIndex>>, KafkaError> {
    let (name, mut leaders) = (&topic.name, BTreeMap::<_, Vec<_>>::new());
    for index in partitions {
        let partition = topic.partition(index).ok_or_else(|| {
            KafkaError::Rejected(format!("topic `{name}` has no partition {index}"))
        })?;
        let leader = partition.leader;
        let leader = leader
            .ok_or_else(|| KafkaError::Unavailable(format!("{name}-{index} has no leader")))?;
        leaders.entry(leader).or_default().push(index);
    }
    Ok(leaders)
}

impl Cluster {
    /// Returns a current offset of each partition. `lookup` is [`EARLIEST`], [`LATEST`],
    /// [`LAST_STABLE`] or a timestamp. Partitions without a record that late are omitted.
    pub async fn offsets(
        &self,
        topic: &Topic,
        partitions: &[PartitionIndex],
        lookup: i64,
    ) -> Result<BTreeMap<PartitionIndex, Offset>, KafkaError> {
        let bridge = self.bridge()?;
        let mut requests = Vec::new();
        for (leader, partitions) in by_leader(topic, partitions.iter().copied())? {
            let led = vec![(Arc::clone(&topic.name), partitions)];
            requests.push(async move { list(bridge, (leader, Lane::Users), &led, lookup).await });
        }
        let mut offsets = BTreeMap::new();
        for response in join_all(requests).await {
            for partition in response?.topics.iter().flat_map(|topic| &topic.partitions) {
                let index = partition.partition_index;
                KafkaError::check(partition.error_code, || format!("{}-{index}", topic.name))?;
                if partition.offset >= 0 {
                    offsets.insert(index, partition.offset);
                }
            }
        }
        Ok(offsets)
    }
}
