//! The cluster keys: the choice of mode, validation, and defaults on a shared host.

use std::sync::Arc;

use super::*;
use crate::{DynamicBrokerConfig, allows_unclean_election};

const COMBINED: &str = "node.id=2\nprocess.roles=broker,controller\n\
    controller.listener.names=CONTROLLER\nlisteners=PLAINTEXT://b:9092,CONTROLLER://:9093\n\
    controller.quorum.voters=1@a:9093,2@b:9093,3@[fd00::3]:9093\n";

const LOOPBACK_VOTERS: &str =
    "controller.quorum.voters=1@localhost:7001,2@localhost:7002,3@127.0.0.1:7003";

/// Loads `COMBINED` with more lines, which take precedence.
fn combined(lines: &str) -> Result<BrokerConfig, String> {
    load(&format!("{COMBINED}{lines}"))
}

#[test]
fn a_combined_node_has_kafkas_defaults() {
    let config = combined("").unwrap();
    let cluster = config.cluster();
    assert!(cluster.is_broker && cluster.is_controller && cluster.names_other_nodes);
    assert_eq!(cluster.voters[2].host, "fd00::3");
    assert_eq!(cluster.controller_address, Some(("b".to_owned(), 9093)));
    assert_eq!(cluster.controller_listener.unwrap().host, "");
    assert_eq!(cluster.inter_broker_listener, "PLAINTEXT");
    assert_eq!(cluster.session_timeout, Duration::from_secs(9));
    assert_eq!(cluster.heartbeat_interval, Duration::from_secs(2));
    assert_eq!(cluster.replica_lag_time_max, Duration::from_secs(30));
    assert_eq!(config.listeners.len(), 1);
    assert_eq!(config.settings.warnings(), [""; 0]);
}

#[test]
fn every_cluster_key_reaches_a_field() {
    let shown = |config: BrokerConfig| {
        let cluster = config.cluster();
        let balance = crate::BalanceSettings::of(&config.settings);
        let degradation = crate::DegradationSettings::of(&config.settings);
        let rates = DynamicBrokerConfig::new(Arc::new(config)).replication_rates();
        format!("{cluster:?} {rates:?} {balance:?} {degradation:?}")
    };
    for key in table::CLUSTER_KEYS {
        let value = match key.name {
            "controller.quorum.voters" => "1@a:1".to_owned(),
            "controller.quorum.bootstrap.servers" => "localhost:1".to_owned(),
            _ => another_value(key),
        };
        let changed = with_options(&[&format!("{}={value}", key.name)]).unwrap();
        assert_ne!(
            shown(changed),
            shown(BrokerConfig::default()),
            "{}",
            key.name
        );
    }
}

#[test]
fn single_roles_have_only_their_own_listeners() {
    let controller = combined("process.roles=controller\nlisteners=CONTROLLER://:9093").unwrap();
    assert!(controller.listeners.is_empty() && controller.advertised_listeners.is_empty());
    assert!(!controller.cluster().is_broker);
    for roles in ["broker", ""] {
        let lines = format!("process.roles={roles}\nnode.id=4\nlisteners=PLAINTEXT://d:9092");
        let cluster = combined(&lines).unwrap().cluster();
        assert!(cluster.is_broker && !cluster.is_controller && cluster.names_other_nodes);
        assert!(cluster.controller_listener.is_none() && cluster.controller_address.is_none());
    }
}

#[test]
fn only_another_nodes_bootstrap_address_selects_cluster_mode() {
    for (servers, advertised, is_cluster) in [
        ("localhost:9093", "", false),
        ("kafka:9093", "", false),
        ("127.0.0.1:9093", ",CONTROLLER://b:9093", false),
        ("b:9093", ",CONTROLLER://b:9093", false),
        ("a:9093", ",CONTROLLER://b:9093", true),
        ("localhost:9094", "", true),
        ("a:9093,b:9093", "", true),
    ] {
        let lines = format!(
            "controller.quorum.voters=\ncontroller.quorum.bootstrap.servers={servers}\n\
             advertised.listeners=PLAINTEXT://b:9092{advertised}"
        );
        let cluster = combined(&lines).unwrap().cluster();
        assert_eq!(cluster.names_other_nodes, is_cluster, "{lines}");
    }
}

#[test]
fn a_single_node_starts_with_any_value_of_a_cluster_key() {
    for key in table::CLUSTER_KEYS {
        for value in ["", "x", "-1", "0", "broker", "controller", "1@", "${env:X}"] {
            let text = format!("config.providers=env\n{}={value}", key.name);
            let config = load(&text).unwrap_or_else(|error| panic!("{text}: {error}"));
            assert!(!config.cluster().names_other_nodes, "{text}");
        }
        let misspelled = format!("{}x=1", key.name);
        let names_nodes = key.name.ends_with("voters") || key.name.ends_with("servers");
        assert_eq!(load(&misspelled).is_err(), names_nodes, "{misspelled}");
    }
    assert!(load("controller.quorum.voters=1@a:9093 # note: one, not three").is_ok());
    let config = load("replica.lag.time.max.ms=soon").unwrap();
    assert!(config.settings.warnings()[0].ends_with("(ignored on a single node)"));
    assert!(config.check_cluster().is_err());
}

#[test]
fn a_cluster_node_reports_cause_and_remedy() {
    for (lines, expected) in [
        ("node.id=4", "(node.id=4) is a controller but is not listed"),
        (
            "controller.quorum.voters=2@b:1,2@c:1",
            "ID 2 is listed twice",
        ),
        ("controller.quorum.voters=1@b:1,2@b:1", "the same address"),
        (
            "controller.quorum.voters=2@b:1,c:1",
            "entry 2 is not of the form",
        ),
        (
            "controller.quorum.voters=1@0.0.0.0:1,2@b:1",
            "wildcard address",
        ),
        ("listeners=PLAINTEXT://b:9092", "add CONTROLLER://:9093 to"),
        (
            "controller.quorum.voters=2@b:1;3@c:1",
            "entry 1 is not of the form",
        ),
        (
            "controller.quorum.voters=2@b:1 3@c:1",
            "entry 1 is not of the form",
        ),
        ("controller.listener.names=", "has no controller listener"),
        ("process.roles=broker", "is not a controller"),
        (
            "process.roles=broker\nnode.id=4",
            "controller listener on a broker",
        ),
        (
            "process.roles=controller",
            "client listener on a controller",
        ),
        ("process.roles=worker", "must be one of: broker, controller"),
        ("listeners=PLAINTEXT://b:1,CONTROLLER://:0", "fixed port"),
        (
            "listeners=PLAINTEXT://b:1,CONTROLLER://localhost:2",
            "on loopback",
        ),
        (
            "advertised.listeners=PLAINTEXT://localhost:1",
            "cannot reach the loopback",
        ),
        (
            "advertised.listeners=PLAINTEXT://0.0.0.0:1",
            "wildcard address",
        ),
        (
            "inter.broker.listener.name=CONTROLLER",
            "no client listener with this name",
        ),
        (
            "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:SSL",
            "no key store",
        ),
        ("replica.lag.time.max.ms=100", "greater than `replica.lag"),
        ("broker.session.timeout.ms=2000", "not less than `broker.s"),
        (
            "replica.selector.class=my.Selector",
            "RackAwareReplicaSelector",
        ),
    ] {
        let error = combined(lines).expect_err(lines);
        assert!(error.contains(expected), "{lines}: {error}");
    }
}

#[test]
fn nodes_on_one_host_divide_it() {
    let share = |lines: &str| {
        let config = combined(lines).unwrap();
        let node_count = config.host_share().node_count;
        (node_count, config.metrics_listener.unwrap().address.port)
    };
    assert_eq!(share(""), (1, 9640));
    assert_eq!(share(LOOPBACK_VOTERS), (3, 9641));
    assert_eq!(
        share("controller.quorum.voters=1@b:1,3@c:1,2@b:2"),
        (2, 9641)
    );
    let broker = "process.roles=broker\nnode.id=4\nlisteners=PLAINTEXT://b:9092";
    assert_eq!(share(broker), (1, 9640));
    assert_eq!(share(&format!("{broker}\n{LOOPBACK_VOTERS}")), (4, 0));
    let chosen = format!("{LOOPBACK_VOTERS}\nmetrics.listener=127.0.0.1:9640");
    assert_eq!(share(&chosen), (3, 9640));
}

#[test]
fn the_lines_in_the_zookeeper_warning_form_a_cluster() {
    let file = "broker.id=111\nlisteners=PLAINTEXT://localhost:9091\nzookeeper.connect=zk:2181\n";
    let single = load(file).unwrap();
    assert!(!single.cluster().names_other_nodes);
    let lines: Vec<_> = single.settings.warnings()[0].lines().collect();
    let others = "222@localhost:19092,333@localhost:19093";
    let added = lines[1..lines.len() - 1].join("\n");
    let added = added.replace("ID2@HOST2:PORT2,ID3@HOST3:PORT3", others);
    let cluster = load(&format!("{file}{added}")).unwrap().cluster();
    assert!(cluster.names_other_nodes && cluster.is_controller);
    let address = Some(("localhost".to_owned(), 19091));
    assert_eq!(cluster.controller_address, address);
    assert_eq!(cluster.controller_listener.unwrap().port, 19091);
}

#[test]
fn throttles_and_unclean_election_follow_the_overrides() {
    let topic = overrides(&[
        (
            "leader.replication.throttled.replicas",
            "0:1, 2:3, 99999999999:1",
        ),
        ("follower.replication.throttled.replicas", "*"),
        ("unclean.leader.election.enable", "FALSE"),
    ]);
    let throttled = |overrides: &BTreeMap<String, String>, partition, node_id| {
        let topic = TopicConfig::resolve(&Settings::defaults(), overrides).unwrap();
        topic.throttled_replicas.get(partition, node_id)
    };
    assert!(throttled(&topic, 2, 3).as_leader && !throttled(&topic, 2, 1).as_leader);
    assert!(throttled(&topic, 9, 9).as_follower);
    assert!(!throttled(&overrides(&[]), 0, 1).as_follower);
    let config = with_options(&["unclean.leader.election.enable=true"]).unwrap();
    assert!(allows_unclean_election(&config.settings, &overrides(&[])));
    assert!(!allows_unclean_election(&config.settings, &topic));
    let node = Arc::new(overrides(&[("leader.replication.throttled.rate", "500")]));
    let (dynamic, _) = DynamicBrokerConfig::new(Arc::new(config)).with(Arc::default(), node);
    let rates = dynamic.replication_rates();
    assert_eq!((rates.leader, rates.follower), (Some(500), None));
}
