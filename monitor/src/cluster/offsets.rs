//! Looks up the offsets of many partitions with one ListOffsets request to each leader.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::join_all;
use ringlog_client::client::OffsetSpec;
use ringlog_protocol::types::{NodeId, Offset, PartitionIndex, TopicPartition};

use super::bridge::Lane;
use super::error::KafkaError;
use super::handle::Cluster;
use super::snapshot::Topic;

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
    /// Returns a current offset of each partition. Those without a matching record are omitted.
    pub async fn offsets(
        &self,
        topic: &Topic,
        partitions: &[PartitionIndex],
        spec: OffsetSpec,
    ) -> Result<BTreeMap<PartitionIndex, Offset>, KafkaError> {
        let bridge = self.bridge()?;
        let mut requests = Vec::new();
        for (leader, indexes) in by_leader(topic, partitions.iter().copied())? {
            let key = |index| TopicPartition::new(Arc::clone(&topic.name), index);
            let keys = indexes.into_iter().map(key).collect();
            requests.push(bridge.list_offsets((leader, Lane::Users), keys, spec));
        }
        let mut offsets = BTreeMap::new();
        for listed in join_all(requests).await {
            for (key, offset) in listed? {
                offsets.extend(offset?.map(|it| (key.partition, it)));
            }
        }
        Ok(offsets)
    }
}
