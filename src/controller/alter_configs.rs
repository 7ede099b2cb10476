//! Changes the settings of topics and brokers (Kafka's `ConfigAdminManager` and
//! `ConfigurationControlManager`).
//!
//! # Non-obvious
//! - Kafka checks brokers' settings on the broker and topics' on its controller, and their
//!   responses differ: an invalid value is INVALID_REQUEST for a broker and INVALID_CONFIG for a
//!   topic.
//! - A resource is changed entirely or not at all. Its failure does not affect the request's other
//!   resources.
//! - Any key can be deleted, even one that no release knows.

use std::collections::{BTreeMap, BTreeSet};

use ringlog_config::{
    BrokerLevel, InvalidBrokerConfig, Key, Kind, Overrides, StoreKey, alterable_broker_key, table,
};
use ringlog_protocol::types::{KafkaErrorCode, NodeId};
use ringlog_state::metadata::{
    ConfigRecord, ConfigResource, ConfigResourceType, MetadataRecord, validate_topic_name,
};

use super::group_configs::CONFIGURED_GROUPS_MAX;
use super::internal_topics::add_cleanup_settings;
use super::machine::Controller;
use super::request::{
    AlterConfigs, AlterResource, AlterResult, ConfigChange, ConfigOperation, ControllerResponse,
    Decision,
};
use super::tiering::keep_restore_source;

/// Why one resource is not changed.
pub(super) struct ApiError(pub(super) KafkaErrorCode, pub(super) String);

impl Controller {
    /// Only the broker `validated` may get new values for the store keys of its listeners.
    pub(super) fn alter_configs(
        &self,
        request: AlterConfigs,
        validated: Option<NodeId>,
    ) -> Decision {
        let mut room = CONFIGURED_GROUPS_MAX.saturating_sub(self.image.configured_groups().len());
        let mut subscription_count = self.image.client_metrics().len();
        let repeated = repeated_resources(&request.resources);
        let mut records = Vec::new();
        let mut results = Vec::new();
        for resource in request.resources {
            let is_repeated = repeated.contains(&(resource.resource_type, resource.name.clone()));
            let altered = match ConfigResourceType::from_code(resource.resource_type) {
                _ if is_repeated => Err(invalid(
                    "Each resource must appear at most once.".to_owned(),
                )),
                Some(ConfigResourceType::Group) => check_names(&resource.change)
                    .and_then(|()| self.alter_group(&resource, &mut room)),
                Some(ConfigResourceType::ClientMetrics) => check_names(&resource.change)
                    .and_then(|()| self.alter_client_metrics(&resource, &mut subscription_count)),
                _ => self.alter_resource(&resource, validated),
            };
            let rejected = altered.map(|altered| records.extend(altered)).err();
            let (error, message) = match rejected {
                None => (KafkaErrorCode::NONE, None),
                Some(ApiError(error, message)) => (error, Some(message)),
            };
            results.push(AlterResult {
                resource_type: resource.resource_type,
                name: resource.name,
                error,
                message,
            });
        }
        if records.len() > super::RECORDS_PER_REQUEST_MAX {
            records.clear();
            for result in &mut results {
                result.error = KafkaErrorCode::POLICY_VIOLATION;
                result.message =
                    Some("Unable to perform excessively large batch operation.".into());
            }
        }
        if request.validate_only {
            records.clear();
        }
        Decision {
            records,
            reply: ControllerResponse::AlterConfigs(results),
        }
    }

    pub(super) fn alter_resource(
        &self,
        resource: &AlterResource,
        validated: Option<NodeId>,
    ) -> Result<Vec<MetadataRecord>, ApiError> {
        check_names(&resource.change)?;
        let (resource, current, wanted) = match self.resource_of(resource)? {
            Target::Topic(target) => {
                let current = self.overrides(&target);
                let mut wanted = wanted(&resource.change, &current, table::topic_key)?;
                self.check_topic(&target.name, &wanted)?;
                keep_restore_source(&resource.change, &current, &mut wanted)
                    .and_then(|()| self.check_tiered_topic(&target.name, &current, &wanted))
                    .map_err(|message| ApiError(KafkaErrorCode::INVALID_CONFIG, message))?;
                add_cleanup_settings(&target.name, &mut wanted);
                self.count_disabling(&current, &mut wanted);
                (target, current, wanted)
            }
            Target::Broker(target, level) => {
                let current = self.overrides(&target);
                let wanted = wanted(&resource.change, &current, alterable_broker_key)?;
                let mut checked = wanted.clone();
                if validated.is_some_and(|id| target == ConfigResource::broker(id)) {
                    checked.retain(|name, _| StoreKey::parse(name).is_none());
                }
                self.check_broker(level, &current, &checked)?;
                (target, current, wanted)
            }
        };
        let storable = self.image.check_storable(&current, &wanted);
        storable.map_err(|message| ApiError(KafkaErrorCode::INVALID_CONFIG, message))?;
        Ok(config_records(&resource, &current, wanted))
    }

    fn resource_of(&self, resource: &AlterResource) -> Result<Target, ApiError> {
        if resource.resource_type == ConfigResourceType::Topic as i8 {
            return Ok(Target::Topic(ConfigResource::topic(resource.name.as_str())));
        }
        if resource.resource_type != ConfigResourceType::Broker as i8 {
            let number = resource.resource_type;
            return Err(invalid(format!("Unknown resource type {number}")));
        }
        if resource.name.is_empty() {
            return Ok(Target::Broker(
                ConfigResource::cluster(),
                BrokerLevel::Cluster,
            ));
        }
        let node_id = self.config.node_id;
        // The settings of an unregistered broker can still be deleted.
        let is_member = |id: i32| {
            self.image.broker(id).is_some()
                || self.image.config(&ConfigResource::broker(id)).is_some()
        };
        let is_cluster = self.cluster.is_some();
        match resource.name.parse::<i32>() {
            Ok(id) if id == node_id || (is_cluster && is_member(id)) => Ok(Target::Broker(
                ConfigResource::broker(id),
                BrokerLevel::Node,
            )),
            Ok(id) if is_cluster => Err(invalid(format!("No node with id {id} found."))),
            Ok(_) => Err(invalid(format!(
                "Unexpected broker id, expected {node_id}, but received {}",
                resource.name
            ))),
            Err(_) => Err(invalid(format!(
                "Node id must be an integer, but it is: {}",
                resource.name
            ))),
        }
    }

    fn overrides(&self, resource: &ConfigResource) -> Overrides {
        let set = self.image.config(resource);
        set.map(|set| Overrides::clone(set)).unwrap_or_default()
    }

    fn check_topic(&self, name: &str, wanted: &Overrides) -> Result<(), ApiError> {
        if name.is_empty() {
            let message = "Default topic resources are not allowed.";
            return Err(invalid(message.to_owned()));
        }
        validate_topic_name(name)
            .map_err(|message| ApiError(KafkaErrorCode::INVALID_TOPIC_EXCEPTION, message))?;
        self.dynamic()
            .topic(wanted)
            .map_err(|error| ApiError(KafkaErrorCode::INVALID_CONFIG, error.to_string()))?;
        match self.image.topic_by_name(name) {
            Some(_) => Ok(()),
            None => Err(ApiError(
                KafkaErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
                format!("The topic '{name}' does not exist."),
            )),
        }
    }

    fn check_broker(
        &self,
        level: BrokerLevel,
        current: &Overrides,
        wanted: &Overrides,
    ) -> Result<(), ApiError> {
        // Unchanged settings that are no longer valid must not fail this request.
        let is_asked = |(name, value): &(&String, &String)| current.get(*name) != Some(*value);
        let is_sound = |name: &String| table::broker_key(name).is_some_and(|key| key.dynamic);
        let checked = wanted
            .iter()
            .filter(|setting| is_asked(setting) || is_sound(setting.0))
            .map(|(name, value)| (name.clone(), value.clone()));
        let checked = self.dynamic().check(level, &checked.collect());
        checked.map_err(|error| {
            let code = match error {
                InvalidBrokerConfig::UnknownName { .. } => KafkaErrorCode::INVALID_CONFIG,
                _ => KafkaErrorCode::INVALID_REQUEST,
            };
            ApiError(code, error.to_string())
        })
    }
}

/// The resource that a request changes.
enum Target {
    Topic(ConfigResource),
    Broker(ConfigResource, BrokerLevel),
}

pub(super) fn invalid(message: String) -> ApiError {
    ApiError(KafkaErrorCode::INVALID_REQUEST, message)
}

/// Returns the resources that appear more than once.
fn repeated_resources(resources: &[AlterResource]) -> BTreeSet<(i8, String)> {
    let mut seen = BTreeSet::new();
    let mut repeated = BTreeSet::new();
    for resource in resources {
        let named = (resource.resource_type, resource.name.as_str());
        if !seen.insert(named) {
            repeated.insert((resource.resource_type, resource.name.clone()));
        }
    }
    repeated
}

/// Checks that each key appears once, and has a value unless it is deleted.
fn check_names(change: &ConfigChange) -> Result<(), ApiError> {
    let names: Vec<(&str, bool)> = match change {
        ConfigChange::Each(operations) => operations
            .iter()
            .map(|one| {
                let is_without = one.value.is_none() && one.operation != DELETE;
                (one.name.as_str(), is_without)
            })
            .collect(),
        ConfigChange::Replace(values) => values
            .iter()
            .map(|(name, value)| (name.as_str(), value.is_none()))
            .collect(),
    };
    let distinct: BTreeSet<&str> = names.iter().map(|(name, _)| *name).collect();
    if distinct.len() < names.len() {
        return Err(invalid("Error due to duplicate config keys".to_owned()));
    }
    let without: Vec<&str> = names
        .iter()
        .filter(|(_, is_without)| *is_without)
        .map(|(name, _)| *name)
        .collect();
    if without.is_empty() {
        Ok(())
    } else {
        Err(invalid(format!(
            "Null value not supported for : {}",
            without.join(", ")
        )))
    }
}

/// Operations of IncrementalAlterConfigs (`AlterConfigOp.OpType`).
const SET: i8 = 0;
const DELETE: i8 = 1;
const APPEND: i8 = 2;
const SUBTRACT: i8 = 3;

fn operate(
    wanted: &mut Overrides,
    operation: &ConfigOperation,
    key: Option<&'static Key>,
) -> Result<(), ApiError> {
    let name = &operation.name;
    let value = operation.value.clone().unwrap_or_default();
    match operation.operation {
        SET => drop(wanted.insert(name.clone(), value)),
        DELETE => drop(wanted.remove(name)),
        APPEND | SUBTRACT => {
            let appends = operation.operation == APPEND;
            let list = key.filter(|key| key.kind == Kind::List);
            let Some(key) = list else {
                let verb = if appends { "APPEND" } else { "SUBTRACT" };
                return Err(ApiError(
                    KafkaErrorCode::INVALID_CONFIG,
                    format!("Can't {verb} to key {name} because its type is not LIST."),
                ));
            };
            let current = wanted.get(name).map(String::as_str);
            let items = items(current.or(key.default).unwrap_or_default());
            let given = self::items(&value);
            let items = if appends {
                appended(items, given)
            } else {
                subtracted(items, &given)
            };
            wanted.insert(name.clone(), items.join(","));
        }
        other => return Err(invalid(format!("Unknown operations type {other}"))),
    }
    Ok(())
}

fn items(text: &str) -> Vec<&str> {
    let items = text.split(',').map(str::trim);
    items.filter(|item| !item.is_empty()).collect()
}

fn appended<'a>(mut items: Vec<&'a str>, given: Vec<&'a str>) -> Vec<&'a str> {
    for item in given {
        if !items.contains(&item) {
            items.push(item);
        }
    }
    items
}

fn subtracted<'a>(mut items: Vec<&'a str>, given: &[&str]) -> Vec<&'a str> {
    items.retain(|item| !given.contains(item));
    items
}

/// All overrides that the resource will have.
pub(super) fn wanted(
    change: &ConfigChange,
    current: &Overrides,
    key_of: fn(&str) -> Option<&'static Key>,
) -> Result<Overrides, ApiError> {
    match change {
        ConfigChange::Replace(values) => {
            let values = values.iter();
            Ok(values
                .filter_map(|(name, value)| Some((name.clone(), value.clone()?)))
                .collect())
        }
        ConfigChange::Each(operations) => {
            let mut wanted = current.clone();
            for operation in operations {
                operate(&mut wanted, operation, key_of(&operation.name))?;
            }
            Ok(wanted)
        }
    }
}

/// Returns the records that turn a resource's `current` overrides into `wanted`.
pub(super) fn config_records(
    resource: &ConfigResource,
    current: &Overrides,
    wanted: Overrides,
) -> Vec<MetadataRecord> {
    let gone = current.keys().filter(|name| !wanted.contains_key(*name));
    let gone: BTreeMap<String, Option<String>> = gone.map(|name| (name.clone(), None)).collect();
    let set = wanted
        .into_iter()
        .filter(|(name, value)| current.get(name) != Some(value))
        .map(|(name, value)| (name, Some(value)));
    let records = gone.into_iter().chain(set).map(|(key, value)| {
        MetadataRecord::Config(ConfigRecord {
            resource: resource.clone(),
            key,
            value,
        })
    });
    records.collect()
}
