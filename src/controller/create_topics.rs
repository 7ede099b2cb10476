//! Creates topics (Kafka's `ControllerApis` and `ReplicationControlManager`).

use std::collections::{BTreeMap, BTreeSet};

use ringlog_protocol::types::{KafkaErrorCode, TopicId};
use ringlog_state::metadata::{
    CLUSTER_METADATA_TOPIC, ConfigRecord, ConfigResource, GROUP_METADATA_TOPIC, MetadataRecord,
    SHARE_GROUP_STATE_TOPIC, TRANSACTION_STATE_TOPIC, TopicRecord, collision_key,
    validate_topic_name,
};

use super::directories::DirectoryPlacer;
use super::internal_topics::add_cleanup_settings;
use super::machine::Controller;
use super::placement::{ApiError, Placement};
use super::request::{ControllerResponse, CreateTopicResult, CreateTopics, Decision, NewTopic};

/// The most records of one request, and so of one atomic batch (Kafka's `MAX_RECORDS_PER_USER_OP`).
/// A request for more partitions is rejected before it reserves memory.
pub const RECORDS_PER_REQUEST_MAX: usize = 10_000;

/// The smallest valid `segment.bytes`.
const SEGMENT_SIZE_MIN: i64 = 1 << 20;

impl Controller {
    pub(super) fn create_topics(
        &self,
        request: CreateTopics,
        mut placer: DirectoryPlacer,
    ) -> Decision {
        let (topics, duplicates) = split_duplicates(request.topics);
        let refuse_all = self.too_many_partitions(&topics);
        let mut records = Vec::new();
        let mut results = Vec::new();
        for topic in topics {
            let created = if refuse_all {
                Err(ApiError(
                    KafkaErrorCode::POLICY_VIOLATION,
                    "Excessively large number of partitions per request.".to_owned(),
                ))
            } else {
                self.create_topic(&topic, &mut records, &mut placer)
            };
            results.push(created.unwrap_or_else(|ApiError(error, message)| {
                CreateTopicResult::error(&topic.name, error, message)
            }));
        }
        for name in duplicates {
            let message = "Duplicate topic name.".to_owned();
            results.push(CreateTopicResult::error(
                &name,
                KafkaErrorCode::INVALID_REQUEST,
                message,
            ));
        }
        if request.validate_only {
            records.clear();
        }
        Decision {
            records,
            reply: ControllerResponse::CreateTopics(results),
        }
    }

    pub(super) fn auto_create_topics(
        &self,
        topics: Vec<(String, TopicId)>,
        mut placer: DirectoryPlacer,
    ) -> Decision {
        let mut records = Vec::new();
        let mut results = Vec::new();
        let mut seen = BTreeSet::new();
        for (name, topic_id) in topics {
            if !seen.insert(name.clone()) {
                continue;
            }
            if let Some(topic) = self.image.topic_by_name(&name) {
                let replication_factor = topic.partitions.first().map_or(0, |p| p.replicas.len());
                results.push(CreateTopicResult {
                    name,
                    topic_id: topic.topic_id,
                    error: KafkaErrorCode::NONE,
                    message: None,
                    partition_count: topic.partitions.len() as i32,
                    replication_factor: replication_factor as i16,
                    configs: BTreeMap::new(),
                });
                continue;
            }
            if name == CLUSTER_METADATA_TOPIC {
                // The client did not ask to create it, so it gets no creation error.
                let (error, message) = (KafkaErrorCode::UNKNOWN_TOPIC_OR_PARTITION, String::new());
                results.push(CreateTopicResult::error(&name, error, message));
                continue;
            }
            let topic = self.auto_created(name, topic_id);
            let created = if self.too_many_records(&topic, records.len()) {
                Err(ApiError(
                    KafkaErrorCode::POLICY_VIOLATION,
                    "Excessively large number of partitions per request.".to_owned(),
                ))
            } else {
                self.create_topic(&topic, &mut records, &mut placer)
            };
            results.push(created.unwrap_or_else(|ApiError(error, message)| {
                CreateTopicResult::error(&topic.name, error, message)
            }));
        }
        Decision {
            records,
            reply: ControllerResponse::CreateTopics(results),
        }
    }

    /// An auto-created topic has the broker's defaults, unless it is an internal topic.
    fn auto_created(&self, name: String, topic_id: TopicId) -> NewTopic {
        let mut topic = NewTopic::with_defaults(name, topic_id);
        let settings = &self.config.settings;
        let prefix = match topic.name.as_str() {
            GROUP_METADATA_TOPIC => "offsets.topic",
            TRANSACTION_STATE_TOPIC => "transaction.state.log",
            SHARE_GROUP_STATE_TOPIC => "share.coordinator.state.topic",
            _ => return topic,
        };
        let number = |suffix| settings.number(&format!("{prefix}.{suffix}"));
        topic.replication_factor =
            self.internal_replication_factor(&format!("{prefix}.replication.factor"));
        topic.partition_count = number("num.partitions") as i32;
        let segment_size = number("segment.bytes").max(SEGMENT_SIZE_MIN);
        let mut configs = vec![("segment.bytes", segment_size.to_string())];
        let compression = match topic.name.as_str() {
            TRANSACTION_STATE_TOPIC => "uncompressed",
            _ => "producer",
        };
        configs.push(("compression.type", compression.to_owned()));
        if topic.name != GROUP_METADATA_TOPIC {
            // Not capped at the factor, which may be raised later. Leaders apply the cap.
            configs.push(("min.insync.replicas", number("min.isr").to_string()));
        }
        if topic.name == TRANSACTION_STATE_TOPIC {
            configs.push(("unclean.leader.election.enable", "false".to_owned()));
        }
        topic.configs = configs
            .into_iter()
            .map(|(key, value)| (key.to_owned(), Some(value)))
            .collect();
        topic
    }

    fn too_many_partitions(&self, topics: &[NewTopic]) -> bool {
        let mut left = RECORDS_PER_REQUEST_MAX;
        topics.iter().any(|topic| {
            let (wanted, room) = (self.partitions_wanted(topic), left);
            left = left.saturating_sub(wanted);
            wanted > room
        })
    }

    fn too_many_records(&self, topic: &NewTopic, so_far: usize) -> bool {
        so_far.saturating_add(self.partitions_wanted(topic)) > RECORDS_PER_REQUEST_MAX
    }

    fn partitions_wanted(&self, topic: &NewTopic) -> usize {
        let count = match topic.partition_count {
            -1 => self.config.num_partitions,
            count => count,
        };
        usize::try_from(count)
            .unwrap_or(0)
            .max(topic.assignments.len())
    }

    pub(super) fn create_topic(
        &self,
        topic: &NewTopic,
        records: &mut Vec<MetadataRecord>,
        placer: &mut DirectoryPlacer,
    ) -> Result<CreateTopicResult, ApiError> {
        self.check_name(&topic.name)?;
        let mut configs = self.check_configs(topic)?;
        add_cleanup_settings(&topic.name, &mut configs);
        let placement = self.place(topic)?;
        self.check_restore(&configs, placement.len(), records)
            .map_err(|message| ApiError(KafkaErrorCode::INVALID_CONFIG, message))?;
        records.push(MetadataRecord::Topic(TopicRecord {
            topic_id: topic.topic_id,
            name: topic.name.as_str().into(),
        }));
        for (key, value) in &configs {
            records.push(MetadataRecord::Config(ConfigRecord {
                resource: ConfigResource::topic(topic.name.as_str()),
                key: key.clone(),
                value: Some(value.clone()),
            }));
        }
        records.extend(self.partition_records(topic.topic_id, 0, &placement, placer));
        Ok(CreateTopicResult {
            name: topic.name.clone(),
            topic_id: topic.topic_id,
            error: KafkaErrorCode::NONE,
            message: None,
            partition_count: placement.len() as i32,
            replication_factor: placement[0].len() as i16,
            configs,
        })
    }

    fn check_name(&self, name: &str) -> Result<(), ApiError> {
        if name == CLUSTER_METADATA_TOPIC {
            let message = format!("Creation of internal topic {name} is prohibited.");
            return Err(ApiError(KafkaErrorCode::INVALID_REQUEST, message));
        }
        if self.image.topic_by_name(name).is_some() {
            let message = format!("Topic '{name}' already exists.");
            return Err(ApiError(KafkaErrorCode::TOPIC_ALREADY_EXISTS, message));
        }
        let invalid = |message| ApiError(KafkaErrorCode::INVALID_TOPIC_EXCEPTION, message);
        validate_topic_name(name).map_err(invalid)?;
        let colliding = collision_key(name).and_then(|key| self.colliding.get(&key)?.first());
        match colliding {
            None => Ok(()),
            Some(existing) => Err(invalid(format!(
                "Topic '{name}' collides with existing topic: {existing}"
            ))),
        }
    }

    fn check_configs(&self, topic: &NewTopic) -> Result<BTreeMap<String, String>, ApiError> {
        let invalid = |message| ApiError(KafkaErrorCode::INVALID_CONFIG, message);
        let mut configs = BTreeMap::new();
        let mut without_value = Vec::new();
        for (key, value) in &topic.configs {
            match value {
                Some(value) => drop(configs.insert(key.clone(), value.clone())),
                None => without_value.push(key.as_str()),
            }
        }
        if !without_value.is_empty() {
            return Err(invalid(format!(
                "Null value not supported for topic configs: {}",
                without_value.join(",")
            )));
        }
        self.dynamic()
            .topic(&configs)
            .map_err(|error| invalid(error.to_string()))?;
        self.check_tiered_topic(&topic.name, &BTreeMap::new(), &configs)
            .map_err(invalid)?;
        self.image
            .check_storable(&BTreeMap::new(), &configs)
            .map_err(invalid)?;
        Ok(configs)
    }

    fn place(&self, topic: &NewTopic) -> Result<Placement, ApiError> {
        if !topic.assignments.is_empty() {
            return self.place_manually(topic);
        }
        if topic.replication_factor < -1 || topic.replication_factor == 0 {
            let message =
                "Replication factor must be larger than 0, or -1 to use the default value.";
            return Err(ApiError(
                KafkaErrorCode::INVALID_REPLICATION_FACTOR,
                message.to_owned(),
            ));
        }
        if topic.partition_count < -1 || topic.partition_count == 0 {
            let message = "Number of partitions was set to an invalid non-positive value.";
            return Err(ApiError(
                KafkaErrorCode::INVALID_PARTITIONS,
                message.to_owned(),
            ));
        }
        let replication_factor = match topic.replication_factor {
            -1 => self.default_replication_factor(),
            factor => factor,
        };
        let partitions = 0..self.partitions_wanted(topic);
        self.spread(topic.topic_id, partitions, replication_factor)
            .map_err(|message| {
                ApiError(
                    KafkaErrorCode::INVALID_REPLICATION_FACTOR,
                    format!(
                        "Unable to replicate the partition {replication_factor} time(s): {message}"
                    ),
                )
            })
    }

    fn place_manually(&self, topic: &NewTopic) -> Result<Placement, ApiError> {
        let invalid = |message: &str| {
            let message = format!("A manual partition assignment was specified, but {message}");
            ApiError(KafkaErrorCode::INVALID_REQUEST, message)
        };
        if topic.replication_factor != -1 {
            return Err(invalid("replication factor was not set to -1."));
        }
        if topic.partition_count != -1 {
            return Err(invalid("numPartitions was not set to -1."));
        }
        let mut placed = BTreeMap::new();
        let mut replica_count = None;
        for assignment in &topic.assignments {
            let partition = assignment.partition;
            if placed.contains_key(&partition) {
                return Err(ApiError(
                    KafkaErrorCode::INVALID_REPLICA_ASSIGNMENT,
                    format!(
                        "Found multiple manual partition assignments for partition {partition}"
                    ),
                ));
            }
            self.check_assignment(&assignment.broker_ids, replica_count)?;
            self.check_has_active(&assignment.broker_ids, partition)?;
            replica_count = Some(assignment.broker_ids.len());
            placed.insert(partition, assignment.broker_ids.clone());
        }
        if placed.keys().copied().ne(0..placed.len() as i32) {
            return Err(ApiError(
                KafkaErrorCode::INVALID_REPLICA_ASSIGNMENT,
                "partitions should be a consecutive 0-based integer sequence".to_owned(),
            ));
        }
        Ok(placed.into_values().collect())
    }
}

/// Returns the topics that appear once, in order, and the distinct names that are repeated.
fn split_duplicates(topics: Vec<NewTopic>) -> (Vec<NewTopic>, BTreeSet<String>) {
    let mut seen = BTreeSet::new();
    let mut duplicates = BTreeSet::new();
    for topic in &topics {
        if !seen.insert(topic.name.as_str()) {
            duplicates.insert(topic.name.clone());
        }
    }
    let mut topics = topics;
    topics.retain(|topic| !duplicates.contains(&topic.name));
    (topics, duplicates)
}
