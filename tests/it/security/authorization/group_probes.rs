//! One request for each case of the group APIs, on group `g` and topic `t`.

use kafka_protocol::messages::offset_delete_request::{
    OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use kafka_protocol::messages::*;

use crate::eventually;
use crate::groups::coordinator::{commit, committed, group};
use crate::topics::{Topic, text, topic_name};
use crate::wire::Wire;

/// Gives `g` an offset of `t`, and makes `active` a group whose member is assigned `t`.
pub(super) fn prepare(wire: &mut Wire, topic: &Topic) {
    committed(wire, "g");
    assert_eq!(commit(wire, "g", 1), 0);
    eventually("the member is assigned the new topic", || {
        let response = join_consumer_group(wire, "active");
        assert_eq!(response.error_code, 0);
        let topics = response.assignment?.topic_partitions;
        topics
            .iter()
            .any(|it| it.topic_id == topic.id)
            .then_some(())
    });
}

fn join_consumer_group(wire: &mut Wire, id: &str) -> ConsumerGroupHeartbeatResponse {
    let request = ConsumerGroupHeartbeatRequest::default()
        .with_group_id(group(id))
        .with_member_id(text("m"))
        .with_rebalance_timeout_ms(60_000)
        .with_subscribed_topic_names(Some(vec![topic_name("t")]))
        .with_topic_partitions(Some(Vec::new()));
    wire.call(1, &request)
}

pub(super) fn consumer_heartbeat(wire: &mut Wire, _: &Topic) -> i32 {
    join_consumer_group(wire, "active").error_code.into()
}

pub(super) fn describe_consumer_group(wire: &mut Wire, _: &Topic) -> i32 {
    let request = ConsumerGroupDescribeRequest::default().with_group_ids(vec![group("active")]);
    wire.call(1, &request).groups[0].error_code.into()
}

pub(super) fn commit_offset(wire: &mut Wire, _: &Topic) -> i32 {
    commit(wire, "g", 2).into()
}

pub(super) fn fetch_offset(wire: &mut Wire, _: &Topic) -> i32 {
    let topic = OffsetFetchRequestTopic::default().with_name(topic_name("t"));
    let request = OffsetFetchRequest::default()
        .with_group_id(group("g"))
        .with_topics(Some(vec![topic.with_partition_indexes(vec![0])]));
    wire.call(1, &request).topics[0].partitions[0]
        .error_code
        .into()
}

pub(super) fn fetch_lists_topic(wire: &mut Wire, _: &Topic) -> i32 {
    committed(wire, "g").is_some().into()
}

pub(super) fn delete_offset(wire: &mut Wire, _: &Topic) -> i32 {
    let topic = OffsetDeleteRequestTopic::default()
        .with_name(topic_name("t"))
        .with_partitions(vec![OffsetDeleteRequestPartition::default()]);
    let request = OffsetDeleteRequest::default().with_group_id(group("g"));
    let response = wire.call(0, &request.with_topics(vec![topic]));
    let of_partition = response
        .topics
        .first()
        .map(|topic| topic.partitions[0].error_code);
    of_partition.unwrap_or(response.error_code).into()
}

pub(super) fn join(wire: &mut Wire, _: &Topic) -> i32 {
    wire.call(9, &JoinGroupRequest::default().with_group_id(group("g")))
        .error_code
        .into()
}

pub(super) fn sync(wire: &mut Wire, _: &Topic) -> i32 {
    wire.call(4, &SyncGroupRequest::default().with_group_id(group("g")))
        .error_code
        .into()
}

pub(super) fn heartbeat(wire: &mut Wire, _: &Topic) -> i32 {
    wire.call(4, &HeartbeatRequest::default().with_group_id(group("g")))
        .error_code
        .into()
}

pub(super) fn leave(wire: &mut Wire, _: &Topic) -> i32 {
    wire.call(2, &LeaveGroupRequest::default().with_group_id(group("g")))
        .error_code
        .into()
}

pub(super) fn describe(wire: &mut Wire, _: &Topic) -> i32 {
    let request = DescribeGroupsRequest::default().with_groups(vec![group("g")]);
    wire.call(6, &request).groups[0].error_code.into()
}

pub(super) fn lists_group(wire: &mut Wire, _: &Topic) -> i32 {
    let groups = wire.call(5, &ListGroupsRequest::default()).groups;
    groups
        .iter()
        .any(|listed| listed.group_id == group("g"))
        .into()
}

pub(super) fn delete(wire: &mut Wire, _: &Topic) -> i32 {
    let request = DeleteGroupsRequest::default().with_groups_names(vec![group("g")]);
    wire.call(2, &request).results[0].error_code.into()
}
