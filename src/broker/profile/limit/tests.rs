use std::time::Duration;

use ringlog_io::DeviceCounters;
use serde_json::{Value, json};

use super::*;
use crate::profile::{Profile, Waits};

type Change = fn(&mut Usage);

/// A disk that always has a write in flight, but no queue.
fn usage(change: Change) -> Usage {
    let disk = DiskUsage {
        device: "sdb".to_owned(),
        bytes_per_second: 50_000_000,
        operations_per_second: 200,
        busy_percent: 100,
        transfer_us: 1500,
        round_trip_us: Some(1000),
        limit: Some("bytes".to_owned()),
        ..DiskUsage::default()
    };
    let mut usage = Usage {
        shards: vec![ShardUsage::default(); 2],
        disks: vec![disk],
        links: vec![LinkUsage::default()],
        ..Usage::default()
    };
    change(&mut usage);
    usage
}

/// Returns the waits of a broker whose median request took 20 ms for one cause.
fn waits(usage: Option<Usage>, mut cause: Value, stall_ms: u64) -> Waits {
    (cause["node_id"], cause["us"]) = (json!(1), json!(20_000));
    let request = json!({
        "finished_at_ms": 0, "api": "Produce", "client_id": "", "client_address": "", "shard": 0,
        "partition_count": 1, "total_us": 20_000, "delay_us": 20_000, "stages": [],
        "causes": [cause],
    });
    let median = json!({
        "api": "Produce", "percentile": 50.0, "us": 20_000, "request_count": 9,
        "examples": [request],
    });
    let stall =
        json!({ "at_ms": 0, "us": 1000 * stall_ms, "cause": "paused_process", "node_id": 1 });
    let profile = json!({
        "node_id": 1, "duration_ms": 10_000, "apis": [], "percentiles": [median], "usage": usage,
        "stalls": [stall],
    });
    Waits::of_profiles([&serde_json::from_value::<Profile>(profile).unwrap()])
}

fn full_speed() -> Load {
    let in_flight = InFlight {
        size: 1e6,
        us: 20_000,
        advice: Some("add producers"),
    };
    Load {
        in_flight: Some(in_flight),
        ..Load::default()
    }
}

fn limit(change: Change, load: &Load) -> Limit {
    let waits = waits(Some(usage(change)), json!({ "cause": "slow_flush" }), 0);
    waits.gauges().limit(load)
}

fn queue(usage: &mut Usage) -> &mut DiskUsage {
    usage.disks[0].transfer_us = 9000;
    &mut usage.disks[0]
}

/// Each case has the expected resource, and a part of its text.
fn assert_limits(cases: &[(Change, Resource, &str)]) {
    for &(change, resource, figure) in cases {
        let found = limit(change, &full_speed());
        assert!(
            found.resource == resource && found.text.contains(figure),
            "{figure}: {found:?}"
        );
        assert_eq!(
            found.advice == "add producers",
            resource == Resource::BytesInFlight
        );
    }
}

#[test]
fn a_disk_is_the_limit_only_if_it_is_used_up() {
    use Resource::*;
    assert_limits(&[
        (
            |_| {},
            BytesInFlight,
            "1.0 MB for 20.0 ms; nothing was used up (disk: 33 %)",
        ),
        (
            |it| _ = queue(it),
            DiskBandwidth,
            "sdb on node 1: 50.0 MB/s",
        ),
        (
            |it| queue(it).busy_percent = 70,
            BytesInFlight,
            "(disk: 70 %)",
        ),
        (
            |it| queue(it).limit = Some("operations".to_owned()),
            DiskOperations,
            "200/s",
        ),
        (
            |it| queue(it).limit = None,
            DiskTransfers,
            "50.0 MB/s in 200 operations/s",
        ),
        (
            |it| queue(it).flushing_percent = 90,
            DiskFlushes,
            "for 90 % of the time",
        ),
        (
            |it| queue(it).flushing_percent = 50,
            BytesInFlight,
            "(disk: 75 %)",
        ),
    ]);
}

#[test]
fn a_core_or_a_link_is_named_with_its_figure() {
    use Resource::*;
    assert_limits(&[
        (
            |it| it.shards[1].busy_percent = 97,
            Shard,
            "shard 1 on node 1: 97 % busy",
        ),
        (
            |it| (it.shards[0].busy_percent, it.shards[0].waiting_percent) = (40, 55),
            SharedCores,
            "55 % waiting",
        ),
        (|it| it.links[0].busy_percent = 95, Link, "link from client"),
        (
            |it| (it.links[0].busy_percent, it.links[0].follower_id) = (95, Some(2)),
            Link,
            "to node 2",
        ),
        // A shard without time also reads its requests slowly.
        (
            |it| (it.links[0].busy_percent, it.shards[0].busy_percent) = (99, 90),
            Shard,
            "90 %",
        ),
    ]);
}

#[test]
fn a_measured_disk_limit_overrules_the_look_of_a_queue() {
    let cases: [(Change, f64, _); 4] = [
        (|it| _ = queue(it), 150e6, Resource::BytesInFlight),
        (
            |it| queue(it).operations_per_second = 3000,
            150e6,
            Resource::DiskOperations,
        ),
        (|_| {}, 55e6, Resource::DiskBandwidth),
        (|it| it.disks.clear(), 27e6, Resource::DiskBandwidth),
    ];
    for (change, bytes_per_second, expected) in cases {
        // The disk writes each record twice.
        let share = 25e6 / bytes_per_second;
        let disk = Some(MeasuredDisk {
            bytes_per_second,
            share,
        });
        assert_eq!(
            limit(
                change,
                &Load {
                    disk,
                    ..full_speed()
                }
            )
            .resource,
            expected
        );
    }
}

#[test]
fn the_limit_is_unknown_without_measurements_or_if_more_in_flight_did_not_help() {
    let older = waits(None, json!({ "cause": "slow_flush" }), 0);
    assert_eq!(
        older.gauges().limit(&full_speed()).resource,
        Resource::Unknown
    );
    let mut searched = full_speed();
    searched.in_flight.as_mut().unwrap().advice = None;
    assert_eq!(limit(|_| {}, &searched).resource, Resource::Unknown);
}

#[test]
fn a_window_names_the_same_limit_once_and_only_if_requests_wait_for_it() {
    let load = json!({ "bytes_per_second": 1, "operations_per_second": 1, "work_percent": 90 });
    let busy = json!({ "cause": "slow_flush", "work": "records", "load": load });
    let full = || Some(usage(|it| _ = queue(it)));
    let queued = waits(full(), busy.clone(), 150);
    assert_eq!(
        queued.verdict().limit,
        Some(queued.gauges().limit(&full_speed()))
    );
    let lines = queued.verdict().lines();
    assert!(
        lines.len() == 2 && lines[0].starts_with("Limited by the bandwidth"),
        "{lines:?}"
    );
    let lines = waits(full(), busy.clone(), 2000).verdict().lines();
    assert!(lines[2].starts_with("Also: paused process"), "{lines:?}");
    assert_eq!(waits(Some(usage(|_| {})), busy, 0).verdict().limit, None);
    let on_shard = usage(|it| it.shards[0].busy_percent = 90);
    let late = waits(Some(on_shard), json!({ "cause": "slow_flush" }), 0);
    assert_eq!(late.verdict().limit.unwrap().resource, Resource::Shard);
    for cause in ["slow_flush", "slow_client"] {
        assert_eq!(
            waits(full(), json!({ "cause": cause }), 0).verdict().limit,
            None
        );
    }
}

#[test]
fn a_quota_comes_before_the_resources_behind_it() {
    for (cause, expected) in [
        ("write_quota", Resource::WriteQuota),
        ("client_quota", Resource::ClientQuota),
        ("request_memory", Resource::DiskBandwidth),
    ] {
        let waits = waits(
            Some(usage(|it| _ = queue(it))),
            json!({ "cause": cause }),
            0,
        );
        assert_eq!(waits.gauges().limit(&full_speed()).resource, expected);
    }
}

#[test]
fn a_flush_is_no_transfer_and_a_large_transfer_is_several_operations() {
    let counters = DeviceCounters {
        request_count: 30,
        request_ms: 700,
        size: 20 << 20,
        flush_count: 10,
        flush_ms: 500,
        busy_ms: 1600,
    };
    let disk = DiskUsage::new(&counters, Duration::from_secs(2));
    assert_eq!(
        [disk.operations_per_second, disk.flushes_per_second],
        [40, 5]
    );
    assert_eq!([disk.busy_percent, disk.flushing_percent], [80, 25]);
    assert_eq!(disk.transfer_us, 10_000);
}
