//! Every API checks Kafka's operation on Kafka's resource, and responds to a denial as Kafka does.
//!
//! Each case runs against DENY ACLs for exactly its permissions. Every API in the broker's table
//! needs a case, which also runs for a user without ACLs.

mod cluster_probes;
mod group_probes;
mod probes;
mod security_probes;
pub(crate) mod share_probes;
mod streams_probes;
mod transaction_probes;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::ApiVersionsRequest;
use kafka_protocol::messages::create_acls_request::AclCreation;
use ringlog_broker::server::Resource::{self, Cluster};
use ringlog_protocol::types::AclOperation::{
    self, Alter, AlterConfigs, ClusterAction, Create, Delete, Describe, DescribeConfigs,
    IdempotentWrite, Read, Write,
};
use ringlog_protocol::{APIS, Api, CLUSTER_OPERATIONS, TOPIC_OPERATIONS};

use crate::broker::TestBroker;
use crate::security::acls;
use crate::topics::{Topic, create};
use crate::wire::Wire;

type Rules = &'static [(AclOperation, Resource<'static>)];

/// Sends one request, and returns the error code or another field of the response.
type Probe = fn(&mut Wire, &Topic) -> i32;

/// Exists when a probe starts.
const TOPIC: Resource = Resource::Topic("t");
/// Does not exist when a probe starts.
const NEW: Resource = Resource::Topic("new");
/// Is in the open transaction.
const OPEN: Resource = Resource::Topic("open");
const GROUP: Resource = Resource::Group("g");
/// Has a member.
const ACTIVE: Resource = Resource::Group("active");
/// Share groups: one without members, and one with a member.
const QUEUE: Resource = Resource::Group("queue");
const WORKERS: Resource = Resource::Group("workers");
const TRANSACTION: Resource = Resource::TransactionalId("x");

const TOPIC_DENIED: i32 = 29;
const GROUP_DENIED: i32 = 30;
const CLUSTER_DENIED: i32 = 31;
const TRANSACTION_DENIED: i32 = 53;

/// The API; the permissions of which any one suffices; the probe; its result without them.
type Case = (Api, Rules, Probe, i32);

/// An API's first case is the check that a user without any ACL fails.
#[rustfmt::skip]
const CASES: &[Case] = {
    use Api as A;
    use cluster_probes as c;
    use group_probes as g;
    use probes as p;
    use security_probes as s;
    &[
    (A::Produce, &[(Write, TOPIC)], p::produce::<12>, TOPIC_DENIED),
    (A::Produce, &[(Write, TOPIC)], p::produce::<13>, TOPIC_DENIED),
    (A::Produce, &[(Write, NEW)], p::produce_to_new, TOPIC_DENIED),
    (A::Fetch, &[(Read, TOPIC)], p::fetch::<12, -1>, TOPIC_DENIED),
    (A::Fetch, &[(Read, TOPIC)], p::fetch::<13, -1>, TOPIC_DENIED),
    (A::Fetch, &[(ClusterAction, Cluster)], p::fetch::<13, 2>, TOPIC_DENIED),
    (A::ListOffsets, &[(Describe, TOPIC)], p::list_offsets, TOPIC_DENIED),
    (A::Metadata, &[(Describe, TOPIC)], p::metadata_by_name, TOPIC_DENIED),
    (A::Metadata, &[(Describe, TOPIC)], p::metadata_by_id, TOPIC_DENIED),
    (A::Metadata, &[(Describe, TOPIC)], p::metadata_lists_topic, 0),
    (A::Metadata, &[(Describe, NEW)], p::auto_create, TOPIC_DENIED),
    (A::Metadata, &[(Create, Cluster), (Create, NEW)], p::auto_create, TOPIC_DENIED),
    (A::Metadata, &[(Write, TOPIC)], p::topic_operations, TOPIC_OPERATIONS - Write.bit()),
    (A::FindCoordinator, &[(Describe, GROUP)], p::find_coordinator::<3, 0>, GROUP_DENIED),
    (A::FindCoordinator, &[(Describe, GROUP)], p::find_coordinator::<6, 0>, GROUP_DENIED),
    (A::FindCoordinator, &[(Describe, TRANSACTION)], p::find_coordinator::<6, 1>,
        TRANSACTION_DENIED),
    (A::CreateTopics, &[(Create, Cluster), (Create, NEW)], p::create_topic, TOPIC_DENIED),
    (A::CreateTopics, &[(DescribeConfigs, NEW)], p::created_configs, TOPIC_DENIED),
    (A::DeleteTopics, &[(Delete, Cluster), (Delete, TOPIC)], p::delete_by_name, TOPIC_DENIED),
    (A::DeleteTopics, &[(Delete, Cluster), (Delete, TOPIC)], p::delete_by_id, TOPIC_DENIED),
    (A::DeleteTopics, &[(Delete, Cluster), (Describe, TOPIC)], p::deletion_names_topic, 0),
    (A::DeleteRecords, &[(Delete, TOPIC)], p::delete_records, TOPIC_DENIED),
    (A::InitProducerId, &[(IdempotentWrite, Cluster), (Write, TOPIC)], p::init_producer,
        CLUSTER_DENIED),
    (A::OffsetForLeaderEpoch, &[(ClusterAction, Cluster), (Describe, TOPIC)], p::epoch_end,
        TOPIC_DENIED),
    (A::DescribeConfigs, &[(DescribeConfigs, TOPIC)], p::describe_configs::<2>, TOPIC_DENIED),
    (A::DescribeConfigs, &[(DescribeConfigs, Cluster)], p::describe_configs::<4>, CLUSTER_DENIED),
    (A::DescribeConfigs, &[(DescribeConfigs, GROUP)], p::describe_configs::<32>, GROUP_DENIED),
    (A::AlterConfigs, &[(AlterConfigs, TOPIC)], p::alter_configs::<2>, TOPIC_DENIED),
    (A::AlterConfigs, &[(AlterConfigs, Cluster)], p::alter_configs::<4>, CLUSTER_DENIED),
    (A::IncrementalAlterConfigs, &[(AlterConfigs, TOPIC)], p::alter_one::<2>, TOPIC_DENIED),
    (A::IncrementalAlterConfigs, &[(AlterConfigs, Cluster)], p::alter_one::<4>, CLUSTER_DENIED),
    (A::IncrementalAlterConfigs, &[(AlterConfigs, GROUP)], p::alter_one::<32>, GROUP_DENIED),
    (A::ListConfigResources, &[(DescribeConfigs, Cluster)], p::list_resources, CLUSTER_DENIED),
    (A::AlterReplicaLogDirs, &[(Alter, Cluster)], p::move_replica, CLUSTER_DENIED),
    (A::DescribeLogDirs, &[(Describe, Cluster)], p::describe_log_dirs, CLUSTER_DENIED),
    (A::CreatePartitions, &[(Alter, TOPIC)], p::create_partitions, TOPIC_DENIED),
    (A::DescribeCluster, &[(Describe, Cluster)], p::cluster_operations, 0),
    (A::DescribeCluster, &[(Alter, Cluster)], p::cluster_operations,
        CLUSTER_OPERATIONS - Alter.bit()),
    (A::DescribeProducers, &[(Read, TOPIC)], p::describe_producers, TOPIC_DENIED),
    (A::DescribeTopicPartitions, &[(Describe, TOPIC)], p::describe_topic, TOPIC_DENIED),
    (A::DescribeTopicPartitions, &[(Describe, TOPIC)], p::page_lists_topic, 0),
    (A::OffsetCommit, &[(Read, GROUP)], g::commit_offset, GROUP_DENIED),
    (A::OffsetCommit, &[(Read, TOPIC)], g::commit_offset, TOPIC_DENIED),
    (A::OffsetFetch, &[(Describe, GROUP)], g::fetch_offset, GROUP_DENIED),
    (A::OffsetFetch, &[(Describe, TOPIC)], g::fetch_offset, TOPIC_DENIED),
    (A::OffsetFetch, &[(Describe, TOPIC)], g::fetch_lists_topic, 0),
    (A::OffsetDelete, &[(Delete, GROUP)], g::delete_offset, GROUP_DENIED),
    (A::OffsetDelete, &[(Read, TOPIC)], g::delete_offset, TOPIC_DENIED),
    (A::JoinGroup, &[(Read, GROUP)], g::join, GROUP_DENIED),
    (A::SyncGroup, &[(Read, GROUP)], g::sync, GROUP_DENIED),
    (A::Heartbeat, &[(Read, GROUP)], g::heartbeat, GROUP_DENIED),
    (A::LeaveGroup, &[(Read, GROUP)], g::leave, GROUP_DENIED),
    (A::DescribeGroups, &[(Describe, GROUP)], g::describe, GROUP_DENIED),
    (A::ListGroups, &[(Describe, Cluster), (Describe, GROUP)], g::lists_group, 0),
    (A::DeleteGroups, &[(Delete, GROUP)], g::delete, GROUP_DENIED),
    (A::ConsumerGroupHeartbeat, &[(Read, ACTIVE)], g::consumer_heartbeat, GROUP_DENIED),
    (A::ConsumerGroupHeartbeat, &[(Describe, TOPIC)], g::consumer_heartbeat, TOPIC_DENIED),
    (A::ConsumerGroupDescribe, &[(Describe, ACTIVE)], g::describe_consumer_group, GROUP_DENIED),
    (A::ConsumerGroupDescribe, &[(Describe, TOPIC)], g::describe_consumer_group, TOPIC_DENIED),
    (A::ElectLeaders, &[(Alter, Cluster)], c::elect_leaders, CLUSTER_DENIED),
    (A::AlterPartitionReassignments, &[(Alter, Cluster)], c::alter_reassignments, CLUSTER_DENIED),
    (A::AlterPartitionReassignments, &[(Alter, Cluster)], c::drain, CLUSTER_DENIED),
    (A::ListPartitionReassignments, &[(Describe, Cluster)], c::list_reassignments, CLUSTER_DENIED),
    (A::UpdateFeatures, &[(Alter, Cluster)], c::update_features, CLUSTER_DENIED),
    (A::DescribeQuorum, &[(Describe, Cluster)], c::quorum, CLUSTER_DENIED),
    (A::UnregisterBroker, &[(Alter, Cluster)], c::unregister, CLUSTER_DENIED),
    (A::UnregisterController, &[(Alter, Cluster)], c::unregister_controller, CLUSTER_DENIED),
    (A::AddRaftVoter, &[(Alter, Cluster)], c::add_voter, CLUSTER_DENIED),
    (A::RemoveRaftVoter, &[(Alter, Cluster)], c::remove_voter, CLUSTER_DENIED),
    (A::DescribeAcls, &[(Describe, Cluster)], s::describe_acls, CLUSTER_DENIED),
    (A::CreateAcls, &[(Alter, Cluster)], s::create_acl, CLUSTER_DENIED),
    (A::DeleteAcls, &[(Alter, Cluster)], s::delete_acl, CLUSTER_DENIED),
    (A::DescribeClientQuotas, &[(DescribeConfigs, Cluster)], s::describe_quotas, CLUSTER_DENIED),
    (A::AlterClientQuotas, &[(AlterConfigs, Cluster)], s::alter_quota, CLUSTER_DENIED),
    (A::DescribeUserScramCredentials, &[(Describe, Cluster)], s::describe_users, CLUSTER_DENIED),
    (A::AlterUserScramCredentials, &[(Alter, Cluster)], s::alter_user, CLUSTER_DENIED),
    ]
};

/// As [`CASES`]. Each starts while `x` has an open transaction.
#[rustfmt::skip]
const TRANSACTION_CASES: &[Case] = {
    use Api as A;
    use transaction_probes as x;
    &[
    (A::InitProducerId, &[(Write, TRANSACTION)], probes::init_transactions, TRANSACTION_DENIED),
    (A::Produce, &[(Write, TRANSACTION)], x::produce, TRANSACTION_DENIED),
    (A::Produce, &[(Write, TOPIC)], x::produce, TOPIC_DENIED),
    (A::AddPartitionsToTxn, &[(Write, TRANSACTION)], x::add_partition, TRANSACTION_DENIED),
    (A::AddPartitionsToTxn, &[(Write, TOPIC)], x::add_partition, TOPIC_DENIED),
    (A::AddPartitionsToTxn, &[(ClusterAction, Cluster)], x::add_as_broker, CLUSTER_DENIED),
    (A::AddOffsetsToTxn, &[(Write, TRANSACTION)], x::add_group, TRANSACTION_DENIED),
    (A::AddOffsetsToTxn, &[(Read, GROUP)], x::add_group, GROUP_DENIED),
    (A::TxnOffsetCommit, &[(Write, TRANSACTION)], x::commit_offset, TRANSACTION_DENIED),
    (A::TxnOffsetCommit, &[(Read, GROUP)], x::commit_offset, GROUP_DENIED),
    (A::TxnOffsetCommit, &[(Read, TOPIC)], x::commit_offset, TOPIC_DENIED),
    (A::EndTxn, &[(Write, TRANSACTION)], x::end, TRANSACTION_DENIED),
    (A::WriteTxnMarkers, &[(Alter, Cluster), (ClusterAction, Cluster)], x::write_marker,
        CLUSTER_DENIED),
    (A::DescribeTransactions, &[(Describe, TRANSACTION)], x::describe_id, TRANSACTION_DENIED),
    (A::DescribeTransactions, &[(Describe, OPEN)], x::described_topic_count, 0),
    (A::ListTransactions, &[(Describe, TRANSACTION)], x::listed_id_count, 0),
    ]
};

/// As [`CASES`]. Each starts after both share groups have initialized `t`.
#[rustfmt::skip]
const SHARE_CASES: &[Case] = {
    use Api as A;
    use share_probes as s;
    const BROKER: Rules = &[(ClusterAction, Cluster)];
    &[
    (A::ShareGroupHeartbeat, &[(Read, WORKERS)], s::heartbeat, GROUP_DENIED),
    (A::ShareGroupHeartbeat, &[(Describe, TOPIC)], s::heartbeat, TOPIC_DENIED),
    (A::ShareGroupDescribe, &[(Describe, WORKERS)], s::describe, GROUP_DENIED),
    (A::ShareGroupDescribe, &[(Describe, TOPIC)], s::describe, TOPIC_DENIED),
    (A::ShareFetch, &[(Read, WORKERS)], s::fetch, GROUP_DENIED),
    (A::ShareFetch, &[(Read, TOPIC)], s::fetch, TOPIC_DENIED),
    (A::ShareAcknowledge, &[(Read, WORKERS)], s::acknowledge, GROUP_DENIED),
    (A::ShareAcknowledge, &[(Read, TOPIC)], s::acknowledge, TOPIC_DENIED),
    (A::FindCoordinator, BROKER, s::find_coordinator, CLUSTER_DENIED),
    (A::InitializeShareGroupState, BROKER, s::initialize_state, CLUSTER_DENIED),
    (A::ReadShareGroupState, BROKER, s::read_state, CLUSTER_DENIED),
    (A::WriteShareGroupState, BROKER, s::write_state, CLUSTER_DENIED),
    (A::DeleteShareGroupState, BROKER, s::delete_state, CLUSTER_DENIED),
    (A::ReadShareGroupStateSummary, BROKER, s::read_summary, CLUSTER_DENIED),
    (A::DescribeShareGroupOffsets, &[(Describe, QUEUE)], s::describe_offsets, GROUP_DENIED),
    (A::DescribeShareGroupOffsets, &[(Describe, TOPIC)], s::describe_offsets, TOPIC_DENIED),
    (A::DescribeShareGroupOffsets, &[(Describe, TOPIC)], s::offsets_list_topic, 0),
    (A::AlterShareGroupOffsets, &[(Read, QUEUE)], s::alter_offset, GROUP_DENIED),
    (A::AlterShareGroupOffsets, &[(Read, TOPIC)], s::alter_offset, TOPIC_DENIED),
    (A::DeleteShareGroupOffsets, &[(Delete, QUEUE)], s::delete_offsets, GROUP_DENIED),
    (A::DeleteShareGroupOffsets, &[(Read, TOPIC)], s::delete_offsets, TOPIC_DENIED),
    (A::IncrementalAlterConfigs, &[(Write, NEW)], s::name_dead_letter_topic, TOPIC_DENIED),
    ]
};

/// As [`CASES`]. Each starts with a streams group that reads `t` and lacks its changelog `new`.
#[rustfmt::skip]
const STREAMS_CASES: &[Case] = {
    use Api as A;
    use streams_probes as s;
    const APP: Resource = Resource::Group("app");
    &[
    (A::StreamsGroupHeartbeat, &[(Read, APP)], s::heartbeat, GROUP_DENIED),
    (A::StreamsGroupHeartbeat, &[(Describe, NEW)], s::heartbeat, TOPIC_DENIED),
    (A::StreamsGroupHeartbeat, &[(Create, Cluster), (Create, NEW)], s::is_creation_denied, 1),
    (A::StreamsGroupDescribe, &[(Describe, APP)], s::describe, GROUP_DENIED),
    (A::StreamsGroupDescribe, &[(Describe, TOPIC)], s::describe, TOPIC_DENIED),
    (A::StreamsGroupTopologyDescriptionUpdate, &[(Read, APP)], s::update, GROUP_DENIED),
    ]
};

/// Cases that start from the same state.
#[derive(Clone, Copy)]
enum Suite {
    Plain,
    Transactions,
    Shares,
    Streams,
}

impl Suite {
    fn cases(self) -> &'static [Case] {
        match self {
            Suite::Plain => CASES,
            Suite::Transactions => TRANSACTION_CASES,
            Suite::Shares => SHARE_CASES,
            Suite::Streams => STREAMS_CASES,
        }
    }

    /// Creates the state, and returns the topic `t`.
    fn prepare(self, wire: &mut Wire) -> Topic {
        let topic = fresh_topics(wire);
        match self {
            Suite::Plain => {}
            Suite::Transactions => transaction_probes::prepare(wire),
            Suite::Shares => share_probes::prepare(wire, &topic),
            Suite::Streams => streams_probes::prepare(wire),
        }
        topic
    }

    /// Returns what a denied request must not change.
    fn state(self, wire: &mut Wire) -> String {
        match self {
            Suite::Plain | Suite::Streams => probes::state(wire),
            Suite::Transactions => transaction_probes::state(wire),
            Suite::Shares => share_probes::state(wire),
        }
    }
}

/// The APIs that need no permission. Those of delegation tokens need one only for the tokens of
/// other users, which `delegation_tokens.rs` tests.
const WITHOUT_CASE: &[Api] = &[
    Api::CreateDelegationToken,
    Api::RenewDelegationToken,
    Api::ExpireDelegationToken,
    Api::DescribeDelegationToken,
    Api::SaslHandshake,
    Api::ApiVersions,
    Api::SaslAuthenticate,
    Api::GetTelemetrySubscriptions,
    Api::PushTelemetry,
];

const SETTINGS: [&str; 12] = [
    // On a slow machine, no write may time out, and no member may expire within a case.
    "offsets.commit.timeout.ms=600000",
    "share.coordinator.write.timeout.ms=600000",
    "group.consumer.max.session.timeout.ms=3600000",
    "group.consumer.session.timeout.ms=3600000",
    "group.share.max.session.timeout.ms=3600000",
    "group.share.session.timeout.ms=3600000",
    "group.streams.max.session.timeout.ms=3600000",
    "group.streams.session.timeout.ms=3600000",
    "metrics.client.telemetry.enable=true",
    "share.coordinator.state.topic.num.partitions=1",
    "offsets.topic.num.partitions=1",
    "transaction.state.log.num.partitions=1",
];

fn fresh_topics(wire: &mut Wire) -> Topic {
    probes::delete_if_present(wire, "t");
    probes::delete_if_present(wire, "new");
    let topic = create(wire, "t", 1, &[]);
    group_probes::prepare(wire, &topic);
    security_probes::prepare(wire);
    topic
}

#[test]
fn every_api_denies_as_kafka_does() {
    check_cases(Suite::Plain);
}

#[test]
fn every_transaction_api_denies_as_kafka_does() {
    check_cases(Suite::Transactions);
}

#[test]
fn every_share_api_denies_as_kafka_does() {
    check_cases(Suite::Shares);
}

#[test]
fn every_streams_api_denies_as_kafka_does() {
    check_cases(Suite::Streams);
}

/// Returns ACLs that allow everything and then deny `rules`.
fn all_but(api: Api, rules: &[(AclOperation, Resource<'static>)]) -> Vec<AclCreation> {
    let every_topic = Resource::Topic("*");
    let every_group = Resource::Group("*");
    let every_id = Resource::TransactionalId("*");
    let everything = [Cluster, every_topic, every_group, every_id].map(acls::allow_all);
    let denials = rules
        .iter()
        .map(|&(operation, resource)| match (api, resource) {
            // WRITE on any other topic would suffice.
            (Api::InitProducerId, TOPIC) => acls::deny(operation, every_topic),
            _ => acls::deny(operation, resource),
        });
    denials.chain(everything).collect()
}

/// Checks that a DENY ACL outweighs access to everything, and that any one permission suffices.
fn check_cases(suite: Suite) {
    let broker = acls::start(&SETTINGS);
    let admin = &mut acls::admin(&broker);
    for (index, &case) in suite.cases().iter().enumerate() {
        let (api, rules, probe, expected) = case;
        check_with_acls(&broker, (case, suite), all_but(api, rules));
        for granted in 0..rules.len() {
            let topic = suite.prepare(admin);
            let mut still_denied = rules.to_vec();
            still_denied.remove(granted);
            acls::add(admin, all_but(api, &still_denied));
            let result = probe(&mut acls::user(&broker), &topic);
            assert_ne!(
                result, expected,
                "case {index}, {api:?} with {:?}",
                rules[granted]
            );
            acls::delete_all(admin);
        }
    }
}

fn all_cases() -> impl Iterator<Item = (Case, Suite)> {
    let suites = [
        Suite::Plain,
        Suite::Transactions,
        Suite::Shares,
        Suite::Streams,
    ];
    suites
        .into_iter()
        .flat_map(|suite| suite.cases().iter().map(move |case| (*case, suite)))
}

/// Runs a case as a user with only these ACLs, and checks that it changes nothing.
fn check_with_acls(broker: &TestBroker, case: (Case, Suite), given: Vec<AclCreation>) {
    let ((api, rules, probe, expected), suite) = case;
    let admin = &mut acls::admin(broker);
    let topic = suite.prepare(admin);
    acls::add(admin, given);
    let before = (suite.state(admin), acls::list(admin));
    let case = format!("{api:?} without {rules:?}");
    assert_eq!(probe(&mut acls::user(broker), &topic), expected, "{case}");
    let after = (suite.state(admin), acls::list(admin));
    assert_eq!(after, before, "{case}: something changed");
    acls::delete_all(admin);
}

#[test]
fn every_api_of_the_table_denies_a_user_without_acls() {
    let broker = acls::start(&SETTINGS);
    for row in APIS.iter().filter(|row| !WITHOUT_CASE.contains(&row.key)) {
        let case = all_cases().find(|(case, _)| case.0 == row.key);
        let case = case.unwrap_or_else(|| panic!("add a case for {}", row.name));
        // Some probes first look up the log directory or the producer's epoch.
        let lookup = match case {
            ((Api::AlterReplicaLogDirs, ..), _) => Some(Cluster),
            ((_, [(Describe, _)], ..), _) | (_, Suite::Plain | Suite::Shares | Suite::Streams) => {
                None
            }
            (_, Suite::Transactions) => Some(TRANSACTION),
        };
        let given = lookup.map(|resource| acls::allow(Describe, resource));
        check_with_acls(&broker, case, Vec::from_iter(given));
    }
    let advertised = acls::user(&broker).call(0, &ApiVersionsRequest::default());
    assert_eq!(advertised.api_keys.len(), APIS.len());
}

#[test]
fn a_denied_part_does_not_affect_the_rest_of_a_request() {
    let broker = acls::start(&[]);
    let admin = &mut acls::admin(&broker);
    create(admin, "t", 1, &[]);
    create(admin, "u", 1, &[]);
    acls::add(admin, all_but(Api::AlterConfigs, &[(AlterConfigs, TOPIC)]));
    let wire = &mut acls::user(&broker);
    let codes = probes::replace_configs(wire, 2, &["t", "absent", "u"]);
    let expected = [
        ResponseError::TopicAuthorizationFailed.code(),
        ResponseError::UnknownTopicOrPartition.code(),
        0,
    ];
    assert_eq!(codes, expected);
}
