//! Reads the source's topics, with their settings and end offsets.

use std::collections::BTreeMap;

use ringlog_protocol::messages::describe_configs_request::DescribeConfigsResource;
use ringlog_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use ringlog_protocol::messages::metadata_request::MetadataRequestTopic;
use ringlog_protocol::messages::metadata_response::MetadataResponseTopic;
use ringlog_protocol::messages::{
    DescribeConfigsRequest, ListOffsetsRequest, ListPartitionReassignmentsRequest, MetadataRequest,
    TopicName,
};
use ringlog_protocol::mirror::{MirrorOrigin, MirrorQuery, TAG};
use ringlog_protocol::types::{
    KafkaErrorCode, LeaderEpoch, NodeId, Offset, PartitionIndex, Timestamp, TopicId, TopicPartition,
};
use ringlog_protocol::{StrBytes, from_uuid};
use ringlog_state::metadata::{ConfigResourceType, GROUP_METADATA_TOPIC, can_be_mirrored};

use super::settings::{self, SourceSettings};
use super::source::{Source, SourceError, call};

/// The names that are matched with a pattern before other tasks may run.
const NAMES_PER_STEP: usize = 64;

/// That of Kafka 2.8.
const LIST_OFFSETS_VERSION: i16 = 6;

/// Makes ListOffsets see the whole log, and needs no further permission.
const DEBUGGING_REPLICA_ID: i32 = -2;

/// The offset that ListOffsets looks up.
#[derive(Clone, Copy)]
pub(super) enum Lookup {
    /// The high watermark would hide records that were acknowledged with `acks=1`.
    LogEnd,
    LogStart,
    StableEnd,
    /// It is -1 if no stable record is as late.
    Time(Timestamp),
}

/// One source broker's metadata, which may be stale.
#[derive(PartialEq, Eq, Default)]
pub(super) struct Listing {
    pub(super) brokers: Vec<NodeId>,
    /// Those that the mirror has or selects.
    pub(super) topics: BTreeMap<String, SourceTopic>,
    /// `__consumer_offsets`, if the mirror may describe it.
    pub(super) offsets_topic: Option<SourceTopic>,
}

#[derive(PartialEq, Eq)]
pub(super) struct SourceTopic {
    pub(super) topic_id: TopicId,
    /// Each partition's leader (or -1) and leader epoch.
    pub(super) leaders: BTreeMap<PartitionIndex, (NodeId, LeaderEpoch)>,
}

/// A topic as one of its leaders describes it.
pub(super) struct DescribedTopic {
    pub(super) name: String,
    pub(super) topic_id: TopicId,
    pub(super) partition_count: usize,
    /// The lowest of any partition, because a reassignment adds replicas for a while.
    pub(super) replica_count: usize,
    pub(super) settings: Result<SourceSettings, KafkaErrorCode>,
}

impl SourceTopic {
    fn of(topic: &MetadataResponseTopic) -> SourceTopic {
        let partitions = topic.partitions.iter();
        let leaders = partitions.map(|it| (it.partition_index, (it.leader_id.0, it.leader_epoch)));
        SourceTopic {
            topic_id: from_uuid(topic.topic_id),
            leaders: leaders.collect(),
        }
    }
}

impl Listing {
    pub(super) fn highest_epoch(&self) -> LeaderEpoch {
        let leaders = self.topics.values().flat_map(|it| it.leaders.values());
        leaders.map(|&(_, epoch)| epoch).max().unwrap_or(-1)
    }
}

pub(super) fn wire(name: &str) -> StrBytes {
    StrBytes::from_string(name.to_owned())
}

pub(super) fn check_leader(
    topic: &str,
    index: PartitionIndex,
    leader: NodeId,
) -> Result<(), SourceError> {
    if leader >= 0 {
        return Ok(());
    }
    let request = format!("Metadata for {topic}-{index}");
    Err(SourceError::Rejected(
        request,
        KafkaErrorCode::LEADER_NOT_AVAILABLE,
    ))
}

impl Source {
    /// Asks a random broker, so that a stale one hides nothing for long. Also returns that broker.
    pub(super) async fn list(
        &self,
        is_listed: &dyn Fn(&str) -> bool,
    ) -> Result<(NodeId, Listing), SourceError> {
        let brokers = self.brokers().await?;
        let first = self.client.reactor().random() as usize % brokers.len().max(1);
        let mut failure = SourceError::Changing;
        for &node in brokers[first..].iter().chain(&brokers[..first]) {
            match self.list_at(node, is_listed).await {
                Ok(listing) => return Ok((node, listing)),
                Err(error) => failure = error,
            }
        }
        Err(failure)
    }

    /// Fails unless every broker has this listing.
    pub(super) async fn confirm(
        &self,
        listing: &Listing,
        is_listed: &dyn Fn(&str) -> bool,
    ) -> Result<(), SourceError> {
        for &node in &listing.brokers {
            if self.list_at(node, is_listed).await? != *listing {
                return Err(SourceError::Changing);
            }
        }
        Ok(())
    }

    async fn list_at(
        &self,
        node: NodeId,
        is_listed: &dyn Fn(&str) -> bool,
    ) -> Result<Listing, SourceError> {
        let request = MetadataRequest::default()
            .with_topics(None)
            .with_allow_auto_topic_creation(false);
        let response = call(&self.connection(node).await?, i16::MAX, &request).await?;
        SourceError::check(response.error_code, || "Metadata".into())?;
        let mut listing = Listing::default();
        listing
            .brokers
            .extend(response.brokers.iter().map(|it| it.node_id.0));
        listing.brokers.sort_unstable();
        if !listing.brokers.contains(&node) {
            return Err(SourceError::Changing);
        }
        for topics in response.topics.chunks(NAMES_PER_STEP) {
            for topic in topics {
                let Some(name) = topic.name.as_ref().map(|it| it.as_str()) else {
                    continue;
                };
                if name == GROUP_METADATA_TOPIC {
                    listing.offsets_topic = Some(SourceTopic::of(topic));
                } else if !topic.is_internal && can_be_mirrored(name) && is_listed(name) {
                    listing
                        .topics
                        .insert(name.to_owned(), SourceTopic::of(topic));
                }
            }
            self.client.reactor().yield_now().await;
        }
        Ok(listing)
    }

    /// Reads the settings and then the IDs of topics. Omits those that the broker does not know.
    pub(super) async fn describe(
        &self,
        node: NodeId,
        names: &[&str],
    ) -> Result<Vec<DescribedTopic>, SourceError> {
        let connection = self.connection(node).await?;
        let resources = names.iter().map(|name| {
            DescribeConfigsResource::default()
                .with_resource_type(ConfigResourceType::Topic as i8)
                .with_resource_name(wire(name))
                .with_configuration_keys(Some(settings::keys().map(StrBytes::from).collect()))
        });
        let request = DescribeConfigsRequest::default().with_resources(resources.collect());
        let results = call(&connection, i16::MAX, &request).await?.results;
        let results: BTreeMap<_, _> = results
            .iter()
            .map(|it| (it.resource_name.as_str(), it))
            .collect();
        let topics = names
            .iter()
            .map(|name| MetadataRequestTopic::default().with_name(Some(TopicName(wire(name)))));
        let request = MetadataRequest::default()
            .with_topics(Some(topics.collect()))
            .with_allow_auto_topic_creation(false);
        let topics = call(&connection, i16::MAX, &request).await?.topics;
        let known = topics
            .iter()
            .filter(|it| it.error_code == 0 && !it.partitions.is_empty());
        let described = known.filter_map(|topic| {
            let name = topic.name.as_ref()?.as_str();
            let result = results.get(name)?;
            let error = KafkaErrorCode::error_of(result.error_code);
            Some(DescribedTopic {
                name: name.to_owned(),
                topic_id: from_uuid(topic.topic_id),
                partition_count: topic.partitions.len(),
                replica_count: topic
                    .partitions
                    .iter()
                    .map(|it| it.replica_nodes.len())
                    .min()?,
                settings: error.map_or_else(|| Ok(SourceSettings::of(&result.configs)), Err),
            })
        });
        Ok(described.collect())
    }

    /// Returns an offset of every listed partition, from its leader in the listed epoch.
    pub(super) async fn offsets(
        &self,
        listing: &Listing,
        lookup: Lookup,
    ) -> Result<BTreeMap<TopicPartition, Offset>, SourceError> {
        let (replica_id, timestamp) = match lookup {
            Lookup::LogEnd => (DEBUGGING_REPLICA_ID, -1),
            Lookup::LogStart => (-1, -2),
            Lookup::StableEnd => (-1, -1),
            Lookup::Time(time) => (-1, time.max(0)),
        };
        let mut by_leader: BTreeMap<NodeId, BTreeMap<&str, Vec<_>>> = BTreeMap::new();
        for (name, topic) in &listing.topics {
            for (&index, &(leader, epoch)) in &topic.leaders {
                let partition = ListOffsetsPartition::default()
                    .with_partition_index(index)
                    .with_current_leader_epoch(epoch)
                    .with_timestamp(timestamp);
                check_leader(name, index, leader)?;
                by_leader
                    .entry(leader)
                    .or_default()
                    .entry(name)
                    .or_default()
                    .push(partition);
            }
        }
        let mut ends = BTreeMap::new();
        for (leader, topics) in by_leader {
            let topics = topics.into_iter().map(|(name, partitions)| {
                ListOffsetsTopic::default()
                    .with_name(TopicName(wire(name)))
                    .with_partitions(partitions)
            });
            let request = ListOffsetsRequest::default()
                .with_replica_id(replica_id.into())
                .with_isolation_level((replica_id != DEBUGGING_REPLICA_ID).into())
                .with_topics(topics.collect());
            let connection = self.connection(leader).await?;
            for topic in call(&connection, LIST_OFFSETS_VERSION, &request)
                .await?
                .topics
            {
                for partition in &topic.partitions {
                    let key = TopicPartition::new(topic.name.as_str(), partition.partition_index);
                    SourceError::check(partition.error_code, || format!("ListOffsets for {key}"))?;
                    ends.insert(key, partition.offset);
                }
            }
        }
        let count: usize = listing.topics.values().map(|it| it.leaders.len()).sum();
        (ends.len() == count)
            .then_some(ends)
            .ok_or(SourceError::Changing)
    }

    /// Returns the source's mirrors of the cluster `of`. Kafka, and a source that denies the
    /// request, report none.
    pub(super) async fn origins(
        &self,
        node: NodeId,
        of: &str,
    ) -> Result<Vec<MirrorOrigin>, SourceError> {
        let connection = self.connection(node).await?;
        if connection
            .version_of::<ListPartitionReassignmentsRequest>(0)
            .is_err()
        {
            return Ok(Vec::new());
        }
        let request = ListPartitionReassignmentsRequest::default()
            .with_topics(Some(Vec::new()))
            .with_unknown_tagged_fields(TAG.write(&MirrorQuery::Origins));
        let tags = call(&connection, 0, &request).await?.unknown_tagged_fields;
        let mut origins: Vec<MirrorOrigin> =
            TAG.read(&tags).and_then(Result::ok).unwrap_or_default();
        origins.retain(|it| it.cluster_id == of);
        Ok(origins)
    }
}
