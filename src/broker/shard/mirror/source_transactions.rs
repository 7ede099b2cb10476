//! Reads the source's transactional producers and IDs.

use std::collections::BTreeMap;

use ringlog_protocol::messages::describe_producers_request::TopicRequest;
use ringlog_protocol::messages::describe_producers_response::ProducerState;
use ringlog_protocol::messages::describe_transactions_response::TransactionState;
use ringlog_protocol::messages::{
    DescribeProducersRequest, DescribeTransactionsRequest, ListTransactionsRequest,
};
use ringlog_protocol::types::{KafkaErrorCode, NodeId, PartitionIndex, ProducerId, TopicPartition};

use super::listing::{Listing, check_leader, wire};
use super::source::{Source, SourceError, call};

/// The partitions of one DescribeProducers request. A response has no size limit, so a request
/// that fails is repeated with an eighth of them.
const PARTITIONS_PER_REQUEST_MAX: usize = 512;

impl Source {
    /// Passes each producer that has ended a transaction in a listed partition to `visit`. Omits
    /// the topics that the mirror may not read.
    pub(super) async fn visit_producers(
        &self,
        listing: &Listing,
        visit: &mut dyn FnMut(&TopicPartition, &ProducerState) -> Result<(), SourceError>,
    ) -> Result<(), SourceError> {
        let mut by_leader = BTreeMap::<NodeId, Vec<_>>::new();
        for (name, topic) in &listing.topics {
            for (&index, &(leader, _)) in &topic.leaders {
                check_leader(name, index, leader)?;
                by_leader
                    .entry(leader)
                    .or_default()
                    .push((name.as_str(), index));
            }
        }
        let mut count_max = PARTITIONS_PER_REQUEST_MAX;
        for (leader, partitions) in by_leader {
            let mut rest = &partitions[..];
            while !rest.is_empty() {
                let (asked, later) = rest.split_at(count_max.min(rest.len()));
                let connection = self.connection(leader).await?;
                let response = call(&connection, 0, &describe_producers(asked)).await;
                if response.is_err() && asked.len() > 1 {
                    count_max = asked.len().div_ceil(8);
                    continue;
                }
                for topic in response?.topics {
                    let denied = KafkaErrorCode::TOPIC_AUTHORIZATION_FAILED.code();
                    for found in topic.partitions.iter().filter(|it| it.error_code != denied) {
                        let key = TopicPartition::new(topic.name.as_str(), found.partition_index);
                        let request = || format!("DescribeProducers for {key}");
                        SourceError::check(found.error_code, request)?;
                        let producers = found.active_producers.iter();
                        producers
                            .filter(|it| it.coordinator_epoch >= 0)
                            .try_for_each(|it| visit(&key, it))?;
                        self.client.reactor().yield_now().await;
                    }
                }
                rest = later;
            }
        }
        Ok(())
    }

    /// Describes the transactional IDs of these producers, as far as the source shows them.
    pub(super) async fn transactions(
        &self,
        producer_ids: &[ProducerId],
    ) -> Result<BTreeMap<ProducerId, TransactionState>, SourceError> {
        assert!(!producer_ids.is_empty(), "an empty filter lists every ID");
        let filters = producer_ids.iter().map(|&it| it.into()).collect();
        let list = ListTransactionsRequest::default().with_producer_id_filters(filters);
        let mut found = BTreeMap::new();
        for node in self.brokers().await? {
            let connection = self.connection(node).await?;
            if connection.version_of::<ListTransactionsRequest>(0).is_err() {
                continue;
            }
            let listed = call(&connection, 0, &list).await?;
            SourceError::check(listed.error_code, || "ListTransactions".into())?;
            let ids = listed
                .transaction_states
                .into_iter()
                .map(|it| it.transactional_id);
            let describe =
                DescribeTransactionsRequest::default().with_transactional_ids(ids.collect());
            for state in call(&connection, 0, &describe).await?.transaction_states {
                SourceError::check(state.error_code, || "DescribeTransactions".into())?;
                found.insert(state.producer_id.0, state);
            }
        }
        Ok(found)
    }
}

fn describe_producers(partitions: &[(&str, PartitionIndex)]) -> DescribeProducersRequest {
    let topics = partitions.chunk_by(|a, b| a.0 == b.0).map(|run| {
        TopicRequest::default()
            .with_name(wire(run[0].0).into())
            .with_partition_indexes(run.iter().map(|it| it.1).collect())
    });
    DescribeProducersRequest::default().with_topics(topics.collect())
}
