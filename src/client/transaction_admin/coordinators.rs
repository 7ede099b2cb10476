//! Lists, describes and fences transactional IDs at their coordinators.

use std::collections::BTreeMap;
use std::time::Duration;

use ringlog_protocol::messages::{
    DescribeTransactionsRequest, FindCoordinatorRequest, InitProducerIdRequest,
    ListTransactionsRequest, ProducerId, TransactionalId,
};
use ringlog_protocol::types::{KafkaErrorCode, NodeId, Timestamp, TopicPartition};
use ringlog_protocol::{Api, StrBytes};

use super::error::{TransactionAdminError, check_retriable, omitted, subject_of};
use crate::admin::{Admin, millis};
use crate::connection::Connection;
use crate::error::ClientError;

/// The `key_type` of a transactional ID in FindCoordinator.
const TRANSACTION_KEY_TYPE: i8 = 1;

/// The last version of FindCoordinator that takes a single key.
const SINGLE_KEY_VERSION_MAX: i16 = 3;

/// Selects transactional IDs in [`Admin::list_transactions`]. The default selects all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct TransactionFilter {
    /// States such as `Ongoing`; empty selects all. An unknown state is an error.
    pub states: Vec<String>,
    /// Empty selects all.
    pub producer_ids: Vec<i64>,
    /// Selects IDs whose latest transaction started longer ago than this. Requires Kafka 3.8.
    pub older_than: Option<Duration>,
    /// A regular expression that must match the whole ID. Requires Kafka 4.1.
    pub id_pattern: Option<String>,
}

/// A transactional ID as ListTransactions reports it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TransactionListing {
    pub transactional_id: String,
    pub producer_id: i64,
    /// Such as `Ongoing` or `CompleteCommit`.
    pub state: String,
    pub coordinator: NodeId,
}

/// A transactional ID and its latest transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TransactionDescription {
    pub transactional_id: String,
    pub producer_id: i64,
    pub producer_epoch: i16,
    /// Such as `Ongoing` or `CompleteCommit`.
    pub state: String,
    pub coordinator: NodeId,
    pub timeout: Duration,
    /// When the latest transaction started, by the coordinator's clock.
    pub start_timestamp_ms: Option<Timestamp>,
    /// The partitions of an open transaction, in order. Kafka omits those that have their marker.
    pub partitions: Vec<TopicPartition>,
}

impl TransactionDescription {
    /// Whether a transaction has started and not completed.
    pub fn is_open(&self) -> bool {
        self.state == "Ongoing" || self.state.starts_with("Prepare")
    }
}

/// The producer ID and epoch that superseded those of a fenced producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct FencedProducer {
    pub producer_id: i64,
    pub producer_epoch: i16,
}

impl Admin {
    /// Lists the transactional IDs of all brokers, sorted by ID.
    pub async fn list_transactions(
        &self,
        filter: &TransactionFilter,
    ) -> Result<Vec<TransactionListing>, TransactionAdminError> {
        let listed = self.read(|| async move {
            let mut listed = BTreeMap::new();
            for &node in self.client.refresh().await?.brokers.keys() {
                for listing in self.list_transactions_of(node, filter).await? {
                    listed.insert(listing.transactional_id.clone(), listing);
                }
            }
            Ok(listed)
        });
        Ok(listed.await?.into_values().collect())
    }

    async fn list_transactions_of(
        &self,
        node: NodeId,
        filter: &TransactionFilter,
    ) -> Result<Vec<TransactionListing>, ClientError> {
        let connection = self.client.connection(node).await?;
        let version = connection.version_of::<ListTransactionsRequest>(i16::MAX)?;
        if (filter.older_than.is_some() && version < 1)
            || (filter.id_pattern.is_some() && version < 2)
        {
            return Err(connection.lacks(Api::ListTransactions));
        }
        let age_ms = |age: Duration| i64::try_from(age.as_millis()).unwrap_or(i64::MAX);
        let request = ListTransactionsRequest::default()
            .with_state_filters(filter.states.iter().map(|it| text(it)).collect())
            .with_producer_id_filters(
                filter
                    .producer_ids
                    .iter()
                    .map(|it| ProducerId(*it))
                    .collect(),
            )
            .with_duration_filter(filter.older_than.map_or(-1, age_ms))
            .with_transactional_id_pattern(filter.id_pattern.as_deref().map(text));
        let response = connection.call(version, &request).await?;
        if response.error_code == KafkaErrorCode::INVALID_REGULAR_EXPRESSION.code() {
            let message = "the pattern for transactional IDs is not a valid regular expression";
            return Err(ClientError::Invalid(message.into()));
        }
        let subject = || format!("ListTransactions request to broker {node}");
        ClientError::check(response.error_code, subject, None)?;
        if let Some(state) = response.unknown_state_filters.first() {
            let message = format!("`{state}` is not a transaction state");
            return Err(ClientError::Invalid(message.into()));
        }
        let listings = response
            .transaction_states
            .iter()
            .map(|it| TransactionListing {
                transactional_id: it.transactional_id.0.to_string(),
                producer_id: it.producer_id.0,
                state: it.transaction_state.to_string(),
                coordinator: node,
            });
        Ok(listings.collect())
    }

    /// Describes a transactional ID and its latest transaction.
    pub async fn describe_transaction(
        &self,
        transactional_id: &str,
    ) -> Result<TransactionDescription, TransactionAdminError> {
        let ids = vec![TransactionalId(text(transactional_id))];
        let request = &DescribeTransactionsRequest::default().with_transactional_ids(ids);
        let subject = || subject_of(transactional_id);
        let described = self.read(|| async move {
            let (node, connection) = self.transaction_coordinator(transactional_id).await?;
            let version = connection.version_of::<DescribeTransactionsRequest>(i16::MAX)?;
            let state = connection
                .call(version, request)
                .await?
                .transaction_states
                .pop();
            let state = state.ok_or_else(|| omitted(subject()))?;
            check_retriable(state.error_code, subject)?;
            Ok((node, state))
        });
        let (coordinator, state) = described.await?;
        TransactionAdminError::check(state.error_code, transactional_id)?;
        let partitions = state.topics.iter().flat_map(|topic| {
            let indexes = topic.partitions.iter();
            indexes.map(|index| TopicPartition::new(topic.topic.0.as_str(), *index))
        });
        let mut partitions: Vec<_> = partitions.collect();
        partitions.sort();
        Ok(TransactionDescription {
            transactional_id: transactional_id.to_owned(),
            producer_id: state.producer_id.0,
            producer_epoch: state.producer_epoch,
            state: state.transaction_state.to_string(),
            coordinator,
            timeout: Duration::from_millis(state.transaction_timeout_ms.try_into().unwrap_or(0)),
            start_timestamp_ms: Some(state.transaction_start_time_ms).filter(|it| *it >= 0),
            partitions,
        })
    }

    /// Fences the producer of an existing transactional ID, and waits until its transaction has
    /// completed. An ongoing transaction is aborted; one whose commit has begun is committed.
    pub async fn fence_producer(
        &self,
        transactional_id: &str,
    ) -> Result<FencedProducer, TransactionAdminError> {
        // InitProducerId alone would create a mistyped ID.
        let described = self.describe_transaction(transactional_id).await?;
        let timeout = described.timeout.min(self.client.options().request_timeout);
        let request = &InitProducerIdRequest::default()
            .with_transactional_id(Some(TransactionalId(text(transactional_id))))
            .with_transaction_timeout_ms(millis(timeout).max(1));
        let response = self.read(|| async move {
            let (_, connection) = self.transaction_coordinator(transactional_id).await?;
            let version = connection.version_of::<InitProducerIdRequest>(i16::MAX)?;
            let response = connection.call(version, request).await?;
            check_retriable(response.error_code, || subject_of(transactional_id))?;
            Ok(response)
        });
        let response = response.await?;
        TransactionAdminError::check(response.error_code, transactional_id)?;
        Ok(FencedProducer {
            producer_id: response.producer_id.0,
            producer_epoch: response.producer_epoch,
        })
    }

    /// Looks up the coordinator and returns the client's shared connection to it.
    async fn transaction_coordinator(
        &self,
        transactional_id: &str,
    ) -> Result<(NodeId, Connection), ClientError> {
        let connection = self.client.any_connection().await?;
        let version = connection.version_of::<FindCoordinatorRequest>(SINGLE_KEY_VERSION_MAX)?;
        let request = FindCoordinatorRequest::default()
            .with_key(text(transactional_id))
            .with_key_type(TRANSACTION_KEY_TYPE);
        let found = connection.call(version, &request).await?;
        let subject = || subject_of(transactional_id);
        ClientError::check(found.error_code, subject, None)?;
        let node = found.node_id.0;
        if !self.client.view().brokers.contains_key(&node) {
            // The retry refreshes the list of brokers.
            ClientError::check(
                KafkaErrorCode::COORDINATOR_NOT_AVAILABLE.code(),
                subject,
                None,
            )?;
        }
        Ok((node, self.client.connection(node).await?))
    }
}

fn text(value: &str) -> StrBytes {
    StrBytes::from_string(value.to_owned())
}
