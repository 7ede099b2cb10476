//! IncrementalAlterConfigs (44), versions 0-1: changes individual settings of topics, brokers and
//! groups (KIP-339, KIP-848).
//!
//! The operations are set, delete, append and subtract. The controller validates them and returns
//! Kafka's error codes and messages. The response is sent once the change is durable and every
//! shard has applied it. Kafka's dynamic broker keys that have no effect in Ringlog are stored.
//! The key store and trust store of a listener can be changed through its own broker; other TLS and
//! SASL keys get INVALID_REQUEST. Unknown broker keys get INVALID_CONFIG, although Kafka stores
//! them for its plugins.
//!
//! A group has Kafka's `consumer.*` and `share.*` keys, within the broker's bounds. Its settings
//! exist independently of the group, and at most 10,000 groups can have any; more get
//! POLICY_VIOLATION.
//!
//! A node changes the levels of its own loggers, until it restarts (KIP-412).
//!
//! At most 100 subscriptions to client metrics can exist (KIP-714).

use ringlog_controller::{AlterConfigs, AlterResource, ConfigChange, ConfigOperation};
use ringlog_protocol::messages::incremental_alter_configs_request::AlterConfigsResource;
use ringlog_protocol::messages::incremental_alter_configs_response as response;
use ringlog_protocol::messages::{IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse};
use ringlog_protocol::{CheckedBody, StrBytes};

use crate::server::answer::ReplyFuture;
use crate::server::call::Call;
use crate::server::close_reason::CloseReason;

pub(super) fn handle(call: Call, body: CheckedBody) -> Result<ReplyFuture, CloseReason> {
    let request: IncrementalAlterConfigsRequest = call.decode(body)?;
    Ok(Box::pin(async move {
        let asked = AlterConfigs {
            resources: request.resources.iter().map(resource).collect(),
            validate_only: request.validate_only,
        };
        let responses = call.alter_configs(asked).await?.into_iter();
        let responses = responses.map(|result| {
            response::AlterConfigsResourceResponse::default()
                .with_error_code(result.error_code)
                .with_error_message(result.message.map(StrBytes::from_string))
                .with_resource_type(result.resource_type)
                .with_resource_name(StrBytes::from_string(result.name))
        });
        let responses = responses.collect();
        call.finish(&IncrementalAlterConfigsResponse::default().with_responses(responses))
    }))
}

fn resource(resource: &AlterConfigsResource) -> AlterResource {
    let operations = resource.configs.iter().map(|config| ConfigOperation {
        name: config.name.to_string(),
        operation: config.config_operation,
        value: config.value.as_ref().map(|value| value.to_string()),
    });
    AlterResource {
        resource_type: resource.resource_type,
        name: resource.resource_name.to_string(),
        change: ConfigChange::Each(operations.collect()),
    }
}
