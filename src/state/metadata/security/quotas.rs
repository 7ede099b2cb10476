//! Client quotas, by user and client ID or by IP address.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

// Kafka's entity types.
pub const USER_ENTITY: &str = "user";
pub const CLIENT_ID_ENTITY: &str = "client-id";
pub const IP_ENTITY: &str = "ip";

/// The resource that a quota limits. The numbers are stored in the metadata log.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum QuotaKind {
    /// Bytes per second.
    Produce = 0,
    /// Bytes per second.
    Fetch = 1,
    /// Percent of one core.
    RequestTime = 2,
    /// New connections per second. It is the only quota of an IP address.
    Connections = 3,
}

impl QuotaKind {
    pub const ALL: [QuotaKind; 4] = [
        QuotaKind::Produce,
        QuotaKind::Fetch,
        QuotaKind::RequestTime,
        QuotaKind::Connections,
    ];

    /// Returns Kafka's configuration key.
    pub fn key(self) -> &'static str {
        match self {
            QuotaKind::Produce => "producer_byte_rate",
            QuotaKind::Fetch => "consumer_byte_rate",
            QuotaKind::RequestTime => "request_percentage",
            QuotaKind::Connections => "connection_creation_rate",
        }
    }

    pub fn from_key(key: &str) -> Option<QuotaKind> {
        Self::ALL.into_iter().find(|kind| kind.key() == key)
    }
}

/// A finite number above zero. It holds the number's bits, so that images are `Eq`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct QuotaLimit(u64);

impl QuotaLimit {
    pub fn new(value: f64) -> Option<QuotaLimit> {
        (value.is_finite() && value > 0.0).then(|| QuotaLimit(value.to_bits()))
    }

    pub fn get(self) -> f64 {
        f64::from_bits(self.0)
    }
}

/// The user, client ID or IP address of a [`QuotaEntity`].
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub enum EntityName {
    /// The entity does not have this part.
    #[default]
    Absent,
    /// Every name that has no quota of its own.
    Default,
    Named(Arc<str>),
}

impl EntityName {
    /// Converts the protocol's form, in which null is the default.
    pub fn of(name: Option<&str>) -> EntityName {
        name.map_or(EntityName::Default, |name| EntityName::Named(name.into()))
    }
}

/// The clients that a quota applies to.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct QuotaEntity {
    pub user: EntityName,
    pub client_id: EntityName,
    /// In the form of [`canonical_address`]. An entity with this part has no other.
    pub ip: EntityName,
}

/// Returns the one spelling under which an IP address is stored, or `None` if it is no address.
pub fn canonical_address(text: &str) -> Option<String> {
    let unbracketed = text.strip_prefix('[').and_then(|it| it.strip_suffix(']'));
    let address: IpAddr = unbracketed.unwrap_or(text).parse().ok()?;
    Some(address.to_canonical().to_string())
}

impl QuotaEntity {
    pub fn is_address(&self) -> bool {
        self.ip != EntityName::Absent
    }

    /// Returns whether the entity is valid and can have this kind of quota.
    pub fn accepts(&self, kind: QuotaKind) -> bool {
        match kind {
            QuotaKind::Connections => self.is_address() && self.parts().count() == 1,
            _ => !self.is_address() && self.parts().count() > 0,
        }
    }

    /// Returns the type and name of each part, in the protocol's form.
    pub fn parts(&self) -> impl Iterator<Item = (&'static str, Option<&str>)> {
        let parts = [
            (USER_ENTITY, &self.user),
            (CLIENT_ID_ENTITY, &self.client_id),
            (IP_ENTITY, &self.ip),
        ];
        parts.into_iter().filter_map(|(kind, name)| match name {
            EntityName::Absent => None,
            EntityName::Default => Some((kind, None)),
            EntityName::Named(name) => Some((kind, Some(&**name))),
        })
    }

    /// Returns the part of an entity type, if Ringlog supports the type.
    pub fn part_mut(&mut self, entity_type: &str) -> Option<&mut EntityName> {
        match entity_type {
            USER_ENTITY => Some(&mut self.user),
            CLIENT_ID_ENTITY => Some(&mut self.client_id),
            IP_ENTITY => Some(&mut self.ip),
            _ => None,
        }
    }
}

impl fmt::Display for QuotaEntity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, (entity_type, name)) in self.parts().enumerate() {
            let separator = if index == 0 { "" } else { ", " };
            let name = name.unwrap_or("<default>");
            write!(f, "{separator}{entity_type}={name}")?;
        }
        Ok(())
    }
}

/// The quota that applies to a client.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct ResolvedQuota {
    pub limit: f64,
    /// Whether only clients with the same user share the limit.
    pub per_user: bool,
    /// Whether only clients with the same client ID share the limit.
    pub per_client_id: bool,
}

/// Indexed by [`QuotaKind`].
type Limits = [Option<QuotaLimit>; QuotaKind::ALL.len()];

/// A value for each [`EntityName`]. `named` holds no default values.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
struct ByName<T> {
    named: BTreeMap<Arc<str>, T>,
    default: T,
    absent: T,
}

impl<T: Default + PartialEq> ByName<T> {
    fn get(&self, name: &EntityName) -> Option<&T> {
        match name {
            EntityName::Absent => Some(&self.absent),
            EntityName::Default => Some(&self.default),
            EntityName::Named(name) => self.named.get(name),
        }
    }

    fn change(&mut self, name: &EntityName, edit: impl FnOnce(&mut T)) {
        match name {
            EntityName::Absent => edit(&mut self.absent),
            EntityName::Default => edit(&mut self.default),
            EntityName::Named(name) => {
                let value = self.named.entry(Arc::clone(name)).or_default();
                edit(value);
                if *value == T::default() {
                    self.named.remove(name);
                }
            }
        }
    }

    fn iter(&self) -> impl Iterator<Item = (EntityName, &T)> {
        let named = self.named.iter();
        let named = named.map(|(name, value)| (EntityName::Named(Arc::clone(name)), value));
        let others = [
            (EntityName::Absent, &self.absent),
            (EntityName::Default, &self.default),
        ];
        others.into_iter().chain(named)
    }

    /// Returns the values that apply to a name, the most specific first, and whether each is
    /// counted separately for that name.
    fn applying(&self, name: &str) -> impl Iterator<Item = (&T, bool)> {
        let named = self.named.get(name).map(|value| (value, true));
        let others = [(&self.default, true), (&self.absent, false)];
        named.into_iter().chain(others)
    }
}

/// All client quotas.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ClientQuotas {
    /// By user, then by client ID.
    limits: ByName<ByName<Limits>>,
    /// The number of entities in `limits`.
    client_count: usize,
    connection_rates: BTreeMap<EntityName, QuotaLimit>,
}

impl ClientQuotas {
    pub fn is_empty(&self) -> bool {
        self.entity_count() == 0
    }

    /// Returns whether any user or client ID has a quota.
    pub fn limits_requests(&self) -> bool {
        self.client_count > 0
    }

    /// Returns how many connections an address may open per second, if that is limited.
    pub fn connection_rate(&self, ip: IpAddr) -> Option<f64> {
        let rates = &self.connection_rates;
        if rates.is_empty() {
            return None;
        }
        let own = rates.get(&EntityName::Named(ip.to_canonical().to_string().into()));
        Some(own.or(rates.get(&EntityName::Default))?.get())
    }

    /// Returns the number of entities that have a quota.
    pub fn entity_count(&self) -> usize {
        self.client_count + self.connection_rates.len()
    }

    /// Finds a client's quota by Kafka's precedence: the user, the default user and no user, each
    /// with the client ID, the default client ID and no client ID. `user` has no `User:` prefix.
    pub fn resolve(&self, user: &str, client_id: &str, kind: QuotaKind) -> Option<ResolvedQuota> {
        let mut users = self.limits.applying(user);
        users.find_map(|(clients, per_user)| {
            let mut clients = clients.applying(client_id);
            clients.find_map(|(limits, per_client_id)| {
                Some(ResolvedQuota {
                    limit: limits[kind as usize]?.get(),
                    per_user,
                    per_client_id,
                })
            })
        })
    }

    /// Returns the quota that is set on exactly this entity.
    pub fn get(&self, entity: &QuotaEntity, kind: QuotaKind) -> Option<QuotaLimit> {
        if kind == QuotaKind::Connections {
            return self.connection_rates.get(&entity.ip).copied();
        }
        self.limits.get(&entity.user)?.get(&entity.client_id)?[kind as usize]
    }

    /// Returns whether any quota is set on exactly this entity.
    pub fn has_entity(&self, entity: &QuotaEntity) -> bool {
        (QuotaKind::ALL.into_iter()).any(|kind| self.get(entity, kind).is_some())
    }

    /// Returns every entity that has quotas, in order, with those quotas.
    pub fn iter(&self) -> impl Iterator<Item = (QuotaEntity, Vec<(QuotaKind, QuotaLimit)>)> {
        let clients = self.limits.iter().flat_map(|(user, clients)| {
            clients.iter().filter_map(move |(client_id, limits)| {
                let set = QuotaKind::ALL.into_iter();
                let set = set.filter_map(|kind| Some((kind, limits[kind as usize]?)));
                let set: Vec<_> = set.collect();
                let entity = QuotaEntity {
                    user: user.clone(),
                    client_id,
                    ip: EntityName::Absent,
                };
                (!set.is_empty()).then_some((entity, set))
            })
        });
        let addresses = self.connection_rates.iter().map(|(ip, &limit)| {
            let entity = QuotaEntity {
                ip: ip.clone(),
                ..QuotaEntity::default()
            };
            (entity, vec![(QuotaKind::Connections, limit)])
        });
        clients.chain(addresses)
    }

    pub(super) fn set(&mut self, entity: &QuotaEntity, kind: QuotaKind, limit: Option<QuotaLimit>) {
        if kind == QuotaKind::Connections {
            match limit {
                Some(limit) => self.connection_rates.insert(entity.ip.clone(), limit),
                None => self.connection_rates.remove(&entity.ip),
            };
            return;
        }
        self.client_count -= usize::from(self.has_entity(entity));
        self.limits.change(&entity.user, |clients| {
            clients.change(&entity.client_id, |limits| limits[kind as usize] = limit);
        });
        self.client_count += usize::from(self.has_entity(entity));
    }
}
