//! The part of AlterConfigs and IncrementalAlterConfigs that changes `cordoned.log.dirs`.
//!
//! Only a broker knows the paths of its directories. It validates new entries, and reports the
//! directories' IDs to the controller in its heartbeats.

use std::time::Duration;

use ringlog_config::{CORDONED_LOG_DIRS, VALUE_SIZE_MAX};
use ringlog_controller::{AlterResource, ConfigChange};
use ringlog_protocol::types::{KafkaErrorCode, NodeId, Release};
use ringlog_state::metadata::{ConfigResource, ConfigResourceType};

use super::cluster_access::Rejection;
use super::config_access::{APPEND, SET};
use crate::server::call::Call;

/// How long a response waits for the heartbeat that reports a change.
const REPORT_TIME_MAX: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

impl Call {
    /// Validates the directories that a resource cordons.
    pub(super) fn validate_cordon(&self, resource: &AlterResource) -> Result<(), Rejection> {
        let is_broker = resource.resource_type == ConfigResourceType::Broker as i8;
        let Some(added) = new_value(&resource.change)
            .filter(|_| is_broker)
            .map(entries)
        else {
            return Ok(());
        };
        let Ok(node_id) = resource.name.parse::<NodeId>() else {
            return Err(Rejection::invalid(format!(
                "Cannot update these configs at default cluster level, broker id must be \
                 specified: [{CORDONED_LOG_DIRS}]"
            )));
        };
        let code = KafkaErrorCode::INVALID_CONFIG.code();
        self.require_finalized(Release::V0_3, CORDONED_LOG_DIRS)
            .map_err(|rejection| Rejection { code, ..rejection })?;
        if node_id == self.node.config.node_id {
            let checked = self.node.shard.broker_settings().check_cordoned(&added);
            let invalid = |reason| Rejection::invalid(format!("{CORDONED_LOG_DIRS}: {reason}."));
            return checked.map_err(invalid);
        }
        let image = self.node.shard.image();
        let settings = image.config(&ConfigResource::broker(node_id));
        let current = settings.and_then(|it| it.get(CORDONED_LOG_DIRS));
        let current = entries(current.map_or("", String::as_str));
        if added.iter().all(|entry| current.contains(entry)) {
            return Ok(());
        }
        let message = format!(
            "Only broker {node_id} can add entries to its {CORDONED_LOG_DIRS}. Send it the request."
        );
        Err(Rejection::new(code, message))
    }

    /// Waits until the controller places partitions by this broker's current setting.
    pub(super) async fn cordon_recorded(&self) {
        let (reactor, shard) = (&self.node.reactor, &self.node.shard);
        let deadline = reactor.now() + REPORT_TIME_MAX;
        while !shard.is_cordon_recorded()
            && shard.image().finalized_release() >= Release::V0_3
            && reactor.now() < deadline
        {
            reactor.sleep(POLL_INTERVAL).await;
        }
    }
}

/// Returns the value that a change sets or appends. The controller rejects a repeated key.
fn new_value(change: &ConfigChange) -> Option<&str> {
    match change {
        ConfigChange::Replace(values) => {
            let (_, value) = values.iter().find(|(name, _)| name == CORDONED_LOG_DIRS)?;
            value.as_deref()
        }
        ConfigChange::Each(operations) => {
            let found = operations.iter().find(|it| it.name == CORDONED_LOG_DIRS)?;
            let adds = [SET, APPEND].contains(&found.operation);
            found.value.as_deref().filter(|_| adds)
        }
    }
}

/// Splits a list. It stops at a count that exceeds the size limit of any value.
fn entries(value: &str) -> Vec<String> {
    let entries = value.split(',').map(str::trim).filter(|it| !it.is_empty());
    entries.take(VALUE_SIZE_MAX).map(str::to_owned).collect()
}
