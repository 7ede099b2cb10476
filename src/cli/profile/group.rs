//! `ringlog profile --group`: how far a group is behind, and why.

use std::io::Write;
use std::time::Duration;

use anyhow::{Result, bail};
use ringlog_broker::profile::{Filter, GroupVerdict, LagFinding, Trend, Verdict, explain_group};
use ringlog_client::client::{Admin, ClientProperties, ClientRole, Total};
use ringlog_node_cli::terminal::escapes::escape_control;
use ringlog_node_cli::terminal::output::Output;
use ringlog_node_cli::terminal::text::write_json;
use ringlog_node_cli::units::{number, plural, thousands};
use ringlog_protocol::Api;
use serde_json::json;

use super::collect;
use super::sampling::POLL_INTERVAL;
use crate::client::nodes::{Nodes, listeners};
use crate::client::session::{self, Session};
use crate::group::share::describe_any;
use crate::group::total::{TotalLag, total_text};

/// An offline partition must not hold up the verdict for the age of its records.
const MEASURING_TIME_MAX: Duration = Duration::from_secs(3);

/// How far back the verdict on a member's fetches looks.
const FETCHES_PERIOD: Duration = Duration::from_secs(60);

/// Why a group's coordinator has no evidence.
pub(crate) const OLDER_COORDINATOR: &str =
    "the coordinator runs an older release or is not Ringlog";

#[derive(Clone)]
pub(super) struct Options {
    pub(super) group_id: String,
    /// The brokers keep the recent history, so the command only waits this long.
    pub(super) wait: Option<Duration>,
    pub(super) is_detailed: bool,
    pub(super) is_json: bool,
}

struct Report {
    verdict: GroupVerdict,
    /// Whether the coordinator has returned evidence.
    is_examined: bool,
    /// The age of the oldest unconsumed record.
    age: Total<Duration>,
    /// The verdict on the fetches of a member that waits for a broker.
    fetches: Option<Verdict>,
}

pub(super) fn run(properties: &ClientProperties, options: Options) -> Result<()> {
    session::run(properties, ClientRole::Admin, move |session| {
        let options = options.clone();
        async move { profile(&session, &options).await }
    })
}

async fn profile(session: &Session, options: &Options) -> Result<()> {
    let (admin, reactor) = (Admin::new(&session.client), &session.reactor);
    let deadline = reactor.now() + options.wait.unwrap_or_default();
    while reactor.now() < deadline && !session.stop.is_set() {
        reactor.sleep(POLL_INTERVAL).await;
    }
    let report = Report::fetch(&admin, &options.group_id).await?;
    let mut out = Output::new();
    if options.is_json {
        let mut object = json!(report.verdict);
        object["group"] = json!(options.group_id);
        object["lag_seconds"] = json!(report.age.value.map(|it| it.as_millis() as f64 / 1e3));
        object["is_age_partial"] = json!(report.age.is_partial);
        object["main_cause"] = json!(report.verdict.main_cause());
        object["fetch_verdict"] = json!(report.fetches);
        write_json(&mut out, &object)?;
    } else {
        for line in report.lines(options.is_detailed) {
            writeln!(out, "{}", escape_control(&line))?;
        }
    }
    out.flush()?;
    if !report.is_examined {
        bail!("the profile is incomplete: {OLDER_COORDINATOR}");
    }
    if let Some(node_id) = report.verdict.unreachable.first() {
        bail!("the profile is incomplete: node {node_id} did not respond");
    }
    Ok(())
}

impl Report {
    async fn fetch(admin: &Admin, group_id: &str) -> Result<Report> {
        let group = describe_any(admin, group_id).await?;
        let verdict = explain_group(admin, group_id).await?;
        let reactor = admin.client().reactor();
        let lags = reactor.timeout(MEASURING_TIME_MAX, admin.group_lag(&group));
        let lags = lags.await.transpose()?;
        let total = lags.map_or(TotalLag::UNKNOWN, |it| TotalLag::of(it.values()));
        let mut report = Report {
            is_examined: verdict.is_some(),
            verdict: verdict.unwrap_or_else(|| GroupVerdict {
                lag_records: total.records.value,
                is_lag_partial: total.records.is_partial,
                trend: Trend::Unknown,
                growth_per_second: None,
                findings: Vec::new(),
                warnings: vec![OLDER_COORDINATOR.to_owned()],
                unreachable: Vec::new(),
            }),
            age: total.age,
            fetches: None,
        };
        let main = report.verdict.main_cause();
        if let Some(main) = main.filter(|it| it.cause.is_in_broker()) {
            match verdict_on_fetches(admin, main).await {
                Ok(fetches) => report.fetches = Some(fetches),
                Err(error) => {
                    let text = format!("the verdict on the member's fetches is missing: {error:#}");
                    report.verdict.warnings.push(text);
                }
            }
        }
        Ok(report)
    }

    fn lines(&self, is_detailed: bool) -> Vec<String> {
        let verdict = &self.verdict;
        let mut lines = vec![self.lag_line()];
        match verdict.findings.split_first() {
            Some((main, others)) => {
                lines.push(format!("Main cause: {main}."));
                lines.push(format!("What to do: {}", main.advice));
                let others = others.iter().filter(|_| is_detailed);
                lines.extend(others.map(|it| format!("Also: {it}. {}", it.advice)));
            }
            None if self.is_examined => lines.push("No fault: the group keeps up.".to_owned()),
            None => lines.push("Main cause: unknown.".to_owned()),
        }
        if let Some(fetches) = self.fetches.as_ref().filter(|it| it.alarm.is_some()) {
            lines.push("The member's slowest fetches of the last minute:".to_owned());
            lines.extend(fetches.lines().iter().map(|it| format!("  {it}")));
        }
        lines.extend(verdict.warnings.iter().map(|it| format!("Warning: {it}.")));
        lines
    }

    fn lag_line(&self) -> String {
        let records = Total {
            value: self.verdict.lag_records,
            is_partial: self.verdict.is_lag_partial,
        };
        let records = total_text(records, |count| {
            format!("{} record{}", thousands(count), plural(count == 1))
        });
        let age = total_text(self.age, |it| format!("{:.1} s", it.as_secs_f64()));
        let lag = match (records, age) {
            (Some(records), Some(age)) => format!("{records}, {age}"),
            (Some(records), None) => format!("{records}, of unknown age"),
            (None, Some(age)) => format!("an unknown number of records, {age}"),
            (None, None) => "unknown".to_owned(),
        };
        let rate = number(self.verdict.growth_per_second.unwrap_or(0.0).abs());
        let trend = match self.verdict.trend {
            Trend::Growing => format!("It grows by {rate} records/s."),
            Trend::Shrinking => format!("It shrinks by {rate} records/s."),
            Trend::Steady => "It is steady.".to_owned(),
            Trend::Unknown => "Its trend is not known.".to_owned(),
        };
        format!("Lag: {lag}. {trend}")
    }
}

/// Reads the verdict of `ringlog profile --api Fetch --client ID` from the member's node.
async fn verdict_on_fetches(admin: &Admin, finding: &LagFinding) -> Result<Verdict> {
    let mut all = listeners(admin).await?;
    all.retain(|(node_id, _)| Some(*node_id) == finding.node_id);
    let nodes = Nodes {
        all: all.into_iter().map(|it| it.1).collect(),
        properties: None,
    };
    let filter = Filter {
        apis: vec![Api::Fetch],
        topic: None,
        client_id: finding.client_id.clone(),
    };
    Ok(collect::recent(&nodes, &filter, FETCHES_PERIOD)?.verdict())
}
