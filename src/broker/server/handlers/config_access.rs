//! Authorization of configuration resources, shared by the APIs that describe and alter them.

use ringlog_config::{DeadLetterTopic, StoreKey};
use ringlog_controller::{AlterResource, ConfigChange};
use ringlog_protocol::types::KafkaErrorCode;
use ringlog_state::metadata::ConfigResourceType;
use serde_json::{Value, json};

use crate::server::call::Call;
use crate::server::call::authorization::{AclOperation, Resource};

pub(super) const BROKER_LOGGER: i8 = 8;
pub(super) const CLIENT_METRICS: i8 = ConfigResourceType::ClientMetrics as i8;

// Operations of IncrementalAlterConfigs.
pub(super) const SET: i8 = 0;
pub(super) const DELETE: i8 = 1;
pub(super) const APPEND: i8 = 2;

/// Why a configuration resource is denied: Kafka's error and its message.
pub(super) type Denial = (KafkaErrorCode, &'static str);

/// Topics and groups have their own permissions; every other type belongs to the cluster.
pub(super) fn resource_of(resource_type: i8, name: &str) -> Resource<'_> {
    match ConfigResourceType::from_code(resource_type) {
        Some(ConfigResourceType::Topic) => Resource::Topic(name),
        Some(ConfigResourceType::Group) => Resource::Group(name),
        _ => Resource::Cluster,
    }
}

/// Describes a setting for the audit log. Only store keys can be secret and change at run time.
/// Hiding the values of every failed change also hides secrets under a misspelled key.
pub(super) fn audited_setting(key: &str, value: Option<&str>, error_code: i16) -> Value {
    let is_secret = StoreKey::parse(key).is_some_and(|it| it.key.is_sensitive());
    let is_shown = error_code == 0 && !is_secret;
    let value = value.map(|value| if is_shown { value } else { "[hidden]" });
    json!({ "key": key, "value": value })
}

pub(super) fn authorize(
    call: &Call,
    operation: AclOperation,
    resource_type: i8,
    name: &str,
) -> Result<(), Denial> {
    let resource = resource_of(resource_type, name);
    let (error, message) = match resource {
        Resource::Topic(_) => (
            KafkaErrorCode::TOPIC_AUTHORIZATION_FAILED,
            "Topic authorization failed.",
        ),
        Resource::Group(_) => (
            KafkaErrorCode::GROUP_AUTHORIZATION_FAILED,
            "Group authorization failed.",
        ),
        _ => (
            KafkaErrorCode::CLUSTER_AUTHORIZATION_FAILED,
            "Cluster authorization failed.",
        ),
    };
    if call.is_authorized(operation, resource) {
        Ok(())
    } else {
        Err((error, message))
    }
}

/// Requires WRITE on a topic that is named as a dead-letter topic, because the broker will write to
/// it on the group's behalf.
pub(super) fn authorize_dead_letters(call: &Call, resource: &AlterResource) -> Result<(), Denial> {
    const DELETE: i8 = 1;
    let is_denied = |key: &str, value: Option<&str>| {
        let topic = value.unwrap_or_default().trim();
        resource.resource_type == ConfigResourceType::Group as i8
            && key == DeadLetterTopic::KEY
            && !topic.is_empty()
            && !call.is_authorized(AclOperation::Write, Resource::Topic(topic))
    };
    let has_denial = match &resource.change {
        ConfigChange::Replace(all) => all
            .iter()
            .any(|(key, value)| is_denied(key, value.as_deref())),
        ConfigChange::Each(all) => all
            .iter()
            .any(|it| it.operation != DELETE && is_denied(&it.name, it.value.as_deref())),
    };
    if has_denial {
        let message = "Naming a dead-letter topic requires WRITE on that topic.";
        return Err((KafkaErrorCode::TOPIC_AUTHORIZATION_FAILED, message));
    }
    Ok(())
}
