//! DescribeCluster (60), versions 0-2: lists the cluster's brokers (KIP-700, KIP-919).
//!
//! Brokers and the controller ID are those of Metadata. From v2, a request can also ask for fenced
//! brokers (KIP-1073). A cluster member whose log directory is full or has stalled adds an empty
//! tagged field, number 10000, for `ringlog cluster status`.
//!
//! Not supported: endpoint type 2 (controllers), which only a controller endpoint serves. Types
//! other than 1 and 2 are rejected with UNSUPPORTED_ENDPOINT_TYPE.

use super::topology::{NO_BROKER, Topology};
use crate::client::IMPAIRED_TAG;
use crate::protocol::messages::describe_cluster_response::DescribeClusterBroker;
use crate::protocol::messages::{DescribeClusterRequest, DescribeClusterResponse};
use crate::protocol::{CheckedBody, OPERATIONS_NOT_ASKED, StrBytes};
use crate::server::authorization::Resource;
use crate::server::dispatch::{Call, CloseReason, ReplyFuture};
use crate::types::ErrorCode;

/// The request's endpoint type for brokers.
const BROKERS: i8 = 1;

/// The request's endpoint type for controllers.
const CONTROLLERS: i8 = 2;

pub(super) fn handle(call: &Call, body: CheckedBody) -> Result<ReplyFuture, CloseReason> {
    let request: DescribeClusterRequest = call.decode(body)?;
    let refused = match request.endpoint_type {
        BROKERS => None,
        CONTROLLERS => Some((
            ErrorCode::MismatchedEndpointType,
            "The request was sent to an endpoint of type BROKER, but we wanted an endpoint of \
             type CONTROLLER"
                .to_owned(),
        )),
        other => Some((
            ErrorCode::UnsupportedEndpointType,
            format!("Unsupported endpoint type {other}"),
        )),
    };
    if let Some((error, message)) = refused {
        call.count_error(error);
        let response = DescribeClusterResponse::default()
            .with_error_code(error.code())
            .with_error_message(Some(StrBytes::from_string(message)));
        return call.reply_now(&response);
    }
    let topology = Topology::new(call);
    let brokers = topology.registered();
    let brokers = brokers.filter(|broker| request.include_fenced_brokers || !broker.is_fenced);
    let brokers = brokers.map(|broker| {
        DescribeClusterBroker::default()
            .with_broker_id(broker.id)
            .with_host(broker.host.clone())
            .with_port(broker.port)
            .with_rack(broker.rack.clone())
            .with_is_fenced(broker.is_fenced)
    });
    let operations = match request.include_cluster_authorized_operations {
        true => call.authorized_operations(Resource::Cluster),
        false => OPERATIONS_NOT_ASKED,
    };
    let mut response = DescribeClusterResponse::default()
        .with_endpoint_type(BROKERS)
        .with_cluster_id(StrBytes::from_string(call.node.cluster_id.to_string()))
        .with_controller_id(topology.controller().unwrap_or(NO_BROKER))
        .with_brokers(brokers.collect())
        .with_cluster_authorized_operations(operations);
    if call.node.shard.has_impaired_directory() {
        response = response.with_unknown_tagged_field(IMPAIRED_TAG, bytes::Bytes::new());
    }
    call.reply_now(&response)
}
