//! Coordinators at their limits: dynamic limits and expiries, their gauges, and large groups.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::ConsumerGroupHeartbeatRequest;

use super::coordinator::{commit, committed, group};
use crate::broker::TestBroker;
use crate::config::apis::{BROKER, set};
use crate::eventually;
use crate::monitoring::metrics::{free_address, page};
use crate::topics::{create, text, topic_name};
use crate::transactor::{LONG_TIMEOUT_MS, Protocol, Transactor, describe};

const ALL_BROKERS: (i8, &str) = (BROKER, "");
const GROUP_LIMIT: &str = "group.coordinator.memory.bytes";

/// Returns a broker, and a function that reads one of its metrics.
fn start() -> (TestBroker, impl Fn(&str) -> f64) {
    let pages = free_address();
    let broker = TestBroker::start(&[
        "offsets.topic.num.partitions=1",
        "transaction.state.log.num.partitions=1",
        "offsets.commit.timeout.ms=600000",
        &format!("metrics.listener={pages}"),
    ]);
    (broker, move |name: &str| page(pages).sum(name, &[]))
}

/// Subscribes to `t`, and to `missing_count` topics that do not exist.
fn join(member: &str, missing_count: usize) -> ConsumerGroupHeartbeatRequest {
    let missing = (0..missing_count).map(|number| topic_name(&format!("missing-{number:05}")));
    ConsumerGroupHeartbeatRequest::default()
        .with_group_id(group("g"))
        .with_member_id(text(member))
        .with_rebalance_timeout_ms(60_000)
        .with_subscribed_topic_names(Some(missing.chain([topic_name("t")]).collect()))
        .with_topic_partitions(Some(Vec::new()))
}

#[test]
fn the_group_limit_changes_without_a_restart_and_spares_existing_groups() {
    let (broker, metric) = start();
    let wire = &mut broker.connect();
    create(wire, "t", 1, &[]);
    committed(wire, "g");
    assert_eq!(commit(wire, "g", 1), 0);
    for number in 0..20 {
        assert_eq!(commit(wire, &format!("{number:030000}"), 1), 0);
    }
    set(wire, ALL_BROKERS, GROUP_LIMIT, "1048576");
    assert_eq!(
        commit(wire, "new", 1),
        ResponseError::InvalidCommitOffsetSize.code()
    );
    assert_eq!(wire.call(1, &join("m", 0)).error_code, 0);
    assert_eq!(metric("ringlog_groups"), 21.0);
    assert_eq!(metric("ringlog_group_memory_limit_bytes"), 1_048_576.0);
    set(wire, ALL_BROKERS, GROUP_LIMIT, "2097152");
    assert_eq!(commit(wire, "new", 1), 0);
}

#[test]
fn the_expiry_of_groups_follows_a_new_check_interval() {
    let (broker, metric) = start();
    let wire = &mut broker.connect();
    committed(wire, "g");
    for epoch in [0, -1] {
        assert_eq!(
            wire.call(1, &join("m", 0).with_member_epoch(epoch))
                .error_code,
            0
        );
    }
    assert_eq!(metric("ringlog_groups"), 1.0);
    set(
        wire,
        ALL_BROKERS,
        "offsets.retention.check.interval.ms",
        "10",
    );
    eventually("the empty group is deleted", || {
        (metric("ringlog_groups") == 0.0).then_some(())
    });
}

#[test]
fn the_limit_and_expiry_of_transactional_ids_change_without_a_restart() {
    let (broker, metric) = start();
    let wire = &mut broker.connect();
    Transactor::init(wire, "idle", Protocol::New, LONG_TIMEOUT_MS);
    assert_eq!(metric("ringlog_transactional_ids"), 1.0);
    assert!(metric("ringlog_transaction_memory_bytes") > 0.0);
    for (key, value) in [
        ("transaction.coordinator.memory.bytes", "2000000"),
        ("transactional.id.expiration.ms", "1"),
        (
            "transaction.remove.expired.transaction.cleanup.interval.ms",
            "10",
        ),
    ] {
        set(wire, ALL_BROKERS, key, value);
    }
    let not_found = ResponseError::TransactionalIdNotFound.code();
    eventually("the ID expires", || {
        (describe(wire, "idle").error_code == not_found).then_some(())
    });
    assert_eq!(metric("ringlog_transaction_memory_bytes"), 0.0);
    assert_eq!(metric("ringlog_transaction_memory_limit_bytes"), 2e6);
}

#[test]
fn only_a_large_group_yields_and_is_assigned_on_a_worker_thread() {
    const COUNTERS: [&str; 2] = [
        "ringlog_coordinator_yields_total",
        "ringlog_group_assignments_offloaded_total",
    ];
    let (broker, metric) = start();
    let wire = &mut broker.connect();
    create(wire, "t", 1, &[]);
    committed(wire, "g");
    let mut assigned_count = |request: &ConsumerGroupHeartbeatRequest| {
        let response = wire.call(1, request);
        assert_eq!(response.error_code, 0);
        response.assignment.unwrap().topic_partitions.len()
    };
    assert_eq!(
        assigned_count(&join("m", 0).with_group_id(group("small"))),
        1
    );
    assert_eq!(COUNTERS.map(&metric), [0.0; 2]);
    let large = join("m", 8200);
    assert_eq!(assigned_count(&large), 0);
    eventually("the member has its assignment", || {
        (assigned_count(&large) == 1).then_some(())
    });
    assert!(COUNTERS.map(&metric).iter().all(|count| *count >= 1.0));
}
