//! AlterClientQuotas (49), versions 0-1: sets and removes the quotas of users, client IDs and IP
//! addresses (KIP-546, KIP-612).
//!
//! It requires ALTER_CONFIGS on the cluster. The keys are `producer_byte_rate`,
//! `consumer_byte_rate` and `request_percentage`, and `connection_creation_rate` for addresses. An
//! entity that is listed twice, or has a key twice, is not changed; Kafka reports an error too but
//! applies the first listing.
//!
//! Not supported: `controller_mutation_rate`, and a host name in place of an address. They get
//! INVALID_REQUEST.

use std::collections::{BTreeMap, BTreeSet};

use ringlog_protocol::messages::alter_client_quotas_request::OpData;
use ringlog_protocol::messages::alter_client_quotas_response::{EntityData, EntryData};
use ringlog_protocol::messages::{AlterClientQuotasRequest, AlterClientQuotasResponse};
use ringlog_protocol::types::{KafkaErrorCode, Release};
use ringlog_protocol::{CheckedBody, StrBytes};
use ringlog_state::metadata::{
    EntityName, QuotaEntity, QuotaKind, QuotaLimit, SecurityRecord, canonical_address,
};
use serde_json::{Value, json};

use super::cluster_access::Rejection;
use super::security_access::{Checked, check_size, error_fields};
use crate::server::answer::ReplyFuture;
use crate::server::call::Call;
use crate::server::call::authorization::{AclOperation, Resource};
use crate::server::close_reason::CloseReason;

/// Kafka's other key for users and client IDs.
const MUTATION_RATE_KEY: &str = "controller_mutation_rate";

/// The fraction that Kafka tolerates in a rate of bytes or connections.
const FRACTION_MAX: f64 = 1e-6;

/// An entity as the request gives it: names by entity type.
type Parts<'a> = BTreeMap<&'a StrBytes, Option<&'a StrBytes>>;

pub(super) fn handle(call: Call, body: CheckedBody) -> Result<ReplyFuture, CloseReason> {
    let request: AlterClientQuotasRequest = call.decode(body)?;
    Ok(Box::pin(async move {
        let authorized = call.authorize_on_cluster(AclOperation::AlterConfigs);
        let mut listings: BTreeMap<Parts<'_>, Vec<&[OpData]>> = BTreeMap::new();
        for entry in &request.entries {
            let parts = (entry.entity.iter()).map(|it| (&it.entity_type, it.entity_name.as_ref()));
            let listed = listings.entry(parts.collect()).or_default();
            listed.push(&entry.ops);
        }
        let changes = listings.iter().map(|(parts, listed)| {
            authorized.clone()?;
            let entity = entity(parts)?;
            if entity.is_address() {
                call.require_finalized(Release::V0_3, "A quota on an IP address")?;
            }
            records(&entity, listed)
        });
        let changed = call.change_security(changes.collect(), request.validate_only);
        let outcomes = changed.await?;
        let pairs = listings.iter().zip(&outcomes);
        let entries = pairs.map(|((parts, listed), outcome)| {
            let (code, message) = error_fields(outcome);
            if !request.validate_only {
                call.audit_change(Resource::Cluster, code, || details(parts, listed[0]));
            }
            let entity = parts.iter().map(|(&entity_type, name)| {
                EntityData::default()
                    .with_entity_type(entity_type.clone())
                    .with_entity_name(name.cloned())
            });
            EntryData::default()
                .with_error_code(code)
                .with_error_message(message)
                .with_entity(entity.collect())
        });
        call.finish(&AlterClientQuotasResponse::default().with_entries(entries.collect()))
    }))
}

fn records(entity: &QuotaEntity, listed: &[&[OpData]]) -> Checked<Vec<SecurityRecord>> {
    let [operations] = listed else {
        let message = format!("Ignoring duplicate entity {entity}");
        return Err(Rejection::invalid(message));
    };
    let (mut keys, mut records) = (BTreeSet::new(), Vec::new());
    for operation in *operations {
        let key = operation.key.as_str();
        if !keys.insert(key) {
            return Err(Rejection::invalid(format!(
                "Duplicate quota key {key} not updating quota for this entity {entity}"
            )));
        }
        let kind = QuotaKind::from_key(key).filter(|&kind| entity.accepts(kind));
        let (kind, limit) = match (kind, operation.remove) {
            (Some(kind), true) => (kind, None),
            (Some(kind), false) => (kind, Some(limit(kind, operation.value)?)),
            (None, true) => continue,
            (None, false) if key == MUTATION_RATE_KEY => {
                return Err(Rejection::invalid(format!(
                    "The quota {key} is not supported. Users and client IDs can have \
                     producer_byte_rate, consumer_byte_rate and request_percentage."
                )));
            }
            (None, false) => {
                let message = format!("Invalid configuration key {key}");
                return Err(Rejection::invalid(message));
            }
        };
        records.push(SecurityRecord::Quota {
            entity: entity.clone(),
            kind,
            limit,
        });
    }
    Ok(records)
}

fn entity(parts: &Parts<'_>) -> Checked<QuotaEntity> {
    if parts.is_empty() {
        return Err(Rejection::invalid("Invalid empty client quota entity"));
    }
    let mut entity = QuotaEntity::default();
    for (entity_type, name) in parts {
        let (entity_type, name) = (entity_type.as_str(), name.map(|name| name.as_str()));
        let part = entity.part_mut(entity_type).ok_or_else(|| {
            Rejection::invalid(format!("Unhandled client quota entity type: {entity_type}"))
        })?;
        if name == Some("") {
            let message = format!("Empty {entity_type} not supported");
            return Err(Rejection::invalid(message));
        }
        let size = name.map_or(0, str::len);
        check_size("An entity name", size, KafkaErrorCode::INVALID_REQUEST)?;
        *part = EntityName::of(name);
    }
    if entity.is_address() && parts.len() > 1 {
        let message = "An IP address cannot be combined with a user or client ID.";
        return Err(Rejection::invalid(message));
    }
    if let EntityName::Named(name) = &mut entity.ip {
        let address = canonical_address(name).ok_or_else(|| {
            Rejection::invalid(format!(
                "{name} is not an IP address. Quotas on host names and ranges are not supported."
            ))
        })?;
        *name = address.into();
    }
    Ok(entity)
}

fn limit(kind: QuotaKind, value: f64) -> Checked<QuotaLimit> {
    let (key, is_integer) = (kind.key(), kind != QuotaKind::RequestTime);
    let message = match QuotaLimit::new(value) {
        _ if value <= 0.0 => format!("Quota {key} must be greater than 0"),
        _ if kind == QuotaKind::Connections && value > f64::from(i32::MAX) => {
            format!("Proposed value for {key} is too large for an INT.")
        }
        _ if is_integer && value > i64::MAX as f64 => {
            format!("Proposed value for {key} is too large for a LONG.")
        }
        _ if is_integer && value.fract() > FRACTION_MAX => {
            format!("{key} cannot be a fractional value.")
        }
        None => format!("Quota {key} must be a finite number"),
        Some(limit) => return Ok(limit),
    };
    Err(Rejection::invalid(message))
}

/// A null name is the default entity, and a null value removes the quota.
fn details(parts: &Parts<'_>, operations: &[OpData]) -> Value {
    let parts = parts.iter().map(|(entity_type, name)| {
        json!({ "type": entity_type.as_str(), "name": name.map(|name| name.as_str()) })
    });
    let quotas = (operations.iter())
        .map(|it| json!({ "key": it.key.as_str(), "value": (!it.remove).then_some(it.value) }));
    json!({ "entity": Value::from_iter(parts), "quotas": Value::from_iter(quotas) })
}
