//! The broker and group keys of share groups.

use super::*;
use crate::ShareOffsetReset;

#[test]
fn offset_reset_accepts_iso_durations() {
    let parse = |text: &str| ShareOffsetReset::parse(&format!("by_duration:{text}"));
    for (text, ms) in [
        ("PT0S", 0),
        ("P2D", 172_800_000),
        ("pt1h", 3_600_000),
        ("PT90M", 5_400_000),
        ("P1DT1H1M1.25S", 90_061_250),
    ] {
        let expected = ShareOffsetReset::ByDuration(Duration::from_millis(ms));
        assert_eq!(parse(text), Some(expected), "{text}");
    }
    let too_long = "P999999999999999D";
    for text in [
        "", "P", "PT", "1H", "P1H", "PT-1S", "PT1S1M", "PT1", "PT.5S", too_long,
    ] {
        assert_eq!(parse(text), None, "{text}");
    }
}

#[test]
fn group_overrides_replace_the_brokers_defaults() {
    let config = load("group.share.record.lock.duration.ms=20000").unwrap();
    let settings = config.share_settings();
    let default = settings.of_group(None);
    assert_eq!(default.record_lock_duration, Duration::from_secs(20));
    assert_eq!(default.offset_reset, ShareOffsetReset::Latest);
    assert!(!default.is_read_committed);
    let own = settings.of_group(Some(&overrides(&[
        ("share.auto.offset.reset", "earliest"),
        ("share.isolation.level", "read_committed"),
        ("share.record.lock.duration.ms", "15000"),
        ("share.session.timeout.ms", "50000"),
    ])));
    assert_eq!(own.record_lock_duration, Duration::from_secs(15));
    assert_eq!(own.offset_reset, ShareOffsetReset::Earliest);
    assert!(own.is_read_committed);
    assert_eq!(
        (own.session_timeout_ms, own.heartbeat_interval_ms),
        (50_000, 5000)
    );
}

#[test]
fn share_timeouts_must_lie_within_their_bounds() {
    for (line, other) in [
        ("session.timeout.ms=44999", "min.session.timeout.ms"),
        ("heartbeat.interval.ms=15001", "max.heartbeat.interval.ms"),
        (
            "record.lock.duration.ms=1000",
            "min.record.lock.duration.ms",
        ),
    ] {
        let error = load(&format!("group.share.{line}")).unwrap_err();
        assert!(error.contains(&format!("`group.share.{other}`")), "{error}");
    }
}

#[test]
fn only_an_explicit_bound_limits_the_brokers_record_locks() {
    let line = "group.share.partition.max.record.locks=10000";
    let settings = load(line).unwrap().share_settings();
    assert_eq!(settings.of_group(None).record_locks_max, 10_000);
    let bound = "group.share.max.partition.max.record.locks";
    let error = load(&format!("{line}\n{bound}=5000")).unwrap_err();
    assert!(error.contains(bound), "{error}");
}
