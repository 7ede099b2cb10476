//! One request for each case of cluster administration. None of them changes a single node.

use kafka_protocol::messages::*;

use crate::cluster::admin::{describe_quorum, elect, reassign};
use crate::topics::Topic;
use crate::wire::Wire;

pub(super) fn elect_leaders(wire: &mut Wire, _: &Topic) -> i32 {
    elect(wire, 2, "t", 0).into()
}

pub(super) fn alter_reassignments(wire: &mut Wire, _: &Topic) -> i32 {
    reassign(wire, "t", 0, Some(&[1])).into()
}

pub(super) fn drain(wire: &mut Wire, _: &Topic) -> i32 {
    let change = r#"{"node_id":7,"withdrawal":"Drain","is_cancelled":false}"#;
    let request = AlterPartitionReassignmentsRequest::default()
        .with_unknown_tagged_field(10100, change.into());
    wire.call(0, &request).error_code.into()
}

pub(super) fn list_reassignments(wire: &mut Wire, _: &Topic) -> i32 {
    let request = ListPartitionReassignmentsRequest::default();
    wire.call(0, &request).error_code.into()
}

pub(super) fn update_features(wire: &mut Wire, _: &Topic) -> i32 {
    wire.call(2, &UpdateFeaturesRequest::default())
        .error_code
        .into()
}

pub(super) fn quorum(wire: &mut Wire, _: &Topic) -> i32 {
    describe_quorum(wire, 2).error_code.into()
}

pub(super) fn unregister(wire: &mut Wire, _: &Topic) -> i32 {
    let request = UnregisterBrokerRequest::default().with_broker_id(BrokerId(7));
    wire.call(0, &request).error_code.into()
}

pub(super) fn unregister_controller(wire: &mut Wire, _: &Topic) -> i32 {
    let request =
        kafka_protocol::messages::UnregisterControllerRequest::default().with_controller_id(7);
    wire.call(0, &request).error_code.into()
}

pub(super) fn add_voter(wire: &mut Wire, _: &Topic) -> i32 {
    let request = kafka_protocol::messages::AddRaftVoterRequest::default();
    wire.call(1, &request).error_code.into()
}

pub(super) fn remove_voter(wire: &mut Wire, _: &Topic) -> i32 {
    let request = RemoveRaftVoterRequest::default();
    wire.call(0, &request).error_code.into()
}
