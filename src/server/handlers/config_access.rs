//! Authorization of configuration resources, shared by the APIs that describe and alter them.

use kafka_protocol::ResponseError;

use crate::metadata::{ConfigResourceType, GROUP_RESOURCE_TYPE};
use crate::server::authorization::{Operation, Resource};
use crate::server::dispatch::Call;

const TOPIC: i8 = ConfigResourceType::Topic as i8;

/// Why a configuration resource is denied: Kafka's error and its message.
pub(super) type Denial = (ResponseError, &'static str);

/// Topics and groups have their own permissions; every other type belongs to the cluster.
pub(super) fn authorize(
    call: &Call,
    operation: Operation,
    resource_type: i8,
    name: &str,
) -> Result<(), Denial> {
    let (resource, error, message) = match resource_type {
        TOPIC => (
            Resource::Topic(name),
            ResponseError::TopicAuthorizationFailed,
            "Topic authorization failed.",
        ),
        GROUP_RESOURCE_TYPE => (
            Resource::Group(name),
            ResponseError::GroupAuthorizationFailed,
            "Group authorization failed.",
        ),
        _ => (
            Resource::Cluster,
            ResponseError::ClusterAuthorizationFailed,
            "Cluster authorization failed.",
        ),
    };
    match call.is_authorized(operation, resource) {
        true => Ok(()),
        false => Err((error, message)),
    }
}
