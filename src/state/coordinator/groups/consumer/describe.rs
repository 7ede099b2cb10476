//! A consumer group as ConsumerGroupDescribe shows it.

use ringlog_protocol::messages::TopicName;
use ringlog_protocol::messages::consumer_group_describe_response::{
    Assignment, DescribedGroup, Member, TopicPartitions,
};
use ringlog_protocol::to_uuid;

use super::group::ConsumerGroup;
use super::partitions::Partitions;
use crate::coordinator::groups::context::{Context, own};
use crate::metadata::MetadataImage;

impl ConsumerGroup {
    pub(in crate::coordinator::groups) fn describe(&self, context: &Context<'_>) -> DescribedGroup {
        let image = &context.shared.image;
        let members = self.members.iter().map(|(id, member)| {
            let metadata = &member.metadata;
            Member::default()
                .with_member_id(id.clone())
                .with_instance_id(metadata.instance_id.clone())
                .with_rack_id(metadata.rack_id.clone())
                .with_member_epoch(member.current.epoch)
                .with_client_id(metadata.client_id.clone())
                .with_client_host(metadata.client_host.clone())
                .with_subscribed_topic_names(
                    metadata.topics.iter().cloned().map(TopicName).collect(),
                )
                .with_subscribed_topic_regex(Some(metadata.regex.clone()))
                .with_assignment(assignment(image, &member.current.held().collect()))
                .with_target_assignment(assignment(image, &member.target))
                .with_member_type(i8::from(!member.is_classic()))
        });
        DescribedGroup::default()
            .with_group_state(self.state_name().into())
            .with_group_epoch(self.epoch)
            .with_assignment_epoch(self.target_epoch)
            .with_assignor_name(self.assignor(context.settings()).name().into())
            .with_members(members.collect())
    }
}

fn assignment(image: &MetadataImage, partitions: &Partitions) -> Assignment {
    let topics = partitions.by_topic().filter_map(|(topic_id, numbers)| {
        let topic = TopicPartitions::default()
            .with_topic_id(to_uuid(topic_id))
            .with_topic_name(TopicName(own(&image.topic(topic_id)?.name)));
        Some(topic.with_partitions(numbers))
    });
    Assignment::default().with_topic_partitions(topics.collect())
}
