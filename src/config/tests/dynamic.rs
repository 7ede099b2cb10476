//! Settings that change while the broker runs, and how they are described.

use std::sync::Arc;

use super::super::{BrokerLevel, ConfigSource, Described, DynamicBrokerConfig, Overrides};
use super::*;

fn started(options: &[&str]) -> DynamicBrokerConfig {
    DynamicBrokerConfig::new(Arc::new(with_options(options).unwrap()))
}

fn changed(
    config: &DynamicBrokerConfig,
    cluster: &[(&str, &str)],
    node: &[(&str, &str)],
) -> (DynamicBrokerConfig, Vec<String>) {
    config.with(Arc::new(overrides(cluster)), Arc::new(overrides(node)))
}

fn find<'a>(described: &'a [Described], name: &str) -> &'a Described {
    let one = described.iter().find(|one| one.key.name == name);
    one.unwrap_or_else(|| panic!("{name} is not described"))
}

/// Value and source.
fn shown<'a>(described: &'a [Described], name: &str) -> (Option<&'a str>, ConfigSource) {
    let one = find(described, name);
    (one.value.as_deref(), one.source)
}

fn synonyms<'a>(described: &'a [Described], name: &str) -> Vec<(&'a str, &'a str, i8)> {
    let synonyms = find(described, name).synonyms.iter();
    synonyms
        .map(|s| (s.name, s.value.as_deref().unwrap_or("-"), s.source as i8))
        .collect()
}

#[test]
fn a_brokers_own_setting_counts_before_that_of_all_and_that_of_the_file() {
    let file = started(&["log.retention.ms=1000"]);
    let number = |config: &DynamicBrokerConfig| config.settings().number("log.retention.ms");
    assert_eq!(number(&file), 1000);
    let all = [("log.retention.ms", "2000")];
    let (config, left_out) = changed(&file, &all, &[]);
    assert_eq!((number(&config), left_out.len()), (2000, 0));
    let (config, _) = changed(&config, &all, &[("log.retention.ms", "3000")]);
    assert_eq!(number(&config), 3000);
    let retention = config.topic_defaults().retention;
    assert_eq!(retention, Some(Duration::from_millis(3000)));
    // Each level is replaced completely, so omitted keys are reset.
    let (config, _) = changed(&config, &[], &[]);
    assert_eq!(number(&config), 1000);
}

#[test]
fn what_is_not_valid_any_more_does_not_count_and_the_rest_does() {
    let config = started(&["log.unflushed.bytes.max=16777216"]);
    let all = [
        ("log.segment.bytes", "1"),
        ("num.partitions", "3"),
        ("no.such.key", "3"),
        ("log.roll.ms", "77"),
    ];
    let (config, left_out) = changed(&config, &all, &[]);
    assert_eq!(left_out.len(), 3, "{left_out:?}");
    assert_eq!(config.settings().number("num.partitions"), 1);
    assert_eq!(config.topic_defaults().segment_ms, 77);
    // A conflict: 20,000,000 is more than log.unflushed.bytes.max.
    let own = [("message.max.bytes", "20000000"), ("log.roll.ms", "88")];
    let (config, left_out) = changed(&config, &[], &own);
    assert_eq!(left_out.len(), 1, "{left_out:?}");
    assert_eq!(config.settings().number("message.max.bytes"), 1_048_588);
    assert_eq!(config.topic_defaults().segment_ms, 88);
}

#[test]
fn a_level_is_checked_with_the_other_one() {
    let config = started(&[]);
    let (max, min) = (
        "log.cleaner.max.compaction.lag.ms",
        "log.cleaner.min.compaction.lag.ms",
    );
    let (config, _) = changed(&config, &[(max, "100")], &[]);
    let check = |level, pairs: &[(&str, &str)]| config.check(level, &overrides(pairs));
    assert!(check(BrokerLevel::Node, &[(min, "101")]).is_err());
    assert!(check(BrokerLevel::Node, &[(min, "101"), (max, "102")]).is_ok());
    assert!(check(BrokerLevel::Node, &[(min, "100")]).is_ok());
    let (config, _) = changed(&config, &[], &[(max, "100")]);
    let check = |level, pairs: &[(&str, &str)]| config.check(level, &overrides(pairs));
    assert!(check(BrokerLevel::Cluster, &[(min, "101")]).is_err());
    // A per-broker value overrides the cluster-wide one.
    assert!(check(BrokerLevel::Cluster, &[(max, "1"), (min, "50")]).is_ok());
    let nobody = [("max.connections.per.ip", "0")];
    assert!(check(BrokerLevel::Cluster, &nobody).is_err());
}

const READ_EACH_TIME: &[&str] = &[
    "cordoned.log.dirs",
    "errors.deadletterqueue.auto.create.topics.enable",
    "errors.deadletterqueue.topic.name.prefix",
    "log.retention.clock.check.enable",
    "log.retention.clock.jump.pause.ms",
    "max.connection.creation.rate",
    "max.connections",
    "max.connections.per.ip",
    "producer.id.expiration.ms",
    "producer.state.eviction.idle.ms",
    "producer.state.max.bytes",
    "shard.balance.enable",
    "shard.balance.connections.enable",
    "shard.balance.fold.enable",
    "transaction.partition.verification.enable",
    "group.assignment.inline.max.size",
    "group.consumer.assignment.interval.ms",
    "group.share.assignment.interval.ms",
    "group.streams.assignment.interval.ms",
    "group.coordinator.memory.bytes",
    "offsets.retention.check.interval.ms",
    "offsets.retention.minutes",
    "share.coordinator.memory.bytes",
    "transaction.coordinator.memory.bytes",
    "transaction.remove.expired.transaction.cleanup.interval.ms",
    "transactional.id.expiration.ms",
    "log.cleaner.threads",
    "log.cleaner.backoff.ms",
    "log.cleaner.dedupe.buffer.size",
    "log.cleaner.io.max.bytes.per.second",
    "leader.replication.throttled.rate",
    "follower.replication.throttled.rate",
    "replica.alter.log.dirs.io.max.bytes.per.second",
    "remote.list.offsets.request.timeout.ms",
    "remote.log.manager.copy.max.bytes.per.second",
    "remote.log.manager.fetch.max.bytes.per.second",
];

#[test]
fn every_dynamic_key_reaches_topics_or_is_read_each_time() {
    let config = started(&[]);
    let default_topic = TopicConfig::defaults(config.settings());
    for key in table::keys().filter(|key| key.scope == Scope::Broker && key.dynamic) {
        let text = another_value(key);
        let (changed, left_out) = changed(&config, &[], &[(key.name, &text)]);
        if let Support::Only(..) = key.support {
            assert_eq!(left_out.len(), 1, "{}", key.name);
            continue;
        }
        assert_eq!(left_out, [""; 0], "{}={text}", key.name);
        if crate::tiering::POOL_SIZE_KEYS.contains(&key.name) {
            assert_eq!(changed.warnings_since(&config).len(), 1, "{}", key.name);
            continue;
        }
        if key.name.starts_with("cluster.") {
            let [old, new] = [&config, &changed].map(|it| {
                let settings = crate::BalanceSettings::of(it.settings());
                let degradation = crate::DegradationSettings::of(it.settings());
                (settings, degradation, it.replication_rates())
            });
            assert_ne!(old, new, "{}", key.name);
            continue;
        }
        let of_topics = table::keys().any(|topic| match topic.scope {
            Scope::Topic(names) => names.iter().any(|synonym| synonym.name == key.name),
            Scope::Broker => false,
        });
        assert!(
            of_topics || READ_EACH_TIME.contains(&key.name),
            "{}",
            key.name
        );
        let shows_alone = of_topics && !CHECKED_ELSEWHERE.contains(&key.name);
        let is_honoured = key.support == Support::Full && shows_alone;
        let differs = TopicConfig::defaults(changed.settings()) != default_topic;
        assert!(differs || !is_honoured, "{}={text}", key.name);
    }
}

#[test]
fn a_topics_keys_show_where_they_come_from() {
    // Each as Kafka 4.1.1 shows it.
    let config = started(&["log.segment.bytes=2000000", "log.retention.hours=168"]);
    let all = [("log.retention.ms", "22000"), ("message.max.bytes", "5000")];
    let (config, _) = changed(&config, &all, &[("log.retention.ms", "11000")]);
    let own = overrides(&[("cleanup.policy", " compact , delete ")]);
    let topic = config.describe_topics().with(&own);
    assert!(topic.is_sorted_by_key(|one| one.key.name));
    let hours = ("log.retention.hours", "168");
    assert_eq!(
        synonyms(&topic, "retention.ms"),
        [
            ("log.retention.ms", "11000", 2),
            ("log.retention.ms", "22000", 3),
            (hours.0, hours.1, 4),
            (hours.0, hours.1, 5),
        ]
    );
    let value = shown(&topic, "retention.ms");
    assert_eq!(value, (Some("11000"), ConfigSource::DynamicBroker));
    let value = shown(&topic, "max.message.bytes");
    assert_eq!(value, (Some("5000"), ConfigSource::DynamicDefaultBroker));
    let value = shown(&topic, "segment.bytes");
    assert_eq!(value, (Some("2000000"), ConfigSource::StaticBroker));
    let value = shown(&topic, "cleanup.policy");
    assert_eq!(value, (Some("compact,delete"), ConfigSource::Topic));
    let expected = [
        ("cleanup.policy", "compact,delete", 1),
        ("log.cleanup.policy", "delete", 5),
    ];
    assert_eq!(synonyms(&topic, "cleanup.policy"), expected);
    // The first synonym is not set, and has no default: there is nothing to show.
    assert_eq!(synonyms(&topic, "segment.ms"), []);
    assert_eq!(synonyms(&topic, "remote.storage.enable"), []);
    assert_eq!(shown(&topic, "segment.ms").1, ConfigSource::Default);
}

#[test]
fn a_later_synonym_of_the_file_is_shown_where_kafka_says_default() {
    let config = started(&["log.roll.hours=2"]);
    let topic = config.describe_topics().with(&Overrides::new());
    let value = shown(&topic, "segment.ms");
    assert_eq!(value, (Some("7200000"), ConfigSource::StaticBroker));
    let expected = [("log.roll.hours", "2", 4), ("log.roll.hours", "168", 5)];
    assert_eq!(synonyms(&topic, "segment.ms"), expected);
}

#[test]
fn a_broker_shows_its_keys_and_what_is_set_for_all() {
    let config = started(&[
        "log.retention.hours=100",
        "listeners=PLAINTEXT://127.0.0.1:0",
    ]);
    let all = [("log.retention.ms", "22000")];
    let (config, _) = changed(&config, &all, &[("log.roll.ms", "7")]);
    let broker = config.describe_broker();
    assert_eq!(
        synonyms(&broker, "log.retention.ms"),
        [
            ("log.retention.ms", "22000", 3),
            ("log.retention.hours", "100", 4),
            ("log.retention.hours", "168", 5),
        ]
    );
    // A key's list begins with itself.
    let expected = [
        ("log.retention.hours", "100", 4),
        ("log.retention.hours", "168", 5),
    ];
    assert_eq!(synonyms(&broker, "log.retention.hours"), expected);
    assert_eq!(synonyms(&broker, "log.retention.minutes"), []);
    let value = shown(&broker, "log.retention.minutes");
    assert_eq!(value, (None, ConfigSource::Default));
    assert_eq!(shown(&broker, "log.roll.ms").1, ConfigSource::DynamicBroker);
    let read_only = |name| find(&broker, name).key.is_read_only();
    assert!(read_only("log.roll.hours") && !read_only("log.roll.ms"));
    let of_all = config.describe_cluster();
    assert_eq!(of_all.len(), 1);
    assert_eq!(
        synonyms(&of_all, "log.retention.ms"),
        [("log.retention.ms", "22000", 3)]
    );
}

#[test]
fn a_stored_override_that_is_not_valid_any_more_is_left_out_alone() {
    let broker = with_options(&["log.unflushed.bytes.max=2097152"]).unwrap();
    let stored = overrides(&[
        ("max.message.bytes", "4000000"),
        ("retention.ms", "-1"),
        ("key.of.a.newer.release", "1"),
    ]);
    let (topic, left_out) = TopicConfig::resolve_stored(&broker.settings, &stored);
    assert_eq!(topic.retention, None);
    assert_eq!(topic.max_message_bytes, 1_048_588);
    let left_out: Vec<_> = left_out.keys().map(String::as_str).collect();
    assert_eq!(left_out, ["key.of.a.newer.release", "max.message.bytes"]);
    let lags = overrides(&[
        ("min.compaction.lag.ms", "9"),
        ("max.compaction.lag.ms", "8"),
    ]);
    let (_, left_out) = TopicConfig::resolve_stored(&broker.settings, &lags);
    assert_eq!(left_out.len(), 1);
}

#[test]
fn every_ineffective_key_is_stored_described_and_warned_about_once() {
    let before = started(&[]);
    let per_listener = ["max.connections", "num.network.threads"];
    let per_listener = per_listener.map(|key| format!("listener.name.plaintext.{key}"));
    let names = crate::broker::ineffective::KEYS.iter().map(|key| key.name);
    for name in names.chain(per_listener.iter().map(String::as_str)) {
        let text = if name.ends_with("enable") {
            "false"
        } else {
            "700000"
        };
        let set = [(name, text)];
        assert_eq!(before.check(BrokerLevel::Node, &overrides(&set)), Ok(()));
        let (config, left_out) = changed(&before, &[], &set);
        assert_eq!(left_out, [""; 0], "{name}");
        assert_eq!(config.settings().number("max.connections"), 2_147_483_647);
        let warnings = config.warnings_since(&before);
        assert!(
            matches!(&warnings[..], [one] if one.contains(name)),
            "{warnings:?}"
        );
        assert_eq!(config.warnings_since(&config), [""; 0]);
        let described = &config.describe_ineffective(BrokerLevel::Node)[name];
        assert_eq!(described.value.as_deref(), Some(text));
        assert_eq!(described.source, ConfigSource::DynamicBroker);
        assert!(config.describe_ineffective(BrokerLevel::Cluster).is_empty());
    }
}

#[test]
fn a_listeners_connection_rate_is_read_from_the_file_and_both_levels() {
    const KEY: &str = "listener.name.plaintext.max.connection.creation.rate";
    let rates = |it: &DynamicBrokerConfig| {
        [None, Some("PLAINTEXT"), Some("SSL")].map(|name| it.connection_rate_max(name))
    };
    assert_eq!(rates(&started(&[])), [None; 3]);
    let file = started(&["max.connection.creation.rate=9", &format!("{KEY}=1")]);
    assert_eq!(file.settings().warnings(), [""; 0]);
    assert_eq!(rates(&file), [Some(9), Some(1), None]);
    assert_eq!(rates(&changed(&file, &[(KEY, "2")], &[]).0)[1], Some(2));
    let (config, left_out) = changed(&file, &[(KEY, "2")], &[(KEY, "3")]);
    assert_eq!(
        (rates(&config), left_out.len()),
        ([Some(9), Some(3), None], 0)
    );
    assert_eq!(config.warnings_since(&file), [""; 0]);
    let described = &config.describe_ineffective(BrokerLevel::Node)[KEY];
    assert_eq!(described.value.as_deref(), Some("3"));
    for (value, is_valid) in [("0", true), ("-1", false), ("many", false)] {
        let checked = file.check(BrokerLevel::Node, &overrides(&[(KEY, value)]));
        assert_eq!(checked.is_ok(), is_valid, "{value}");
    }
    let misspelled = started(&["listener.name.plain.max.connection.creation.rate=1"]);
    assert!(misspelled.settings().warnings()[0].ends_with("no such listener"));
}

#[test]
fn stored_secrets_of_unsupported_keys_are_neither_logged_nor_described() {
    let before = started(&[]);
    let stored = [
        ("listener.name.plaintext.ssl.key.password", "hunter2"),
        ("plugin.token", "hunter2"),
    ];
    let (config, left_out) = changed(&before, &stored, &stored);
    let shown = format!(
        "{left_out:?} {:?} {:?} {:?} {:?}",
        config.warnings_since(&before),
        config.describe_broker(),
        config.describe_cluster(),
        config.describe_ineffective(BrokerLevel::Node),
    );
    assert!(!shown.contains("hunter2"), "{shown}");
}
