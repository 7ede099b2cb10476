use ringlog_broker::profile::{Profile, Waits};
use serde_json::{Value, json};

use super::*;
use crate::agents::AgentReport;
use crate::environment::contention::Contention;
use crate::load::Watched;
use crate::load::busiest::Busiest;
use crate::measurement::nodes::NodeReport;
use crate::measurement::rate::RateReport;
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

fn assert_cases(cases: &[(Change, Resource, &str)]) {
    for (change, resource, advice) in cases {
        let mut report = report();
        change(&mut report);
        let found = of(&report);
        assert!(
            found.resource == *resource && found.advice.contains(advice),
            "{advice}: {found:?}"
        );
    }
}

#[test]
fn the_saturated_resource_is_named_with_its_remedy() {
    assert_cases(&[
        (|_| {}, Resource::Unknown, "--find-producers"),
        (|it| it.rate.elapsed_s = 0.1, Resource::Unknown, "--seconds"),
        (
            |it| it.settings.rate = Some(100),
            Resource::OfferedRate,
            "sweep",
        ),
        (
            |it| it.settings.rate = Some(200),
            Resource::Unknown,
            "raise --producers",
        ),
        (
            |it| it.share_of_appends = Some(0.9),
            Resource::DiskBandwidth,
            "disk",
        ),
        (|it| it.sizing.cpu_count = 4, Resource::SharedCores, "-b"),
        (
            |it| it.sizing.client_cpus = vec![6, 7],
            Resource::ClientCores,
            "-b",
        ),
        (
            |it| (it.share_of_appends, it.share_of_overwrites) = (Some(1.3), Some(0.6)),
            Resource::Unknown,
            "--find-producers",
        ),
        (
            |it| it.busiest_threads.shard_share = Some(0.99),
            Resource::Shard,
            "--flame",
        ),
    ]);
}

#[test]
fn more_producers_are_suggested_only_while_they_can_help() {
    assert_cases(&[
        (
            |it| it.busiest_threads.producer_share = 0.99,
            Resource::ClientCores,
            "--find-producers",
        ),
        (
            |it| (it.busiest_threads.producer_share, it.is_searched) = (0.99, true),
            Resource::ClientCores,
            "another machine",
        ),
        (
            |it| (it.busiest_threads.producer_share, it.sizing.cpu_count) = (0.99, 4),
            Resource::ClientCores,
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
        (|it| remote(it, 4), Resource::Unknown, "--find-producers"),
        (|it| remote(it, 2), Resource::ClientCores, "--agents"),
        (with_agent, Resource::ClientCores, "--agents"),
        (with_lost_node, Resource::Unknown, "node 2"),
    ]);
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
    assert_eq!(limit["resource"], "bytes_in_flight");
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
    let limit = of(&report);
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
    assert_eq!(of(&report).resource, Resource::OtherPrograms);
    (report.cpu.client_cores, report.cpu.broker_cores) = (0.05, Some(0.1));
    assert_eq!(of(&report).resource, Resource::Link);
}

#[test]
fn the_verdict_says_what_a_full_disk_is_busy_with_and_what_to_try() {
    let mut report = profiled(&json!([]));
    report.share_of_appends = Some(0.9);
    let found = of(&report);
    assert_eq!(found.resource, Resource::DiskBandwidth);
    assert!(
        found
            .text
            .ends_with("; 48 % of its load was for second writes"),
        "{found:?}"
    );
    assert!(found.advice.starts_with("put the journals on another disk"));
    report.settings.rate = Some(100);
    let at_rate = of(&report);
    assert_eq!(
        (at_rate.resource, at_rate.advice),
        (Resource::OfferedRate, found.advice)
    );
}
