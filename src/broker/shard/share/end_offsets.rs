//! Looks up the high watermarks of partitions on their leaders, for the lag of share groups.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ringlog_client::client::Connection;
use ringlog_io::Reactor;
use ringlog_protocol::StrBytes;
use ringlog_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use ringlog_protocol::messages::{BrokerId, ListOffsetsRequest, TopicName};
use ringlog_protocol::types::{Offset, PartitionIndex, TopicIdPartition};
use ringlog_state::partition::{Isolation, OffsetSpec};

use super::registry::Shares;
use crate::shard::kernel::broker_connection::BrokerCallError;
use crate::shard::kernel::core::Shard;
use crate::shard::kernel::features::Feature;
use crate::shard::kernel::items::ListOffsetsItem;
use crate::shard::kernel::links::LinkCall;

const LIST_OFFSETS_VERSION: i16 = 7;
const LATEST_TIMESTAMP: i64 = -1;
const CONSUMER_REPLICA_ID: BrokerId = BrokerId(-1);

/// How long another broker may take to respond.
const TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct EndOffsetCall {
    topic: String,
    partition: PartitionIndex,
}

impl Shard {
    /// Returns the high watermarks of those partitions whose leaders respond.
    pub(crate) async fn end_offsets(
        &self,
        partitions: BTreeSet<TopicIdPartition>,
    ) -> BTreeMap<TopicIdPartition, Offset> {
        let core = &self.core;
        let (mut local, mut remote) = (Vec::new(), Vec::new());
        for key in partitions {
            let name = self.with_topic_name(key.topic_id, str::to_owned);
            match self.leader_of(key).zip(name) {
                Some(((node, _), _)) if node == core.config().node_id => local.push(key),
                Some(((node @ 0.., _), topic)) if core.is_cluster() => {
                    let partition = key.partition;
                    let call = EndOffsetCall { topic, partition };
                    remote.push((
                        key,
                        Shares::of(core).end_offset_links.call(core, node, call),
                    ));
                }
                _ => {}
            }
        }
        let items = local.iter().map(|&partition| ListOffsetsItem {
            partition,
            current_leader_epoch: -1,
            spec: OffsetSpec::Latest,
            isolation: Isolation::ReadUncommitted,
            timeout: None,
        });
        let listed = self.list_offsets(items.collect()).await.unwrap_or_default();
        let offsets = listed.iter().map(|it| it.offset);
        let mut ends: BTreeMap<_, _> = local.into_iter().zip(offsets).collect();
        for (key, called) in remote {
            ends.insert(key, called.await.unwrap_or(-1));
        }
        ends.retain(|_, offset| *offset >= 0);
        ends
    }
}

impl LinkCall for EndOffsetCall {
    /// -1 after an error.
    type Outcome = Offset;

    async fn exchange(
        _: &Reactor,
        connection: &Connection,
        calls: Vec<Self>,
    ) -> Result<Vec<Offset>, BrokerCallError> {
        // ListOffsets rejects a partition that is listed twice.
        let mut wanted: BTreeMap<&str, BTreeSet<PartitionIndex>> = BTreeMap::new();
        for call in &calls {
            wanted
                .entry(&call.topic)
                .or_default()
                .insert(call.partition);
        }
        let latest = || ListOffsetsPartition::default().with_timestamp(LATEST_TIMESTAMP);
        let topics = wanted.into_iter().map(|(name, indexes)| {
            let partitions = indexes.iter().map(|&it| latest().with_partition_index(it));
            ListOffsetsTopic::default()
                .with_name(TopicName(StrBytes::from_string(name.to_owned())))
                .with_partitions(partitions.collect())
        });
        let request = ListOffsetsRequest::default()
            .with_replica_id(CONSUMER_REPLICA_ID)
            .with_topics(topics.collect());
        let response = connection.call_within(LIST_OFFSETS_VERSION, &request, TIMEOUT);
        let response = response.await?;
        let mut ends = BTreeMap::new();
        for topic in &response.topics {
            for it in topic.partitions.iter().filter(|it| it.error_code == 0) {
                ends.insert((topic.name.as_str(), it.partition_index), it.offset);
            }
        }
        let found = calls
            .iter()
            .map(|it| ends.get(&(it.topic.as_str(), it.partition)).copied());
        Ok(found.map(|end| end.unwrap_or(-1)).collect())
    }
}
