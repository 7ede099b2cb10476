//! DescribeClientQuotas (48), versions 0-1: lists the quotas of the users, client IDs and IP
//! addresses that match a filter (KIP-546).
//!
//! It requires DESCRIBE_CONFIGS on the cluster. An address matches in any spelling.

use std::collections::BTreeMap;

use ringlog_protocol::messages::describe_client_quotas_request::ComponentData;
use ringlog_protocol::messages::describe_client_quotas_response::{
    EntityData, EntryData, ValueData,
};
use ringlog_protocol::messages::{DescribeClientQuotasRequest, DescribeClientQuotasResponse};
use ringlog_protocol::types::KafkaErrorCode;
use ringlog_protocol::{CheckedBody, StrBytes};
use ringlog_state::metadata::{
    CLIENT_ID_ENTITY, IP_ENTITY, QuotaEntity, USER_ENTITY, canonical_address,
};

use super::cluster_access::Rejection;
use super::security_access::{Checked, text};
use crate::server::answer::ReplyFuture;
use crate::server::call::Call;
use crate::server::call::authorization::AclOperation;
use crate::server::close_reason::CloseReason;

const MATCH_EXACT: i8 = 0;
const MATCH_DEFAULT: i8 = 1;
const MATCH_SPECIFIED: i8 = 2;

/// What a filter requires of one part of an entity.
enum Wanted {
    /// `None` is the default.
    Name(Option<String>),
    Any,
}

/// By entity type.
type Filter<'a> = BTreeMap<&'a str, Wanted>;

pub(super) fn handle(call: Call, body: CheckedBody) -> Result<ReplyFuture, CloseReason> {
    let request: DescribeClientQuotasRequest = call.decode(body)?;
    Ok(Box::pin(async move {
        let response = describe(&call, &request).unwrap_or_else(|rejection| {
            DescribeClientQuotasResponse::default()
                .with_error_code(call.counted(rejection.code))
                .with_error_message(rejection.message)
                .with_entries(None)
        });
        call.finish(&response)
    }))
}

fn describe(
    call: &Call,
    request: &DescribeClientQuotasRequest,
) -> Checked<DescribeClientQuotasResponse> {
    call.authorize_on_cluster(AclOperation::DescribeConfigs)?;
    let filter = filter(&request.components)?;
    let image = call.node.shard.image();
    let quotas = image.client_quotas().iter();
    let quotas = quotas.filter(|(entity, _)| matches(&filter, request.strict, entity));
    let entries = quotas.map(|(entity, limits)| {
        let parts = entity.parts().map(|(entity_type, name)| {
            EntityData::default()
                .with_entity_type(StrBytes::from_static_str(entity_type))
                .with_entity_name(name.map(text))
        });
        let values = limits.into_iter().map(|(kind, limit)| {
            ValueData::default()
                .with_key(StrBytes::from_static_str(kind.key()))
                .with_value(limit.get())
        });
        EntryData::default()
            .with_entity(parts.collect())
            .with_values(values.collect())
    });
    let entries = Some(entries.collect());
    call.admit_listing(DescribeClientQuotasResponse::default().with_entries(entries))
}

fn filter(components: &[ComponentData]) -> Checked<Filter<'_>> {
    let mut filter = Filter::new();
    for component in components {
        let entity_type = component.entity_type.as_str();
        if entity_type.is_empty() {
            return Err(Rejection::invalid("Invalid empty entity type."));
        }
        if filter.contains_key(entity_type) {
            return Err(Rejection::invalid(format!(
                "Entity type {entity_type} cannot appear more than once in the filter."
            )));
        }
        if ![USER_ENTITY, CLIENT_ID_ENTITY, IP_ENTITY].contains(&entity_type) {
            let message = format!("Unsupported entity type {entity_type}");
            return Err(Rejection::new(
                KafkaErrorCode::UNSUPPORTED_VERSION.code(),
                message,
            ));
        }
        filter.insert(entity_type, wanted(component)?);
    }
    if filter.contains_key(IP_ENTITY) && filter.len() > 1 {
        return Err(Rejection::invalid(
            "Invalid entity filter component combination. IP filter component should not be used \
             with user or clientId filter component.",
        ));
    }
    Ok(filter)
}

fn wanted(component: &ComponentData) -> Checked<Wanted> {
    let mistake = match (component.match_type, component._match.as_deref()) {
        (MATCH_EXACT, name @ Some(_)) | (MATCH_DEFAULT, name @ None) => {
            let address = name.filter(|_| component.entity_type.as_str() == IP_ENTITY);
            let address = address.and_then(canonical_address);
            return Ok(Wanted::Name(address.or_else(|| name.map(str::to_owned))));
        }
        (MATCH_SPECIFIED, None) => return Ok(Wanted::Any),
        (MATCH_EXACT, None) => "MATCH_TYPE_EXACT, but set match string to null",
        (MATCH_DEFAULT, Some(_)) => "MATCH_TYPE_DEFAULT, but also specified a match string",
        (MATCH_SPECIFIED, Some(_)) => "MATCH_TYPE_SPECIFIED, but also specified a match string",
        (other, _) => return Err(Rejection::invalid(format!("Unknown match type {other}"))),
    };
    Err(Rejection::invalid(format!("Request specified {mistake}.")))
}

/// A strict filter rejects an entity with a part that it does not mention.
fn matches(filter: &Filter<'_>, is_strict: bool, entity: &QuotaEntity) -> bool {
    let matching = entity.parts().filter(|(entity_type, name)| {
        filter.get(entity_type).is_some_and(|wanted| match wanted {
            Wanted::Name(wanted) => wanted.as_deref() == *name,
            Wanted::Any => true,
        })
    });
    matching.count() == filter.len() && (!is_strict || entity.parts().count() == filter.len())
}
