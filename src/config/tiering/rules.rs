//! The rules between the settings of a tiered topic, with the order and the messages of Kafka's
//! `LogConfig.validate`.
//!
//! **Invariant:** `TopicConfig::resolve` applies none of these rules. `resolve_stored` ignores a
//! setting that is no longer valid, and a topic that lost `remote.storage.enable` in this way would
//! hide its remote data and delete local segments that were never uploaded.

use super::super::settings::Settings;
use super::super::topic::TopicConfig;
use super::store::has_store;
use super::topic::{
    BY_SIZE, BY_TIME, COPY_DISABLE, DELETE_ON_DISABLE, Limits, REMOTE_STORAGE_ENABLE, SAME_AS_TOTAL,
};
use crate::broker::dynamic::Overrides;
use crate::broker::together::{Mistake, retention_time_key};

const NO_STORE: &str = "Tiered Storage functionality is disabled in the broker. Topic cannot be \
    configured with remote log storage.";
const COMPACTED: &str = "Remote log storage only supports topics with cleanup.policy=delete or \
    cleanup.policy being an empty list.";
const DISABLED_WITHOUT_DELETING: &str = "It is invalid to disable remote storage without deleting \
    remote data. If you want to keep the remote data and turn to read only, please set \
    `remote.storage.enable=true,remote.log.copy.disable=true`. If you want to disable remote \
    storage and delete all remote data, please set \
    `remote.storage.enable=false,remote.log.delete.on.disable=true`.";

/// Checks all overrides that a topic would have after a request. The error is the message of an
/// `INVALID_CONFIG` response.
pub fn check_tiering(
    broker: &Settings,
    overrides: &Overrides,
    was_tiered: bool,
) -> Result<(), String> {
    let topic = TopicConfig::settings(broker, overrides).map_err(|error| error.to_string())?;
    if !topic.boolean(REMOTE_STORAGE_ENABLE) {
        if was_tiered && !topic.boolean(DELETE_ON_DISABLE) {
            return Err(DISABLED_WITHOUT_DELETING.to_owned());
        }
        return Ok(());
    }
    if !has_store(broker) {
        return Err(NO_STORE.to_owned());
    }
    if topic.list("cleanup.policy").iter().any(|it| it != "delete") {
        return Err(COMPACTED.to_owned());
    }
    for check in [check_local_retention, check_copy_lag, check_copy_disabled] {
        check(&topic, &BY_SIZE)?;
        check(&topic, &BY_TIME)?;
    }
    Ok(())
}

fn invalid(name: &str, value: i64, reason: &str) -> String {
    format!("Invalid value {value} for configuration {name}: {reason}")
}

fn exceeds(local: i64, total: i64) -> bool {
    total >= 0 && (local == -1 || local > total)
}

fn check_local_retention(topic: &Settings, keys: &Limits) -> Result<(), String> {
    let (local, total) = (topic.number(keys.local), topic.number(keys.total));
    if !exceeds(local, total) {
        return Ok(());
    }
    let name = keys.total;
    let reason = if local == -1 {
        format!("Value must not be -1 as {name} value is set as {total}.")
    } else {
        format!("Value must not be more than {name} property value: {total}")
    };
    Err(invalid(keys.local, local, &reason))
}

fn check_copy_lag(topic: &Settings, keys: &Limits) -> Result<(), String> {
    let local = match topic.number(keys.local) {
        SAME_AS_TOTAL => topic.number(keys.total),
        local => local,
    };
    let (lag, name) = (topic.number(keys.copy_lag), keys.local);
    if local < 0 || lag <= local {
        return Ok(());
    }
    let reason = format!("Value must not exceed {name} (effective value: {local})");
    Err(invalid(keys.copy_lag, lag, &reason))
}

fn check_copy_disabled(topic: &Settings, keys: &Limits) -> Result<(), String> {
    let Limits { local, total, .. } = keys;
    let is_same = [SAME_AS_TOTAL, topic.number(total)].contains(&topic.number(local));
    if is_same || !topic.boolean(COPY_DISABLE) {
        return Ok(());
    }
    Err(format!(
        "When `{COPY_DISABLE}` is set to true, the `{local}` and `{total}` must be set to the \
         identical value because there will be no more logs copied to the remote storage."
    ))
}

/// Checks a broker's default local retention against its default total retention.
pub(crate) fn local_retention_mistake(broker: &Settings) -> Option<Mistake> {
    if !has_store(broker) {
        return None;
    }
    let defaults = TopicConfig::settings(broker, &Overrides::new()).ok()?;
    let pairs = [
        (BY_SIZE, "log.local.retention.bytes", "log.retention.bytes"),
        (
            BY_TIME,
            "log.local.retention.ms",
            retention_time_key(broker)?,
        ),
    ];
    let (_, name, other) = pairs
        .into_iter()
        .find(|(keys, ..)| exceeds(defaults.number(keys.local), defaults.number(keys.total)))?;
    Some(Mistake {
        name,
        other,
        reason: format!("the local retention exceeds the total retention of `{other}`"),
        advice: "lower it, or use -2 for the total retention",
    })
}
