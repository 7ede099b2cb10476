//! AlterConfigs (33), versions 0-2: replaces the whole dynamic configuration of topics, brokers and
//! groups.
//!
//! Keys that the request omits revert to their defaults; newer clients use IncrementalAlterConfigs
//! (KIP-339) instead. The response is sent once the change is durable and every shard has applied
//! it.
//!
//! If a request lists a resource twice, both entries are rejected. Kafka 4.1 sends no response in
//! that case.

use ringlog_controller::{AlterConfigs, AlterResource, ConfigChange};
use ringlog_protocol::messages::alter_configs_request::AlterConfigsResource;
use ringlog_protocol::messages::alter_configs_response::AlterConfigsResourceResponse;
use ringlog_protocol::messages::{AlterConfigsRequest, AlterConfigsResponse};
use ringlog_protocol::{CheckedBody, StrBytes};
use serde_json::{Value, json};

use super::cluster_access::Rejection;
use super::config_access::{self, BROKER_LOGGER, CLIENT_METRICS, audited_setting, resource_of};
use super::logger_configs;
use super::store_changes::StoreChange;
use crate::server::answer::ReplyFuture;
use crate::server::call::Call;
use crate::server::call::authorization::{AclOperation, Resource};
use crate::server::close_reason::CloseReason;
use crate::server::security::loader::follow_store_settings;

pub(super) fn handle(call: Call, body: CheckedBody) -> Result<ReplyFuture, CloseReason> {
    let request: AlterConfigsRequest = call.decode(body)?;
    Ok(Box::pin(async move {
        let asked = AlterConfigs {
            resources: request.resources.iter().map(resource).collect(),
            validate_only: request.validate_only,
        };
        let responses = call.alter_configs(asked).await?.into_iter();
        let responses = responses.map(|result| {
            AlterConfigsResourceResponse::default()
                .with_error_code(result.error_code)
                .with_error_message(result.message.map(StrBytes::from_string))
                .with_resource_type(result.resource_type)
                .with_resource_name(StrBytes::from_string(result.name))
        });
        call.finish(&AlterConfigsResponse::default().with_responses(responses.collect()))
    }))
}

fn resource(resource: &AlterConfigsResource) -> AlterResource {
    let values = resource.configs.iter().map(|config| {
        let value = config.value.as_ref().map(|value| value.to_string());
        (config.name.to_string(), value)
    });
    AlterResource {
        resource_type: resource.resource_type,
        name: resource.resource_name.to_string(),
        change: ConfigChange::Replace(values.collect()),
    }
}

/// The outcome for one resource, in either API.
pub(super) struct Altered {
    pub(super) resource_type: i8,
    pub(super) name: String,
    pub(super) error_code: i16,
    pub(super) message: Option<String>,
}

impl Call {
    /// Sends the authorized resources to the controller and returns a result for every resource, in
    /// request order. If the controller fails as a whole, each resource gets that error.
    pub(super) async fn alter_configs(
        &self,
        mut asked: AlterConfigs,
    ) -> Result<Vec<Altered>, CloseReason> {
        let audited = (!asked.validate_only).then(|| asked.resources.clone());
        let (mut results, mut change) = (Vec::new(), StoreChange::None);
        let is_logger = |it: &&AlterResource| it.resource_type == BROKER_LOGGER;
        let logger_count = asked.resources.iter().filter(is_logger).count();
        for resource in std::mem::take(&mut asked.resources) {
            let (resource_type, name) = (resource.resource_type, resource.name.clone());
            let checked = self.check_alteration(&resource).await;
            let accepted = checked.and_then(|own| match (resource_type, logger_count) {
                (BROKER_LOGGER, 1) => {
                    logger_configs::alter(self.node.config.node_id, &resource, asked.validate_only)
                }
                (BROKER_LOGGER, _) => Err(Rejection::invalid(
                    "A request may list only one logger resource.",
                )),
                _ => {
                    change = change.max(own);
                    asked.resources.push(resource);
                    Ok(())
                }
            });
            let (error_code, message) = match accepted {
                Ok(()) => (0, None),
                Err(Rejection { code, message }) => (code, message.map(|it| it.to_string())),
            };
            results.push(Altered {
                resource_type,
                name,
                error_code,
                message,
            });
        }
        let altered = if asked.resources.is_empty() {
            Some(Ok(Vec::new()))
        } else {
            self.store_configs(asked, change).await
        };
        if let Some(stores) = &self.node.stores
            && change != StoreChange::None
            && audited.is_some()
        {
            follow_store_settings(&self.node.reactor, &self.node.shard, stores).await;
        }
        self.cordon_recorded().await;
        let allowed = (results.iter_mut())
            .filter(|it| it.error_code == 0 && it.resource_type != BROKER_LOGGER);
        match altered.ok_or(CloseReason::Stopping)? {
            Ok(altered) => allowed.zip(altered).for_each(|(result, altered)| {
                (result.error_code, result.message) = (altered.error.code(), altered.message);
            }),
            Err(error) => allowed.for_each(|result| result.error_code = error.code()),
        }
        for result in &results {
            self.counted(result.error_code);
        }
        self.audit_alterations(&audited.unwrap_or_default(), &results);
        Ok(results)
    }

    fn audit_alterations(&self, resources: &[AlterResource], results: &[Altered]) {
        for (asked, result) in resources.iter().zip(results) {
            let (resource, code) = (
                resource_of(asked.resource_type, &asked.name),
                result.error_code,
            );
            self.audit_change(resource, code, || {
                let mut details = json!({ "configs": audited_settings(&asked.change, code) });
                if asked.resource_type == CLIENT_METRICS {
                    details["subscription"] = asked.name.as_str().into();
                } else if resource == Resource::Cluster {
                    details["broker"] = asked.name.as_str().into();
                }
                details
            });
        }
    }

    /// Checks what the controller cannot.
    async fn check_alteration(&self, resource: &AlterResource) -> Result<StoreChange, Rejection> {
        let (resource_type, name) = (resource.resource_type, &resource.name);
        config_access::authorize(self, AclOperation::AlterConfigs, resource_type, name)
            .and_then(|()| config_access::authorize_dead_letters(self, resource))
            .map_err(|(error, message)| Rejection::new(error.code(), message))?;
        self.validate_cordon(resource)?;
        let validated = self.validate_stores(resource).await;
        validated.map_err(Rejection::invalid)
    }
}

fn audited_settings(change: &ConfigChange, error_code: i16) -> Vec<Value> {
    const OPERATIONS: [&str; 4] = ["set", "delete", "append", "subtract"];
    match change {
        ConfigChange::Replace(values) => (values.iter())
            .map(|(key, value)| audited_setting(key, value.as_deref(), error_code))
            .collect(),
        ConfigChange::Each(operations) => {
            let settings = operations.iter().map(|it| {
                let name = usize::try_from(it.operation)
                    .ok()
                    .and_then(|at| OPERATIONS.get(at));
                // A deletion succeeds for any key, and its value is ignored.
                let value = it.value.as_deref().filter(|_| name != Some(&"delete"));
                let mut setting = audited_setting(&it.name, value, error_code);
                setting["action"] = name.copied().into();
                setting
            });
            settings.collect()
        }
    }
}
