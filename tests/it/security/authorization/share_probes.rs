//! One request for each case of the share group APIs, on topic `t`. Group `queue` is empty and has
//! a start offset, and group `workers` has a member.

use kafka_protocol::messages::*;
use kafka_protocol::protocol::Message;

use crate::cluster_harness::wait_for;
use crate::config::apis::{SET, alter};
use crate::groups::coordinator::group;
use crate::share::state::State;
use crate::topics::{Topic, text, topic_name};
use crate::wire::Wire;
use kafka_protocol::messages::{
    ReadShareGroupStateSummaryRequest, ShareAcknowledgeRequest, ShareFetchRequest,
    WriteShareGroupStateRequest, describe_share_group_offsets_request,
    describe_share_group_offsets_response, read_share_group_state_summary_request,
    share_acknowledge_request, share_fetch_request, write_share_group_state_request,
};

const EMPTY: &str = "queue";
const BUSY: &str = "workers";

fn heartbeat_in(wire: &mut Wire, id: &str, epoch: i32) -> ShareGroupHeartbeatResponse {
    let request = ShareGroupHeartbeatRequest::default()
        .with_group_id(group(id))
        .with_member_id(text("m"))
        .with_member_epoch(epoch)
        .with_subscribed_topic_names(Some(vec![topic_name("t")]));
    wire.call(1, &request)
}

pub(crate) fn prepare(wire: &mut Wire, topic: &Topic) {
    for id in [EMPTY, BUSY] {
        let mut epoch = 0;
        wait_for("an assignment", || {
            let response = heartbeat_in(wire, id, epoch);
            epoch = epoch.max(response.member_epoch);
            let topics = response.assignment?.topic_partitions;
            topics.iter().find(|it| it.topic_id == topic.id).map(drop)
        });
    }
    assert_eq!(heartbeat_in(wire, EMPTY, -1).error_code, 0);
    assert_eq!(alter_to(wire, 0), 0);
}

/// What a denied request must not change.
pub(super) fn state(wire: &mut Wire) -> String {
    let described = offsets(wire, true);
    assert_eq!(described.error_code, 0);
    format!("{} {described:?}", super::probes::state(wire))
}

/// Returns the error of the whole request, or else of its only part.
fn first_error(of_request: i16, of_part: impl FnOnce() -> i16) -> i32 {
    match of_request {
        0 => of_part().into(),
        code => code.into(),
    }
}

pub(super) fn heartbeat(wire: &mut Wire, _: &Topic) -> i32 {
    heartbeat_in(wire, BUSY, 0).error_code.into()
}

pub(super) fn describe(wire: &mut Wire, _: &Topic) -> i32 {
    let request = ShareGroupDescribeRequest::default().with_group_ids(vec![group(BUSY)]);
    let described = wire.call(1, &request).groups.remove(0);
    assert_eq!(described.members.is_empty(), described.error_code != 0);
    described.error_code.into()
}

pub(super) fn fetch(wire: &mut Wire, topic: &Topic) -> i32 {
    use share_fetch_request::{FetchPartition, FetchTopic};
    let topic = FetchTopic::default().with_topic_id(topic.id);
    let request = ShareFetchRequest::default()
        .with_group_id(Some(group(BUSY)))
        .with_member_id(Some(text("m")))
        .with_max_records(1)
        .with_topics(vec![topic.with_partitions(vec![FetchPartition::default()])]);
    let response = wire.call(2, &request);
    first_error(response.error_code, || {
        response.responses[0].partitions[0].error_code
    })
}

pub(super) fn acknowledge(wire: &mut Wire, topic: &Topic) -> i32 {
    use share_acknowledge_request::{AcknowledgePartition, AcknowledgeTopic, AcknowledgementBatch};
    // Opens the session, unless the group is denied.
    fetch(wire, topic);
    let batch = AcknowledgementBatch::default().with_acknowledge_types(vec![1]);
    let partition = AcknowledgePartition::default().with_acknowledgement_batches(vec![batch]);
    let topic = AcknowledgeTopic::default().with_topic_id(topic.id);
    let request = ShareAcknowledgeRequest::default()
        .with_group_id(Some(group(BUSY)))
        .with_member_id(Some(text("m")))
        .with_share_session_epoch(1)
        .with_topics(vec![topic.with_partitions(vec![partition])]);
    let response = wire.call(2, &request);
    first_error(response.error_code, || {
        response.responses[0].partitions[0].error_code
    })
}

pub(super) fn find_coordinator(wire: &mut Wire, topic: &Topic) -> i32 {
    let found = State(topic, 0).find(wire);
    found.map_or_else(|error| error.code().into(), |_| 0)
}

/// Defines a probe that sends a share-state request about partition 0.
macro_rules! state_probe {
    ($name:ident, $request:ident, $module:ident :: $topic:ident) => {
        pub(super) fn $name(wire: &mut Wire, topic: &Topic) -> i32 {
            let topic = $module::$topic::default()
                .with_topic_id(topic.id)
                .with_partitions(vec![$module::PartitionData::default()]);
            let request = $request::default().with_group_id(text(EMPTY));
            let response = wire.call($request::VERSIONS.max, &request.with_topics(vec![topic]));
            response.results[0].partitions[0].error_code.into()
        }
    };
}

state_probe!(
    initialize_state,
    InitializeShareGroupStateRequest,
    initialize_share_group_state_request::InitializeStateData
);
state_probe!(
    read_state,
    ReadShareGroupStateRequest,
    read_share_group_state_request::ReadStateData
);
state_probe!(
    write_state,
    WriteShareGroupStateRequest,
    write_share_group_state_request::WriteStateData
);
state_probe!(
    delete_state,
    DeleteShareGroupStateRequest,
    delete_share_group_state_request::DeleteStateData
);
state_probe!(
    read_summary,
    ReadShareGroupStateSummaryRequest,
    read_share_group_state_summary_request::ReadStateSummaryData
);

type Offsets = describe_share_group_offsets_response::DescribeShareGroupOffsetsResponseGroup;

/// Describes the start offset of `t`, or of all topics.
fn offsets(wire: &mut Wire, names_topic: bool) -> Offsets {
    use describe_share_group_offsets_request::*;
    let topic = DescribeShareGroupOffsetsRequestTopic::default()
        .with_topic_name(topic_name("t"))
        .with_partitions(vec![0]);
    let asked = DescribeShareGroupOffsetsRequestGroup::default()
        .with_group_id(group(EMPTY))
        .with_topics(names_topic.then_some(vec![topic]));
    let request = DescribeShareGroupOffsetsRequest::default().with_groups(vec![asked]);
    wire.call(1, &request).groups.remove(0)
}

pub(super) fn describe_offsets(wire: &mut Wire, _: &Topic) -> i32 {
    let described = offsets(wire, true);
    first_error(described.error_code, || {
        described.topics[0].partitions[0].error_code
    })
}

pub(super) fn offsets_list_topic(wire: &mut Wire, topic: &Topic) -> i32 {
    let topics = offsets(wire, false).topics;
    topics.iter().any(|it| it.topic_id == topic.id).into()
}

fn alter_to(wire: &mut Wire, offset: i64) -> i32 {
    use alter_share_group_offsets_request::*;
    let partition = AlterShareGroupOffsetsRequestPartition::default().with_start_offset(offset);
    let topic = AlterShareGroupOffsetsRequestTopic::default().with_topic_name(topic_name("t"));
    let request = AlterShareGroupOffsetsRequest::default()
        .with_group_id(group(EMPTY))
        .with_topics(vec![topic.with_partitions(vec![partition])]);
    let response = wire.call(0, &request);
    first_error(response.error_code, || {
        response.responses[0].partitions[0].error_code
    })
}

pub(crate) fn alter_offset(wire: &mut Wire, _: &Topic) -> i32 {
    alter_to(wire, 3)
}

pub(crate) fn delete_offsets(wire: &mut Wire, _: &Topic) -> i32 {
    let topic = delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic::default();
    let request = DeleteShareGroupOffsetsRequest::default()
        .with_group_id(group(EMPTY))
        .with_topics(vec![topic.with_topic_name(topic_name("t"))]);
    let response = wire.call(0, &request);
    first_error(response.error_code, || response.responses[0].error_code)
}

pub(super) fn name_dead_letter_topic(wire: &mut Wire, _: &Topic) -> i32 {
    let change = ("errors.deadletterqueue.topic.name", SET, Some(" new "));
    alter(wire, (32, EMPTY), change).0.into()
}
