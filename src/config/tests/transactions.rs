//! The broker keys of transactions.

use std::time::Duration;

use super::*;

#[test]
fn every_coordinator_key_reaches_the_settings() {
    let config = with_options(&[
        "transaction.max.timeout.ms=1",
        "transactional.id.expiration.ms=2",
        "transaction.abort.timed.out.transaction.cleanup.interval.ms=3",
        "transaction.remove.expired.transaction.cleanup.interval.ms=4",
        "transaction.state.log.load.buffer.size=5",
        "transaction.coordinator.memory.bytes=6000000",
    ]);
    let settings = config.unwrap().transaction_settings();
    let times = [
        settings.timeout_max,
        settings.id_expiration,
        settings.abort_check_interval,
        settings.expiry_check_interval,
    ];
    assert_eq!(times, [1, 2, 3, 4].map(Duration::from_millis));
    assert_eq!(settings.load_buffer_size, 5);
    assert_eq!(settings.memory_bytes, 6_000_000);
}

#[test]
fn transaction_keys_that_are_set_are_listed_for_the_log() {
    let config = with_options(&["transaction.max.timeout.ms=5", "num.partitions=2"]).unwrap();
    assert_eq!(
        config.transaction_keys_in_effect(),
        ["transaction.max.timeout.ms"]
    );
}

#[test]
fn transaction_keys_without_effect_are_warnings() {
    for line in [
        "add.partitions.to.txn.retry.backoff.ms=10",
        "transaction.two.phase.commit.enable=true",
    ] {
        let config = load(line).unwrap();
        let warnings = config.settings.warnings();
        assert!(warnings[0].contains("has no effect"), "{warnings:?}");
    }
}
