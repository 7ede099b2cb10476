//! Adds partitions to topics (Kafka's `ControllerApis` and `ReplicationControlManager`).

use std::collections::BTreeSet;

use ringlog_protocol::types::{FILE_NAME_SIZE_MAX, KafkaErrorCode, TopicIdPartition};
use ringlog_state::metadata::{MetadataRecord, TopicImage};

use super::create_topics::RECORDS_PER_REQUEST_MAX;
use super::directories::DirectoryPlacer;
use super::internal_topics::check_may_grow;
use super::machine::Controller;
use super::placement::{ApiError, Placement};
use super::request::{
    ControllerResponse, CreatePartitions, CreatePartitionsResult, Decision, GrownTopic,
};

impl Controller {
    /// The results list the duplicates first, then the other topics in request order.
    pub(super) fn create_partitions(
        &self,
        request: CreatePartitions,
        mut placer: DirectoryPlacer,
    ) -> Decision {
        let (topics, duplicates) = split_duplicates(request.topics);
        let mut results = Vec::new();
        for name in duplicates {
            let message = Some("Duplicate topic name.".to_owned());
            results.push(CreatePartitionsResult {
                name,
                error: KafkaErrorCode::INVALID_REQUEST,
                message,
            });
        }
        let mut records = Vec::new();
        for topic in topics {
            let present = self.image.topic_by_name(&topic.name);
            let grown = present.map(|present| {
                check_may_grow(&topic.name)?;
                self.check_not_mirrored(present)?;
                self.grow(&topic, present, &mut records, &mut placer)
            });
            let (error, message) = match grown {
                None => (KafkaErrorCode::UNKNOWN_TOPIC_OR_PARTITION, None),
                Some(Ok(())) => (KafkaErrorCode::NONE, None),
                Some(Err(ApiError(error, message))) => (error, Some(message)),
            };
            results.push(CreatePartitionsResult {
                name: topic.name,
                error,
                message,
            });
        }
        if request.validate_only {
            records.clear();
        }
        Decision {
            records,
            reply: ControllerResponse::CreatePartitions(results),
        }
    }

    fn check_not_mirrored(&self, topic: &TopicImage) -> Result<(), ApiError> {
        let Some(mirrored) = self.image.mirrored_topic(topic.topic_id) else {
            return Ok(());
        };
        let message = format!(
            "The topic is mirrored by `{}`. Add the partitions at the source.",
            mirrored.mirror
        );
        Err(ApiError(KafkaErrorCode::POLICY_VIOLATION, message))
    }

    pub(super) fn grow(
        &self,
        grown: &GrownTopic,
        topic: &TopicImage,
        records: &mut Vec<MetadataRecord>,
        placer: &mut DirectoryPlacer,
    ) -> Result<(), ApiError> {
        let present = topic.partitions.len();
        let additional = additional(grown, present)?;
        if additional > RECORDS_PER_REQUEST_MAX - records.len() {
            return Err(ApiError(
                KafkaErrorCode::POLICY_VIOLATION,
                "Excessively large number of partitions per request.".to_owned(),
            ));
        }
        let placement = self.place_additional(grown, topic, additional)?;
        records.extend(self.partition_records(topic.topic_id, present, &placement, placer));
        Ok(())
    }

    fn place_additional(
        &self,
        grown: &GrownTopic,
        topic: &TopicImage,
        additional: usize,
    ) -> Result<Placement, ApiError> {
        let present = topic.partitions.len();
        let first = TopicIdPartition {
            topic_id: topic.topic_id,
            partition: 0,
        };
        // During a reassignment, the target gives the replication factor.
        let removing = self.image.partition_extra(first).removing.len();
        let replica_count = topic
            .partitions
            .first()
            .map_or(0, |p| p.replicas.len() - removing);
        let Some(assignments) = &grown.assignments else {
            let partitions = present..present + additional;
            let factor = i16::try_from(replica_count).unwrap_or(i16::MAX);
            return self
                .spread(topic.topic_id, partitions, factor)
                .map_err(|message| ApiError(KafkaErrorCode::INVALID_REPLICATION_FACTOR, message));
        };
        for (broker_ids, partition) in assignments.iter().zip(present..) {
            self.check_assignment(broker_ids, Some(replica_count))?;
            self.check_has_active(broker_ids, partition)?;
        }
        Ok(assignments.clone())
    }
}

/// Returns the most partitions that a topic can have before their directory names,
/// `<topic>-<partition>`, become too long for a file system.
fn partitions_max(topic: &str) -> usize {
    let digits = FILE_NAME_SIZE_MAX.saturating_sub(topic.len() + 1);
    let digits = u32::try_from(digits).unwrap_or(u32::MAX);
    10_usize.saturating_pow(digits)
}

/// Returns how many partitions to add to a topic that has `present` of them.
fn additional(grown: &GrownTopic, present: usize) -> Result<usize, ApiError> {
    let invalid = |message| Err(ApiError(KafkaErrorCode::INVALID_PARTITIONS, message));
    let wanted = usize::try_from(grown.count).unwrap_or(0);
    if wanted == present {
        return invalid(format!("Topic already has {present} partition(s)."));
    }
    if wanted < present {
        return invalid(format!(
            "The topic {} currently has {present} partition(s); {} would not be an increase.",
            grown.name, grown.count
        ));
    }
    let partitions_max = partitions_max(&grown.name);
    if wanted > partitions_max {
        return invalid(format!(
            "The topic {} can have at most {partitions_max} partitions: further partition \
             directory names would be too long. Use a shorter topic name.",
            grown.name
        ));
    }
    let additional = wanted - present;
    match &grown.assignments {
        Some(assignments) if assignments.len() != additional => Err(ApiError(
            KafkaErrorCode::INVALID_REPLICA_ASSIGNMENT,
            format!(
                "Attempted to add {additional} additional partition(s), but only {} assignment(s) \
                 were specified.",
                assignments.len()
            ),
        )),
        _ => Ok(additional),
    }
}

/// Returns the topics that appear once, in order, and the distinct names that are repeated.
fn split_duplicates(topics: Vec<GrownTopic>) -> (Vec<GrownTopic>, BTreeSet<String>) {
    let mut seen = BTreeSet::new();
    let mut duplicates = BTreeSet::new();
    for topic in &topics {
        if !seen.insert(topic.name.as_str()) {
            duplicates.insert(topic.name.clone());
        }
    }
    let topics = topics.into_iter();
    let topics = topics.filter(|topic| !duplicates.contains(&topic.name));
    (topics.collect(), duplicates)
}
