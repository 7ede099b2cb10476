//! A set of ACLs, indexed by resource type, pattern and principal.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::ops::Bound::{Included, Unbounded};
use std::sync::Arc;

use ringlog_protocol::types::{AclOperation, PatternType, Permission, ResourceType};

use super::address_range::AddressRange;
use super::binding::{Acl, WILDCARD};
use super::filter::{AclFilter, PatternFilter};

/// The part of an ACL that follows its pattern and principal.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Rule {
    host: Arc<str>,
    pub(super) operation: AclOperation,
    pub(super) permission: Permission,
    clients: Clients,
}

/// The meaning of a rule's host.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Clients {
    All,
    At(IpAddr),
    Within(AddressRange),
    /// A host name, which Kafka stores but does not resolve, or a malformed range that an older
    /// release stored.
    None,
}

impl Rule {
    fn of(acl: &Acl) -> Rule {
        let clients = match acl.host.parse::<IpAddr>() {
            Ok(ip) => Clients::At(ip.to_canonical()),
            Err(_) if acl.host == WILDCARD => Clients::All,
            Err(_) => match AddressRange::parse(&acl.host) {
                Some(Ok(range)) => Clients::Within(range),
                Some(Err(_)) | None => Clients::None,
            },
        };
        Rule {
            host: acl.host.as_str().into(),
            operation: acl.operation,
            permission: acl.permission,
            clients,
        }
    }

    /// `ip` must be canonical.
    pub(super) fn applies_to(&self, ip: IpAddr) -> bool {
        match self.clients {
            Clients::All => true,
            Clients::At(address) => address == ip,
            Clients::Within(range) => range.contains(ip),
            Clients::None => false,
        }
    }
}

/// The sorted rules of one pattern, by principal. No list is empty.
pub(super) type Rules = BTreeMap<Arc<str>, Vec<Rule>>;

/// The patterns of one type, by name. No pattern is without rules.
type Patterns = BTreeMap<Arc<str>, Arc<Rules>>;

/// All ACLs. A clone shares them, and a change then copies one map of pointers and one pattern.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Acls {
    /// Indexed by [`slot`].
    patterns: [Arc<Patterns>; ResourceType::VALUES.len() * PatternType::VALUES.len()],
    count: usize,
    size: usize,
}

fn slot(resource_type: ResourceType, pattern_type: PatternType) -> usize {
    let row = resource_type as usize - ResourceType::Topic as usize;
    row * PatternType::VALUES.len() + usize::from(pattern_type == PatternType::Prefixed)
}

impl Acls {
    pub fn count(&self) -> usize {
        self.count
    }

    /// Returns the sum of the ACLs' sizes.
    pub fn size(&self) -> usize {
        self.size
    }

    pub fn contains(&self, acl: &Acl) -> bool {
        let patterns = self.patterns(acl.resource_type, acl.pattern_type);
        let rules = patterns.get(acl.name.as_str());
        let rules = rules.and_then(|rules| rules.get(acl.principal.as_str()));
        rules.is_some_and(|rules| rules.binary_search(&Rule::of(acl)).is_ok())
    }

    /// Adds an ACL unless it exists.
    pub fn insert(&mut self, acl: &Acl) {
        let patterns = Arc::make_mut(&mut self.patterns[slot(acl.resource_type, acl.pattern_type)]);
        let principals = Arc::make_mut(patterns.entry(acl.name.as_str().into()).or_default());
        let rules = principals.entry(acl.principal.as_str().into()).or_default();
        let rule = Rule::of(acl);
        if let Err(position) = rules.binary_search(&rule) {
            rules.insert(position, rule);
            self.count += 1;
            self.size += acl.borrowed().size();
        }
    }

    /// Removes an ACL if it exists.
    pub fn remove(&mut self, acl: &Acl) {
        let patterns = Arc::make_mut(&mut self.patterns[slot(acl.resource_type, acl.pattern_type)]);
        let Some(principals) = patterns.get_mut(acl.name.as_str()).map(Arc::make_mut) else {
            return;
        };
        let Some(rules) = principals.get_mut(acl.principal.as_str()) else {
            return;
        };
        if let Ok(position) = rules.binary_search(&Rule::of(acl)) {
            rules.remove(position);
            self.count -= 1;
            self.size -= acl.borrowed().size();
        }
        if rules.is_empty() {
            principals.remove(acl.principal.as_str());
        }
        if principals.is_empty() {
            patterns.remove(acl.name.as_str());
        }
    }

    /// Returns all ACLs, in order.
    pub fn iter(&self) -> impl Iterator<Item = Acl<&str>> {
        self.within(None, None, None)
    }

    /// Returns, in order, the ACLs that `filter` may match. The index narrows them by the filter's
    /// resource type, exact name and principal.
    pub fn candidates<'a>(&'a self, filter: &'a AclFilter) -> impl Iterator<Item = Acl<&'a str>> {
        let name = filter.name.as_deref();
        let name = name.filter(|_| filter.pattern != PatternFilter::Match);
        // Without a name, skipping patterns by principal would hide their cost from the caller.
        let principal = name.and(filter.principal.as_deref());
        self.within(filter.resource_type, name, principal)
    }

    fn within<'a>(
        &'a self,
        only_type: Option<ResourceType>,
        only_name: Option<&'a str>,
        only_principal: Option<&'a str>,
    ) -> impl Iterator<Item = Acl<&'a str>> {
        let types = ResourceType::VALUES.iter().copied();
        let types = types.filter(move |it| only_type.is_none_or(|only| only == *it));
        let slots = types.flat_map(|it| PatternType::VALUES.iter().map(move |&other| (it, other)));
        slots.flat_map(move |(resource_type, pattern_type)| {
            let patterns = entries(self.patterns(resource_type, pattern_type), only_name);
            patterns.flat_map(move |(name, rules)| {
                entries(rules, only_principal).flat_map(move |(principal, rules)| {
                    rules.iter().map(move |rule| Acl {
                        resource_type,
                        pattern_type,
                        name,
                        principal,
                        host: &*rule.host,
                        operation: rule.operation,
                        permission: rule.permission,
                    })
                })
            })
        })
    }

    pub(super) fn patterns(&self, resource_type: ResourceType, pattern: PatternType) -> &Patterns {
        &self.patterns[slot(resource_type, pattern)]
    }

    /// Returns the rules of every pattern that applies to a resource.
    pub(super) fn applying<'a>(
        &'a self,
        resource_type: ResourceType,
        name: &'a str,
    ) -> impl Iterator<Item = &'a Rules> {
        let literal = self.patterns(resource_type, PatternType::Literal);
        let named = [name, WILDCARD].into_iter();
        let named = named.filter_map(|name| literal.get(name).map(Arc::as_ref));
        named.chain(self.prefixes(resource_type, name))
    }

    /// Returns the rules of the prefixed patterns that `name` starts with.
    ///
    /// The greatest pattern up to `name` is either one of them, or shares a shorter part with
    /// `name` that all of them lie within. Each lookup therefore shortens the name.
    pub(super) fn prefixes<'a>(
        &'a self,
        resource_type: ResourceType,
        name: &'a str,
    ) -> impl Iterator<Item = &'a Rules> {
        let patterns = self.patterns(resource_type, PatternType::Prefixed);
        let mut rest = name;
        std::iter::from_fn(move || {
            while !rest.is_empty() {
                let mut earlier = patterns.range::<str, _>((Unbounded, Included(rest)));
                let (prefix, rules) = earlier.next_back()?;
                let pairs = prefix.bytes().zip(rest.bytes());
                let shared = pairs.take_while(|(a, b)| a == b).count();
                let is_prefix = shared == prefix.len();
                let end = shared.saturating_sub(usize::from(is_prefix));
                rest = &rest[..rest.floor_char_boundary(end)];
                if is_prefix {
                    return Some(rules.as_ref());
                }
            }
            None
        })
    }
}

/// Returns all entries of a map, or the one with the key `only`.
fn entries<'a, T>(
    map: &'a BTreeMap<Arc<str>, T>,
    only: Option<&'a str>,
) -> impl Iterator<Item = (&'a str, &'a T)> {
    let bound = only.map_or(Unbounded, Included);
    let range = map.range::<str, _>((bound, bound));
    range.map(|(key, value)| (&**key, value))
}
