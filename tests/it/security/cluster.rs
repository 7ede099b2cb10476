//! Clusters with TLS and SASL on their inter-broker and controller listeners.

use std::fs;

use ringlog_broker::server::Resource;
use ringlog_config::security::tls::generate::{Authority, Subject, Validity};
use ringlog_protocol::types::AclOperation;

use crate::cluster::push::{metric, wait_for_replicas};
use crate::cluster::replication::NO_TIMEOUTS;
use crate::cluster_harness::{CLUSTER_ID, Roles, TestCluster, wait_for};
use crate::config::apis::{BROKER, SET, alter};
use crate::records::batch;
use crate::security::acls;
use crate::topics::{text, values};

const AUTHORIZER: &str =
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
const PLAIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required";
const SCRAM: &str = "org.apache.kafka.common.security.scram.ScramLoginModule required";

/// Three voters. The test itself uses the PLAINTEXT listener, as a super user.
fn cluster(controller_protocol: &str, authority: &Authority, more: &[&str]) -> TestCluster {
    let protocols = format!(
        "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,BROKERS:SASL_SSL,\
         CONTROLLER:{controller_protocol}"
    );
    let login = format!(
        "listener.name.brokers.scram-sha-512.sasl.jaas.config={SCRAM} username=node \
         password=\"s3cret\";"
    );
    let own = [
        &protocols,
        AUTHORIZER,
        "super.users=User:ANONYMOUS;User:node",
        "inter.broker.listener.name=BROKERS",
        "sasl.enabled.mechanisms=SCRAM-SHA-512",
        "sasl.mechanism.inter.broker.protocol=SCRAM-SHA-512",
        "ssl.principal.mapping.rules=RULE:^CN=(.*)$/$1/",
        &login,
    ];
    let nodes = [1, 2, 3].map(|id| (id, Roles::Combined));
    let cluster = TestCluster::new(&nodes, &[&own[..], more].concat());
    let trust_store = cluster.data(1).with_file_name("ca.pem");
    fs::write(&trust_store, authority.certificate_pem()).unwrap();
    for id in 1..=3 {
        let (client, controller) = (cluster.address(id), cluster.controller_address(id));
        let brokers = format!("BROKERS://{}:{}", client.ip(), client.port() + 300);
        let key_store = certify(&cluster, id, authority, "node");
        for line in [
            format!("listeners=PLAINTEXT://{client},{brokers},CONTROLLER://{controller}"),
            format!("ssl.truststore.location={}", trust_store.display()),
            format!("ssl.keystore.location={key_store}"),
        ] {
            cluster.configure(id, &line);
        }
        let user = "SCRAM-SHA-512=[name=node,password=s3cret]";
        let output = cluster.try_format(id, &["--cluster-id", CLUSTER_ID, "--add-scram", user]);
        assert!(output.status.success(), "{output:?}");
    }
    cluster
}

/// Writes a node's key store, and returns its path.
fn certify(cluster: &TestCluster, id: i32, authority: &Authority, name: &str) -> String {
    let issued = authority.issue(&Subject {
        common_name: name,
        hosts: &[&cluster.address(id).ip().to_string()],
        validity: Validity::Days(1),
    });
    let path = cluster.data(id).with_extension("pem");
    fs::write(&path, issued.unwrap().key_store_pem()).unwrap();
    path.display().to_string()
}

fn wait_for_any_log(cluster: &TestCluster, ids: &[i32], text: &str) {
    let has_text = |id: &i32| cluster.log(*id).contains(text);
    wait_for(text, || ids.iter().any(has_text).then_some(()));
}

#[test]
fn nodes_with_certificates_replicate_and_fail_over_and_others_stay_out() {
    let authority = Authority::new("cluster").unwrap();
    let mutual = "listener.name.controller.ssl.client.auth=required";
    let mut cluster = cluster("SSL", &authority, &[mutual]);
    cluster.start_nodes(&[1, 2, 3]);
    cluster.stop(3);
    certify(&cluster, 3, &authority, "guest");
    cluster.spawn(3);
    wait_for_any_log(&cluster, &[1, 2], "User:guest");
    cluster.kill(3);
    cluster.wait_for_brokers(1, &[1, 2]);

    certify(&cluster, 3, &Authority::new("foreign").unwrap(), "node");
    cluster.spawn(3);
    wait_for_any_log(&cluster, &[1, 2], "certificate");
    cluster.kill(3);
    cluster.wait_for_brokers(1, &[1, 2]);

    certify(&cluster, 3, &authority, "node");
    cluster.start_nodes(&[3]);
    cluster.wait_for_brokers(1, &[1, 2, 3]);
    let topic = cluster.create_topic("t", &[&[1, 2, 3]], &[("min.insync.replicas", "2")]);
    cluster.produce(&topic, 0, &batch(&["before"]));
    cluster.wait_for_isr(&topic, 0, &[1, 2, 3]);
    cluster.kill(1);
    cluster.wait_for_isr(&topic, 0, &[2, 3]);
    cluster.produce(&topic, 0, &batch(&["after"]));
    let read = values(&mut cluster.leader(&topic, 0), &topic, 0);
    assert_eq!(read, ["before", "after"]);
}

#[test]
fn a_node_restarts_with_the_key_stores_that_alter_configs_has_set() {
    let authority = Authority::new("cluster").unwrap();
    let mutual = "listener.name.controller.ssl.client.auth=required";
    let mut cluster = cluster("SSL", &authority, &[mutual]);
    cluster.start_nodes(&[1, 2, 3]);
    let old = cluster.data(3).with_extension("pem");
    let new = old.with_file_name("rotated.pem");
    let rotate = |cluster: &TestCluster, through: i32, listener: &str| {
        let key = format!("listener.name.{listener}.ssl.keystore.location");
        alter(
            &mut cluster.connect(through),
            (BROKER, "3"),
            (&key, SET, new.to_str()),
        )
    };

    certify(&cluster, 3, &Authority::new("foreign").unwrap(), "node");
    fs::copy(&old, &new).unwrap();
    certify(&cluster, 3, &authority, "node");
    let message = rotate(&cluster, 3, "controller").1.unwrap();
    assert!(
        message.contains("could not connect to each other"),
        "{message}"
    );

    fs::rename(&old, &new).unwrap();
    let message = rotate(&cluster, 1, "controller").1.unwrap();
    assert!(message.contains("to the one broker"), "{message}");
    for listener in ["controller", "brokers"] {
        assert_eq!(rotate(&cluster, 3, listener), (0, None));
    }
    cluster.kill(3);
    cluster.start_nodes(&[3]);
    let topic = cluster.create_topic("t", &[&[3, 1, 2]], &[("min.insync.replicas", "3")]);
    cluster.produce(&topic, 0, &batch(&["replicated"]));
}

#[test]
fn the_quorum_admits_a_node_only_with_the_right_password() {
    let login = |password: &str| {
        format!(
            "listener.name.controller.plain.sasl.jaas.config={PLAIN} username=node \
             password={password} user_node=rightpassword;"
        )
    };
    let settings = [
        "listener.name.controller.sasl.enabled.mechanisms=PLAIN",
        "sasl.mechanism.controller.protocol=PLAIN",
        &login("rightpassword"),
    ];
    let mut cluster = cluster("SASL_SSL", &Authority::new("cluster").unwrap(), &settings);
    cluster.start_nodes(&[1, 2, 3]);
    cluster.stop(3);
    cluster.configure(3, &login("wrongpassword"));
    cluster.spawn(3);
    wait_for_any_log(&cluster, &[1, 2], "password");
    cluster.kill(3);
    cluster.wait_for_brokers(1, &[1, 2]);
    for log in [1, 2, 3].map(|id| cluster.log(id)) {
        for secret in ["rightpassword", "wrongpassword", "s3cret"] {
            assert!(!log.contains(secret), "{log}");
        }
    }

    cluster.configure(3, &login("rightpassword"));
    cluster.start_nodes(&[3]);
    cluster.wait_for_brokers(1, &[1, 2, 3]);
}

#[test]
fn scram_on_the_controller_listener_stops_startup() {
    let login = format!(
        "listener.name.controller.scram-sha-512.sasl.jaas.config={SCRAM} username=node password=x;"
    );
    let settings = ["sasl.mechanism.controller.protocol=SCRAM-SHA-512", &login];
    let mut cluster = cluster("SASL_SSL", &Authority::new("cluster").unwrap(), &settings);
    cluster.spawn(1);
    assert!(!cluster.wait_for_exit(1).success());
    let log = cluster.log(1);
    assert!(log.contains("PLAIN or OAUTHBEARER"), "{log}");
}

/// Starts a cluster in which node 1, which alone has these settings, pushes to node 2.
fn pushing_from(settings: &str) -> TestCluster {
    let mut cluster = cluster(
        "PLAINTEXT",
        &Authority::new("cluster").unwrap(),
        &NO_TIMEOUTS,
    );
    cluster.configure(1, settings);
    cluster.start_nodes(&[1, 2, 3]);
    cluster.create_topic("t", &[&[1, 2]], &[]);
    wait_for_replicas(&cluster, 2, 1, 0);
    cluster
}

#[test]
fn only_a_follower_that_has_lost_its_permission_falls_back() {
    let cluster = pushing_from("super.users=User:ANONYMOUS\nallow.everyone.if.no.acl.found=true");
    // Node 3 has the same ACLs, but its followers are super users.
    cluster.create_topic("other", &[&[3, 2]], &[]);
    wait_for_replicas(&cluster, 2, 2, 0);
    let denial = acls::deny(AclOperation::ClusterAction, Resource::Cluster);
    acls::add(
        &mut cluster.connect(1),
        [denial.with_principal(text("User:node"))],
    );
    wait_for_replicas(&cluster, 2, 1, 1);
    acls::delete_all(&mut cluster.connect(1));
    wait_for_replicas(&cluster, 2, 2, 0);
    assert_eq!(metric(&cluster, 2, "push_fallbacks_total"), 1.0);
}

#[test]
fn a_follower_must_authenticate_again_when_its_session_expires() {
    let cluster = pushing_from("connections.max.reauth.ms=3000");
    wait_for("a fetch", || {
        (metric(&cluster, 2, "push_fallbacks_total") > 0.0).then_some(())
    });
    wait_for_replicas(&cluster, 2, 1, 0);
    assert!(metric(&cluster, 1, "reauthentications_total") > 0.0);
}
