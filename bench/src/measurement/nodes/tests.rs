use super::*;

/// Returns the metrics of one of two brokers. It uses two cores, and its first shard mostly polls.
fn page(node_id: i32, uptime_s: u32) -> String {
    let [quarter, half, most, twice] = [0.25, 0.5, 0.75, 2.0].map(|it| it * f64::from(uptime_s));
    format!(
        r#"# HELP ringlog_process_cpus 9
ringlog_build_info{{version="1",node_id="{node_id}"}} 1
ringlog_uptime_seconds {uptime_s}
ringlog_log_directory_free_bytes{{directory="/a b"}} {node_id}00
ringlog_shard_cpu_seconds_total{{shard="0"}} {uptime_s}
ringlog_shard_cpu_seconds_total{{shard="1"}} {most}
ringlog_shard_polling_seconds_total{{shard="0"}} {most}
ringlog_shard_polling_seconds_total{{shard="1"}} {quarter}
ringlog_process_cpus_other {half}
ringlog_process_cpus 4
ringlog_process_memory_limit_bytes 1073741824
ringlog_process_cpu_seconds_total {twice}
ringlog_cluster_active_brokers 2
"#
    )
}

fn readings(pages: &[String]) -> Readings {
    Readings {
        nodes: Vec::from_iter(pages.iter().map(|it| Reading::parse("", it).unwrap())),
        failures: Vec::new(),
    }
}

#[test]
fn totals_cover_all_nodes() {
    let before = readings(&[page(1, 100), page(2, 4)]);
    let expected = Capacity {
        shard_count: 4,
        memory_bytes: 2 << 30,
        free_size: 100,
    };
    assert_eq!(before.capacity(), Some(expected));
    let usage = before.until(&readings(&[page(1, 110), page(2, 14)]), 10.0);
    assert_eq!((usage.busy_cores, usage.warnings.len()), (Some(4.0), 0));
    assert_eq!(usage.nodes[1].version.as_deref(), Some("1"));
    assert_eq!(
        usage.nodes[1].to_string(),
        "4 cores, 1 GiB, 2 shards; used 2.00 cores; busiest shard 50 %"
    );
}

#[test]
fn a_node_that_stops_or_restarts_is_named_and_leaves_no_total() {
    let before = readings(&[page(1, 100), page(2, 4)]);
    for (later, lost) in [
        (vec![page(1, 110)], "node 2 stopped"),
        (vec![page(1, 110), page(2, 6)], "node 2 stopped"),
        (vec![page(1, 11), page(2, 14)], "node 1 stopped"),
    ] {
        let usage = before.until(&readings(&later), 10.0);
        assert_eq!((usage.busy_cores, usage.warnings.len()), (None, 1));
        assert!(usage.warnings[0].starts_with(lost), "{:?}", usage.warnings);
    }
}

#[test]
fn a_missing_or_older_node_leaves_no_total() {
    let part = readings(&[page(1, 100)]);
    let usage = part.until(&readings(&[page(1, 110)]), 10.0);
    assert_eq!((part.capacity(), usage.busy_cores), (None, None));
    assert!(usage.warnings[0].starts_with("only 1 of the active brokers"));

    let mixed = |at| readings(&[page(1, at), page(2, at).replace("process_", "other_")]);
    let usage = mixed(100).until(&mixed(110), 10.0);
    assert_eq!((mixed(100).capacity(), usage.busy_cores), (None, None));
    assert!(usage.nodes[1].to_string().contains("does not report"));

    let kafka = Readings::default();
    assert_eq!(
        (kafka.capacity(), kafka.until(&kafka, 1.0).busy_cores),
        (None, None)
    );
}
