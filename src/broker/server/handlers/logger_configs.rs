//! The configuration resource BROKER_LOGGER. Each node serves its own, and stores no change.

use std::sync::MutexGuard;

use ringlog_controller::{AlterResource, ConfigChange, ConfigOperation};
use ringlog_protocol::StrBytes;
use ringlog_protocol::messages::describe_configs_request::DescribeConfigsResource;
use ringlog_protocol::messages::describe_configs_response::DescribeConfigsResourceResult;
use ringlog_protocol::types::{KafkaErrorCode, NodeId};

use super::cluster_access::Rejection;
use super::config_access::{DELETE, SET};
use crate::server::process::loggers::{LEVELS, LOGGER_NAMES, LevelChange, Loggers, ROOT_LOGGER};

/// Kafka's source of a log level.
const DYNAMIC_BROKER_LOGGER_CONFIG: i8 = 6;

/// Returns the loggers if the resource names this node.
fn own_loggers(node_id: NodeId, name: &str) -> Result<MutexGuard<'static, Loggers>, String> {
    if name.parse() != Ok(node_id) {
        return Err(format!(
            "Unexpected broker id, expected {node_id} but received {name:.100}"
        ));
    }
    let embedded = "Broker loggers are not supported in a program that embeds the broker.";
    Loggers::lock().ok_or_else(|| embedded.to_owned())
}

/// Lists the levels. The error is the message of an INVALID_REQUEST.
pub(super) fn describe(
    node_id: NodeId,
    resource: &DescribeConfigsResource,
) -> Result<Vec<DescribeConfigsResourceResult>, String> {
    let mut levels = own_loggers(node_id, &resource.resource_name)?.levels();
    let keys = resource.configuration_keys.as_deref().unwrap_or_default();
    levels.retain(|(name, _)| keys.is_empty() || keys.iter().any(|key| key.as_str() == *name));
    let results = levels.into_iter().map(|(name, level)| {
        DescribeConfigsResourceResult::default()
            .with_name(StrBytes::from_static_str(name))
            .with_value(Some(StrBytes::from_static_str(level)))
            .with_config_source(DYNAMIC_BROKER_LOGGER_CONFIG)
    });
    Ok(results.collect())
}

/// Applies all changes of a resource, or none.
pub(super) fn alter(
    node_id: NodeId,
    resource: &AlterResource,
    validate_only: bool,
) -> Result<(), Rejection> {
    let ConfigChange::Each(operations) = &resource.change else {
        let message = "AlterConfigs does not support broker loggers. Use IncrementalAlterConfigs.";
        return Err(Rejection::invalid(message));
    };
    let mut loggers = own_loggers(node_id, &resource.name).map_err(Rejection::invalid)?;
    let mut changes: Vec<LevelChange> = Vec::new();
    for operation in operations {
        if changes.iter().any(|(name, _)| *name == operation.name) {
            return Err(Rejection::invalid("Error due to duplicate config keys"));
        }
        changes.push(level_change(operation)?);
    }
    if validate_only {
        return Ok(());
    }
    for (name, level) in &changes {
        match level {
            Some(level) => logging::warn!("setting the log level of {name} to {level}"),
            None => logging::warn!("resetting the log level of {name}"),
        }
    }
    loggers.change(&changes);
    Ok(())
}

fn level_change(operation: &ConfigOperation) -> Result<LevelChange, Rejection> {
    let invalid_config =
        |message: String| Rejection::new(KafkaErrorCode::INVALID_CONFIG.code(), message);
    let name = operation.name.as_str();
    let level = match (operation.operation, operation.value.as_deref()) {
        (DELETE, _) if name == ROOT_LOGGER => {
            let message = "Removing the log level of the root logger is not allowed";
            return Err(Rejection::invalid(message));
        }
        (DELETE, _) => None,
        (SET, Some(text)) => {
            let Some(&(_, level)) = LEVELS.iter().find(|(known, _)| *known == text) else {
                let valid = LEVELS.map(|(known, _)| known).join(", ");
                return Err(invalid_config(format!(
                    "Cannot set the log level of {name} to {text}. Valid log levels are {valid}."
                )));
            };
            Some(level)
        }
        _ => {
            let message = format!("Logger {name} supports only SET with a level, and DELETE.");
            return Err(Rejection::invalid(message));
        }
    };
    match LOGGER_NAMES.iter().find(|known| **known == name) {
        Some(&name) => Ok((name, level)),
        None => Err(invalid_config(format!(
            "Logger {name} does not exist! Describe the broker's loggers to list them."
        ))),
    }
}
