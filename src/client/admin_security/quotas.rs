//! DescribeClientQuotas and AlterClientQuotas.

use std::collections::BTreeMap;
use std::fmt;

use ringlog_protocol::StrBytes;
use ringlog_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use ringlog_protocol::messages::describe_client_quotas_request::ComponentData;
use ringlog_protocol::messages::describe_client_quotas_response as described;
use ringlog_protocol::messages::{AlterClientQuotasRequest, DescribeClientQuotasRequest};

use super::{AclOperation, SecurityAdminError, check, omitted, wire};
use crate::admin::{Admin, check_controller};

const USER: &str = "user";
const CLIENT_ID: &str = "client-id";
const IP: &str = "ip";

const MATCH_EXACT: i8 = 0;
const MATCH_DEFAULT: i8 = 1;

/// A user, client ID or IP address in a [`QuotaEntity`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum QuotaName {
    /// Each name that has no quota of its own.
    Default,
    /// A user's name has no `User:` prefix.
    Named(String),
}

impl QuotaName {
    fn on_wire(&self) -> Option<StrBytes> {
        match self {
            QuotaName::Default => None,
            QuotaName::Named(name) => Some(wire(name)),
        }
    }
}

/// Formats the name, or `<default>`.
impl fmt::Display for QuotaName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            QuotaName::Default => "<default>",
            QuotaName::Named(name) => name,
        })
    }
}

/// The clients that a quota applies to: a user, a client ID, both, or an IP address.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub struct QuotaEntity {
    pub user: Option<QuotaName>,
    pub client_id: Option<QuotaName>,
    /// For Kafka's `connection_creation_rate`. It cannot be combined with the other fields.
    pub ip: Option<QuotaName>,
}

impl QuotaEntity {
    pub fn new(user: Option<QuotaName>, client_id: Option<QuotaName>) -> QuotaEntity {
        QuotaEntity {
            user,
            client_id,
            ip: None,
        }
    }

    fn parts(&self) -> impl Iterator<Item = (&'static str, &QuotaName)> {
        let parts = [
            (USER, &self.user),
            (CLIENT_ID, &self.client_id),
            (IP, &self.ip),
        ];
        (parts.into_iter()).filter_map(|(kind, name)| Some((kind, name.as_ref()?)))
    }

    /// Returns `None` for an entity type that this client does not know.
    fn from_wire(parts: &[described::EntityData]) -> Option<QuotaEntity> {
        let mut entity = QuotaEntity::default();
        for part in parts {
            let field = match part.entity_type.as_str() {
                USER => &mut entity.user,
                CLIENT_ID => &mut entity.client_id,
                IP => &mut entity.ip,
                _ => return None,
            };
            *field = Some(match &part.entity_name {
                Some(name) => QuotaName::Named(name.to_string()),
                None => QuotaName::Default,
            });
        }
        Some(entity)
    }
}

/// Formats an entity as `user=alice, client-id=<default>`.
impl fmt::Display for QuotaEntity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts = self.parts().map(|(kind, name)| format!("{kind}={name}"));
        f.write_str(&parts.collect::<Vec<_>>().join(", "))
    }
}

/// Selects quota entities. The default selects all of them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct QuotaFilter {
    /// The parts that an entity must have.
    pub entity: QuotaEntity,
    /// Whether an entity must have no other parts.
    pub is_strict: bool,
}

/// The quotas of one entity.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct ClientQuota {
    pub entity: QuotaEntity,
    /// By key, such as [`ClientQuota::PRODUCER_BYTE_RATE`].
    pub values: BTreeMap<String, f64>,
}

impl ClientQuota {
    /// Bytes per second that the entity may produce to each broker.
    pub const PRODUCER_BYTE_RATE: &'static str = "producer_byte_rate";
    /// Bytes per second that the entity may fetch from each broker.
    pub const CONSUMER_BYTE_RATE: &'static str = "consumer_byte_rate";
    /// The share of one thread's time that the entity's requests may take on each broker.
    pub const REQUEST_PERCENTAGE: &'static str = "request_percentage";
    /// New connections per second from one IP address.
    pub const CONNECTION_CREATION_RATE: &'static str = "connection_creation_rate";
}

impl Admin {
    /// Returns the quotas of the entities that match `filter`, sorted by entity.
    pub async fn describe_client_quotas(
        &self,
        filter: &QuotaFilter,
    ) -> Result<Vec<ClientQuota>, SecurityAdminError> {
        let components = filter.entity.parts().map(|(kind, name)| {
            let name = name.on_wire();
            let match_type = name.as_ref().map_or(MATCH_DEFAULT, |_| MATCH_EXACT);
            ComponentData::default()
                .with_entity_type(wire(kind))
                .with_match_type(match_type)
                .with_match(name)
        });
        let request = &DescribeClientQuotasRequest::default()
            .with_components(components.collect())
            .with_strict(filter.is_strict);
        let response = self.read(|| self.call_controller(request)).await?;
        let (code, message) = (response.error_code, &response.error_message);
        let subject = || "DescribeClientQuotas request".to_owned();
        check(code, message, AclOperation::DescribeConfigs, subject)?;
        let quotas = response.entries.iter().flatten().filter_map(|entry| {
            let values = entry.values.iter();
            Some(ClientQuota {
                entity: QuotaEntity::from_wire(&entry.entity)?,
                values: values.map(|it| (it.key.to_string(), it.value)).collect(),
            })
        });
        let mut quotas: Vec<_> = quotas.collect();
        quotas.sort_by(|a, b| a.entity.cmp(&b.entity));
        Ok(quotas)
    }

    /// Sets (`Some`) or removes (`None`) quotas of one entity, by key.
    pub async fn alter_client_quota(
        &self,
        entity: &QuotaEntity,
        changes: &[(&str, Option<f64>)],
        validate_only: bool,
    ) -> Result<(), SecurityAdminError> {
        let parts = entity.parts().map(|(kind, name)| {
            EntityData::default()
                .with_entity_type(wire(kind))
                .with_entity_name(name.on_wire())
        });
        let operations = changes.iter().map(|(key, value)| {
            OpData::default()
                .with_key(wire(key))
                .with_value(value.unwrap_or(0.0))
                .with_remove(value.is_none())
        });
        let entry = EntryData::default()
            .with_entity(parts.collect())
            .with_ops(operations.collect());
        let request = &AlterClientQuotasRequest::default()
            .with_entries(vec![entry])
            .with_validate_only(validate_only);
        let results = self
            .read(|| async move {
                let results = self.call_controller(request).await?.entries;
                let codes = results.iter().map(|result| result.error_code);
                check_controller("AlterClientQuotas request", codes)?;
                Ok(results)
            })
            .await?;
        let subject = format!("the quota of {entity}");
        let result = results.first().ok_or_else(|| omitted(&subject))?;
        let (code, message) = (result.error_code, &result.error_message);
        check(code, message, AclOperation::AlterConfigs, || subject)
    }
}
