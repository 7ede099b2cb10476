use std::collections::BTreeMap;
use std::sync::Arc;

use clap::Parser;
use serde_json::{Value, json};

use super::figures::Figure;
use super::markdown::{self, BEGIN, END};
use super::options::{self, CompareArgs};
use super::results::{BrokerFacts, Comparison, FORMAT_VERSION, WorkloadResult};
use super::setup::Setup;
use super::workloads::{self, BASIC_WORKLOADS, WORKLOADS, Workload};
use super::{brokers, command, kafka, page, rounds, shaped, tables, validity};
use crate::commands::cli::{Cli, Command};
use crate::measurement::statistics::{Spread, ratios};
use crate::options::shape::ShapeFile;
use crate::shape::model::Shape;
use crate::shape::tests::{Batch, Log};

fn parse(line: &str) -> Result<CompareArgs, clap::Error> {
    let words = ["bench", "compare"].into_iter();
    match Cli::try_parse_from(words.chain(line.split_whitespace()))?.command {
        Command::Compare(args) => Ok(*args),
        other => panic!("{other:?}"),
    }
}

fn plan(line: &str) -> anyhow::Result<Vec<Workload>> {
    command::plan(&parse(line)?, &mut Vec::new())
}

/// Three rounds of two workloads. The first broker has `name`, and the second is the baseline.
fn sample(name: &str) -> Comparison {
    let reports = |rates: [f64; 3], cpu: Option<f64>| -> Vec<Value> {
        let report = |rate: f64| {
            json!({
                "rate": {"mb_per_s": rate},
                "cpu": {"broker_ms_per_mb": cpu},
                "timeline": [{"t_s": 1.0, "mb_per_s": rate}, {"t_s": 2.0, "mb_per_s": rate}],
            })
        };
        rates.map(report).to_vec()
    };
    let workload = |workload: &str, own, other| WorkloadResult {
        name: workload.to_owned(),
        title: workload.to_owned(),
        disk_mode: Some("power-safe".to_owned()),
        reference: (workload == "many").then(|| "few".to_owned()),
        figures: vec![Figure::MbPerS, Figure::CpuMsPerMb],
        reports: BTreeMap::from([
            (name.to_owned(), reports(own, Some(2.0))),
            ("other".to_owned(), reports(other, None)),
        ]),
        ..WorkloadResult::default()
    };
    let broker = |name: &str, is_started| BrokerFacts {
        name: name.to_owned(),
        is_started,
        ..BrokerFacts::default()
    };
    Comparison {
        format_version: FORMAT_VERSION,
        brokers: vec![broker(name, true), broker("other", false)],
        baseline: "other".to_owned(),
        disk_mb_per_s: BTreeMap::from([("power-safe".to_owned(), vec![500.0, 800.0, 900.0])]),
        workloads: vec![
            workload("few", [200.0, 400.0, 600.0], [100.0, 400.0, 150.0]),
            workload("many", [100.0, 300.0, 300.0], [200.0, 400.0, 300.0]),
        ],
        ..Comparison::default()
    }
}

#[test]
fn a_spread_is_the_median_and_the_range() {
    let text = |values: &[f64]| Spread::of(values.iter().copied()).map(|it| it.to_string());
    assert_eq!(text(&[9.0, 1.0, 2.0]).unwrap(), "2.00 (1.00–9.00)");
    assert_eq!(text(&[40.0, 10.0, 20.0, 90.0]).unwrap(), "30.0 (10.0–90.0)");
    assert_eq!(text(&[1234.5, f64::NAN, f64::INFINITY]).unwrap(), "1,235");
    assert_eq!(text(&[0.0123]).unwrap(), "0.012");
    assert_eq!(text(&[]), None);
}

#[test]
fn a_round_without_both_values_has_no_ratio() {
    let dividends = [Some(6.0), None, Some(1.0), Some(0.0), Some(1.0)];
    let divisors = [Some(2.0), Some(1.0), Some(0.0), Some(0.0), None];
    let expected = [Some(3.0), None, None, None, None];
    assert_eq!(ratios(&dividends, &divisors), expected);
}

#[test]
fn rows_pair_the_runs_of_a_round() {
    let (_, table) = tables::figures(&sample("own")).remove(0);
    let line =
        |row: &Vec<tables::Cell>| Vec::from_iter(row.iter().map(|it| it.starred())).join("|");
    let lines: Vec<String> = table.rows.iter().map(line).collect();
    // The ratio of the medians in the first row would be 2.67.
    let expected = [
        "few|Throughput (MB/s)|400 (200–600)|150 (100–400)|2.00 (1.00–4.00)",
        "|Broker CPU (ms/MB)|2.00 (2.00–2.00)||",
        "|Share of the disk limit (%)|50.0 (25.0–75.0)||",
        "many|Throughput (MB/s)|300 (100–300)|300 (200–400)|0.75 (0.50–1.00) *",
        "|Broker CPU (ms/MB)|2.00 (2.00–2.00)||",
        "|Share of the disk limit (%)|37.5 (12.5–37.5)||",
        "|Throughput / own with 16 partitions|0.50 (0.50–0.75)|2.00 (1.00–2.00)|",
    ];
    assert_eq!(lines, expected);
    assert_eq!(table.headings[2..], ["own", "other", "own / other"]);
}

#[test]
fn every_broker_takes_every_position() {
    let order = |count, round| Vec::from_iter(rounds::order(count, round));
    assert_eq!([0, 1, 2].map(|it| order(2, it)), [[0, 1], [1, 0], [0, 1]]);
    let three = [[0, 1, 2], [1, 2, 0], [2, 0, 1], [0, 1, 2]];
    assert_eq!([0, 1, 2, 3].map(|it| order(3, it)), three);
    assert_eq!(order(1, 5), [0]);
}

#[test]
fn only_the_text_between_the_markers_changes() {
    let document = format!("Use `{BEGIN}`.\n{BEGIN}\nold\n  {END} \nno newline");
    let updated = markdown::replace(&document, "new\n").unwrap();
    assert_eq!(updated, document.replace("old", "new"));
    assert_eq!(markdown::replace(&updated, "new\n").unwrap(), updated);
    let windows = format!("\u{feff}{BEGIN}\r\n{END}\r\n");
    let expected = format!("\u{feff}{BEGIN}\r\na\r\nb\r\n{END}\r\n");
    assert_eq!(markdown::replace(&windows, "a\nb\n").unwrap(), expected);
    for lines in [
        &[][..],
        &[BEGIN],
        &[END],
        &[END, BEGIN],
        &[BEGIN, BEGIN, END],
        &[BEGIN, END, BEGIN, END],
    ] {
        let error = markdown::replace(&lines.join("\n"), "").unwrap_err();
        assert!(error.to_string().contains(BEGIN), "{lines:?}");
    }
}

#[test]
fn names_stay_text_in_every_output() {
    let mut comparison = sample("<b>|\u{1b}[2J");
    comparison.warnings.push(format!("\n{END}\n"));
    let generated = markdown::render(&comparison);
    assert!(generated.contains(r"\<b\>\|"), "{generated}");
    markdown::generated_range(&format!("{BEGIN}\n{generated}{END}")).unwrap();
    assert!(!tables::text(&comparison).contains('\u{1b}'));
    let mut comparison = sample("<script>");
    comparison.workloads[0].title = "<script>".to_owned();
    let svg = page::svg(&comparison, &[]).unwrap().unwrap();
    for output in [page::html(&comparison).unwrap(), svg] {
        assert!(output.contains("&lt;script&gt;") && !output.contains("<script>"));
    }
}

#[test]
fn a_chart_has_all_the_chosen_rows_and_no_others() {
    let chart = |rows: &str| {
        let args = parse(&format!("--from a --svg b --svg-rows {rows}"))?;
        page::svg(&sample("own"), &args.svg_rows)
    };
    let svg = chart("many:mb_per_s").unwrap().unwrap();
    assert!(svg.contains("Throughput: many") && !svg.contains("few"));
    for (rows, message) in [
        ("many", "WORKLOAD:FIGURE"),
        ("many:speed", "`mb_per_s`"),
        ("many:mb_per_s,none:mb_per_s", "none has no ratio"),
        ("few:cpu_ms_per_mb", "few has no ratio"),
    ] {
        let error = chart(rows).unwrap_err().to_string();
        assert!(error.contains(message), "{error}");
    }
}

#[test]
fn a_saved_result_is_read_back() {
    let comparison = sample("own");
    let saved = comparison.to_json().unwrap();
    assert_eq!(Comparison::parse(&saved).unwrap(), comparison);
    let error = |text: &str| Comparison::parse(text).unwrap_err().to_string();
    assert!(error(r#"{"format_version": 2}"#).contains("version 2"));
    assert!(error(r#"{"rate": {}}"#).contains("no `format_version`"));
}

#[test]
fn workloads_are_selected_with_their_references() {
    let select = |line| plan(line).map(|all| Vec::from_iter(all.iter().map(|it| it.name)));
    let defaults = [
        "defaults",
        "defaults-16k",
        "power-safe",
        "kill-safe",
        "kill-safe-20mb",
    ];
    assert_eq!(select("").unwrap(), defaults);
    assert_eq!(select("--update a").unwrap().len(), WORKLOADS.len());
    assert_eq!(select("--workloads all").unwrap().len(), WORKLOADS.len());
    let selected = select("--workloads idle,power-safe-1000,idle --update a").unwrap();
    assert_eq!(selected, ["power-safe", "power-safe-1000", "idle"]);
    assert!(select("--workloads fast").is_err());
    let selected = select("--workloads power-safe-1000 --replicas 3,3").unwrap();
    assert_eq!(
        selected,
        ["power-safe/3-replicas", "power-safe-1000/3-replicas"]
    );
    let selected = select("--client java").unwrap();
    assert_eq!(selected, ["produce-20mb/java"]);
    let selected = select("--workloads all --class kill-safe").unwrap();
    assert_eq!(selected.len(), BASIC_WORKLOADS.len());
}

#[test]
fn options_give_a_basic_workload_the_runs_of_a_named_combination() {
    let described = |line: &str| {
        let workload = plan(&format!("--workloads {line}")).unwrap()[0];
        let command = workload.command(3.0).unwrap();
        let mut words = Vec::from_iter(command.split(' ').map(str::to_owned));
        words.sort();
        (workload.full_title(), workload.setup, words)
    };
    for (name, line) in [
        ("defaults", "produce"),
        ("power-safe-16k", "produce-16k --class power-safe"),
        (
            "kill-safe-single",
            "single --class kill-safe --client bench",
        ),
        ("queue-power-safe", "queue --class power-safe"),
        ("compaction-power-safe", "compaction --class power-safe"),
        ("defaults-replicated", "replicated --class default"),
        ("power-safe-keyed", "replicated-keyed --replicas 1"),
        ("java-tail", "librdkafka-tail --client java"),
        (
            "librdkafka-100b",
            "produce-100b --class kill-safe --client librdkafka",
        ),
        (
            "replicated-transactions-power-safe",
            "transactions --class power-safe --replicas 3",
        ),
    ] {
        assert_eq!(described(line), described(name), "{line}");
    }
    for (line, words) in [
        ("idle --class kill-safe", "no choice of --class"),
        ("commits --class default", "choose power-safe or kill-safe"),
        ("queue --replicas 3", "no choice of --replicas"),
        ("kill-safe-tls --client java", "no choice of --client"),
        ("produce --client java", "java needs --rate"),
        (
            "produce-keyed --client librdkafka",
            "cannot apply its --keys",
        ),
    ] {
        let error = plan(&format!("--workloads {line}")).unwrap_err();
        assert!(format!("{error:#}").contains(words), "{error:#}");
    }
}

#[test]
fn every_workload_is_a_valid_command_and_is_documented() {
    let runs = WORKLOADS
        .iter()
        .chain(BASIC_WORKLOADS)
        .map(|workload| (*workload, 0.1));
    for (workload, seconds) in runs.chain(workloads::warm_up(WORKLOADS, 20.0)) {
        let row = format!("`{}`", workload.name);
        let lines = include_str!("../../../COMPARE.md").lines();
        let mut first_cells = lines.filter_map(|line| line.split('|').nth(1));
        assert!(first_cells.any(|cell| cell.contains(&row)), "{row}");
        if let Some(command) = workload.command(seconds) {
            let command = ["workers", "members"]
                .iter()
                .fold(command, |command, name| {
                    command.replace(name, &format!("{name} --broker-pid 1"))
                });
            let command = command
                .strip_prefix("groups ")
                .map_or(command.clone(), |rest| format!("groups -b h:1 {rest}"));
            let command = command.replace("client ", "client -b h:1 ");
            let words = ["bench"].into_iter().chain(command.split(' '));
            Cli::try_parse_from(words).unwrap_or_else(|error| panic!("{command}: {error}"));
        }
    }
    markdown::generated_range(include_str!("../../../RESULTS.md")).unwrap();
}

#[test]
fn a_shape_has_consumers_and_coordinators_only_if_its_recording_had() {
    let mut log = Log::new(1);
    log.write(Batch {
        record_count: 1,
        ..Batch::default()
    });
    let mut shape = log.shape();
    let described = |shape: &Shape| {
        let file = ShapeFile {
            path: "private/my load.json".into(),
            shape: Arc::new(shape.clone()),
        };
        let workload = shaped::catalog(&file, 2.5)[2];
        (workload.shown_command(3.0).unwrap(), workload.setup)
    };
    let options =
        "--class kill-safe --seconds 3 --warmup-seconds 1 --scale 2.5 --shape my load.json";
    shape.topics[0].groups = Some(0);
    assert_eq!(
        described(&shape),
        (format!("produce {options}"), Setup::Open)
    );
    shape.topics[0].groups = Some(1);
    shape.topics[0].flows[0].transactions = 1;
    assert_eq!(
        described(&shape),
        (format!("e2e {options}"), Setup::Coordinators)
    );
}

#[test]
fn a_ringlog_option_has_three_optional_parts() {
    let parts = |text| {
        let option = options::ringlog(text).unwrap();
        let (name, program) = (option.name, option.program);
        let (name, program) = (name.unwrap_or_default(), program.unwrap_or_default());
        format!(
            "{name}|{}|{}",
            program.display(),
            option.overrides.join("|")
        )
    };
    assert_eq!(parts("old=my builds/ringlog"), "old|my builds/ringlog|");
    assert_eq!(parts("a/b=c/ringlog"), "|a/b=c/ringlog|");
    assert_eq!(parts("ringlog -o a=1  -o b=2"), "|ringlog|a=1|b=2");
    assert_eq!(parts("one shard=-o shards=1"), "one shard||shards=1");
    assert_eq!(parts("-o shards=1"), "||shards=1");
    assert_eq!(parts("default="), "default||");
    for bad in ["=x", "a=x -o b", "a=x -o", "--kafka", "a=-o log.dirs=/"] {
        options::ringlog(bad).expect_err(bad);
    }
    let merged = brokers::merge(&["a=1", "ab=2"], &["a=3".to_owned()]);
    assert_eq!(merged, ["ab=2", "a=3"]);
}

#[test]
fn the_baseline_is_the_broker_to_beat() {
    let names = |line| {
        let names = brokers::names(&parse(line).unwrap());
        names.map(|(names, baseline)| format!("{} / {baseline}", names.join(",")))
    };
    for (line, expected) in [
        ("", "Ringlog / Ringlog"),
        ("--broker b=h:1 --kafka", "Ringlog,b,Kafka / Kafka"),
        ("--broker b=h:1", "Ringlog,b / b"),
        ("--ringlog x --ringlog y", "Ringlog 1,Ringlog 2 / Ringlog 1"),
        ("--kafka --baseline Ringlog", "Ringlog,Kafka / Ringlog"),
    ] {
        assert_eq!(names(line).unwrap(), expected);
    }
    for bad in ["--no-ringlog", "--baseline x", "--kafka --broker Kafka=h:1"] {
        names(bad).expect_err(bad);
    }
    for bad in [
        "--kafka ../4.4",
        "--kafka 3.9.0",
        "--kafka --kafka-jars x",
        "-k a=b",
        "--broker h:1",
        "--rounds 0",
        "--seconds 0",
        "--from x --kafka",
    ] {
        parse(bad).expect_err(bad);
    }
}

#[test]
fn short_and_cold_runs_have_flaws() {
    let lasting = |seconds: f64| json!({"elapsed_s": seconds});
    for (report, flaw_count) in [
        (json!({"rate": lasting(2.99), "jit_compiler_percent": 9}), 0),
        (json!({"rate": lasting(2.0), "jit_compiler_percent": 11}), 2),
        (
            json!({"rate": lasting(9.0), "verified": {"rate": lasting(0.5)}}),
            1,
        ),
        (
            json!({"rate": lasting(1.0), "verified": {"rate": lasting(4.0)}}),
            0,
        ),
        (
            json!({"latency_timelines": {"acknowledged": [{"t_s": 0.5}]}}),
            1,
        ),
        (json!({"invalid": ["slow"]}), 1),
        (json!({"verified": {"cpu": {"steal_percent": 20}}}), 1),
        (json!({"resident_extra_mb": 1}), 0),
    ] {
        assert_eq!(validity::flaws(&report).len(), flaw_count, "{report}");
    }
}

#[test]
fn an_excluded_run_has_neither_a_value_nor_a_ratio() {
    let mut comparison = sample("own");
    let reports = comparison.workloads[0].reports.get_mut("own").unwrap();
    reports[2][validity::IS_EXCLUDED] = json!(true);
    let row = comparison.rows().remove(0);
    assert_eq!(row.values["own"].to_string(), "300 (200–400)");
    assert_eq!(row.ratios["own"].to_string(), "1.50 (1.00–2.00)");
}

#[test]
fn a_workload_runs_once_for_each_of_its_options() {
    let selected = plan("--workloads idle,commits").unwrap();
    let values = ["commits=--groups 1", "commits=--groups 2"].map(str::to_owned);
    let varied = workloads::with_options(&selected, &values).unwrap();
    let names = Vec::from_iter(varied.iter().map(|it| it.name));
    assert_eq!(names, ["idle", "commits", "commits#2"]);
    assert!(varied[2].command(3.0).unwrap().contains("--groups 2 "));
    assert!(workloads::with_options(&selected[..1], &values).is_err());
}

#[test]
fn doubtful_runs_get_warnings() {
    let clean = json!({"cpu": {"steal_percent": 1}, "ended_by": null, "warnings": []});
    assert!(rounds::doubts(&clean).is_empty());
    let doubtful = json!({"steal_percent": 9, "ended_by": "--max-bytes 5", "warnings": ["slow"]});
    assert!(validity::flaws(&doubtful)[0].contains("steal time"));
    let doubts = rounds::doubts(&doubtful).join("\n");
    for part in ["slow", "--max-bytes 5"] {
        assert!(doubts.contains(part), "{doubts}");
    }
}

#[test]
fn credentials_stay_out_of_the_result() {
    let settings = ["linger.ms=1", "ssl.key.password=abc"].map(str::to_owned);
    let published = rounds::without_credentials(&settings);
    assert_eq!(published, ["linger.ms=1", "ssl.key.password=[hidden]"]);
}

#[test]
fn a_condition_is_divided_by_the_same_load_without_it() {
    let line = "--workloads shards-32,replicated-light-idle,relayed-delay --broker-rtt-ms 4 \
                --idle-partitions 7";
    let args = parse(line).unwrap();
    let mut selected = workloads::select(&args).unwrap();
    assert!(workloads::set_conditions(&mut selected[..2], &args).is_err());
    workloads::set_conditions(&mut selected, &args).unwrap();
    assert!(
        selected[3]
            .command(3.0)
            .unwrap()
            .ends_with(" --idle-partitions 7")
    );
    let mut comparison = sample("own");
    comparison.workloads.clear();
    for pair in selected.chunks(2) {
        assert_eq!(pair[0].setup.phase(), pair[1].setup.phase());
        for (workload, p50_us) in pair.iter().zip([2000, 6000]) {
            let mut result = rounds::empty_result(workload, 3.0);
            let report = json!({"record_us": {"p50": p50_us}});
            result.reports.insert("own".to_owned(), vec![report]);
            comparison.workloads.push(result);
        }
    }
    let derived = comparison
        .rows()
        .into_iter()
        .filter(|it| it.figure.is_none());
    let derived = Vec::from_iter(derived.map(|it| format!("{} {}", it.label, it.values["own"])));
    let expected = [
        "Record p50 / own with 8 shards 3.00",
        "Record p50 / own without idle partitions 3.00",
        "Record p50 / own without delay 3.00",
        "Record p50 (round trips) 1.50",
    ];
    assert_eq!(derived, expected);
}

#[test]
fn invalid_runs_come_first_in_every_output() {
    let mut comparison = sample("own");
    comparison.invalid = vec!["<slow>".to_owned()];
    assert!(tables::text(&comparison).starts_with("INVALID "));
    assert!(markdown::render(&comparison).starts_with("\n**Invalid:** \\<slow"));
    let page = page::html(&comparison).unwrap();
    let parts = [
        "some runs were invalid",
        "<main>\n<figure>",
        "<p class=\"warning invalid",
    ];
    assert!(parts.map(|it| page.find(it).expect(it)).is_sorted());
    assert!(!page.contains("<slow>"));
    let saved = comparison.to_json().unwrap();
    assert!(saved.starts_with("{\n  \"invalid\""));
    assert_eq!(Comparison::parse(&saved).unwrap(), comparison);
}

#[test]
fn exclusions_come_last_in_every_output() {
    let mut comparison = sample("own");
    comparison.exclusions = vec!["a flaw".to_owned()];
    comparison.invalid = comparison.exclusions.clone();
    comparison.warnings = comparison.exclusions.clone();
    let page = page::html(&comparison).unwrap();
    for output in [
        tables::text(&comparison),
        markdown::render(&comparison),
        page,
    ] {
        assert!(
            output.find("a flaw") > output.rfind("Throughput"),
            "{output}"
        );
    }
}

#[test]
fn a_setting_that_kafka_does_not_list_gets_a_warning() {
    let settings = ["num.io.threads=2", "io.threads=2"].map(str::to_owned);
    let warnings = kafka::ignored(&settings, "values:\n\tnum.io.threads = 2\n").concat();
    assert!(warnings.contains("`io.threads`") && !warnings.contains("num.io"));
}

#[test]
fn defaults_set_no_mode_and_take_conditions() {
    let args = parse("--workloads defaults-16k,idle --steady 1M --counts").unwrap();
    let mut selected = workloads::select(&args).unwrap();
    assert!(workloads::set_conditions(&mut selected[1..], &args).is_err());
    workloads::set_conditions(&mut selected, &args).unwrap();
    let mut result = rounds::empty_result(&selected[0], 60.0);
    let expected = "produce --partitions 16 --batch-size 16384 --seconds 60 --warmup-seconds 1 \
                    --steady 1000000 --counts";
    assert_eq!(result.command.as_deref(), Some(expected));
    let report = json!({
        "slowest_tenth": {"mb_per_s": 7},
        "counts": {"fetched_memory_bytes": {"total": 23}, "fetched_file_bytes": {"total": 2}},
    });
    result.reports.insert("own".to_owned(), vec![report]);
    let mut comparison = sample("own");
    comparison.workloads = vec![result];
    let tables = tables::figures(&comparison);
    let rows = tables[0]
        .1
        .rows
        .iter()
        .map(|it| format!("{} {}", it[1].text, it[2].text));
    assert_eq!(
        Vec::from_iter(rows),
        ["Slowest tenth (MB/s) 7.00", "Fetched from files (%) 8.00"]
    );
}

#[test]
fn a_heading_says_what_the_runs_reported() {
    let headings = |own: Value, other: Value| {
        let mut comparison = sample("own");
        let reports = &mut comparison.workloads[1].reports;
        for (name, fields) in [("own", own), ("other", other)] {
            for report in reports.get_mut(name).unwrap() {
                let fields = fields.as_object().unwrap().clone();
                report.as_object_mut().unwrap().extend(fields);
            }
        }
        Vec::from_iter(tables::figures(&comparison).into_iter().map(|it| it.0))
    };
    let mode = |mode: &str| json!({ "mode": mode });
    for (other, expected) in [
        (
            mode("kill-safe"),
            "Equal durability: each broker acknowledges without a flush (kill-safe)",
        ),
        (
            mode("power-safe"),
            "Unequal durability: own acknowledges without a flush (kill-safe); other flushes \
             before it acknowledges (power-safe)",
        ),
        (
            json!({"mode": "kill-safe", "settings": {"acks": "1"}}),
            "Unequal durability: own acknowledges without a flush (kill-safe); other gets acks=1 \
             on a kill-safe topic",
        ),
        (
            json!({ "mode": null }),
            "Unknown durability: own acknowledges without a flush (kill-safe); other does not \
             report its mode",
        ),
    ] {
        assert_eq!(
            headings(mode("kill-safe"), other),
            [expected, "Other workloads"]
        );
    }
}

#[test]
fn started_brokers_leave_loopback_only_on_request() {
    let address = |line: &str| -> anyhow::Result<String> {
        let args = parse(&line.replace("AGENTS", "--agents a --secret-file s"))?;
        Ok(brokers::listen_address(&args)?.to_string())
    };
    assert_eq!(address("").unwrap(), "127.0.0.1");
    assert_eq!(address("AGENTS --listen 127.0.0.2").unwrap(), "127.0.0.2");
    address("AGENTS --no-ringlog --broker b=h:1").unwrap();
    for bad in [
        "AGENTS",
        "AGENTS --no-ringlog --kafka",
        "AGENTS --listen 0.0.0.0",
        "AGENTS --listen ::1 --no-ringlog --broker b=h:1",
        "--listen ::1",
    ] {
        address(bad).expect_err(bad);
    }
}
