//! The connections and delegation tokens of deleted SCRAM users.

use kafka_protocol::messages::MetadataRequest;

use crate::broker::TestBroker;
use crate::cluster_harness::{CLUSTER_ID, Roles, TestCluster, wait_for};
use crate::security::delegation_tokens::{self, KEY};
use crate::security::listeners;
use crate::security::scram_credentials::{self, SALTED_PASSWORD, SHA_256, SHA_512, delete, set};
use crate::topics::{self, FetchOptions, fetch_request};
use crate::wire::{Outcome, Wire};

const POLICY_VIOLATION: i16 = 44;

/// Logs in with a SCRAM-SHA-256 credential of [`set`].
fn log_in(mut wire: Wire, user: &str) -> Option<Wire> {
    let first = format!("n={user},r=nonce");
    scram_credentials::log_in(&mut wire, &first, |_, _| SALTED_PASSWORD)?;
    Some(wire)
}

fn is_served(wire: &mut Wire) -> bool {
    let sent = wire.send(12, &MetadataRequest::default());
    wire.try_receive(sent).is_some()
}

/// Starts a broker where `carol` has both credentials. Also returns a PLAIN connection.
fn start() -> (TestBroker, Wire) {
    let broker = listeners::start(&[KEY, "shards=2"]);
    let mut admin = listeners::log_in(&broker, "alice");
    for mechanism in [SHA_256, SHA_512] {
        assert_eq!(set(&mut admin, "carol", mechanism), 0);
    }
    (broker, admin)
}

#[test]
fn deleting_a_credential_closes_only_its_connections() {
    let (broker, mut admin) = start();
    let topic = topics::create(&mut admin, "t", 1, &[]);
    assert_eq!(set(&mut admin, "alice", SHA_256), 0);
    assert_eq!(set(&mut admin, "dave", SHA_256), 0);
    let [mut idle, mut polling, mut other] =
        ["carol", "carol", "dave"].map(|user| log_in(broker.connect(), user).unwrap());
    let long = FetchOptions {
        max_wait_ms: i32::MAX,
        ..FetchOptions::default()
    };
    let poll = polling.send(12, &fetch_request(12, &topic, &[(0, 0)], long));

    // Neither of these is the credential of an open connection.
    assert_eq!(delete(&mut admin, "carol", SHA_512), 0);
    assert_eq!(delete(&mut admin, "alice", SHA_256), 0);
    assert!(is_served(&mut idle));

    assert_eq!(delete(&mut admin, "carol", SHA_256), 0);
    assert_eq!(idle.read(), Outcome::Closed);
    assert!(polling.try_receive(poll).is_none());
    assert!(is_served(&mut other) && is_served(&mut admin));
}

#[test]
fn a_user_that_deletes_itself_gets_the_response() {
    let (broker, _admin) = start();
    let carol = &mut log_in(broker.connect(), "carol").unwrap();
    assert_eq!(delete(carol, "carol", SHA_256), 0);
    assert!(!is_served(carol));
}

#[test]
fn a_login_fails_if_the_credential_is_deleted_before_the_proof() {
    let (broker, mut admin) = start();
    let after_challenge = |_: &[u8], _| {
        assert_eq!(delete(&mut admin, "carol", SHA_256), 0);
        SALTED_PASSWORD
    };
    let wire = &mut broker.connect();
    assert!(scram_credentials::log_in(wire, "n=carol,r=nonce", after_challenge).is_none());
}

#[test]
fn only_deleting_the_last_credential_revokes_tokens() {
    let (broker, mut admin) = start();
    let carol = &mut log_in(broker.connect(), "carol").unwrap();
    let token = delegation_tokens::create(carol, "", &[]);
    let of_alice = delegation_tokens::create(&mut admin, "", &["carol"]);
    let (mut worker, _) = delegation_tokens::log_in(&broker, &token).unwrap();

    assert_eq!(scram_credentials::change(&mut admin, "carol", SHA_256), 0);
    assert!(log_in(broker.connect(), "carol").is_none());
    assert!(is_served(carol) && is_served(&mut worker));
    assert_eq!(delete(&mut admin, "carol", SHA_256), 0);
    assert!(is_served(&mut worker));

    assert_eq!(delete(&mut admin, "carol", SHA_512), 0);
    assert!(delegation_tokens::log_in(&broker, &token).is_none());
    assert_eq!(worker.read(), Outcome::Closed);
    assert!(delegation_tokens::log_in(&broker, &of_alice).is_some());
}

/// Each broker has its own user.
#[test]
fn a_cluster_closes_connections_on_every_broker_and_keeps_its_own_users() {
    let settings = [
        "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,SCRAM:SASL_PLAINTEXT,\
         CONTROLLER:PLAINTEXT",
        "inter.broker.listener.name=SCRAM",
        "sasl.enabled.mechanisms=SCRAM-SHA-256",
        "sasl.mechanism.inter.broker.protocol=SCRAM-SHA-256",
    ];
    let mut cluster = TestCluster::new(&[1, 2].map(|id| (id, Roles::Combined)), &settings);
    let scram_address = |cluster: &TestCluster, id| {
        let mut address = cluster.address(id);
        address.set_port(address.port() + 300);
        address
    };
    let [first, second] = [1, 2].map(|id| format!("SCRAM-SHA-256=[name=node{id},password=secret]"));
    for id in [1, 2] {
        let client = cluster.address(id);
        let controller = cluster.controller_address(id);
        let scram = scram_address(&cluster, id);
        let lines = format!(
            "listeners=PLAINTEXT://{client},SCRAM://{scram},CONTROLLER://{controller}\n\
             listener.name.scram.scram-sha-256.sasl.jaas.config=\
             org.apache.kafka.common.security.scram.ScramLoginModule required \
             username=node{id} password=secret;"
        );
        cluster.configure(id, &lines);
        let users = ["--add-scram", &first, "--add-scram", &second];
        let output = cluster.try_format(id, &[&["--cluster-id", CLUSTER_ID], &users[..]].concat());
        assert!(output.status.success(), "{output:?}");
    }
    cluster.start_nodes(&[1, 2]);
    let admin = &mut cluster.connect(1);
    for (id, user) in [(1, "node1"), (1, "node2"), (2, "node1")] {
        let code = delete(&mut cluster.connect(id), user, SHA_256);
        assert_eq!(code, POLICY_VIOLATION, "{user} through node {id}");
    }

    assert_eq!(set(admin, "carol", SHA_256), 0);
    let connections = [1, 2].map(|id| {
        let address = scram_address(&cluster, id);
        wait_for("the new user", || log_in(Wire::connect(address), "carol"))
    });
    assert_eq!(delete(admin, "carol", SHA_256), 0);
    for mut connection in connections {
        assert_eq!(connection.read(), Outcome::Closed);
    }
}
