//! StreamsGroupDescribe.

use ringlog_config::STREAMS_ASSIGNOR;
use ringlog_protocol::StrBytes;
use ringlog_protocol::messages::TopicName;
use ringlog_protocol::messages::streams_group_describe_response::{
    Assignment, DescribedGroup, Endpoint, KeyValue, Member, Subtopology, TaskIds, TaskOffset,
    TopicInfo, Topology,
};
use ringlog_protocol::messages::streams_group_heartbeat_request as request;

use super::group::StreamsGroup;
use super::member::{Role, StreamsMember, TaskOffsets, Tasks};

impl StreamsGroup {
    pub(in crate::coordinator::groups) fn describe(&self) -> Box<DescribedGroup> {
        let subtopologies = self.topology.subtopologies.iter().map(|it| {
            Subtopology::default()
                .with_subtopology_id(it.subtopology_id.clone())
                .with_source_topics(sorted(&it.source_topics))
                .with_repartition_sink_topics(sorted(&it.repartition_sink_topics))
                .with_state_changelog_topics(self.describe_topics(&it.state_changelog_topics))
                .with_repartition_source_topics(self.describe_topics(&it.repartition_source_topics))
        });
        let topology = Topology::default()
            .with_epoch(self.topology.epoch)
            .with_subtopologies(Some(subtopologies.collect()));
        let group = DescribedGroup::default()
            .with_group_state(self.state_name().into())
            .with_group_epoch(self.epoch.number)
            .with_assignment_epoch(self.target_epoch)
            .with_assignor_name(Some(STREAMS_ASSIGNOR.into()))
            .with_topology(Some(topology))
            .with_members(self.members.iter().map(member).collect());
        Box::new(group)
    }

    /// Shows the derived partition counts once the group is ready, and the requested ones before.
    fn describe_topics(&self, topics: &[request::TopicInfo]) -> Vec<TopicInfo> {
        let described = topics.iter().map(|topic| {
            let derived = self.layout.partition_counts.get(&topic.name.0);
            let derived = derived.filter(|_| self.layout.problem.is_none());
            let configs = topic
                .topic_configs
                .iter()
                .map(|it| pair((&it.key, &it.value)));
            TopicInfo::default()
                .with_name(topic.name.clone())
                .with_partitions(*derived.unwrap_or(&topic.partitions))
                .with_replication_factor(topic.replication_factor)
                .with_topic_configs(configs.collect())
        });
        let mut described: Vec<_> = described.collect();
        described.sort_by(|a, b| a.name.cmp(&b.name));
        described
    }
}

fn sorted(names: &[TopicName]) -> Vec<TopicName> {
    let mut names = names.to_vec();
    names.sort();
    names
}

fn pair((key, value): (&StrBytes, &StrBytes)) -> KeyValue {
    KeyValue::default()
        .with_key(key.clone())
        .with_value(value.clone())
}

fn member((id, member): (&StrBytes, &StreamsMember)) -> Member {
    let metadata = member.metadata.clone();
    let endpoint = |(host, port)| Endpoint::default().with_host(host).with_port(port);
    Member::default()
        .with_member_id(id.clone())
        .with_member_epoch(member.current.epoch)
        .with_instance_id(metadata.instance_id)
        .with_rack_id(metadata.rack_id)
        .with_client_id(metadata.client_id)
        .with_client_host(metadata.client_host)
        .with_topology_epoch(metadata.topology_epoch)
        .with_process_id(metadata.process_id)
        .with_user_endpoint(metadata.endpoint.map(endpoint))
        .with_client_tags(metadata.tags.iter().map(pair).collect())
        .with_task_offsets(offsets(&member.offsets))
        .with_task_end_offsets(offsets(&member.end_offsets))
        .with_assignment(assignment(&member.current.assigned))
        .with_target_assignment(assignment(&member.target))
}

fn offsets(offsets: &TaskOffsets) -> Vec<TaskOffset> {
    let described = offsets.iter().map(|((id, partition), offset)| {
        TaskOffset::default()
            .with_subtopology_id(id.clone())
            .with_partition(*partition)
            .with_offset(*offset)
    });
    described.collect()
}

fn assignment(tasks: &Tasks) -> Assignment {
    let ids = |(id, partitions)| {
        TaskIds::default()
            .with_subtopology_id(id)
            .with_partitions(partitions)
    };
    let list = |role: Role| role.select(tasks).into_iter().map(ids).collect();
    Assignment::default()
        .with_active_tasks(list(Role::Active))
        .with_standby_tasks(list(Role::Standby))
        .with_warmup_tasks(list(Role::Warmup))
}
