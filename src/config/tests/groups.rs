//! The broker keys of consumer groups.

use super::*;

#[test]
fn assignors_are_reduced_to_the_built_in_names() {
    let range = "org.apache.kafka.coordinator.group.assignor.RangeAssignor";
    let uniform = "org.apache.kafka.coordinator.group.assignor.UniformAssignor";
    for (text, expected, warning_count) in [
        ("range".to_owned(), "range", 0),
        (format!("{range}, {uniform},range"), "range,uniform", 0),
        ("com.example.Mine,range".to_owned(), "range", 1),
        ("com.example.Mine".to_owned(), "uniform,range", 1),
        (String::new(), "uniform,range", 0),
    ] {
        let config = load(&format!("group.consumer.assignors={text}")).unwrap();
        let names = config.settings.list("group.consumer.assignors");
        assert_eq!(names.join(","), expected, "{text}");
        assert_eq!(config.settings.warnings().len(), warning_count, "{text}");
    }
}

#[test]
fn the_migration_policy_is_case_insensitive() {
    let name = "group.consumer.migration.policy";
    let config = load(&format!("{name}=UpGrade")).unwrap();
    assert_eq!(config.settings.text(name), "upgrade");
    let error = load(&format!("{name}=sideways")).unwrap_err();
    assert!(error.contains("String must be one of"), "{error}");
}

#[test]
fn consumer_timeouts_must_lie_within_their_bounds() {
    for (lines, other) in [
        (&["session.timeout.ms=44999"][..], "min.session.timeout.ms"),
        (&["session.timeout.ms=60001"], "max.session.timeout.ms"),
        (&["max.session.timeout.ms=44999"], "min.session.timeout.ms"),
        (&["heartbeat.interval.ms=4999"], "min.heartbeat.interval.ms"),
        (
            &["heartbeat.interval.ms=15001"],
            "max.heartbeat.interval.ms",
        ),
        (
            &["min.heartbeat.interval.ms=15001"],
            "min.heartbeat.interval.ms",
        ),
        (
            &["min.session.timeout.ms=1", "session.timeout.ms=5000"],
            "session.timeout.ms",
        ),
    ] {
        let lines = lines.iter().map(|line| format!("group.consumer.{line}\n"));
        let error = load(&lines.collect::<String>()).unwrap_err();
        assert!(
            error.contains(&format!("`group.consumer.{other}`")),
            "{error}"
        );
    }
    load("group.consumer.min.session.timeout.ms=1\ngroup.consumer.session.timeout.ms=5001")
        .unwrap();
}

#[test]
fn group_keys_without_effect_are_warnings() {
    for line in [
        "group.coordinator.append.linger.ms=10",
        "group.coordinator.rebalance.protocols=classic,consumer,streams",
        "group.consumer.regex.refresh.interval.ms=60000",
        "offsets.topic.compression.codec=1",
    ] {
        let config = load(line).unwrap();
        let warnings = config.settings.warnings();
        assert!(warnings[0].contains("has no effect"), "{warnings:?}");
    }
}

#[test]
fn group_keys_that_are_set_are_listed_for_the_log() {
    let options = ["offsets.retention.minutes=5", "num.partitions=2"].map(str::to_owned);
    let config = crate::BrokerConfig::load(None, &options).unwrap();
    assert_eq!(config.group_keys_in_effect(), ["offsets.retention.minutes"]);
}

#[test]
fn default_coordinator_limits_grow_with_the_memory_and_never_shrink() {
    let limits_mib = |text: &str, memory_gib: u64| {
        let mut config = load(text).unwrap();
        crate::MemoryBudget::apply(&mut config, Some(memory_gib << 30), 2);
        let groups = config.group_settings().memory_size_max;
        [
            groups >> 20,
            config.transaction_settings().memory_bytes >> 20,
        ]
    };
    assert_eq!(limits_mib("", 1), [600, 256]);
    assert_eq!(limits_mib("", 24), [4096, 2048]);
    assert_eq!(
        limits_mib("group.coordinator.memory.bytes=1048576", 24),
        [1, 2048]
    );
}
