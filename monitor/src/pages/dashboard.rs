//! The dashboard and the wall display, which show the same data.

use askama::Template;
use axum::response::Response;
use axum::routing::get;
use serde::Serialize;

use super::latency::latency_lines;
use super::shared;
use crate::cluster::{Broker, Group, Snapshot, Topic, Totals};
use crate::history::{Charts, Metric, Node, Signals};
use crate::web::format::Number;
use crate::web::{Chart, Context, Result, Routes, format};

/// Rows in each ranking.
const TOP_COUNT: usize = 6;

pub(super) fn routes() -> Routes {
    Routes::new()
        .route("/clusters/{cluster}", get(dashboard))
        .route("/clusters/{cluster}/wall", get(wall))
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
enum Health {
    Healthy,
    Degraded,
    Critical,
    Connecting,
    Unreachable,
}

impl Health {
    fn key(self) -> &'static str {
        match self {
            Health::Healthy => "dashboard.healthy",
            Health::Degraded => "dashboard.degraded",
            Health::Critical => "dashboard.critical",
            Health::Connecting => "dashboard.connecting",
            Health::Unreachable => "dashboard.unreachable",
        }
    }

    fn tone(self) -> &'static str {
        match self {
            Health::Healthy => "ok",
            Health::Degraded | Health::Connecting => "warn",
            Health::Critical | Health::Unreachable => "bad",
        }
    }
}

#[derive(Serialize)]
struct Problem {
    severity: Health,
    message: String,
    link: String,
}

#[derive(Serialize)]
struct Overview<'a> {
    health: Health,
    error: Option<&'a str>,
    taken_at: i64,
    cluster_id: Option<&'a str>,
    problems: Vec<Problem>,
    /// Of this cluster.
    firing_alerts: usize,
    #[serde(skip)]
    totals: &'a Totals,
    /// `None` until the cluster has responded.
    #[serde(rename = "totals")]
    known_totals: Option<&'a Totals>,
    brokers: Vec<&'a Broker>,
    busiest_topics: Vec<&'a Topic>,
    largest_topics: Vec<&'a Topic>,
    lagging_groups: Vec<&'a Group>,
    charts: Vec<Chart>,
}

impl Overview<'_> {
    /// Returns a total, unless the cluster has never responded.
    fn count(&self, count: impl Number) -> String {
        format::count(count.value().filter(|_| self.known_totals.is_some()))
    }
}

#[derive(Template, Serialize)]
#[template(path = "dashboard/dashboard.html")]
struct DashboardPage<'a> {
    #[serde(skip)]
    cx: &'a Context,
    #[serde(flatten)]
    view: Overview<'a>,
}

#[derive(Template, Serialize)]
#[template(path = "dashboard/wall.html")]
struct WallPage<'a> {
    #[serde(skip)]
    cx: &'a Context,
    #[serde(flatten)]
    view: Overview<'a>,
}

async fn dashboard(cx: Context) -> Result<Response> {
    let snapshot = cx.cluster.snapshot();
    let view = overview(&cx, &snapshot).await;
    cx.render(&DashboardPage { cx: &cx, view })
}

async fn wall(cx: Context) -> Result<Response> {
    let snapshot = cx.cluster.snapshot();
    let view = overview(&cx, &snapshot).await;
    cx.render(&WallPage { cx: &cx, view })
}

async fn overview<'a>(cx: &Context, snapshot: &'a Snapshot) -> Overview<'a> {
    let line = |key, metric| (cx.t(key), metric, String::new());
    let throughput = vec![
        line("dashboard.produced", Metric::RECORDS_IN),
        line("dashboard.consumed", Metric::CONSUMED),
    ];
    let lag = vec![line("dashboard.all_groups", Metric::LAG)];
    let mut charts = Charts::new(cx);
    charts.add("dashboard.throughput", throughput);
    charts.add("dashboard.lag", lag);
    charts.add("dashboard.latency", latency_lines(cx, "", "Produce"));
    let mut charts = charts.read().await;
    // Kafka has no metrics listeners.
    let nodes = cx.app.history(&cx.cluster).nodes();
    charts.pop_if(|latency| !latency.has_values() && nodes.iter().all(|it| it.status.is_none()));
    let mut problems = problems(cx, snapshot);
    problems.extend(signalled_problems(cx));
    let worst = problems.iter().map(|problem| problem.severity).max();
    let topics = || snapshot.topics.values().filter(|topic| !topic.is_internal);
    Overview {
        health: match (&snapshot.error, snapshot.taken_at) {
            (Some(_), _) => Health::Unreachable,
            (None, 0) => Health::Connecting,
            (None, _) => worst.unwrap_or(Health::Healthy),
        },
        error: snapshot.error.as_deref(),
        taken_at: snapshot.taken_at,
        cluster_id: snapshot.cluster_id.as_deref(),
        problems,
        firing_alerts: cx.app.alerts.firing_count(|it| cx.cluster.shows(it)),
        totals: &snapshot.totals,
        known_totals: (snapshot.taken_at > 0).then_some(&snapshot.totals),
        brokers: snapshot.brokers.values().collect(),
        busiest_topics: top(topics(), |topic| topic.records_per_second),
        largest_topics: top(topics(), |topic| topic.size.value()),
        lagging_groups: top(snapshot.groups.values(), |group| group.lag.value()),
        charts,
    }
}

/// Returns the items with the largest positive values.
fn top<'a, T>(items: impl Iterator<Item = &'a T>, value: impl Fn(&T) -> Option<f64>) -> Vec<&'a T> {
    let value = |item: &T| value(item).unwrap_or(0.0);
    let mut items: Vec<&T> = items.filter(|item| value(item) > 0.0).collect();
    items.sort_by(|a, b| value(b).total_cmp(&value(a)));
    items.truncate(TOP_COUNT);
    items
}

/// Returns at most one problem of each kind, so that they fit above the figures.
fn problems(cx: &Context, snapshot: &Snapshot) -> Vec<Problem> {
    let (totals, mut problems) = (&snapshot.totals, Vec::new());
    let mut add = |severity, message, page| {
        problems.push(Problem {
            severity,
            message,
            link: cx.link(page),
        });
    };
    let brokers = |key, is_affected: &dyn Fn(&Broker) -> bool| {
        let affected = snapshot.brokers.values().filter(|it| is_affected(it));
        let ids: Vec<_> = affected.map(|broker| broker.id).collect();
        (!ids.is_empty()).then(|| cx.t1(key, shared::list(&ids)))
    };
    if snapshot.is_quorum_lost() {
        add(Health::Critical, cx.t("dashboard.quorum_lost"), "/brokers");
    }
    if totals.offline > 0 {
        let message = cx.t1("dashboard.offline", format::count(totals.offline));
        add(Health::Critical, message, "/brokers/balance");
    }
    let has_offline_disk = |broker: &Broker| broker.disks.iter().any(|disk| !disk.is_online);
    if let Some(message) = brokers("dashboard.disk_offline", &has_offline_disk) {
        add(Health::Critical, message, "/brokers");
    }
    let has_full_disk = |broker: &Broker| broker.disks.iter().any(|disk| disk.is_full);
    if let Some(message) = brokers("dashboard.disk_rejects", &has_full_disk) {
        add(Health::Critical, message, "/brokers");
    }
    if let Some(message) = brokers("dashboard.broker_down", &|broker| !broker.is_up) {
        add(Health::Degraded, message, "/brokers");
    }
    if let Some(message) = brokers("dashboard.broker_degraded", &|broker| broker.is_degraded) {
        add(Health::Degraded, message, "/brokers");
    }
    if totals.under_replicated > 0 {
        let count = format::count(totals.under_replicated);
        let message = cx.t1("dashboard.under_replicated", count);
        add(Health::Degraded, message, "/brokers/balance");
    }
    let fullest = snapshot.brokers.values().flat_map(|broker| {
        let used = broker.disks.iter().filter_map(|disk| disk.used_percent());
        used.map(|used| (used, broker.id))
    });
    if let Some((used, id)) = fullest.max_by(|a, b| a.0.total_cmp(&b.0)) {
        let message = cx.t2("dashboard.disk_full", id, format::percent(used / 100.0));
        match shared::disk_tone(used) {
            "bad" => add(Health::Critical, message, "/brokers"),
            "warn" => add(Health::Degraded, message, "/brokers"),
            _ => {}
        }
    }
    if let Some(warning) = snapshot.warnings.first()
        && !snapshot.is_quorum_lost()
    {
        let message = cx.t1("dashboard.incomplete", warning);
        add(Health::Degraded, message, "/brokers");
    }
    problems
}

/// Returns the problems that only the brokers' metrics show.
fn signalled_problems(cx: &Context) -> impl Iterator<Item = Problem> {
    let nodes = cx.app.history(&cx.cluster).nodes();
    let signals = Vec::from_iter(nodes.iter().filter_map(Node::current_signals));
    let slow = signals
        .iter()
        .filter(|it| it.1.delay_ms > Signals::DELAY_MS_MAX);
    let slowest = slow.max_by(|a, b| a.1.delay_ms.total_cmp(&b.1.delay_ms));
    let delay =
        slowest.map(|(id, it)| cx.t2("dashboard.delay", id, format::duration(it.delay_ms / 1e3)));
    let any = |key, count: fn(&Signals) -> f64| {
        signals
            .iter()
            .any(|it| count(&it.1) > 0.0)
            .then(|| cx.t(key))
    };
    let found = [
        (delay, "/latency?tab=slow"),
        (
            any("dashboard.mirror_failing", |it| it.mirror_failures),
            "/brokers/mirrors",
        ),
        (
            any("dashboard.stuck_moves", |it| it.stuck_moves),
            "/brokers/balance",
        ),
        (any("dashboard.copy_hold", |it| it.copy_holds), "/brokers"),
    ];
    found.into_iter().filter_map(|(message, page)| {
        Some(Problem {
            severity: Health::Degraded,
            message: message?,
            link: cx.link(page),
        })
    })
}
