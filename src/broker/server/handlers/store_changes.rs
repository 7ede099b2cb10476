//! The part of AlterConfigs and IncrementalAlterConfigs that changes the key stores and trust
//! stores of this broker's listeners. Only the broker itself can read the files, so it validates
//! them before the controller stores the change.

use std::collections::BTreeSet;
use std::sync::Arc;

use ringlog_config::{Overrides, StoreKey};
use ringlog_controller::{
    AlterConfigs, AlterResource, AlterResult, ClusterReply, ClusterRequest, ConfigChange,
    ControllerResponse,
};
use ringlog_io::{TlsRole, explain_tls_error};
use ringlog_protocol::types::{KafkaErrorCode, Release};
use ringlog_state::metadata::ConfigResourceType;

use super::config_access::{DELETE, SET};
use crate::server::call::Call;

/// What a resource does to this broker's stores.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum StoreChange {
    None,
    Deletes,
    Sets,
}

impl Call {
    /// Validates the store keys of a resource. The error is the message for the client.
    pub(super) async fn validate_stores(
        &self,
        resource: &AlterResource,
    ) -> Result<StoreChange, String> {
        let is_own = resource.resource_type == ConfigResourceType::Broker as i8
            && resource.name.parse() == Ok(self.node.config.node_id);
        if !is_own {
            return Ok(StoreChange::None);
        }
        let current = self.node.shard.broker_settings().store_overrides();
        let (wanted, named) = outcome(&resource.change, &current);
        let change = if named.iter().any(|name| wanted.contains_key(name)) {
            StoreChange::Sets
        } else if named.is_empty() {
            return Ok(StoreChange::None);
        } else {
            StoreChange::Deletes
        };
        let Some(stores) = self.node.stores.as_ref().map(Arc::clone) else {
            return match change {
                StoreChange::Sets => Err("This broker has no TLS listener.".to_owned()),
                _ => Ok(StoreChange::None),
            };
        };
        if change == StoreChange::Sets {
            let image = self.node.shard.image();
            image.check_finalized(Release::V0_3, "Changing a listener's stores")?;
        }
        let validating = move || stores.validate(&current, &wanted, &named, explain);
        match self.node.reactor.beside(validating).await {
            Ok(()) => Ok(change),
            Err(error) => Err(format!("Invalid TLS settings: {error}")),
        }
    }

    /// Has the controller decide a request whose store keys are validated. `None` when the broker
    /// stops.
    pub(super) async fn store_configs(
        &self,
        request: AlterConfigs,
        change: StoreChange,
    ) -> Option<Result<Vec<AlterResult>, KafkaErrorCode>> {
        let shard = &self.node.shard;
        if change != StoreChange::Sets || !shard.is_cluster() {
            return shard.alter_configs(request).await;
        }
        let node_id = self.node.config.node_id;
        let request = ClusterRequest::AlterListenerStores { node_id, request };
        Some(match shard.control_cluster(request).await? {
            Ok(ClusterReply::Base(ControllerResponse::AlterConfigs(results))) => Ok(results),
            Ok(ClusterReply::Rejected { code, .. }) => Err(KafkaErrorCode::from_code(code)),
            Ok(_) => Err(KafkaErrorCode::UNKNOWN_SERVER_ERROR),
            Err(error) => Err(error),
        })
    }
}

fn explain(error: &rustls::Error, is_server: bool) -> String {
    let role = if is_server {
        TlsRole::Server
    } else {
        TlsRole::Client
    };
    explain_tls_error(error, role)
}

/// Returns the store keys after `change`, and the names of those that it sets or deletes.
fn outcome(change: &ConfigChange, current: &Overrides) -> (Overrides, BTreeSet<String>) {
    let edits: Vec<(&String, Option<&String>)> = match change {
        ConfigChange::Replace(values) => {
            let set = values.iter().map(|(name, value)| (name, value.as_ref()));
            current.keys().map(|name| (name, None)).chain(set).collect()
        }
        // The controller rejects the other operations for these keys.
        ConfigChange::Each(operations) => (operations.iter())
            .filter(|it| [SET, DELETE].contains(&it.operation))
            .map(|it| (&it.name, it.value.as_ref().filter(|_| it.operation == SET)))
            .collect(),
    };
    let (mut wanted, mut named) = (current.clone(), BTreeSet::new());
    for (name, value) in edits {
        if StoreKey::parse(name).is_some() {
            named.insert(name.clone());
            match value {
                Some(value) => wanted.insert(name.clone(), value.clone()),
                None => wanted.remove(name),
            };
        }
    }
    (wanted, named)
}
