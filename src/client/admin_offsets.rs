//! Looks up offsets (ListOffsets), with one request for each leader.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ringlog_protocol::Api;
use ringlog_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use ringlog_protocol::messages::{ListOffsetsRequest, ListOffsetsResponse};
use ringlog_protocol::types::{KafkaErrorCode, Offset, PartitionIndex, TopicPartition};

use super::admin::{Admin, OffsetSpec, leader_of, millis, topic_name};
use super::connection::Connection;
use super::error::ClientError;
use super::routing::Client;

pub(super) type OffsetQuery = (TopicPartition, OffsetSpec);

/// `None` means that no record matches.
pub(super) type ListedOffset = Result<Option<Offset>, ClientError>;

impl Admin {
    /// Returns one offset for each of these partitions of a topic, in order. `None` means that no
    /// record matches, because the partition is empty or has no timestamp that late.
    pub async fn list_offsets(
        &self,
        topic: &str,
        specs: &[(PartitionIndex, OffsetSpec)],
    ) -> Result<Vec<Option<Offset>>, ClientError> {
        let last = specs.iter().map(|(partition, _)| *partition).max();
        self.client.topic_with(topic, last.unwrap_or(0)).await?;
        let topic: Arc<str> = topic.into();
        let key = |partition| TopicPartition::new(Arc::clone(&topic), partition);
        let queries = Vec::from_iter(specs.iter().map(|&(index, spec)| (key(index), spec)));
        let listed = self.list_with_retries(&queries, &BTreeMap::new()).await;
        listed.into_iter().collect()
    }

    /// As [`Admin::list_offsets`], for partitions of any topics. Each has its own result.
    pub async fn list_partition_offsets(
        &self,
        queries: &[(TopicPartition, OffsetSpec)],
    ) -> Vec<Result<Option<Offset>, ClientError>> {
        let partitions = queries.iter().map(|(key, _)| key);
        // This is outside the retry loop because it retries by itself, and stops when that cannot
        // help.
        match self.client.topics_with(partitions).await {
            Ok(topic_errors) => self.list_with_retries(queries, &topic_errors).await,
            Err(error) => vec![Err(error); queries.len()],
        }
    }

    /// Each retry asks only for the partitions that have failed.
    async fn list_with_retries(
        &self,
        queries: &[OffsetQuery],
        topic_errors: &BTreeMap<&str, ClientError>,
    ) -> Vec<ListedOffset> {
        let topic_error = |(key, _): &OffsetQuery| topic_errors.get(&*key.topic).cloned();
        let results = queries
            .iter()
            .map(|it| topic_error(it).map_or(Ok(None), Err));
        let results: Vec<ListedOffset> = results.collect();
        let pending = Vec::from_iter((0..queries.len()).filter(|&index| results[index].is_ok()));
        let (results, pending) = (&RefCell::new(results), &RefCell::new(pending));
        let attempts = self.read(|| async move {
            let indexes = pending.take();
            let asked = Vec::from_iter(indexes.iter().map(|&index| queries[index].clone()));
            let listed = list_once(&self.client, &asked).await;
            let mut outcome = Ok(());
            for (index, listed) in indexes.into_iter().zip(listed) {
                if let Err(error) = &listed
                    && error.is_retriable()
                {
                    pending.borrow_mut().push(index);
                    outcome = Err(error.clone());
                }
                results.borrow_mut()[index] = listed;
            }
            outcome
        });
        // The results have the errors of the last attempt.
        drop(attempts.await);
        results.take()
    }
}

/// Asks the leaders in the client's current view, without retries. Returns the results in order.
pub(super) async fn list_once(client: &Client, queries: &[OffsetQuery]) -> Vec<ListedOffset> {
    let mut results: Vec<ListedOffset> = vec![Ok(None); queries.len()];
    let mut requests: BTreeMap<_, Vec<usize>> = BTreeMap::new();
    for (index, (key, spec)) in queries.iter().enumerate() {
        match leader_of(&client.view(), &key.topic, key.partition) {
            Ok(leader) => {
                let request = requests.entry((leader, spec.isolation()));
                request.or_default().push(index);
            }
            Err(error) => results[index] = Err(error),
        }
    }
    for ((leader, _), indexes) in requests {
        let asked = Vec::from_iter(indexes.iter().map(|&index| queries[index].clone()));
        let listed = match client.connection(leader).await {
            Ok(connection) => {
                list_offsets_at(&connection, &asked, client.options().request_timeout).await
            }
            Err(error) => Err(error),
        };
        let listed = listed.unwrap_or_else(|error| vec![Err(error); asked.len()]);
        for (index, listed) in indexes.into_iter().zip(listed) {
            results[index] = listed;
        }
    }
    results
}

/// Sends one request to the leader of these partitions, and returns the results in order. The
/// queries must have the same isolation level. `timeout` bounds lookups in a remote store.
pub async fn list_offsets_at(
    connection: &Connection,
    queries: &[(TopicPartition, OffsetSpec)],
    timeout: Duration,
) -> Result<Vec<Result<Option<Offset>, ClientError>>, ClientError> {
    let version = connection.version(Api::ListOffsets, i16::MAX)?;
    let mut topics: BTreeMap<&str, Vec<ListOffsetsPartition>> = BTreeMap::new();
    for (key, spec) in queries {
        let partition = ListOffsetsPartition::default()
            .with_partition_index(key.partition)
            .with_timestamp(spec.on_wire());
        topics.entry(&key.topic).or_default().push(partition);
    }
    let topics = topics.into_iter().map(|(name, partitions)| {
        ListOffsetsTopic::default()
            .with_name(topic_name(name))
            .with_partitions(partitions)
    });
    let mut request = ListOffsetsRequest::default()
        .with_replica_id((-1).into())
        .with_topics(topics.collect());
    // Older brokers do not support transactions.
    if version >= 2
        && let Some((_, spec)) = queries.first()
    {
        request.isolation_level = spec.isolation().code();
    }
    if version >= 10 {
        request.timeout_ms = millis(timeout);
    }
    let response = connection.call(version, &request).await?;
    Ok(read_offsets(&response, queries))
}

fn read_offsets(response: &ListOffsetsResponse, queries: &[OffsetQuery]) -> Vec<ListedOffset> {
    let mut found = BTreeMap::new();
    for topic in &response.topics {
        for partition in &topic.partitions {
            found.insert((topic.name.as_str(), partition.partition_index), partition);
        }
    }
    let offsets = queries.iter().map(|(key, spec)| {
        let Some(partition) = found.get(&(&*key.topic, key.partition)) else {
            return Ok(None);
        };
        let is_unknown = partition.error_code == KafkaErrorCode::OFFSET_NOT_AVAILABLE.code();
        if is_unknown && *spec == OffsetSpec::EarliestIfKnown {
            return Ok(None);
        }
        ClientError::check(partition.error_code, || key.to_string(), None)?;
        Ok((partition.offset >= 0).then_some(partition.offset))
    });
    offsets.collect()
}
