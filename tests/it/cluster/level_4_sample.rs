//! What release 0.7.0 stored for the first time: delegation tokens, and the settings that need
//! `ringlog.version=4`. `tests/data/README.md` describes the sample.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kafka_protocol::messages::DescribeDelegationTokenRequest;
use kafka_protocol::messages::describe_delegation_token_response::DescribedDelegationToken;
use serde_json::{Value, json};

use super::level_3_sample::{check_settings, finalize};
use super::upgrades::{FINALIZED, RELEASE_0_7, levels};
use crate::cluster_harness::{Roles, TestCluster, reserve_host};
use crate::config::apis::{BROKER, NODE};
use crate::monitoring::metrics::free_address;
use crate::process::BrokerProcess;
use crate::security::{listeners, sasl};
use crate::storage::formats::{copy, copy_of, topic};
use crate::topics::values;
use crate::wire::Wire;

const SAMPLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/level-4");
const TOKENS: &str = include_str!("../../data/level-4/tokens.json");

/// The host of the quorum in the sample's metadata.
const HOST: Ipv4Addr = Ipv4Addr::new(127, 0, 4, 5);
const SASL_PORT: u16 = 19_001;

/// None of the values is a default.
const STORED_SETTINGS: [&str; 3] = [
    "log.retention.clock.check.enable=false",
    "log.retention.clock.jump.pause.ms=60000",
    "shard.balance.connections.enable=false",
];

const TOKEN_SETTINGS: [&str; 4] = [
    "delegation.token.secret.key=sample-key",
    "sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256",
    "listener.name.sasl_plaintext.plain.sasl.jaas.config=\
     org.apache.kafka.common.security.plain.PlainLoginModule required user_alice=\"alice-secret\";",
    "connection.failed.authentication.delay.ms=0",
];

fn to_json(token: &DescribedDelegationToken) -> Value {
    let renewers = token.renewers.iter().map(|it| it.principal_name.as_str());
    json!({
        "id": token.token_id.as_str(),
        "hmac": STANDARD.encode(&token.hmac),
        "owner": token.principal_name.as_str(),
        "requester": token.token_requester_principal_name.as_str(),
        "renewers": Vec::from_iter(renewers),
        "issue_ms": token.issue_timestamp,
        "expiry_ms": token.expiry_timestamp,
        "max_ms": token.max_timestamp,
    })
}

fn logs_in(address: SocketAddr, token: &Value) -> bool {
    let properties = format!(
        "bootstrap.servers={address}\nsecurity.protocol=SASL_PLAINTEXT\n\
         sasl.mechanism=SCRAM-SHA-256\n\
         sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required \
         username={} password={} tokenauth=true;",
        token["id"], token["hmac"]
    );
    sasl::connect(&properties).is_ok()
}

/// `alice` is the owner, the requester or a renewer of every token, and so may describe them all.
fn check_tokens(name: &str, address: SocketAddr) {
    let tokens: Value = serde_json::from_str(TOKENS).unwrap();
    let valid = tokens[name]["valid"].as_array().unwrap();
    let wire = &mut Wire::connect(address);
    assert_eq!(listeners::handshake(wire, 1, "PLAIN"), 0);
    let login = listeners::authenticate(wire, "alice", "alice-secret");
    assert_eq!(login.error_code, 0);
    let request = DescribeDelegationTokenRequest::default().with_owners(None);
    let mut described = wire.call(3, &request).tokens;
    described.sort_by(|a, b| a.principal_name.cmp(&b.principal_name));
    let mut expected = valid.clone();
    expected.sort_by_key(|it| it["owner"].to_string());
    assert_eq!(Vec::from_iter(described.iter().map(to_json)), expected);
    assert!(logs_in(address, &valid[0]));
    assert!(!logs_in(address, &tokens[name]["removed"]));
}

fn check(address: SocketAddr, expected_levels: [i16; 4]) {
    let wire = &mut Wire::connect(address);
    assert_eq!(levels(wire), expected_levels);
    check_settings(wire, (BROKER, NODE), &STORED_SETTINGS);
    let topic = topic(wire, "t", 1);
    assert_eq!(values(wire, &topic, 0), ["a", "b"]);
}

/// Runs `test` on a started cluster whose only node has a copy of the directory `name`.
fn with_cluster(name: &str, test: impl FnOnce(&mut TestCluster)) {
    let _reservation = reserve_host(HOST);
    let mut cluster = TestCluster::on_host(HOST, &[(1, Roles::Combined)], &TOKEN_SETTINGS);
    let listeners = format!(
        "listeners=PLAINTEXT://{},SASL_PLAINTEXT://{HOST}:{SASL_PORT},CONTROLLER://{}",
        cluster.address(1),
        cluster.controller_address(1)
    );
    cluster.configure(1, &listeners);
    let protocols = "PLAINTEXT:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT";
    cluster.configure(1, &format!("listener.security.protocol.map={protocols}"));
    copy(&Path::new(SAMPLE).join(name), &cluster.data(1));
    cluster.start_nodes(&[1]);
    test(&mut cluster);
}

fn check_voter(cluster: &TestCluster, expected_levels: [i16; 4]) {
    cluster.wait_for_leader(&topic(&mut cluster.connect(1), "t", 1), 0);
    check(cluster.address(1), expected_levels);
    check_tokens("voter", (HOST, SASL_PORT).into());
}

#[test]
fn a_killed_single_node_of_release_0_7_opens_and_can_be_finalized() {
    let directory = copy_of(&Path::new(SAMPLE).join("single"));
    for expected_levels in [RELEASE_0_7, FINALIZED] {
        let sasl_address = free_address();
        let listeners =
            format!("listeners=PLAINTEXT://127.0.0.1:0,SASL_PLAINTEXT://{sasl_address}");
        let settings = [&TOKEN_SETTINGS[..], &[&listeners]].concat();
        let mut broker = BrokerProcess::start(directory.path(), &settings);
        check(broker.address(), expected_levels);
        check_tokens("single", sasl_address);
        finalize(broker.address());
        broker.kill();
    }
}

#[test]
fn a_quorum_of_release_0_7_opens_and_can_be_finalized() {
    with_cluster("voter", |cluster| {
        check_voter(cluster, RELEASE_0_7);
        finalize(cluster.address(1));
        cluster.restart(1);
        check_voter(cluster, FINALIZED);
    });
}

#[test]
fn a_voter_that_release_0_7_formatted_starts_at_its_levels() {
    with_cluster("formatted", |cluster| {
        assert_eq!(levels(&mut cluster.connect(1)), RELEASE_0_7);
    });
}
