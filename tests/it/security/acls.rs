//! The ACL APIs, and ACLs in force on a single node and in a cluster.

use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kafka_protocol::messages::*;
use ringlog_broker::server::Resource;
use ringlog_protocol::Api;
use ringlog_protocol::types::AclOperation::{self, Describe, Read, Write};

use crate::broker::TestBroker;
use crate::cluster_harness::{CLUSTER_ID, Roles, TestCluster, wait_for};
use crate::eventually;
use crate::groups::coordinator::{committed, group};
use crate::records::batch;
use crate::security::client_quotas::{self, PRODUCE};
use crate::security::listeners;
use crate::security::scram_credentials::{self, SHA_512};
use crate::topics::{self, ACKS_ALL, Topic, produce_in, text, versions};
use crate::wire::Wire;

pub(crate) const AUTHORIZER: &str =
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";

const ANY: i8 = 1;
const MATCH: i8 = 2;
const LITERAL: i8 = 3;
const PREFIXED: i8 = 4;
const ALL: i8 = 2;
const DENY: i8 = 2;
const ALLOW: i8 = 3;

const TOPIC_DENIED: i16 = 29;
const INVALID_REQUEST: i16 = 42;
const POLICY_VIOLATION: i16 = 44;
const SECURITY_DISABLED: i16 = 54;

/// Starts a broker with an authorizer, whose super user is [`admin`].
pub(crate) fn start(more: &[&str]) -> TestBroker {
    listeners::start(&[&[AUTHORIZER, "super.users=User:alice"], more].concat())
}

pub(crate) fn admin(broker: &TestBroker) -> Wire {
    listeners::log_in(broker, "alice")
}

/// Connects as the principal of [`allow`] and [`deny`].
pub(crate) fn user(broker: &TestBroker) -> Wire {
    listeners::log_in(broker, "bob")
}

pub(crate) fn allow_all(resource: Resource<'_>) -> AclCreation {
    let (resource_type, name) = match resource {
        Resource::Topic(name) => (2, name),
        Resource::Group(name) => (3, name),
        Resource::TransactionalId(name) => (5, name),
        Resource::DelegationToken(id) => (6, id),
        Resource::User(principal) => (7, principal),
        Resource::Cluster => (4, "kafka-cluster"),
    };
    AclCreation::default()
        .with_resource_type(resource_type)
        .with_resource_name(text(name))
        .with_resource_pattern_type(LITERAL)
        .with_principal(text("User:bob"))
        .with_host(text("*"))
        .with_operation(ALL)
        .with_permission_type(ALLOW)
}

pub(crate) fn allow(operation: AclOperation, resource: Resource<'_>) -> AclCreation {
    allow_all(resource).with_operation(operation as i8)
}

pub(crate) fn deny(operation: AclOperation, resource: Resource<'_>) -> AclCreation {
    allow(operation, resource).with_permission_type(DENY)
}

/// Returns a filter that matches every ACL.
pub(crate) fn any() -> DeleteAclsFilter {
    DeleteAclsFilter::default()
        .with_resource_type_filter(ANY)
        .with_resource_name_filter(None)
        .with_pattern_type_filter(ANY)
        .with_principal_filter(None)
        .with_host_filter(None)
        .with_operation(ANY)
        .with_permission_type(ANY)
}

pub(crate) fn named(name: &str) -> DeleteAclsFilter {
    any().with_resource_name_filter(Some(text(name)))
}

/// Returns each ACL's error code and message.
pub(crate) fn create(
    wire: &mut Wire,
    version: i16,
    acls: impl IntoIterator<Item = AclCreation>,
) -> Vec<(i16, String)> {
    let request = CreateAclsRequest::default().with_creations(Vec::from_iter(acls));
    let results = wire.call(version, &request).results.into_iter();
    let results = results.map(|it| {
        (
            it.error_code,
            it.error_message.unwrap_or_default().to_string(),
        )
    });
    results.collect()
}

pub(crate) fn add(wire: &mut Wire, acls: impl IntoIterator<Item = AclCreation>) {
    for (code, message) in create(wire, 3, acls) {
        assert_eq!(code, 0, "{message}");
    }
}

/// Returns each filter's error code and the resource names of the ACLs that it deleted.
pub(crate) fn delete(
    wire: &mut Wire,
    version: i16,
    filters: impl IntoIterator<Item = DeleteAclsFilter>,
) -> Vec<(i16, Vec<String>)> {
    let request = DeleteAclsRequest::default().with_filters(Vec::from_iter(filters));
    let results = wire.call(version, &request).filter_results.into_iter();
    let results = results.map(|result| {
        let names = result
            .matching_acls
            .iter()
            .map(|it| it.resource_name.to_string());
        (result.error_code, names.collect())
    });
    results.collect()
}

pub(crate) fn delete_all(wire: &mut Wire) {
    assert_eq!(delete(wire, 3, [any()])[0].0, 0);
}

pub(crate) fn describe(
    wire: &mut Wire,
    version: i16,
    filter: &DeleteAclsFilter,
) -> DescribeAclsResponse {
    let request = DescribeAclsRequest::default()
        .with_resource_type_filter(filter.resource_type_filter)
        .with_resource_name_filter(filter.resource_name_filter.clone())
        .with_pattern_type_filter(filter.pattern_type_filter)
        .with_principal_filter(filter.principal_filter.clone())
        .with_host_filter(filter.host_filter.clone())
        .with_operation(filter.operation)
        .with_permission_type(filter.permission_type);
    wire.call(version, &request)
}

fn matching(wire: &mut Wire, version: i16, filter: &DeleteAclsFilter) -> Vec<AclCreation> {
    let response = describe(wire, version, filter);
    assert_eq!(response.error_code, 0, "{:?}", response.error_message);
    let acls = response.resources.iter().flat_map(|resource| {
        resource.acls.iter().map(|acl| {
            AclCreation::default()
                .with_resource_type(resource.resource_type)
                .with_resource_name(resource.resource_name.clone())
                .with_resource_pattern_type(resource.pattern_type)
                .with_principal(acl.principal.clone())
                .with_host(acl.host.clone())
                .with_operation(acl.operation)
                .with_permission_type(acl.permission_type)
        })
    });
    acls.collect()
}

pub(crate) fn list(wire: &mut Wire) -> Vec<AclCreation> {
    matching(wire, 3, &any())
}

pub(crate) fn visible_topics(wire: &mut Wire) -> Vec<String> {
    let topics = wire
        .call(12, &MetadataRequest::default().with_topics(None))
        .topics;
    let names = topics.into_iter().map(|it| it.name.unwrap().to_string());
    names.collect()
}

pub(crate) fn try_produce(wire: &mut Wire, topic: &Topic) -> i16 {
    produce_in(wire, 13, ACKS_ALL, topic, 0, &batch(&["x"])).error_code
}

fn prefixed(acl: AclCreation) -> AclCreation {
    acl.with_resource_pattern_type(PREFIXED)
}

fn for_everyone(acl: AclCreation) -> AclCreation {
    acl.with_principal(text("User:*"))
}

#[test]
fn without_an_authorizer_the_apis_return_security_disabled() {
    let broker = TestBroker::start(&[]);
    let wire = &mut broker.connect();
    let created = create(wire, 3, [allow_all(Resource::Cluster)]);
    let message = "No Authorizer is configured.".to_owned();
    assert_eq!(created, [(SECURITY_DISABLED, message)]);
    assert_eq!(delete(wire, 3, [any()]), [(SECURITY_DISABLED, vec![])]);
    assert_eq!(describe(wire, 3, &any()).error_code, SECURITY_DISABLED);
}

#[test]
fn filters_select_acls_in_every_version() {
    let broker = start(&[]);
    let wire = &mut admin(&broker);
    // In the order of the listing.
    let acls = [
        for_everyone(allow(Describe, Resource::Topic("*"))),
        allow(Read, Resource::Topic("orders")),
        deny(Write, Resource::Topic("orders")).with_host(text("10.0.0.1")),
        prefixed(allow_all(Resource::Topic("ord"))),
        allow(Read, Resource::Group("orders")),
    ];
    let filters: [(DeleteAclsFilter, &[usize]); 9] = [
        (any(), &[0, 1, 2, 3, 4]),
        (named("orders"), &[1, 2, 4]),
        (
            named("orders")
                .with_pattern_type_filter(MATCH)
                .with_resource_type_filter(2),
            &[0, 1, 2, 3],
        ),
        (any().with_pattern_type_filter(PREFIXED), &[3]),
        (any().with_principal_filter(Some(text("User:*"))), &[0]),
        (any().with_host_filter(Some(text("10.0.0.1"))), &[2]),
        (any().with_operation(Read as i8), &[1, 4]),
        (any().with_permission_type(DENY), &[2]),
        (named("absent"), &[]),
    ];
    for version in versions(Api::CreateAcls) {
        for (filter, expected) in &filters {
            let twice = acls.iter().chain(&acls).cloned();
            assert!(create(wire, version, twice).iter().all(|it| it.0 == 0));
            let expected: Vec<_> = expected.iter().map(|&at| acls[at].clone()).collect();
            assert_eq!(matching(wire, version, filter), expected, "{filter:?}");
            let names = expected.iter().map(|it| it.resource_name.to_string());
            let result = (0, names.collect::<Vec<_>>());
            let deleted = delete(wire, version, [filter.clone(), filter.clone()]);
            assert_eq!(deleted, [result.clone(), result]);
            assert_eq!(list(wire).len(), acls.len() - expected.len());
        }
    }
}

#[test]
fn an_invalid_acl_or_filter_fails_alone() {
    let broker = start(&[]);
    let wire = &mut admin(&broker);
    let valid = || allow(Read, Resource::Topic("t"));
    let long = text(&format!("User:{}", "x".repeat(1020)));
    for (invalid, cause) in [
        (valid().with_resource_name(text("")), "empty resource name"),
        (
            valid().with_resource_type(4),
            "only valid name for the CLUSTER",
        ),
        (
            valid().with_resource_type(99),
            "Invalid resourceType UNKNOWN",
        ),
        (
            valid().with_resource_pattern_type(MATCH),
            "patternType MATCH",
        ),
        (valid().with_operation(ANY), "Invalid operation ANY"),
        (valid().with_permission_type(0), "permissionType UNKNOWN"),
        (valid().with_principal(text("bob")), "no colon"),
        (valid().with_principal(long.clone()), "1024 bytes"),
        (valid().with_resource_name(long.clone()), "1024 bytes"),
        (valid().with_host(long.clone()), "1024 bytes"),
        (
            valid()
                .with_host(text("client.example.com"))
                .with_permission_type(DENY),
            "would deny nothing",
        ),
        (valid().with_host(text("10.0.0.0/33")), "CIDR notation"),
        (valid().with_host(text("::ffff:0:0/96")), "IPv4 notation"),
    ] {
        let results = create(wire, 3, [invalid, valid()]);
        assert_eq!(
            [results[0].0, results[1].0],
            [INVALID_REQUEST, 0],
            "{cause}"
        );
        assert!(results[0].1.contains(cause), "{}", results[0].1);
        assert_eq!(list(wire), [valid()]);
    }
    let unknown = any().with_operation(99);
    assert_eq!(matching(wire, 3, &unknown), []);
    let deleted = delete(wire, 3, [unknown, any()]);
    assert_eq!(
        deleted,
        [(INVALID_REQUEST, vec![]), (0, vec!["t".to_owned()])]
    );
}

#[test]
fn a_request_changes_at_most_ten_thousand_acls() {
    let broker = start(&[]);
    let wire = &mut admin(&broker);
    let acls = |count| (0..count).map(|it: i32| allow_all(Resource::Topic(&it.to_string())));
    let results = create(wire, 3, acls(10_001));
    assert!(results.iter().all(|it| it.0 == POLICY_VIOLATION));
    assert_eq!(list(wire), []);
    add(wire, acls(10_000));
    assert_eq!(list(wire).len(), 10_000);
    assert_eq!(delete(wire, 3, [any()])[0].1.len(), 10_000);
}

#[test]
fn a_change_applies_to_the_next_request_of_open_connections() {
    let broker = start(&[]);
    let admin = &mut admin(&broker);
    let [orders, other] = ["orders", "other"].map(|name| topics::create(admin, name, 1, &[]));
    // Connections are spread over the shards.
    let mut users = [(); 3].map(|()| user(&broker));
    let mut expect = |codes: [i16; 2]| {
        for wire in &mut users {
            assert_eq!([&orders, &other].map(|it| try_produce(wire, it)), codes);
        }
    };
    expect([TOPIC_DENIED; 2]);
    add(admin, [prefixed(allow(Write, Resource::Topic("or")))]);
    expect([0, TOPIC_DENIED]);
    add(admin, [for_everyone(allow(Write, Resource::Topic("*")))]);
    expect([0, 0]);
    let denial = |host| deny(Write, Resource::Topic("orders")).with_host(text(host));
    add(admin, [denial("127.0.0.2")]);
    expect([0, 0]);
    add(admin, [denial("127.0.0.1")]);
    expect([TOPIC_DENIED, 0]);
    add(admin, [for_everyone(deny(Write, Resource::Topic("*")))]);
    expect([TOPIC_DENIED; 2]);
    assert_eq!(try_produce(admin, &orders), 0);
    assert_eq!(visible_topics(&mut users[0]), ["orders", "other"]);
    delete_all(admin);
    assert!(visible_topics(&mut users[0]).is_empty());
}

#[test]
fn an_address_range_allows_and_denies_its_clients() {
    let broker = start(&[]);
    let (admin, user) = (&mut admin(&broker), &mut user(&broker));
    let (topic, orders) = (
        topics::create(admin, "orders", 1, &[]),
        Resource::Topic("orders"),
    );
    for (acl, range, code) in [
        (allow(Write, orders), "127.0.1.0/24", TOPIC_DENIED),
        (allow(Write, orders), "127.0.0.0/24", 0),
        (deny(Write, orders), "::/0", 0),
        (deny(Write, orders), "127.0.0.0/8", TOPIC_DENIED),
    ] {
        add(admin, [acl.with_host(text(range))]);
        assert_eq!(try_produce(user, &topic), code, "{range}");
    }
    delete(
        admin,
        3,
        [any().with_host_filter(Some(text("127.0.0.0/8")))],
    );
    assert_eq!(try_produce(user, &topic), 0);
}

#[test]
fn acls_survive_a_restart_and_close_only_their_resources() {
    let settings = [AUTHORIZER, "allow.everyone.if.no.acl.found=true"];
    let mut broker = TestBroker::start(&settings);
    let wire = &mut broker.connect();
    let topics = ["closed", "open"].map(|name| topics::create(wire, name, 1, &[]));
    let acls = ["closed", "open"].map(|name| allow(Read, Resource::Topic(name)));
    add(wire, acls.clone());
    assert_eq!(delete(wire, 3, [named("open")])[0].1, ["open"]);
    broker.restart(&["authorizer.class.name="]);
    assert_eq!(try_produce(&mut broker.connect(), &topics[0]), 0);
    broker.restart(&settings);
    let wire = &mut broker.connect();
    assert_eq!(topics.map(|it| try_produce(wire, &it)), [TOPIC_DENIED, 0]);
    assert_eq!(list(wire), acls[..1]);
}

#[test]
fn a_regular_expression_matches_only_topics_that_the_member_may_describe() {
    let broker = start(&["offsets.topic.num.partitions=1"]);
    let (admin, user) = (&mut admin(&broker), &mut user(&broker));
    let [own, foreign] = ["t1", "t2"].map(|name| topics::create(admin, name, 1, &[]).id);
    committed(admin, "g");
    add(
        admin,
        [
            allow(Read, Resource::Group("g")),
            allow(Read, Resource::Topic("t1")),
        ],
    );
    let mut epoch = 0;
    let mut assigned = || {
        let request = ConsumerGroupHeartbeatRequest::default()
            .with_group_id(group("g"))
            .with_member_id(text("m"))
            .with_member_epoch(epoch)
            .with_rebalance_timeout_ms(60_000)
            .with_subscribed_topic_regex(Some(text("t.*")))
            .with_topic_partitions(Some(Vec::new()));
        let response = user.call(1, &request);
        assert_eq!(response.error_code, 0, "{:?}", response.error_message);
        epoch = response.member_epoch;
        let topics = response.assignment.unwrap().topic_partitions;
        topics.iter().map(|it| it.topic_id).collect::<Vec<_>>()
    };
    assert_eq!(assigned(), [own]);
    add(admin, [allow(Describe, Resource::Topic("t2"))]);
    eventually("the second topic is assigned", || {
        assigned().contains(&foreign).then_some(())
    });
}

/// Every client is `User:ANONYMOUS`, and the DENY ACL is the only one on its topic.
#[test]
fn a_cluster_replicates_acls_credentials_and_quotas() {
    let nodes = [1, 2, 3].map(|id| (id, Roles::Combined));
    let settings = [
        AUTHORIZER,
        "allow.everyone.if.no.acl.found=true",
        "super.users=User:node",
        "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:SASL_PLAINTEXT",
        "sasl.enabled.mechanisms=PLAIN",
        "sasl.mechanism.controller.protocol=PLAIN",
        "listener.name.controller.plain.sasl.jaas.config=\
         org.apache.kafka.common.security.plain.PlainLoginModule required \
         username=\"node\" password=\"secret\" user_node=\"secret\";",
        "metadata.log.max.record.bytes.between.snapshots=4096",
    ];
    let mut cluster = TestCluster::new(&nodes, &settings);
    let scram = "SCRAM-SHA-256=[name=first,password=secret]";
    for id in 1..=3 {
        let output = cluster.try_format(id, &["--cluster-id", CLUSTER_ID, "--add-scram", scram]);
        assert!(output.status.success(), "{output:?}");
    }
    cluster.start_nodes(&[1, 2, 3]);
    cluster.create_topic("secret", &[&[1, 2, 3]], &[]);
    cluster.stop(3);
    let acl = for_everyone(deny(Describe, Resource::Topic("secret")));
    add(&mut cluster.connect(1), [acl.clone()]);
    assert!(visible_topics(&mut cluster.connect(1)).is_empty());
    let wire = &mut cluster.connect(2);
    assert_eq!(scram_credentials::set(wire, "second", SHA_512), 0);
    let altered = client_quotas::alter(wire, &[("user", None)], &[(PRODUCE, Some(1e6))]);
    assert_eq!(altered.0, 0);
    let check = |cluster: &TestCluster, id| {
        let wire = &mut cluster.connect(id);
        assert!(visible_topics(wire).is_empty(), "node {id}");
        assert_eq!(list(wire), std::slice::from_ref(&acl));
        assert_eq!(
            scram_credentials::list(wire),
            ["first 1 4096", "second 2 4096"]
        );
        assert_eq!(
            client_quotas::list(wire),
            ["user=* producer_byte_rate=1000000"]
        );
    };
    // A node that missed the changes has them before it accepts a client.
    cluster.start_nodes(&[3]);
    check(&cluster, 3);
    (1..=3).for_each(|id| cluster.kill(id));
    cluster.start_nodes(&[1, 2, 3]);
    (1..=3).for_each(|id| check(&cluster, id));
    assert_eq!(delete(&mut cluster.connect(3), 3, [any()])[0].1, ["secret"]);
    wait_for("node 1 to show the topic", || {
        (visible_topics(&mut cluster.connect(1)) == ["secret"]).then_some(())
    });
}

#[test]
fn shared_metadata_responses_follow_each_users_acls_and_every_change() {
    let broker = start(&["shards=1"]);
    let (mut admin, mut user) = (admin(&broker), user(&broker));
    // Long names make the response larger than the part that is copied for each client.
    let names = ["a", "b", "c", "d", "e", "f"].map(|it| it.repeat(200));
    let all = MetadataRequest::default().with_topics(None);
    let listed = |wire: &mut Wire, version: i16| {
        let response = wire.call(version, &all);
        assert_eq!(wire.call(version, &all), response);
        response.topics
    };
    for (index, name) in names.iter().enumerate() {
        topics::create(&mut admin, name, 1, &[]);
        assert_eq!(listed(&mut admin, 12).len(), index + 1);
        assert_eq!(listed(&mut admin, 4).len(), index + 1);
        assert_eq!(listed(&mut user, 12).len(), 0);
    }
    add(&mut admin, [allow(Describe, Resource::Topic("*"))]);
    assert_eq!(listed(&mut user, 12), listed(&mut admin, 12));
    let with_operations = all.clone().with_include_topic_authorized_operations(true);
    let operations =
        |wire: &mut Wire| wire.call(12, &with_operations).topics[0].topic_authorized_operations;
    assert!(operations(&mut admin).count_ones() > 1);
    assert_eq!(operations(&mut user), 1 << Describe as i32);
    add(&mut admin, [deny(Describe, Resource::Topic(&names[0]))]);
    assert_eq!(listed(&mut user, 12).len(), 5);
    let before = listed(&mut admin, 12);
    let more = create_partitions_request::CreatePartitionsTopic::default()
        .with_name(before[0].name.clone().unwrap())
        .with_count(2)
        .with_assignments(None);
    let request = CreatePartitionsRequest::default().with_timeout_ms(60_000);
    assert_eq!(
        admin.call(3, &request.with_topics(vec![more])).results[0].error_code,
        0
    );
    assert_eq!(listed(&mut admin, 12)[0].partitions.len(), 2);
    let page = crate::monitoring::metrics::page(broker.info().metrics_address.unwrap());
    assert!(page.sum("ringlog_metadata_cache_hits_total", &[]) >= 12.0);
}
