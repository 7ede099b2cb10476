//! The response to a heartbeat: tasks, statuses, and endpoints for interactive queries.

use std::collections::BTreeMap;

use ringlog_config::StreamsSettings;
use ringlog_protocol::StrBytes;
use ringlog_protocol::messages::streams_group_heartbeat_request::TopicInfo;
use ringlog_protocol::messages::streams_group_heartbeat_response::{
    Endpoint, EndpointToPartitions, Status, TaskIds, TopicPartition,
};
use ringlog_protocol::messages::{StreamsGroupHeartbeatResponse as Response, TopicName};

use super::group::{StreamsGroup, settings};
use super::layout::partition_count;
use super::member::{Role, Tasks};
use super::topology;
use crate::coordinator::groups::context::Context;
use crate::coordinator::groups::request::Client;
use crate::metadata::MetadataImage;

/// How often members report their task offsets. Kafka's key for it is internal.
const TASK_OFFSET_INTERVAL_MS: i32 = 60_000;

/// The lag at which a warm-up task has caught up. Kafka's key for it is internal.
const ACCEPTABLE_RECOVERY_LAG: i64 = 10_000;

/// Details quote requests, and must fit a protocol string.
const DETAIL_SIZE_MAX: usize = 4096;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum StatusCode {
    StaleTopology = 0,
    MissingSourceTopics = 1,
    IncorrectlyPartitioned = 2,
    MissingInternalTopics = 3,
    Shutdown = 4,
    AssignmentDelayed = 5,
    /// From version 1.
    MissingClientTags = 6,
}

/// The result of a heartbeat.
#[derive(Debug)]
pub struct StreamsHeartbeat {
    pub response: Box<Response>,
    /// The internal topics that the handler creates with the member's permissions.
    pub missing_topics: BTreeMap<StrBytes, TopicInfo>,
}

fn truncated(mut detail: String) -> StrBytes {
    detail.truncate(detail.floor_char_boundary(DETAIL_SIZE_MAX));
    StrBytes::from_string(detail)
}

impl StreamsHeartbeat {
    pub(super) fn new(member_id: StrBytes, epoch: i32) -> StreamsHeartbeat {
        let response = Response::default()
            .with_member_id(member_id)
            .with_member_epoch(epoch);
        StreamsHeartbeat {
            response: Box::new(response.with_status(Some(Vec::new()))),
            missing_topics: BTreeMap::new(),
        }
    }

    pub(super) fn set_intervals(&mut self, settings: &StreamsSettings) {
        self.response.heartbeat_interval_ms = settings.heartbeat_interval_ms;
        self.response.task_offset_interval_ms = TASK_OFFSET_INTERVAL_MS;
        self.response.acceptable_recovery_lag = ACCEPTABLE_RECOVERY_LAG;
    }

    pub(super) fn set_tasks(&mut self, tasks: &Tasks) {
        let ids = |(id, partitions)| {
            TaskIds::default()
                .with_subtopology_id(id)
                .with_partitions(partitions)
        };
        let list = |role: Role| Some(role.select(tasks).into_iter().map(ids).collect());
        self.response.active_tasks = list(Role::Active);
        self.response.standby_tasks = list(Role::Standby);
        self.response.warmup_tasks = list(Role::Warmup);
    }

    pub(super) fn add_status(&mut self, code: StatusCode, detail: String) {
        let status = Status::default()
            .with_status_code(code as i8)
            .with_status_detail(truncated(detail));
        self.response.status.get_or_insert_default().push(status);
    }

    /// Adds the reason why the missing topics were not created to their status.
    pub fn explain_missing_topics(&mut self, reason: &str) {
        for status in self.response.status.iter_mut().flatten() {
            if status.status_code == StatusCode::MissingInternalTopics as i8 {
                status.status_detail = truncated(format!("{}; {reason}.", status.status_detail));
            }
        }
    }
}

impl StreamsGroup {
    /// Adds the statuses of the group and the member, with Kafka's messages.
    pub(super) fn add_statuses(
        &self,
        context: &Context<'_>,
        client: &Client,
        heartbeat: &mut StreamsHeartbeat,
    ) {
        let metadata = &self.members[&heartbeat.response.member_id].metadata;
        if metadata.topology_epoch < self.topology.epoch {
            let detail = format!(
                "The member's topology epoch {} is behind the group's topology epoch {}.",
                metadata.topology_epoch, self.topology.epoch
            );
            heartbeat.add_status(StatusCode::StaleTopology, detail);
        }
        if let Some((code, detail)) = &self.layout.problem {
            heartbeat.add_status(*code, detail.clone());
            if *code == StatusCode::MissingInternalTopics {
                heartbeat.missing_topics = self.missing_topics(&context.shared.image);
            }
        }
        if let Some(id) = &self.shutdown_by {
            let detail = format!(
                "Streams group member {id} encountered a fatal error and requested a shutdown for \
                 the entire application."
            );
            heartbeat.add_status(StatusCode::Shutdown, detail);
        }
        let mut tags = settings(context).required_tags;
        tags.retain(|tag| !metadata.tags.contains_key(tag.as_bytes()));
        if client.api_version >= 1 && !tags.is_empty() {
            let detail = format!(
                "Missing required client tags for rack-aware standby assignment: [{}]. Configure \
                 them via 'client.tag.<tagKey>' in your Streams config.",
                tags.join(", ")
            );
            heartbeat.add_status(StatusCode::MissingClientTags, detail);
        }
    }

    fn missing_topics(&self, image: &MetadataImage) -> BTreeMap<StrBytes, TopicInfo> {
        let internal = self
            .topology
            .subtopologies
            .iter()
            .flat_map(topology::internal_topics);
        let missing = internal.filter(|it| image.topic_by_name(&it.name).is_none());
        let sized = missing.map(|topic| {
            let count = self.layout.partition_counts[&topic.name.0];
            (topic.name.0.clone(), topic.clone().with_partitions(count))
        });
        sized.collect()
    }

    /// Returns the input partitions of each member that has an endpoint.
    pub(super) fn endpoints(&self, image: &MetadataImage) -> Vec<EndpointToPartitions> {
        let endpoints = self.members.values().filter_map(|member| {
            let (host, port) = member.metadata.endpoint.clone()?;
            let partitions = |role| self.input_partitions(image, &member.current.assigned, role);
            let endpoint = EndpointToPartitions::default()
                .with_user_endpoint(Endpoint::default().with_host(host).with_port(port))
                .with_active_partitions(partitions(Role::Active))
                .with_standby_partitions(partitions(Role::Standby));
            Some(endpoint)
        });
        endpoints.collect()
    }

    fn input_partitions(
        &self,
        image: &MetadataImage,
        tasks: &Tasks,
        role: Role,
    ) -> Vec<TopicPartition> {
        let mut all = Vec::new();
        for (id, partitions) in role.select(tasks) {
            for name in topology::find(&self.topology, &id)
                .into_iter()
                .flat_map(topology::inputs)
            {
                let count = partition_count(image, name).unwrap_or(0);
                let existing = &partitions[..partitions.partition_point(|it| *it < count)];
                if !existing.is_empty() {
                    let topic = TopicPartition::default().with_topic(TopicName(name.clone()));
                    all.push(topic.with_partitions(existing.to_vec()));
                }
            }
        }
        all
    }
}
