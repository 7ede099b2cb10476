use super::*;

fn report() -> ProduceReport {
    let cpu = CpuTimes {
        broker: Some(3.0),
        client: 5.0,
    };
    let mut report = ProduceReport {
        broker: "embedded, 2 shards".to_owned(),
        class: "P".to_owned(),
        mode: Some("power-safe"),
        rate: RateReport::new(2_000_000, 2_000_000_000, 10.0, &[180.0, 220.0, 200.0]),
        cpu: CpuReport::new(cpu, 2_000_000_000, 10.0, 0.5),
        raw: RawReport {
            append_mb_per_s: vec![240.0, 260.0],
            flushed_overwrite_mb_per_s: vec![500.0, 300.0],
            append_files: Some(16),
            disk_mb_per_s: vec![1000.0, 800.0],
            append_128k_us: None,
            loopback_mb_per_s: Some(900.0),
        },
        ..ProduceReport::default()
    };
    report.compare_with_baselines();
    report
}

#[test]
fn json_holds_the_figures_by_name_and_unit() {
    let json = serde_json::to_value(report()).unwrap();
    for (pointer, expected) in [
        ("/rate/records_per_s", 200_000.0),
        ("/rate/mb_per_s", 200.0),
        ("/rate/mb_per_s_of_seconds/1", 200.0),
        ("/cpu/broker_ms_per_mb", 1.5),
        ("/cpu/client_ms_per_mb", 2.5),
        ("/cpu/broker_cores", 0.3),
        ("/cpu/steal_percent", 0.5),
        ("/raw/disk_mb_per_s/0", 1000.0),
        ("/share_of_disk", 0.2),
        ("/raw/append_mb_per_s/1", 260.0),
        ("/share_of_overwrites", 0.5),
        ("/share_of_appends", 0.8),
    ] {
        let found = json.pointer(pointer).and_then(serde_json::Value::as_f64);
        assert_eq!(found, Some(expected), "{pointer} of {json:#}");
    }
    for pointer in [
        "/batch_us/p999",
        "/record_us/p50",
        "/settings/acks",
        "/host/kernel",
    ] {
        assert!(json.pointer(pointer).is_some(), "{pointer}");
    }
}

#[test]
fn the_main_job_takes_at_most_twelve_lines() {
    let mut report = report();
    report.verified = Some(ConsumeReport::default());
    report.warnings = vec!["a warning".to_owned()];
    report.host.build_profile = Some("debug".to_owned());
    report.limited_by.text = "word ".repeat(30);
    report.limited_by.advice = "word ".repeat(30);
    let text = report.to_string();
    assert!(text.lines().count() <= 12, "{text}");
    for part in [
        "200.0 MB/s, 200k records/s",
        "250 MB/s of power-safe appends",
        "a debug build",
    ] {
        assert!(text.contains(part), "`{part}` is not in\n{text}");
    }
}

#[test]
fn the_text_says_what_matters() {
    assert!(!report().to_string().contains("latency (us)"));
    let detailed = ProduceReport {
        is_detailed: true,
        ..report()
    };
    let text = detailed.to_string();
    for part in [
        "200,000/s (2,000,000 in 10.00 s)",
        "200.0 MB/s (per second: min 180, median 200, max 220)",
        "partitions, power-safe,",
        "broker 1.50 ms/MB",
        "1000 and 800 MB/s",
        "latency (us)",
        "10.00 s)\ndisk limit    250 MB/s of power-safe appends; this run reached 80 %",
        "400 MB/s of power-safe overwrites; this run reached 50 %",
        "16 new files, flushed after every append",
    ] {
        assert!(text.contains(part), "`{part}` is not in\n{text}");
    }
    let mut read = ConsumeReport {
        is_checked: true,
        ..ConsumeReport::default()
    };
    assert!(read.to_string().contains("none lost"));
    read.faults.lost = 3;
    read.faults.described = vec!["partition 1: records 4 to 6".to_owned()];
    let text = read.to_string();
    assert!(text.contains("FAILED") && text.contains("3 lost"), "{text}");
    assert!(text.contains("records 4 to 6"), "{text}");
}

#[test]
fn the_limit_is_the_smaller_one() {
    let mut raw = report().raw;
    assert_eq!(raw.limit_mb_per_s(), Some(900.0));
    raw.loopback_mb_per_s = None;
    assert_eq!(raw.limit_mb_per_s(), Some(1000.0));
    assert_eq!(RawReport::default().limit_mb_per_s(), None);
}

#[test]
fn large_numbers_are_grouped() {
    for (number, text) in [
        (0, "0"),
        (999, "999"),
        (1000, "1,000"),
        (1_234_567, "1,234,567"),
    ] {
        assert_eq!(thousands(number), text);
    }
}

#[test]
fn the_disk_limit_of_a_cluster_counts_every_copy() {
    let mut report = ProduceReport {
        replication_factor: Some(3),
        rate: RateReport::new(1, 100_000_000, 1.0, &[]),
        ..ProduceReport::default()
    };
    report.raw.append_mb_per_s = vec![600.0];
    report.compare_with_baselines();
    let text = report.to_string();
    let expected = "200 MB/s for 3 copies; this run reached 50 %";
    assert!(text.contains(expected), "{text}");
}

#[test]
fn a_missed_rate_is_a_warning() {
    let mut report = report();
    for (rate, is_missed) in [(None, false), (Some(202_000), false), (Some(400_000), true)] {
        report.settings.rate = rate;
        let warning = report.shortfall_warning();
        assert_eq!(warning.is_some(), is_missed);
        assert!(warning.is_none_or(|it| it.contains("only 50 % of --rate")));
    }
}

#[test]
fn dates_are_in_utc() {
    for (seconds, text) in [
        (0, "1970-01-01 00:00 UTC"),
        (951_868_799, "2000-02-29 23:59 UTC"),
        (1_735_648_200, "2024-12-31 12:30 UTC"),
        (4_107_542_400, "2100-03-01 00:00 UTC"),
    ] {
        assert_eq!(sections::date_text(seconds), text);
    }
}

#[test]
fn the_command_on_a_page_is_quoted_and_has_no_credentials() {
    let arguments = [
        "produce",
        "--dir",
        "it's here",
        "-X",
        "sasl.jaas.config=Module required password=\"a\";",
        "-Xssl.keystore.key=b",
        "--metrics-url=http://user:c@host",
    ];
    let text = sections::command_text(arguments.map(str::to_owned).into_iter());
    assert_eq!(
        text,
        r"bench produce --dir 'it'\''s here' -X [hidden] [hidden] [hidden]"
    );
}
