//! DescribeCluster (60), versions 0-2: lists the cluster's brokers (KIP-700, KIP-919).
//!
//! Brokers and the controller ID are those of Metadata. From v2, a request can also ask for fenced
//! brokers (KIP-1073). A cluster member whose log directory is full or has stalled adds an empty
//! tagged field, number 10000, for `ringlog cluster status`. A broker on a copy hold adds 10001.
//! The entry of a degraded broker has an empty field 10000.
//!
//! The controller listener serves endpoint type 2 instead, which as in Kafka needs ALTER on the
//! cluster. It lists the voters and the node itself, with the quorum's leader as the controller.

use ringlog_client::client::{COPY_HOLD_TAG, DEGRADED_TAG, IMPAIRED_TAG};
use ringlog_protocol::messages::describe_cluster_response::DescribeClusterBroker;
use ringlog_protocol::messages::{BrokerId, DescribeClusterRequest, DescribeClusterResponse};
use ringlog_protocol::types::KafkaErrorCode;
use ringlog_protocol::{CheckedBody, OPERATIONS_NOT_ASKED, StrBytes};

use super::cluster_access::Rejection;
use super::topology::{NO_BROKER, Topology};
use crate::server::answer::ReplyFuture;
use crate::server::call::Call;
use crate::server::call::authorization::{AclOperation, Resource};
use crate::server::close_reason::CloseReason;

/// The request's endpoint type for brokers.
const BROKERS: i8 = 1;

/// The request's endpoint type for controllers.
const CONTROLLERS: i8 = 2;

pub(super) fn handle(call: &Call, body: CheckedBody) -> Result<ReplyFuture, CloseReason> {
    let request: DescribeClusterRequest = call.decode(body)?;
    if let Err(rejection) = check(call, request.endpoint_type) {
        let response = DescribeClusterResponse::default()
            .with_error_code(call.counted(rejection.code))
            .with_error_message(rejection.message);
        return call.reply_now(&response);
    }
    let nodes = match request.endpoint_type {
        CONTROLLERS => controllers(call),
        _ => brokers(call, request.include_fenced_brokers),
    };
    let operations = if request.include_cluster_authorized_operations {
        call.authorized_operations(Resource::Cluster)
    } else {
        OPERATIONS_NOT_ASKED
    };
    let mut response = nodes
        .with_endpoint_type(request.endpoint_type)
        .with_cluster_id(StrBytes::from_string(call.node.cluster_id.to_string()))
        .with_cluster_authorized_operations(operations);
    if call.node.shard.has_impaired_directory() {
        response = response.with_unknown_tagged_field(IMPAIRED_TAG, bytes::Bytes::new());
    }
    if call.node.shard.has_copy_hold() {
        response = response.with_unknown_tagged_field(COPY_HOLD_TAG, bytes::Bytes::new());
    }
    call.reply_now(&response)
}

/// Checks that the client may describe this type of endpoint on its listener.
fn check(call: &Call, endpoint_type: i8) -> Result<(), Rejection> {
    let is_on_controller = call.session.is_on_controller;
    if is_on_controller {
        call.authorize_on_cluster(AclOperation::Alter)?;
    }
    let (own, wanted) = match (endpoint_type, is_on_controller) {
        (BROKERS, false) | (CONTROLLERS, true) => return Ok(()),
        (BROKERS, true) => ("CONTROLLER", "BROKER"),
        (CONTROLLERS, false) => ("BROKER", "CONTROLLER"),
        (other, _) => {
            let message = format!("Unsupported endpoint type {other}");
            return Err(Rejection::new(
                KafkaErrorCode::UNSUPPORTED_ENDPOINT_TYPE.code(),
                message,
            ));
        }
    };
    let error = match call.header.api_version {
        0 => KafkaErrorCode::INVALID_REQUEST,
        _ => KafkaErrorCode::MISMATCHED_ENDPOINT_TYPE,
    };
    let message = format!(
        "The request was sent to an endpoint of type {own}, but we wanted an endpoint of type \
         {wanted}"
    );
    Err(Rejection::new(error.code(), message))
}

fn brokers(call: &Call, with_fenced: bool) -> DescribeClusterResponse {
    let topology = Topology::new(call);
    let brokers = topology.registered();
    let brokers = brokers.filter(|broker| with_fenced || !broker.is_fenced);
    let image = call.node.shard.image();
    let brokers = brokers.map(|broker| {
        let degradation = image.degradation(broker.id.0);
        let tags = degradation.map(|_| (DEGRADED_TAG, bytes::Bytes::new()));
        DescribeClusterBroker::default()
            .with_unknown_tagged_fields(tags.into_iter().collect())
            .with_broker_id(broker.id)
            .with_host(broker.host.clone())
            .with_port(broker.port)
            .with_rack(broker.rack.clone())
            .with_is_fenced(broker.is_fenced)
    });
    DescribeClusterResponse::default()
        .with_controller_id(topology.controller().unwrap_or(NO_BROKER))
        .with_brokers(brokers.collect())
}

fn controllers(call: &Call) -> DescribeClusterResponse {
    let shard = &call.node.shard;
    let controllers = shard.controllers();
    let leader = shard
        .quorum_leader()
        .filter(|id| controllers.contains_key(id));
    let nodes = controllers.into_iter().map(|(id, (host, port))| {
        DescribeClusterBroker::default()
            .with_broker_id(BrokerId(id))
            .with_host(StrBytes::from_string(host))
            .with_port(port.into())
    });
    DescribeClusterResponse::default()
        .with_controller_id(leader.map_or(NO_BROKER, BrokerId))
        .with_brokers(nodes.collect())
}
