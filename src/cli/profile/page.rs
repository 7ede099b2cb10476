//! The page of `ringlog profile --html`.

use anyhow::Result;
use ringlog_broker::profile::{SlowRequest, format_us};
use ringlog_node_cli::html::{self, Page, StackedBar, Table};
use ringlog_node_cli::terminal::escapes::escape_control;
use ringlog_node_cli::units::{duration, thousands};
use ringlog_protocol::types::{NodeId, date_time_text};

use super::findings::{DATA_APIS, Findings, now_ms};
use super::text::{cause_text, client_text};

/// Brokers keep the events of 20 requests.
const LISTED_COUNT_MAX: usize = 10;

pub(super) fn html(findings: &Findings) -> Result<String> {
    let (nodes, period) = (findings.nodes_text(), findings.period_text());
    let subtitle = format!(
        "Requests of {nodes} {period} · {}",
        date_time_text(now_ms())
    );
    let mut page = Page::new("Profile", &subtitle);
    if !findings.failures.is_empty() {
        page.warnings(&[format!(
            "the profile is incomplete: {}",
            findings.failure_text()
        )]);
    }
    page.answer(findings.verdict_lines());
    page.warnings(&findings.warnings());
    add_requests(&mut page, findings)?;
    add_windows(&mut page, findings)?;
    add_stalls(&mut page, findings);
    page.to_html()
}

fn add_requests(page: &mut Page, findings: &Findings) -> Result<()> {
    let mut slowest = findings.slowest();
    slowest.truncate(LISTED_COUNT_MAX);
    page.heading("The slowest requests");
    if slowest.is_empty() {
        page.paragraph("There were none.");
    }
    for (rank, (node_id, request)) in (1..).zip(slowest) {
        let (api, time) = (&request.api, format_us(request.latency_us()));
        let title = format!(
            "{rank}. {api} on node {node_id} took {time}: {}",
            cause_text(request)
        );
        if rank == 1 {
            page.subheading(&title);
            add_request(page, node_id, request)?;
        } else {
            page.collapsed(title, |page| add_request(page, node_id, request))?;
        }
    }
    Ok(())
}

fn add_request(page: &mut Page, node_id: NodeId, request: &SlowRequest) -> Result<()> {
    page.paragraph(&escape_control(&request.explanation));
    page.facts([
        ("Ended", date_time_text(request.finished_at_ms)),
        ("Client", escape_control(&client_text(request))),
    ]);
    let title = format!("What node {node_id} did, from the request's arrival");
    page.chart(html::timeline(&title, &request.picture())?);
    Ok(())
}

fn add_windows(page: &mut Page, findings: &Findings) -> Result<()> {
    let mut table = Table::new([
        "Requests",
        "Count",
        "Slowest 0.1 % from",
        "Their main cause",
    ]);
    let (mut means, mut tails) = (Vec::new(), Vec::new());
    for profile in &findings.profiles {
        for api in DATA_APIS.iter().filter_map(|name| profile.api(name)) {
            let (label, tail) = (
                format!("{}, node {}", api.api, profile.node_id),
                api.full_tail(),
            );
            let cause = tail.causes.first().map(|it| it.cause).unwrap_or_default();
            let threshold = format_us(tail.threshold_us);
            table.row([
                label.clone(),
                thousands(api.count),
                threshold,
                cause.to_string(),
            ]);
            let mut stages = [&api.waits[..], &api.stages].concat();
            stages.iter_mut().for_each(|it| it.us /= api.count.max(1));
            means.push(StackedBar::of_delay(label.clone(), &stages));
            tails.push(StackedBar::of_delay(label, &tail.stages));
        }
    }
    if !means.is_empty() {
        page.heading("All requests");
        page.table(table);
        page.chart(html::stacked_bars("The mean request", &means, duration)?);
        page.chart(html::stacked_bars("The slowest 0.1 %", &tails, duration)?);
    }
    Ok(())
}

fn add_stalls(page: &mut Page, findings: &Findings) {
    let stalls = findings.stalls(LISTED_COUNT_MAX);
    if stalls.is_empty() {
        return;
    }
    let mut table = Table::new(["Cause", "Longest", "When"]);
    for stall in stalls {
        let cause = escape_control(&stall.origin.to_string());
        table.row([cause, format_us(stall.us), date_time_text(stall.at_ms)]);
    }
    page.heading("Stalls");
    page.table(table);
}
