use ringlog_broker::profile::{Profile, Waits};
use serde_json::{Value, json};

use super::released::Side;
use super::*;
use crate::agents::AgentReport;
use crate::environment::contention::Contention;
use crate::load::Watched;
use crate::load::busiest::Busiest;
use crate::measurement::nodes::NodeReport;
use crate::measurement::rate::RateReport;
use crate::measurement::stages::MeanRequest;
use crate::output::outputs::Report;

type Change = fn(&mut ProduceReport);

/// Returns a run at 100 records/s on eight half-idle cores, whose batches take 120 us.
fn report() -> ProduceReport {
    let mut report = ProduceReport {
        rate: RateReport::new(1000, 1000, 10.0, &[]),
        shares_cores: true,
        ..ProduceReport::default()
    };
    (report.sizing.cpu_count, report.batch_us.mean) = (8, 120.0);
    (report.cpu.client_cores, report.cpu.broker_cores) = (1.9, Some(2.0));
    report
}

#[test]
fn a_polling_shard_does_not_count_as_busy() {
    let watched = Watched {
        elapsed: std::time::Duration::from_secs(2),
        threads: vec![("shard-0".to_owned(), 2.0), ("shard-1".to_owned(), 1.0)],
        ..Watched::default()
    };
    let busiest = Busiest::of(&watched, 1).without_polling(&watched, &[0.75, 0.0]);
    assert_eq!(busiest.shard_share, Some(0.5));
}

fn assert_cases(cases: &[(Change, Side, &str)]) {
    for (change, side, advice) in cases {
        let mut report = report();
        change(&mut report);
        let found = Bottleneck::of(&report);
        assert!(
            found.released.side == *side && found.limit.advice.contains(advice),
            "{advice}: {found:?}"
        );
    }
}

#[test]
fn the_saturated_side_is_named_with_its_remedy() {
    assert_cases(&[
        (|_| {}, Side::Responses, "--find-producers"),
        (|it| it.rate.elapsed_s = 0.1, Side::Unknown, "--seconds"),
        (|it| it.settings.rate = Some(100), Side::Rate, "sweep"),
        (
            |it| it.settings.rate = Some(200),
            Side::Responses,
            "raise --producers",
        ),
        (|it| it.share_of_appends = Some(0.9), Side::Disk, "disk"),
        (|it| it.sizing.cpu_count = 4, Side::SharedCores, "-b"),
        (|it| it.sizing.client_cpus = vec![6, 7], Side::Client, "-b"),
        (
            |it| (it.share_of_appends, it.share_of_overwrites) = (Some(1.3), Some(0.6)),
            Side::Responses,
            "--find-producers",
        ),
        (
            |it| it.busiest_threads.shard_share = Some(0.99),
            Side::Broker,
            "--flame",
        ),
    ]);
}

#[test]
fn more_producers_are_suggested_only_while_they_can_help() {
    assert_cases(&[
        (
            |it| it.busiest_threads.producer_share = 0.99,
            Side::Client,
            "--find-producers",
        ),
        (
            |it| (it.busiest_threads.producer_share, it.is_searched) = (0.99, true),
            Side::Client,
            "another machine",
        ),
        (
            |it| (it.busiest_threads.producer_share, it.sizing.cpu_count) = (0.99, 4),
            Side::Client,
            "another machine",
        ),
    ]);
}

#[test]
fn a_remote_broker_does_not_use_the_cores_of_the_load_machine() {
    fn remote(report: &mut ProduceReport, cpu_count: usize) {
        (report.is_external, report.shares_cores) = (true, false);
        report.sizing.cpu_count = cpu_count;
    }
    let with_agent: Change = |it| {
        remote(it, 8);
        it.agents.push(AgentReport {
            busy_cores: 1.9,
            cpu_count: 2,
            ..AgentReport::default()
        });
    };
    let with_lost_node: Change = |it| {
        it.nodes.push(NodeReport {
            node_id: 2,
            is_lost: true,
            ..NodeReport::default()
        });
    };
    assert_cases(&[
        (|it| remote(it, 4), Side::Responses, "--find-producers"),
        (|it| remote(it, 2), Side::Client, "--agents"),
        (with_agent, Side::Client, "--agents"),
        (with_lost_node, Side::Responses, "node 2"),
    ]);
}

#[test]
fn the_released_field_still_names_the_longest_wait() {
    for (stages, wait) in [
        ("flush=83 read_frame=17", "disk"),
        ("flush=30 write=30 replicate=40", "disk"),
        ("reply_queue=50 socket=30 flush=20", "disk"),
        ("replicate=70 flush=30", "followers"),
        ("read_frame=90 flush=10", "network"),
        ("enqueue=60 flush=40", "shards"),
        ("admit=60 flush=40", "memory"),
        ("throttle=99 flush=1", "quota"),
        ("flush=30", "transport"),
    ] {
        let parts = stages.split(' ').map(|it| it.split_once('=').unwrap());
        let mut report = report();
        report.mean_request = MeanRequest::new(1, parts.map(|it| (it.0, it.1.parse().unwrap())));
        let found = json!(Bottleneck::of(&report));
        assert_eq!([&found["side"], &found["waits_for"]], ["responses", wait]);
        report.settings.acks = "0".to_owned();
        assert_eq!(Released::of(&report).waits_for, None);
    }
}

#[test]
fn time_in_the_socket_counts_for_the_shards_only_if_they_waited_for_a_cpu() {
    let mut report = report();
    let times = [("socket", 60), ("flush", 30), ("validate", 10)];
    report.mean_request = MeanRequest::new(1, times.into_iter());
    assert_eq!(Released::of(&report).waits_for, Some("disk"));
    report.mean_request.has_lacked_cpu = true;
    assert_eq!(Released::of(&report).waits_for, Some("shards"));
}

/// Returns a run whose median request waited 9 ms for a disk that was busy with second writes.
fn profiled(links: &Value) -> ProduceReport {
    let load = json!({
        "bytes_per_second": 1, "operations_per_second": 1, "work_percent": 48, "limit": "bytes",
    });
    let cause = json!({
        "cause": "slow_flush", "node_id": 1, "work": "second_writes", "us": 9000, "load": load,
    });
    let request = json!({
        "finished_at_ms": 0, "api": "Produce", "client_id": "", "client_address": "", "shard": 0,
        "partition_count": 1, "total_us": 9000, "delay_us": 9000, "stages": [], "causes": [cause],
    });
    let median = json!({
        "api": "Produce", "percentile": 50.0, "us": 9000, "request_count": 9, "examples": [request],
    });
    let disk = json!({
        "device": "sdb", "bytes_per_second": 1, "operations_per_second": 0, "flushes_per_second": 0,
        "busy_percent": 40, "flushing_percent": 0, "transfer_us": 9000,
    });
    let usage =
        json!({ "shards": [], "disks": [disk], "links": links, "received_bytes_per_second": 0 });
    let profile = json!({
        "node_id": 1, "duration_ms": 10_000, "apis": [], "percentiles": [median], "usage": usage,
    });
    let waits = Waits::of_profiles([&serde_json::from_value::<Profile>(profile).unwrap()]);
    let mut report = report();
    report.mean_request = MeanRequest::new(1, [("flush", 83), ("append", 17)].into_iter());
    report.gauges = waits.gauges().clone();
    report.explanation.verdict = Some(waits.verdict());
    report
}

#[test]
fn waiting_for_a_disk_with_capacity_is_no_limit_in_any_format() {
    let mut report = profiled(&json!([]));
    report.share_of_appends = Some(0.33);
    report.name_limit();
    let found = json!(report);
    let (limit, verdict) = (&found["limited_by"], &found["explanation"]["verdict"]);
    assert_eq!(
        [&limit["waits_for"], &limit["resource"]],
        ["disk", "bytes_in_flight"]
    );
    assert_eq!(verdict["limit"]["text"], limit["text"]);
    let brief = report.to_string();
    let names = Vec::from_iter(brief.lines().take(4).map(|it| it[..14].trim_end()));
    assert_eq!(names, ["throughput", "latency", "limited by", "try next"]);
    report.is_detailed = true;
    let page = report.page().unwrap().to_html().unwrap();
    for text in [brief, report.to_string(), page] {
        assert_eq!(text.matches("the bytes in flight").count(), 1, "{text}");
        assert!(
            !text.contains("Main cause") && text.contains("find-producers"),
            "{text}"
        );
    }
}

#[test]
fn a_full_link_does_not_get_more_producers() {
    let report = profiled(&json!([{ "client_id": "bench", "busy_percent": 97 }]));
    let limit = Bottleneck::of(&report).limit;
    assert_eq!(limit.resource, Resource::Link);
    assert!(
        limit.advice.starts_with("compress the records"),
        "{limit:?}"
    );
}

#[test]
fn other_programs_are_the_limit_only_if_the_run_needed_their_cpus() {
    let mut report = profiled(&json!([{ "client_id": "bench", "busy_percent": 97 }]));
    report.cpu.contention = Some(Contention {
        busy_percent: 100.0,
        other_programs_percent: 80.0,
        waiting_percent: 40.0,
        cpu_count: 8,
    });
    assert_eq!(
        Bottleneck::of(&report).limit.resource,
        Resource::OtherPrograms
    );
    (report.cpu.client_cores, report.cpu.broker_cores) = (0.05, Some(0.1));
    assert_eq!(Bottleneck::of(&report).limit.resource, Resource::Link);
}

#[test]
fn the_verdict_says_what_a_full_disk_is_busy_with_and_what_to_try() {
    let mut report = profiled(&json!([]));
    report.share_of_appends = Some(0.9);
    let found = Bottleneck::of(&report).limit;
    assert_eq!(found.resource, Resource::DiskBandwidth);
    assert!(
        found
            .text
            .ends_with("; 48 % of its load was for second writes"),
        "{found:?}"
    );
    assert!(found.advice.starts_with("put the journals on another disk"));
    report.settings.rate = Some(100);
    let at_rate = Bottleneck::of(&report).limit;
    assert_eq!(
        (at_rate.resource, at_rate.advice),
        (Resource::OfferedRate, found.advice)
    );
}
