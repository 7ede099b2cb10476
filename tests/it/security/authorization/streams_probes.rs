//! One request for each case of the streams group APIs, for group `app`.

use super::probes::delete_if_present;
use crate::groups::coordinator::group;
use crate::groups::streams::{described, details, join};
use crate::topics::Topic;
use crate::wire::Wire;
use kafka_protocol::messages::StreamsGroupTopologyDescriptionUpdateRequest;

pub(super) fn prepare(wire: &mut Wire) {
    assert_eq!(wire.call(1, &join("m", 0)).error_code, 0);
    delete_if_present(wire, "new");
}

pub(super) fn heartbeat(wire: &mut Wire, _: &Topic) -> i32 {
    wire.call(1, &join("m", 0)).error_code.into()
}

pub(super) fn is_creation_denied(wire: &mut Wire, _: &Topic) -> i32 {
    details(&wire.call(1, &join("m", 0)))
        .contains("Unauthorized to CREATE on topics new.")
        .into()
}

pub(super) fn describe(wire: &mut Wire, _: &Topic) -> i32 {
    let group = described(wire);
    assert_eq!(group.topology.is_none(), group.error_code != 0);
    group.error_code.into()
}

pub(super) fn update(wire: &mut Wire, _: &Topic) -> i32 {
    let request = StreamsGroupTopologyDescriptionUpdateRequest::default();
    wire.call(0, &request.with_group_id(group("app")))
        .error_code
        .into()
}
