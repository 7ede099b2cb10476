//! A JoinGroup or SyncGroup request that waits for other members does not outlive its client.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::{
    DescribeGroupsRequest, FindCoordinatorRequest, GroupId, HeartbeatRequest, JoinGroupRequest,
    SyncGroupRequest,
};
use kafka_protocol::protocol::{Request, StrBytes};

use crate::broker::TestBroker;
use crate::wire::Wire;

/// The most round trips that a test waits for a change of state.
const ATTEMPTS_MAX: usize = 100_000;

/// Creates `__consumer_offsets`, and waits until the group's coordinator has loaded.
pub(crate) fn wait_for_coordinator(wire: &mut Wire, group: &str) {
    let group = StrBytes::from_string(group.to_owned());
    wire.call(
        0,
        &FindCoordinatorRequest::default().with_key(group.clone()),
    );
    let describe = DescribeGroupsRequest::default().with_groups(vec![GroupId(group)]);
    assert!((0..ATTEMPTS_MAX).any(|_| wire.call(0, &describe).groups[0].error_code == 0));
}

fn assert_dropped_on_disconnect<R: Request>(broker: &TestBroker, request: &R) {
    let mut wire = broker.connect();
    let sent = wire.send(0, request);
    wire.end_of_requests();
    assert!(wire.try_receive(sent).is_none());
}

#[test]
fn waiting_requests_are_dropped_and_their_member_stays() {
    let broker = TestBroker::start(&["group.initial.rebalance.delay.ms=0"]);
    let mut leader = broker.connect();
    wait_for_coordinator(&mut leader, "g");
    let group = GroupId("g".into());
    let join = JoinGroupRequest::default()
        .with_group_id(group.clone())
        .with_session_timeout_ms(1_800_000)
        .with_protocol_type("other".into())
        .with_protocols(vec![
            JoinGroupRequestProtocol::default().with_name("x".into()),
        ]);
    let leader_id = leader.call(0, &join).member_id;

    assert_dropped_on_disconnect(&broker, &join);
    let heartbeat = HeartbeatRequest::default()
        .with_group_id(group.clone())
        .with_generation_id(1)
        .with_member_id(leader_id.clone());
    let rebalancing = ResponseError::RebalanceInProgress.code();
    assert!((0..ATTEMPTS_MAX).any(|_| leader.call(0, &heartbeat).error_code == rebalancing));
    let joined = leader.call(0, &join.with_member_id(leader_id.clone()));
    let mut members = joined.members.into_iter().map(|member| member.member_id);
    let follower_id = members.find(|id| *id != leader_id).expect("two members");

    let sync = SyncGroupRequest::default()
        .with_group_id(group)
        .with_generation_id(2);
    assert_dropped_on_disconnect(&broker, &sync.clone().with_member_id(follower_id.clone()));
    for id in [leader_id, follower_id] {
        assert_eq!(
            leader.call(0, &sync.clone().with_member_id(id)).error_code,
            0
        );
    }
}
