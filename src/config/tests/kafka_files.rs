//! Files that Kafka starts with.

use super::*;

/// Returns the only warning about `text`.
fn warning(text: &str) -> String {
    let config = load(text).unwrap_or_else(|error| panic!("{text}: {error}"));
    match config.settings.warnings() {
        [warning] => warning.clone(),
        others => panic!("{text}: {others:?}"),
    }
}

#[test]
fn every_line_ending_and_a_byte_order_mark_are_understood() {
    for ending in ["\r", "\n", "\r\n"] {
        let text = format!("\u{feff}# c{ending}log.retention.hours=-1{ending}");
        let config = load(&text).unwrap();
        assert_eq!(config.topic_defaults.retention, None, "{text:?}");
        assert_eq!(config.settings.warnings(), [""; 0]);
        let error = load(&format!("# c{ending}{ending}num.partitions=x")).unwrap_err();
        assert!(error.starts_with("server.properties:3: "), "{error}");
    }
}

#[test]
fn client_vendor_legacy_and_unknown_keys_are_warnings() {
    for (line, expected) in [
        ("max.request.size=1", "client setting"),
        ("fetch.min.bytes=1", "client setting"),
        ("confluent.support.metrics.enable=false", "another product"),
        (
            "confluent.license.topic.replication.factor=1",
            "another product",
        ),
        ("zookeeper.ssl.client.enable=true", "another product"),
        ("advertised.host.name=x", "`advertised.listeners`"),
        ("port=9093", "`listeners`"),
        ("log.cleanup.interval.mins=1", "no longer supports"),
        ("super.users=User:a", "full access"),
        ("ssl.client.auth=required", "no listener uses TLS"),
        ("num.partition=3", "did you mean `num.partitions`?"),
        ("max.message.bytes=5", "`message.max.bytes`"),
        ("delete.topics.enable=true", "`delete.topic.enable`"),
        (
            "offset.topic.replication.factor=1",
            "`offsets.topic.replication.factor`",
        ),
        ("my.plugin.option=1", "unknown key `my.plugin.option`"),
        ("audit.log.dir=/var/log", "unknown key `audit.log.dir`"),
        (";log.retention.hours=1", "an unknown key"),
        ("log.dirs=\"/data\"", "literally"),
        ("log.dirs=/data # fast disk", "literally"),
        ("log.dirs=${HOME}/data", "literally"),
    ] {
        let warning = warning(line);
        assert!(warning.starts_with("server.properties:1: "), "{warning}");
        assert!(warning.contains(expected), "{line}: {warning}");
    }
}

#[test]
fn near_misses_that_could_lose_data_are_errors() {
    for (line, intended) in [
        ("log.rentention.hours=168", "log.retention.hours"),
        ("log.retention.seconds=60", "log.retention."),
        ("log.retention.time.in.days=60", "log.retention."),
        ("retention.hours=-1", "log.retention.hours"),
        ("retention.ms=-1", "log.retention.ms"),
        ("rentention.ms=-1", "log.retention.ms"),
        ("Log.Retention.Hours=-1", "log.retention.hours"),
        ("KAFKA_LOG_RETENTION_HOURS=-1", "log.retention.hours"),
        ("\u{a0}log.retention.hours=-1", "log.retention.hours"),
        ("export log.retention.hours=-1", "log.retention.hours"),
        ("\"log.dirs\": \"/data\"", "log.dirs"),
        ("logs.dir=/data", "log.dir"),
        ("log.directory=/data", "log.dir"),
        ("cleanup.policy=compact", "log.cleanup.policy"),
        ("log.cleaner.policy=compact", "log.cleanup.policy"),
        (
            "log.flush.interval.message=1",
            "log.flush.interval.messages",
        ),
        ("replication.factor=3", "default.replication.factor"),
        ("min.insync.replica=2", "min.insync.replicas"),
        ("delete.topics.enable=false", "delete.topic.enable"),
    ] {
        let error = load(line).expect_err(line);
        assert!(error.contains("could lose data"), "{error}");
        assert!(error.contains(&format!("`{intended}")), "{error}");
    }
}

#[test]
fn a_log4j_directory_is_only_a_warning_beside_the_log_directory() {
    for text in ["log.dir=/data\nlogs.dir=/l", "logs.dir=/l\nlog.dirs=/data"] {
        assert!(warning(text).contains("log4j"), "{text}");
        assert_eq!(load(text).unwrap().log_dirs, [PathBuf::from("/data")]);
    }
    let error = load("log.dirs=/tmp/kafka-logs\nlog.dris=/data").unwrap_err();
    assert!(error.contains("could lose data"), "{error}");
}

#[test]
fn every_single_typo_in_a_key_that_protects_data_is_an_error() {
    for key in [
        "log.retention.hours",
        "log.retention.bytes",
        "log.cleanup.policy",
        "log.flush.before.ack",
        "default.replication.factor",
        "log.dirs",
    ] {
        for index in 0..key.len() {
            let (before, after) = key.split_at(index);
            let rest = &after[1..];
            for typo in [
                format!("{before}{rest}"),
                format!("{before}q{rest}"),
                format!("{before}q{after}"),
            ] {
                let loaded = load(&format!("{typo}=1"));
                assert!(loaded.is_err() || typo == "log.dir", "{typo}");
            }
        }
    }
}

#[test]
fn keys_whose_absence_weakens_security_are_errors() {
    for (line, expected) in [
        ("authorizer.class.name=x", "StandardAuthorizer"),
        ("authoriser.class.name=x", "less secure"),
        ("listener=SSL://:9093", "less secure"),
        (
            "listener.security.protocols.map=PLAINTEXT:SSL",
            "less secure",
        ),
    ] {
        let error = load(line).expect_err(line);
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn unset_values_mean_unset() {
    let text = "authorizer.class.name=\nbroker.rack=\nadvertised.listeners= \ncluster.id=\n\
                broker.id=-1\nnode.id=4\n";
    let config = load(text).unwrap();
    assert_eq!((config.node_id, config.cluster_id), (4, None));
    assert_eq!(config.advertised_listeners, config.listeners);
    assert_eq!(config.settings.warnings(), [""; 0]);
    assert_eq!(load("broker.id=-1").unwrap().node_id, 1);
    // Kafka rejects this too. Falling back to seven days could delete records.
    assert!(load("log.retention.ms=").is_err());
}

#[test]
fn only_the_value_that_takes_effect_is_validated() {
    let text = "num.partitions=x\nnum.partitions=3\n\
                authorizer.class.name=x\nauthorizer.class.name=";
    assert_eq!(load(text).unwrap().num_partitions, 3);
    let config = load("log.retention.hours=0\nlog.retention.ms=1000").unwrap();
    assert_eq!(
        config.topic_defaults.retention,
        Some(Duration::from_secs(1))
    );
    let config = load("log.retention.ms=-5").unwrap();
    let topic = TopicConfig::settings(&config.settings, &BTreeMap::new()).unwrap();
    assert_eq!(topic.number("retention.ms"), -1);
}

#[test]
fn default_limits_allow_any_value_of_kafkas_size_keys() {
    let config = load("message.max.bytes=20000000").unwrap();
    assert_eq!(config.topic_defaults.max_message_bytes, 20_000_000);
    let sizes = table::keys()
        .filter(|key| key.scope == Scope::Broker && !key.own && key.name.ends_with(".bytes"));
    let text: Vec<_> = sizes
        .map(|key| match key.name {
            // Kafka's own maximum.
            "max.decompressed.message.bytes" => format!("{}={}", key.name, i32::MAX - 8),
            name => format!("{name}={}", i32::MAX),
        })
        .collect();
    let config = load(&text.join("\n")).unwrap();
    assert!(config.shard_request_memory_bytes >= i32::MAX as usize);
    // Recovery reads no larger batch, and its range of doubt about torn writes has not grown.
    assert_eq!(config.topic_defaults.max_message_bytes, 1 << 30);
    assert_eq!(config.log_unflushed_bytes_max, 16 << 20);
    let large = overrides(&[("max.message.bytes", "20000000")]);
    let topic = TopicConfig::resolve(&Settings::defaults(), &large).unwrap();
    assert_eq!(topic.max_message_bytes, 20_000_000);
}

#[test]
fn messages_about_unused_keys_contain_no_secrets() {
    // The last two lines are continuations that have lost their backslashes.
    let text = "plugin.token=hunter2\nssl.key.password=hunter2\nnum.partition=hunter2\n\
                MIIEhunter2+Qw==\neyJhunter2.abc.def\n";
    let config = load(text).unwrap();
    assert_eq!(config.settings.warnings().len(), 5);
    assert!(!format!("{config:?}").contains("hunter2"));
    let error = load("log.dirz=hunter2\nauthoriser.class.name=hunter2").unwrap_err();
    assert_eq!(error.lines().count(), 2);
    assert!(!error.contains("hunter2"), "{error}");
}
