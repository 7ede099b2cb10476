//! Adds partitions, deletes topics by ID and describes log directories.

use std::collections::BTreeMap;

use ringlog_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use ringlog_protocol::messages::delete_topics_request::DeleteTopicState;
use ringlog_protocol::messages::describe_log_dirs_response::DescribeLogDirsResult;
use ringlog_protocol::messages::{
    CreatePartitionsRequest, DeleteTopicsRequest, DescribeLogDirsRequest,
};
use ringlog_protocol::types::{KafkaErrorCode, NodeId, Offset, TopicId, TopicPartition};
use ringlog_protocol::{Api, RemoteLog, from_uuid, to_uuid};

use super::admin::{
    Admin, DELETE_TOPICS_STATES_FROM, TopicResult, check_controller, in_order, millis, topic_name,
};
use super::error::ClientError;

/// A log directory of a broker.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LogDirView {
    pub path: String,
    /// KAFKA_STORAGE_ERROR when it is offline; then nothing else is known of it.
    pub error: KafkaErrorCode,
    /// The size of its file system; `None` from a broker older than DescribeLogDirs version 4.
    pub total_bytes: Option<u64>,
    /// The free space that the broker can use.
    pub usable_bytes: Option<u64>,
    pub replicas: BTreeMap<TopicPartition, ReplicaView>,
}

/// A partition's log in a log directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ReplicaView {
    /// The size of its records, in bytes.
    pub size: u64,
    /// How many offsets the log lags.
    pub offset_lag: Offset,
    /// The log is being moved into this directory, and is not yet the partition's current log.
    pub is_future: bool,
    /// The topic has tiered storage. Apache Kafka does not report this.
    pub is_tiered: bool,
    /// The size of the records in the remote store, in bytes. Only the leader reports it, once it
    /// has read the manifest.
    pub remote_size: Option<u64>,
}

impl Admin {
    /// Raises each topic to the given total number of partitions. Returns one result per topic, in
    /// order. The brokers choose the replicas of the new partitions.
    pub async fn create_partitions(
        &self,
        topics: &[(&str, i32)],
        validate_only: bool,
    ) -> Result<Vec<TopicResult>, ClientError> {
        self.retry_throttled(topics, async |topics| {
            self.send_create_partitions(topics, validate_only).await
        })
        .await
    }

    async fn send_create_partitions(
        &self,
        topics: &[(&str, i32)],
        validate_only: bool,
    ) -> Result<Vec<TopicResult>, ClientError> {
        let wanted = topics.iter().map(|(name, count)| {
            CreatePartitionsTopic::default()
                .with_name(topic_name(name))
                .with_count(*count)
                .with_assignments(None)
        });
        let request = CreatePartitionsRequest::default()
            .with_topics(wanted.collect())
            .with_timeout_ms(millis(self.client.options().request_timeout))
            .with_validate_only(validate_only);
        let request = &request;
        let response = self
            .change(|| async move {
                let connection = self.controller().await?;
                let version = connection.version(Api::CreatePartitions, i16::MAX)?;
                let response = connection.call(version, request).await?;
                let codes = response.results.iter().map(|topic| topic.error_code);
                check_controller("CreatePartitions request", codes)?;
                Ok(response)
            })
            .await?;
        let responses = response.results.into_iter().map(|topic| {
            let name = topic.name.0.to_string();
            let message = topic.error_message.as_deref();
            // The response does not include the ID.
            let topic_id = TopicId::ZERO;
            (
                name.clone(),
                TopicResult::of(name, topic.error_code, message, topic_id),
            )
        });
        Ok(in_order(
            topics.iter().map(|(name, _)| *name),
            responses.collect(),
        ))
    }

    /// Deletes topics by ID. Returns one result per topic, in order. A result has the topic's name
    /// if the broker returns it, and otherwise its ID.
    pub async fn delete_topics_by_id(
        &self,
        topic_ids: &[TopicId],
    ) -> Result<Vec<TopicResult>, ClientError> {
        self.retry_throttled(topic_ids, async |ids| {
            self.send_delete_topics_by_id(ids).await
        })
        .await
    }

    async fn send_delete_topics_by_id(
        &self,
        topic_ids: &[TopicId],
    ) -> Result<Vec<TopicResult>, ClientError> {
        let states = topic_ids.iter().map(|&topic_id| {
            DeleteTopicState::default()
                .with_name(None)
                .with_topic_id(to_uuid(topic_id))
        });
        let request = DeleteTopicsRequest::default()
            .with_topics(states.collect())
            .with_timeout_ms(millis(self.client.options().request_timeout));
        let request = &request;
        let response = self
            .change(|| async move {
                let connection = self.controller().await?;
                let version = connection.version(Api::DeleteTopics, i16::MAX)?;
                if version < DELETE_TOPICS_STATES_FROM {
                    return Err(connection.lacks(Api::DeleteTopics));
                }
                let response = connection.call(version, request).await?;
                let codes = response.responses.iter().map(|topic| topic.error_code);
                check_controller("DeleteTopics request", codes)?;
                Ok(response)
            })
            .await?;
        let responses = response.responses.into_iter().map(|topic| {
            let topic_id = from_uuid(topic.topic_id);
            let name = topic.name.map(|name| name.0.to_string());
            let checked = ClientError::check(
                topic.error_code,
                || format!("topic ID {topic_id}"),
                topic.error_message.as_deref(),
            );
            let result = TopicResult {
                name: name.unwrap_or_else(|| topic_id.to_string()),
                result: checked.map(|()| topic_id),
            };
            (topic_id.to_string(), result)
        });
        let responses = responses.collect();
        let asked: Vec<String> = topic_ids.iter().map(TopicId::to_string).collect();
        Ok(in_order(asked.iter().map(String::as_str), responses))
    }

    /// The log directories of a broker with everything in them.
    pub async fn describe_log_dirs(&self, broker: NodeId) -> Result<Vec<LogDirView>, ClientError> {
        let results = self.log_dirs(broker, true).await?;
        Ok(results.iter().map(log_dir_view).collect())
    }

    /// Returns whether all online log directories of a broker are cordoned.
    #[doc(hidden)]
    pub async fn is_cordoned(&self, broker: NodeId) -> Result<bool, ClientError> {
        let results = self.log_dirs(broker, false).await?;
        Ok(results
            .iter()
            .all(|it| it.is_cordoned || it.error_code != 0))
    }

    /// Returns the paths of a broker's offline log directories.
    #[doc(hidden)]
    pub async fn offline_log_dirs(&self, broker: NodeId) -> Result<Vec<String>, ClientError> {
        let results = self.log_dirs(broker, false).await?;
        let offline = results.iter().filter(|it| it.error_code != 0);
        Ok(offline.map(|it| it.log_dir.to_string()).collect())
    }

    async fn log_dirs(
        &self,
        broker: NodeId,
        with_replicas: bool,
    ) -> Result<Vec<DescribeLogDirsResult>, ClientError> {
        let request =
            DescribeLogDirsRequest::default().with_topics((!with_replicas).then(Vec::new));
        let request = &request;
        let response = self
            .read(|| async move {
                let connection = self.client.connection(broker).await?;
                let version = connection.version_of::<DescribeLogDirsRequest>(i16::MAX)?;
                let response = connection.call(version, request).await?;
                let subject = || format!("log directories of broker {broker}");
                ClientError::check(response.error_code, subject, None)?;
                Ok(response)
            })
            .await?;
        Ok(response.results)
    }
}

fn log_dir_view(result: &DescribeLogDirsResult) -> LogDirView {
    let mut replicas = BTreeMap::new();
    for topic in &result.topics {
        for partition in &topic.partitions {
            let name = topic.name.0.to_string();
            let of = TopicPartition::new(name, partition.partition_index);
            let remote = RemoteLog::from_tags(&partition.unknown_tagged_fields);
            let replica = ReplicaView {
                size: u64::try_from(partition.partition_size).unwrap_or(0),
                offset_lag: partition.offset_lag,
                is_future: partition.is_future_key,
                is_tiered: remote.is_some(),
                remote_size: remote.and_then(|it| it.size),
            };
            replicas.insert(of, replica);
        }
    }
    LogDirView {
        path: result.log_dir.to_string(),
        error: KafkaErrorCode::from_code(result.error_code),
        total_bytes: u64::try_from(result.total_bytes).ok(),
        usable_bytes: u64::try_from(result.usable_bytes).ok(),
        replicas,
    }
}
