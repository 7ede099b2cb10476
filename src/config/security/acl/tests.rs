use std::collections::BTreeSet;
use std::net::IpAddr;

use fastrand::Rng;

use super::AclOperation::{
    All, Alter, AlterConfigs, Delete, Describe, DescribeConfigs, Read, Write,
};
use super::PatternType::{Literal, Prefixed};
use super::Permission::{Allow, Deny};
use super::authorizer::PROBE_NAME;
use super::*;
use crate::AuthorizerConfig;

const PRINCIPALS: [&str; 5] = ["User:a", "User:b", "User:*", "Group:a", "User:root"];
const HOSTS: [&str; 5] = ["*", "*", "10.0.0.1", "10.0.0.2", "localhost"];
const TYPES: [ResourceType; 2] = [ResourceType::Topic, ResourceType::Group];

fn authorizer(allow_if_no_acl: bool) -> StandardAuthorizer {
    StandardAuthorizer::new(AuthorizerConfig {
        super_users: vec!["User:root".to_owned()],
        allow_if_no_acl,
    })
}

fn pick<T: Copy>(random: &mut Rng, values: &[T]) -> T {
    values[random.usize(..values.len())]
}

/// The alphabet is small, so that names are often prefixes of each other. `é` and `è` share their
/// first byte.
fn random_name(random: &mut Rng, length_min: usize) -> String {
    let length = random.usize(length_min..=3);
    let letters = (0..length).map(|_| pick(random, &['a', 'a', 'b', '*', 'é', 'è']));
    letters.collect()
}

fn random_operation(random: &mut Rng) -> AclOperation {
    if random.bool() {
        pick(random, &[Read, Describe])
    } else {
        pick(random, &AclOperation::VALUES[1..])
    }
}

fn random_acl(random: &mut Rng) -> Acl {
    Acl {
        resource_type: pick(random, &TYPES),
        pattern_type: pick(random, PatternType::VALUES),
        name: random_name(random, 1),
        principal: pick(random, &PRINCIPALS).to_owned(),
        host: pick(random, &HOSTS).to_owned(),
        operation: match random.u8(..5) {
            0 => All,
            _ => random_operation(random),
        },
        permission: pick(random, &[Allow, Allow, Deny]),
    }
}

/// The rules as Kafka documents them, on a plain list.
struct Model<'a> {
    acls: &'a BTreeSet<Acl>,
    allows_if_no_acl: bool,
    requester: Requester<'a>,
    operation: AclOperation,
    resource_type: ResourceType,
}

fn covers(acl: &Acl, name: &str) -> bool {
    match acl.pattern_type {
        Literal => acl.name == name || acl.name == "*",
        Prefixed => name.starts_with(&acl.name),
    }
}

impl Model<'_> {
    fn of_type(&self) -> impl Iterator<Item = &Acl> {
        (self.acls.iter()).filter(|acl| acl.resource_type == self.resource_type)
    }

    fn own(&self, permission: Permission, operations: &[AclOperation]) -> Vec<&Acl> {
        let own = self.of_type().filter(|acl| {
            acl.permission == permission
                && (acl.operation == All || operations.contains(&acl.operation))
                && [self.requester.principal, "User:*"].contains(&acl.principal.as_str())
                && (acl.host == "*" || acl.host == self.requester.ip.to_string())
        });
        own.collect()
    }

    fn allows(&self, name: &str) -> bool {
        let sufficient = match self.operation {
            Describe => vec![Describe, Read, Write, Delete, Alter],
            DescribeConfigs => vec![DescribeConfigs, AlterConfigs],
            other => vec![other],
        };
        let any_covers = |acls: Vec<&Acl>| acls.iter().any(|acl| covers(acl, name));
        if self.requester.principal == "User:root" {
            true
        } else if !any_covers(self.of_type().collect()) {
            self.allows_if_no_acl
        } else {
            any_covers(self.own(Allow, &sufficient))
                && !any_covers(self.own(Deny, &[self.operation]))
        }
    }

    /// Tries one resource for each permission: its own name, or a name that only prefixes cover.
    fn allows_on_any(&self) -> bool {
        let denials = self.own(Deny, &[self.operation]);
        let is_effective = |acl: &&Acl| {
            let witness = match (acl.pattern_type, acl.name.as_str()) {
                (Literal, "*") => "z".to_owned(),
                (Literal, name) => name.to_owned(),
                (Prefixed, name) => format!("{name}z"),
            };
            !denials.iter().any(|denial| covers(denial, &witness))
        };
        self.allows(PROBE_NAME) || self.own(Allow, &[self.operation]).iter().any(is_effective)
    }
}

/// Adds and removes random ACLs in the store and in a plain set.
fn random_acls(random: &mut Rng) -> (Acls, BTreeSet<Acl>) {
    let (mut acls, mut plain) = (Acls::default(), BTreeSet::new());
    for _ in 0..random.usize(..120) {
        let existing = plain.iter().nth(random.usize(..=plain.len())).cloned();
        let acl = match (existing, random.u8(..4)) {
            (Some(existing), 0) => existing,
            _ => random_acl(random),
        };
        assert_eq!(acls.contains(&acl), plain.contains(&acl));
        if random.u8(..3) == 0 {
            acls.remove(&acl);
            plain.remove(&acl);
        } else {
            acls.insert(&acl);
            plain.insert(acl);
        }
    }
    (acls, plain)
}

#[test]
fn decisions_agree_with_a_naive_model() {
    let mut outcomes = [[0; 2]; 2];
    for seed in 0..400 {
        let random = &mut Rng::with_seed(seed);
        let (acls, plain) = random_acls(random);
        for _ in 0..60 {
            let model = Model {
                acls: &plain,
                allows_if_no_acl: random.u8(..4) == 0,
                requester: Requester {
                    principal: pick(random, &["User:a", "User:a", "User:c", "User:root"]),
                    ip: IpAddr::from([10, 0, 0, random.u8(1..=3)]),
                },
                operation: random_operation(random),
                resource_type: pick(random, &TYPES),
            };
            let (requester, operation) = (model.requester, model.operation);
            let (name, resource_type) = (random_name(random, 0), model.resource_type);
            let authorizer = authorizer(model.allows_if_no_acl);
            let one = authorizer.allows(&acls, requester, operation, resource_type, &name);
            let any = authorizer.allows_on_any(&acls, requester, operation, resource_type);
            let expected = (model.allows(&name), model.allows_on_any());
            assert_eq!((one, any), expected, "seed {seed}: {operation:?} {name}");
            outcomes[usize::from(one)][usize::from(any)] += 1;
        }
    }
    assert!(outcomes.iter().flatten().all(|n| *n > 20), "{outcomes:?}");
}

#[test]
fn listings_and_filters_agree_with_a_plain_set() {
    for seed in 0..300 {
        let random = &mut Rng::with_seed(seed);
        let (acls, plain) = random_acls(random);
        assert!(acls.iter().eq(plain.iter().map(Acl::borrowed)), "{seed}");
        let mut rebuilt = Acls::default();
        plain.iter().rev().for_each(|acl| rebuilt.insert(acl));
        assert_eq!(rebuilt, acls, "seed {seed}");
        assert_eq!(acls.count(), plain.len());
        for _ in 0..20 {
            let like = random_acl(random);
            let only = PatternFilter::Only(like.pattern_type);
            let filter = AclFilter {
                resource_type: random.bool().then_some(like.resource_type),
                pattern: pick(random, &[PatternFilter::Any, PatternFilter::Match, only]),
                name: random.bool().then_some(like.name),
                principal: random.bool().then_some(like.principal),
                ..AclFilter::default()
            };
            let expected = plain.iter().filter(|acl| {
                let has_name = |name: &String| match filter.pattern {
                    PatternFilter::Match => covers(acl, name),
                    _ => acl.name == *name,
                };
                filter
                    .resource_type
                    .is_none_or(|it| it == acl.resource_type)
                    && (filter.pattern != only || acl.pattern_type == like.pattern_type)
                    && filter.name.iter().all(has_name)
                    && filter.principal.iter().all(|it| *it == acl.principal)
            });
            let found = acls.candidates(&filter).filter(|acl| filter.matches(acl));
            assert!(found.eq(expected.map(Acl::borrowed)), "{seed} {filter:?}");
        }
    }
}

#[test]
fn a_host_matches_every_notation_of_its_addresses() {
    for (host, client, is_allowed) in [
        ("0:0:0:0:0:0:0:1", "::1", true),
        ("::1", "::1", true),
        ("10.0.0.1", "::ffff:10.0.0.1", true),
        ("::1", "127.0.0.1", false),
        ("localhost", "127.0.0.1", false),
        ("10.0.0.0/8", "10.0.0.0", true),
        ("10.0.0.0/8", "10.255.255.255", true),
        ("10.0.0.0/8", "11.0.0.0", false),
        ("10.0.0.0/8", "::ffff:10.0.0.1", true),
        ("010.1.2.3/09", "10.127.0.1", true),
        ("010.1.2.3/09", "10.128.0.1", false),
        ("10.0.0.1/32", "10.0.0.1", true),
        ("10.0.0.1/32", "10.0.0.0", false),
        ("0.0.0.0/0", "192.0.2.1", true),
        ("0.0.0.0/0", "::1", false),
        ("::/0", "2001:db8::1", true),
        ("::/0", "::ffff:10.0.0.1", false),
        ("2001:DB8::/33", "2001:db8:7fff::1", true),
        ("2001:DB8::/33", "2001:db8:8000::1", false),
        ("[fe80::1%1]/128", "fe80::1", true),
        ("10.0.0.0/33", "10.0.0.0", false),
    ] {
        let mut acls = Acls::default();
        acls.insert(&Acl {
            resource_type: ResourceType::Cluster,
            pattern_type: Literal,
            name: CLUSTER_NAME.to_owned(),
            principal: "User:a".to_owned(),
            host: host.to_owned(),
            operation: AclOperation::ClusterAction,
            permission: Allow,
        });
        let ip = client.parse().unwrap();
        let decision = authorizer(true).allows_cluster_action(&acls, "User:a", ip);
        assert_eq!(decision, is_allowed, "{client} by {host}");
    }
}

#[test]
fn a_range_that_kafka_rejects_is_malformed() {
    for host in [
        "/",
        "*/8",
        "localhost/8",
        "10.0.0/8",
        "10.0.0.256/8",
        "0010.0.0.0/8",
        " 10.0.0.0/8",
        "10.0.0.0/",
        "10.0.0.0/+8",
        "10.0.0.0/008",
        "10.0.0.0/8/8",
        "10.0.0.0/255.0.0.0",
        "::/129",
        "::/-1",
        "1::2::3/64",
        "::ffff:10.0.0.0/104",
    ] {
        assert!(matches!(AddressRange::parse(host), Some(Err(_))), "{host}");
    }
}
