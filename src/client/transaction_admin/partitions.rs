//! Finds and aborts open transactions at the leaders of their partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ringlog_protocol::messages::describe_producers_request::TopicRequest;
use ringlog_protocol::messages::write_txn_markers_request::{
    WritableTxnMarker, WritableTxnMarkerTopic,
};
use ringlog_protocol::messages::{DescribeProducersRequest, ProducerId, WriteTxnMarkersRequest};
use ringlog_protocol::types::{
    KafkaErrorCode, LeaderEpoch, NodeId, Offset, PartitionIndex, Timestamp, TopicPartition,
};

use super::coordinators::TransactionFilter;
use super::error::{TransactionAdminError, check_retriable, omitted};
use crate::admin::{Admin, leader_of, topic_name};
use crate::cluster_view::{PartitionView, TopicView};
use crate::error::ClientError;

const TRANSACTION_STATE_TOPIC: &str = "__transaction_state";

/// The number of partitions in one DescribeProducers request, at most.
const PARTITIONS_PER_REQUEST_MAX: usize = 500;

/// Version 2 states the transaction's protocol version, which only its coordinator knows.
const MARKERS_VERSION_MAX: i16 = 1;

/// A transaction that has records but no marker in a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct OpenTransaction {
    pub partition: TopicPartition,
    /// The offset of its first record. `read_committed` consumers cannot read past it.
    pub start_offset: Offset,
    pub producer_id: i64,
    pub producer_epoch: i16,
    /// The coordinator epoch of the producer's last marker, if there was one.
    pub coordinator_epoch: Option<i32>,
    /// The timestamp of its last batch.
    pub last_timestamp_ms: Timestamp,
}

impl OpenTransaction {
    fn key(&self) -> (TopicPartition, Offset) {
        (self.partition.clone(), self.start_offset)
    }
}

impl Admin {
    /// Lists the open transactions in the partitions of one topic, or of all topics, sorted by
    /// partition and start offset.
    pub async fn open_transactions(
        &self,
        topic: Option<&str>,
    ) -> Result<Vec<OpenTransaction>, TransactionAdminError> {
        let open = self.read(|| async move {
            let names = topic.as_ref().map(std::slice::from_ref);
            let mut open = Vec::new();
            for (leader, partitions) in by_leader(&self.describe_topics(names).await?)? {
                for chunk in partitions.chunks(PARTITIONS_PER_REQUEST_MAX) {
                    open.extend(self.open_transactions_at(leader, chunk).await?);
                }
            }
            Ok(open)
        });
        let mut open = open.await?;
        open.sort_by_key(OpenTransaction::key);
        Ok(open)
    }

    /// Returns the open transaction that starts at an offset of a partition.
    pub async fn open_transaction(
        &self,
        topic: &str,
        partition: PartitionIndex,
        start_offset: Offset,
    ) -> Result<OpenTransaction, TransactionAdminError> {
        self.client.topic_with(topic, partition).await?;
        let key = &TopicPartition::new(topic, partition);
        let open = self.read(|| async move {
            let leader = leader_of(&self.client.view(), topic, partition)?;
            self.open_transactions_at(leader, std::slice::from_ref(key))
                .await
        });
        let found = open
            .await?
            .into_iter()
            .find(|it| it.start_offset == start_offset);
        found.ok_or_else(|| TransactionAdminError::NotOpen {
            partition: key.clone(),
            start_offset,
        })
    }

    async fn open_transactions_at(
        &self,
        leader: NodeId,
        partitions: &[TopicPartition],
    ) -> Result<Vec<OpenTransaction>, ClientError> {
        let topics = partitions.chunk_by(|a, b| a.topic == b.topic).map(|run| {
            TopicRequest::default()
                .with_name(topic_name(&run[0].topic))
                .with_partition_indexes(run.iter().map(|it| it.partition).collect())
        });
        let request = DescribeProducersRequest::default().with_topics(topics.collect());
        let connection = self.client.connection(leader).await?;
        let version = connection.version_of::<DescribeProducersRequest>(i16::MAX)?;
        let mut open = Vec::new();
        for topic in connection.call(version, &request).await?.topics {
            let name: Arc<str> = topic.name.0.as_str().into();
            for described in topic.partitions {
                let partition = TopicPartition::new(Arc::clone(&name), described.partition_index);
                let message = described.error_message.as_deref();
                ClientError::check(described.error_code, || partition.to_string(), message)?;
                let producers = described.active_producers.iter();
                let producers = producers.filter(|it| it.current_txn_start_offset >= 0);
                open.extend(producers.map(|producer| OpenTransaction {
                    partition: partition.clone(),
                    start_offset: producer.current_txn_start_offset,
                    producer_id: producer.producer_id.0,
                    producer_epoch: producer.producer_epoch as i16,
                    coordinator_epoch: Some(producer.coordinator_epoch).filter(|it| *it >= 0),
                    last_timestamp_ms: producer.last_timestamp,
                }));
            }
        }
        Ok(open)
    }

    /// Returns those of the `open` transactions that hang: no coordinator will ever end them.
    /// Fails while a partition of `__transaction_state` has no leader.
    pub async fn hanging_transactions(
        &self,
        mut open: Vec<OpenTransaction>,
    ) -> Result<Vec<OpenTransaction>, TransactionAdminError> {
        if open.is_empty() {
            return Ok(open);
        }
        let coordinated = self.coordinated_partitions(&open).await?;
        open.retain(|it| !coordinated.contains(&(it.producer_id, it.partition.clone())));
        // A coordinator drops a partition only after its marker is written, so a transaction that
        // has completed in the meantime is no longer open now.
        let mut hanging = Vec::new();
        for it in open {
            let (topic, partition) = (&it.partition.topic, it.partition.partition);
            match self
                .open_transaction(topic, partition, it.start_offset)
                .await
            {
                Ok(still_open) => hanging.push(still_open),
                Err(TransactionAdminError::NotOpen { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(hanging)
    }

    /// Returns the partitions for which the coordinators still have to write a marker for these
    /// producers.
    async fn coordinated_partitions(
        &self,
        open: &[OpenTransaction],
    ) -> Result<BTreeSet<(i64, TopicPartition)>, TransactionAdminError> {
        let producer_ids: BTreeSet<i64> = open.iter().map(|it| it.producer_id).collect();
        let filter = TransactionFilter {
            producer_ids: producer_ids.into_iter().collect(),
            ..TransactionFilter::default()
        };
        // Brokers list only the IDs that they coordinate, so a failover could hide one.
        let leaders = self.read(|| self.coordinator_leaders()).await?;
        let listed = self.list_transactions(&filter).await?;
        if self.read(|| self.coordinator_leaders()).await? != leaders {
            let message = Some("a coordinator moved during the search; try again");
            let subject = || TRANSACTION_STATE_TOPIC.to_owned();
            ClientError::check(KafkaErrorCode::NOT_COORDINATOR.code(), subject, message)?;
        }
        let mut coordinated = BTreeSet::new();
        for listing in listed {
            let described = match self.describe_transaction(&listing.transactional_id).await {
                Err(TransactionAdminError::NotFound(_)) => continue,
                described => described?,
            };
            let partitions = described.partitions.into_iter();
            coordinated.extend(partitions.map(|it| (described.producer_id, it)));
        }
        Ok(coordinated)
    }

    /// Returns the leader and leader epoch of each partition of `__transaction_state`.
    async fn coordinator_leaders(&self) -> Result<Vec<(NodeId, LeaderEpoch)>, ClientError> {
        let mut topics = self
            .describe_topics(Some(&[TRANSACTION_STATE_TOPIC]))
            .await?;
        let topic = topics
            .pop()
            .filter(|it| it.error != KafkaErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
        let Some(topic) = topic else {
            return Ok(Vec::new());
        };
        let leaders = checked_partitions(&topic)?.iter();
        leaders
            .map(|it| Ok((leader(&topic, it)?, it.leader_epoch)))
            .collect()
    }

    /// Writes an abort marker for an open transaction, bypassing its coordinator. This breaks the
    /// atomicity of a transaction that does not [hang](Admin::hanging_transactions).
    pub async fn abort_transaction(
        &self,
        transaction: &OpenTransaction,
    ) -> Result<(), TransactionAdminError> {
        let (topic, partition) = (
            &*transaction.partition.topic,
            transaction.partition.partition,
        );
        let marked = WritableTxnMarkerTopic::default()
            .with_name(topic_name(topic))
            .with_partition_indexes(vec![partition]);
        let marker = WritableTxnMarker::default()
            .with_producer_id(ProducerId(transaction.producer_id))
            .with_producer_epoch(transaction.producer_epoch)
            .with_coordinator_epoch(transaction.coordinator_epoch.unwrap_or(0))
            .with_transaction_result(false)
            .with_topics(vec![marked]);
        let request = &WriteTxnMarkersRequest::default().with_markers(vec![marker]);
        let subject = || transaction.partition.to_string();
        self.client.topic_with(topic, partition).await?;
        let code = self.change(|| async move {
            let leader = leader_of(&self.client.view(), topic, partition)?;
            let connection = self.client.connection(leader).await?;
            let version = connection.version_of::<WriteTxnMarkersRequest>(MARKERS_VERSION_MAX)?;
            let markers = connection.call(version, request).await?.markers;
            let topics = markers.into_iter().flat_map(|marker| marker.topics);
            let result = topics.flat_map(|topic| topic.partitions).next();
            let code = result.ok_or_else(|| omitted(subject()))?.error_code;
            check_retriable(code, subject)?;
            Ok(code)
        });
        match code.await? {
            0 => Ok(()),
            code => Err(TransactionAdminError::Rejected {
                subject: subject(),
                code,
            }),
        }
    }
}

fn by_leader(topics: &[TopicView]) -> Result<BTreeMap<NodeId, Vec<TopicPartition>>, ClientError> {
    let mut by_leader = BTreeMap::<_, Vec<_>>::new();
    for topic in topics {
        for partition in checked_partitions(topic)? {
            let key = TopicPartition::new(Arc::clone(&topic.name), partition.partition);
            by_leader
                .entry(leader(topic, partition)?)
                .or_default()
                .push(key);
        }
    }
    Ok(by_leader)
}

fn checked_partitions(topic: &TopicView) -> Result<&[PartitionView], ClientError> {
    if topic.error == KafkaErrorCode::UNKNOWN_TOPIC_OR_PARTITION {
        let message = format!("topic `{}` does not exist", topic.name);
        return Err(ClientError::Invalid(message.into()));
    }
    ClientError::check(
        topic.error.code(),
        || format!("topic `{}`", topic.name),
        None,
    )?;
    Ok(&topic.partitions)
}

fn leader(topic: &TopicView, partition: &PartitionView) -> Result<NodeId, ClientError> {
    partition.leader.ok_or_else(|| ClientError::Broker {
        subject: format!("{}-{}", topic.name, partition.partition).into(),
        code: KafkaErrorCode::LEADER_NOT_AVAILABLE,
        message: None,
    })
}
