//! The sections that the HTML reports share.

use std::collections::BTreeMap;
use std::time::SystemTime;

use anyhow::Result;
use ringlog_node_cli::html::{self, LineChart, Page, Scale, Series, StackedBar, Table};
use ringlog_node_cli::units::{duration, number, thousands};
use ringlog_protocol::metrics::Stage;

use super::{CpuReport, ProduceSettings};
use crate::environment::host::HostFacts;
use crate::measurement::latencies::{Latencies, LatencyPoint};
use crate::measurement::latency_log::LatencySummary;
use crate::measurement::profiler::BrokerProfile;
use crate::measurement::stages::{StageReport, WHOLE};
use crate::measurement::timeline::TimelinePoint;
use crate::output::baseline::Change;
use crate::output::explanation::Explanation;

/// An argument that contains one of these may hold a credential.
pub(crate) const SENSITIVE: [&str; 6] = ["sasl", "ssl.", "password", "secret", "token", "@"];
/// The slowest requests that the page lists for each broker and API.
const LISTED_COUNT_MAX: usize = 5;

pub(crate) type Facts = Vec<(&'static str, String)>;

/// Starts a page whose subtitle has `facts` and the current time.
pub(crate) fn new_page(title: &str, facts: &[String]) -> Page {
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    let subtitle = format!("{} · {}", facts.join(" · "), date_text(now.as_secs()));
    Page::new(title, &subtitle)
}

/// Formats seconds since the Unix epoch.
pub(crate) fn date_text(seconds: u64) -> String {
    let (mut year, mut month, mut day) = (1970_u64, 0, seconds / 86_400);
    loop {
        let is_leap =
            year.is_multiple_of(4) != year.is_multiple_of(100) || year.is_multiple_of(400);
        let length = [
            31,
            28 + u64::from(is_leap),
            31,
            30,
            31,
            30,
            31,
            31,
            30,
            31,
            30,
            31,
        ][month];
        if day < length {
            break;
        }
        (year, month, day) = (
            year + u64::from(month == 11),
            (month + 1) % 12,
            day - length,
        );
    }
    let (hour, minute) = (seconds / 3600 % 24, seconds / 60 % 60);
    format!(
        "{year}-{:02}-{:02} {hour:02}:{minute:02} UTC",
        month + 1,
        day + 1
    )
}

pub(crate) fn mb_per_s_points(timeline: &[TimelinePoint]) -> Vec<[f64; 2]> {
    timeline.iter().map(|it| [it.t_s, it.mb_per_s]).collect()
}

/// A latency of the report.
pub(super) struct LatencyRow<'a> {
    /// Its name in [`Latencies`], with spaces for underscores. Baselines have no curve there.
    pub(super) name: &'static str,
    pub(super) meaning: &'static str,
    pub(super) summary: &'a LatencySummary,
}

impl<'a> LatencyRow<'a> {
    pub(super) fn new(
        name: &'static str,
        meaning: &'static str,
        summary: &'a LatencySummary,
    ) -> Self {
        LatencyRow {
            name,
            meaning,
            summary,
        }
    }
}

/// Adds the percentile curves and their table, and the first row's latency over time.
pub(super) fn latency(page: &mut Page, rows: &[LatencyRow<'_>], all: &Latencies) -> Result<()> {
    page.heading("Latency");
    let key = |row: &LatencyRow<'_>| row.name.replace(' ', "_");
    let curve = |row: &LatencyRow<'_>| {
        let points = all.percentile_curves.get(key(row).as_str())?;
        Some(Series::new(row.name, points.clone()))
    };
    let curves: Vec<Series> = rows.iter().filter_map(curve).collect();
    page.chart(html::percentile_curve("Latency by percentile", &curves)?);
    let mut table = Table::new([
        "Latency", "p50", "p90", "p99", "p99.9", "p99.99", "max", "Count",
    ]);
    for LatencyRow { name, summary, .. } in rows {
        let times = summary
            .columns()
            .map(|us| us.map_or("-".to_owned(), duration));
        let cells = [name.to_string()].into_iter().chain(times);
        table.row(cells.chain([thousands(summary.count)]));
    }
    page.table(table);
    page.facts(rows.iter().map(|row| {
        let shortage = row
            .summary
            .shortage()
            .map(|it| format!(" The samples are {it}."));
        (
            row.name,
            row.meaning.to_owned() + &shortage.unwrap_or_default(),
        )
    }));
    let Some(row) = rows.first() else {
        return Ok(());
    };
    let timeline = all.latency_timelines.get(key(row).as_str());
    let series = |name, value: fn(&LatencyPoint) -> f64| {
        Series::new(
            name,
            timeline.into_iter().flatten().map(|it| [it.t_s, value(it)]),
        )
    };
    let chart = LineChart {
        title: &format!("Latency over time: {}", row.name),
        x_label: "seconds",
        x: Scale::Linear,
        y: Scale::Latency,
        series: &[
            series("p50", |it| it.p50_us),
            series("p99", |it| it.p99_us),
            series("max", |it| it.max_us),
        ],
        level: None,
    };
    page.chart(chart.draw()?);
    Ok(())
}

/// Adds the main cause, which belongs on the first screen.
pub(super) fn explanation(page: &mut Page, explanation: &Explanation) {
    page.heading("Explanation of p99.9");
    page.answer(explanation.answer());
    page.paragraph(&explanation.text);
}

/// Adds the section about stages, with each broker's slowest requests collapsed. `percentiles` are
/// those of the first profile's API.
pub(crate) fn broker_time(
    page: &mut Page,
    profiles: &[BrokerProfile],
    percentiles: &[StageReport],
) -> Result<()> {
    if profiles.is_empty() && percentiles.is_empty() {
        return Ok(());
    }
    page.heading("Request stages in the broker");
    let bar = |profile: &BrokerProfile| {
        let stages = profile.mean_stages.iter();
        let label = format!("{}, node {}", profile.api, profile.node_id);
        StackedBar::of_stages(label, stages.map(|it| (it.stage.as_str(), it.us)))
    };
    if !profiles.is_empty() {
        let bars: Vec<StackedBar> = profiles.iter().map(bar).collect();
        page.chart(html::stacked_bars("The mean request", &bars, duration)?);
        let tail = |it: &BrokerProfile| {
            StackedBar::of_delay(
                format!("{}, node {}", it.api, it.node_id),
                &it.arrival_tail.stages,
            )
        };
        let bars = Vec::from_iter(profiles.iter().map(tail));
        page.chart(html::stacked_bars(
            "The slowest 0.1 %, from their arrival",
            &bars,
            duration,
        )?);
    }
    for profile in profiles {
        let title = format!("{} requests on node {}", profile.api, profile.node_id);
        page.collapsed(title, |page| slowest_requests(page, profile))?;
    }
    if !percentiles.is_empty() {
        page.paragraph("These percentiles include any warm-up. Unlike means, they do not add up.");
        let mut table = Table::new(["Stage", "p50", "p99", "Meaning"]);
        for it in percentiles {
            let (p50, p99) = (duration(it.p50_us), duration(it.p99_us));
            table.row([it.stage, &p50, &p99, stage_meaning(it.stage)]);
        }
        page.table(table);
    }
    Ok(())
}

fn stage_meaning(name: &str) -> &'static str {
    let stages = Stage::ALL.iter().map(|it| (it.name(), it.doc()));
    let whole = (
        WHOLE,
        "From the first byte of the request to the last byte of the response.",
    );
    let found = stages.chain([whole]).find(|it| it.0 == name);
    found.map_or("", |it| it.1)
}

fn slowest_requests(page: &mut Page, profile: &BrokerProfile) -> Result<()> {
    page.paragraph(&profile.tail_text());
    let mut bars = Vec::new();
    let mut table = Table::new([
        "#",
        "Time",
        "Connection's shard",
        "Owner shard",
        "What happened",
    ]);
    for (rank, request) in (1..=LISTED_COUNT_MAX).zip(&profile.slowest) {
        let stages = [&request.waits[..], &request.stages].concat();
        bars.push(StackedBar::of_delay(
            format!("#{rank}: {}", request.cause),
            &stages,
        ));
        table.row([
            rank.to_string(),
            duration(request.latency_us() as f64),
            request.shard.to_string(),
            request
                .owner_shard
                .map_or("-".to_owned(), |it| it.to_string()),
            request.explanation.clone(),
        ]);
    }
    page.chart(html::stacked_bars(
        "The slowest requests by stage",
        &bars,
        duration,
    )?);
    page.table(table);
    for (rank, request) in (1..=LISTED_COUNT_MAX).zip(&profile.slowest) {
        if !request.events.is_empty() {
            let title = format!("What the broker did around #{rank}, from its arrival");
            page.chart(html::timeline(&title, &request.picture())?);
        }
    }
    Ok(())
}

/// Adds the comparison with `--baseline`, if there is one.
pub(super) fn baseline(page: &mut Page, changes: &[Change]) {
    if !changes.is_empty() {
        page.heading("Comparison with the baseline");
        page.facts(changes.iter().map(|it| (it.figure.clone(), it.to_string())));
    }
}

pub(super) fn cpu_facts(cpu: &CpuReport) -> Facts {
    let text = |(cost, cores)| format!("{} ms/MB, {cores:.2} cores", number(cost));
    let broker = cpu.broker_ms_per_mb.zip(cpu.broker_cores);
    let unknown = || "unknown; see --broker-pid".to_owned();
    vec![
        (
            "Broker CPU",
            broker.map_or_else(unknown, text) + &cpu.polling_text(),
        ),
        ("Client CPU", text((cpu.client_ms_per_mb, cpu.client_cores))),
        ("Steal time", format!("{:.1} %", cpu.steal_percent)),
    ]
}

/// Returns the settings that a sweep does not vary.
pub(crate) fn producer_facts(settings: &ProduceSettings) -> Facts {
    let partitioning = match (
        settings.keys.filter(|_| !settings.ignores_keys),
        settings.spread,
    ) {
        (Some(keys), _) => format!("by {} keys", thousands(keys.into())),
        (None, true) => "round-robin per record".to_owned(),
        (None, false) => "round-robin per batch".to_owned(),
    };
    let mut facts = vec![
        ("acks", settings.acks.clone()),
        ("Idempotence", settings.idempotent.to_string()),
        ("batch.size", settings.batch_size.to_string()),
        ("linger.ms", settings.linger_ms.to_string()),
        ("Compression", settings.compression.to_owned()),
        (
            "Values",
            settings
                .payload
                .as_deref()
                .unwrap_or("random letters")
                .to_owned(),
        ),
        (
            "In flight",
            format!("{} requests per connection", settings.in_flight),
        ),
        ("Partitioning", partitioning),
        ("Warm-up", format!("{} s", settings.warmup_s)),
    ];
    if settings.shape.is_some() {
        // The others differ between the flows of a shape.
        facts.retain(|(name, _)| ["Compression", "Warm-up"].contains(name));
    }
    facts
}

/// Appends the section "Host".
pub(crate) fn host(page: &mut Page, host: &HostFacts) {
    let memory_gib = host.memory_bytes as f64 / f64::from(1 << 30);
    let mut facts = vec![
        ("CPU", host.cpu_model.clone()),
        ("Cores", host.core_count.to_string()),
        ("Memory", format!("{memory_gib:.1} GiB")),
        ("Kernel", format!("Linux {}", host.kernel)),
    ];
    facts.extend(host.file_system.clone().map(|text| ("File system", text)));
    facts.extend(host.build_profile.clone().map(|it| ("Build of bench", it)));
    facts.extend(host.io_driver.clone().map(|it| ("I/O driver", it)));
    page.heading("Host");
    page.facts(facts);
    if !host.tune_findings.is_empty() {
        page.subheading("Findings of ringlog tune check");
        let findings = host.tune_findings.iter();
        page.facts(findings.map(|it| (it.name(), it.to_string())));
    }
}

/// Adds the section "Settings", which ends with this program's command line.
pub(crate) fn settings(page: &mut Page, facts: Facts) {
    page.heading("Settings");
    page.facts(facts);
    let arguments = std::env::args_os().skip(1);
    page.code(&command_text(
        arguments.map(|it| it.to_string_lossy().into_owned()),
    ));
}

/// Quotes the arguments for a shell, without those that may hold a credential.
pub(super) fn command_text(arguments: impl Iterator<Item = String>) -> String {
    let is_plain = |it: char| it.is_ascii_alphanumeric() || "-_=.,:/".contains(it);
    let words = arguments.map(|word| {
        if SENSITIVE.iter().any(|it| word.to_lowercase().contains(it)) {
            "[hidden]".to_owned()
        } else if !word.is_empty() && word.chars().all(is_plain) {
            word
        } else {
            format!("'{}'", word.replace('\'', r"'\''"))
        }
    });
    words.fold("bench".to_owned(), |text, word| text + " " + &word)
}

/// Describes the replication factor and the settings of a run's topic, if there are any.
pub(crate) fn topic_fact(
    replication_factor: Option<u16>,
    configs: &BTreeMap<String, String>,
) -> Option<(&'static str, String)> {
    let factor = replication_factor.map(|it| format!("replication factor {it}"));
    let configs = configs.iter().map(|(key, value)| format!("{key}={value}"));
    let text = Vec::from_iter(factor.into_iter().chain(configs)).join(", ");
    (!text.is_empty()).then_some(("Topic settings", text))
}
