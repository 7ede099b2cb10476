//! Request latency, its stages, and the load of each core, from Ringlog's own metrics.

use askama::Template;
use axum::response::Response;
use axum::routing::get;
use ringlog_broker::profile::{Cause, Incident, Origin, STAGE_COLOURS};
use serde::Serialize;

use super::incidents::{self, Diagnosis};
use super::metrics::LINES_MAX;
use super::slow_requests::{self, SlowRequests};
use crate::history::{Activity, CHARTED_APIS, Family, Line, Metric, Node, charts, subject};
use crate::web::{Chart, Context, Error, Result, Routes, Series, format};

const CHARTED_STAGES: usize = 6;
/// The stages whose history is read to find the slowest ones.
const STAGE_COUNT_MAX: usize = 32;
/// The index of the chart of stages.
const STAGE_CHART: usize = 1;
/// The first charts are about requests, and the rest about cores.
const REQUEST_CHART_COUNT: usize = 4;

/// The values of the parameter `tab`. The JSON has the data of all tabs.
const TABS: [&str; 4] = ["", "slow", "cores", "apis"];

pub(super) fn routes() -> Routes {
    Routes::new().route("/clusters/{cluster}/latency", get(page))
}

#[derive(Template, Serialize)]
#[template(path = "latency.html")]
struct LatencyPage<'a> {
    #[serde(skip)]
    cx: &'a Context,
    #[serde(skip)]
    tab: &'a str,
    is_configured: bool,
    /// Empty for all brokers.
    broker: &'a str,
    brokers: Vec<String>,
    failures: Vec<Failure>,
    selected: Api,
    flush_p99: Option<f64>,
    stages: Vec<Stage>,
    slow_requests: SlowRequests,
    #[serde(flatten)]
    diagnosis: Diagnosis,
    apis: Vec<Api>,
    cores: Vec<Core>,
    charts: Vec<Chart>,
}

#[derive(Serialize)]
struct Failure {
    broker: Option<i32>,
    /// Empty if the broker's listener was not found.
    address: String,
    error: String,
}

/// Times are in seconds.
#[derive(Serialize)]
struct Api {
    name: String,
    requests_per_second: Option<f64>,
    errors_per_second: Option<f64>,
    p50: Option<f64>,
    p99: Option<f64>,
    p999: Option<f64>,
    /// Without a fetch's wait for records. Only Produce and Fetch have it.
    arrival_p99: Option<f64>,
}

#[derive(Serialize)]
struct Stage {
    name: String,
    description: String,
    mean_seconds: f64,
    share: f64,
}

#[derive(Serialize)]
struct Core {
    broker: String,
    core: String,
    /// The share of one CPU. `None` if the broker does not export CPU time.
    cpu: Option<f64>,
    connections: u64,
    partitions: u64,
    request_memory_bytes: u64,
    records_per_second: Option<f64>,
    produced_bytes_per_second: Option<f64>,
    fetched_bytes_per_second: Option<f64>,
    /// Of the bytes that all listed cores produce and fetch.
    share: f64,
}

fn api(activity: &Activity, name: &str) -> Api {
    let quantile = |quantile| activity.quantile(Family::RequestTime, name, quantile);
    Api {
        name: name.to_owned(),
        requests_per_second: activity.rate(Family::Requests, name),
        errors_per_second: activity.rate(Family::Errors, name),
        p50: quantile(0.5),
        p99: quantile(0.99),
        p999: quantile(0.999),
        arrival_p99: activity.quantile(Family::Latency, name, 0.99),
    }
}

/// Returns a stage's position on a request's path, unless only a newer broker has it.
fn stage_position(name: &str) -> Option<usize> {
    STAGE_COLOURS.iter().position(|it| it.0 == name)
}

fn stages(cx: &Context, activity: &Activity, api: &str) -> Vec<Stage> {
    let mut stages = activity.stages(api);
    stages.sort_by_key(|stage| stage_position(stage.0).unwrap_or(usize::MAX));
    let total = stages.iter().fold(f64::MIN_POSITIVE, |sum, it| sum + it.1);
    let stage = |(name, mean_seconds): (&str, f64)| Stage {
        name: name.to_owned(),
        description: (stage_position(name).map(|_| cx.t(&format!("metrics.stage_{name}"))))
            .unwrap_or_default(),
        mean_seconds,
        share: mean_seconds / total,
    };
    stages.into_iter().map(stage).collect()
}

fn cores(nodes: &[(String, Node)]) -> Vec<Core> {
    let mut cores = Vec::new();
    for (broker, node) in nodes {
        let shards = node.status.iter().flat_map(|status| &status.shards);
        for (index, shard) in shards.enumerate() {
            let rate = |family| node.recent.rate(family, &index.to_string());
            let (produced, fetched) = (rate(Family::ProducedBytes), rate(Family::FetchedBytes));
            cores.push(Core {
                broker: broker.clone(),
                core: index.to_string(),
                cpu: node.recent.cpu(&index.to_string()),
                connections: shard.connections,
                partitions: shard.partitions,
                request_memory_bytes: shard.request_memory_bytes,
                records_per_second: rate(Family::ProducedRecords),
                produced_bytes_per_second: produced,
                fetched_bytes_per_second: fetched,
                share: produced.unwrap_or_default() + fetched.unwrap_or_default(),
            });
        }
    }
    let total = cores
        .iter()
        .fold(f64::MIN_POSITIVE, |sum, it| sum + it.share);
    cores.iter_mut().for_each(|core| core.share /= total);
    cores
}

/// Returns the `count` items with the highest shares, in their original order.
fn largest<T>(items: &[T], count: usize, share: impl Fn(&T) -> f64) -> Vec<&T> {
    let mut ranked: Vec<(usize, &T)> = items.iter().enumerate().collect();
    ranked.sort_by(|a, b| share(b.1).total_cmp(&share(a.1)));
    ranked.truncate(count);
    ranked.sort_by_key(|it| it.0);
    ranked.into_iter().map(|it| it.1).collect()
}

fn plan(page: &LatencyPage, activity: &Activity) -> Vec<(&'static str, Vec<Line>)> {
    let (cx, api) = (page.cx, page.selected.name.as_str());
    let own = |label: &str, metric| (label.to_owned(), metric, subject(page.broker, &[api]));
    let by_broker = |metric, parts: &[&str]| {
        let shown = (page.brokers.iter()).filter(|id| ["", id].contains(&page.broker));
        let line = |id: &String| (cx.t1("metrics.broker_n", id), metric, subject(id, parts));
        shown.take(LINES_MAX).map(line).collect()
    };
    let stage = |name: &str| {
        let subject = subject(page.broker, &[api, name]);
        (name.to_owned(), Metric::STAGE_TIME, subject)
    };
    let by_core = |metric, load: fn(&Core) -> f64| {
        let line = |it: &Core| {
            let label = cx.t2("metrics.core_n", &it.broker, &it.core);
            (label, metric, subject(&it.broker, &[&it.core]))
        };
        let busiest = largest(&page.cores, LINES_MAX, load);
        busiest.into_iter().map(line).collect()
    };
    let mut stages = activity.stage_names(api);
    stages.sort_by_key(|name| stage_position(name).unwrap_or(usize::MAX));
    stages.truncate(STAGE_COUNT_MAX);
    let times = vec![
        own("p50", Metric::LATENCY_P50),
        own("p99", Metric::LATENCY_P99),
    ];
    vec![
        ("metrics.request_time", times),
        (
            "metrics.stage_time",
            stages.into_iter().map(stage).collect(),
        ),
        ("metrics.requests", by_broker(Metric::REQUESTS, &[api])),
        ("metrics.errors", by_broker(Metric::ERRORS, &[api])),
        (
            "metrics.core_cpu",
            by_core(Metric::CORE_CPU, |it| it.cpu.unwrap_or_default()),
        ),
        (
            "metrics.core_bytes",
            by_core(Metric::CORE_BYTES, |it| it.share),
        ),
        ("metrics.flush", by_broker(Metric::FLUSH_P99, &[])),
        ("metrics.stall", by_broker(Metric::STALL_P99, &[])),
    ]
}

impl LatencyPage<'_> {
    fn cause(&self, origin: &Origin) -> String {
        let language = self.cx.language;
        let cause = slow_requests::translate(origin.cause.name(), language);
        if let Some(it) = &origin.requester {
            let requests = self.cx.t2("metrics.requests_of", &it.api, &it.client_id);
            return self.cx.t2("metrics.because_of", cause, requests);
        }
        match &origin.work {
            Some(work) if origin.cause != Cause::BacklogRead => {
                let work = slow_requests::translate_name("work", work, language);
                self.cx.t2("metrics.because_of", cause, work)
            }
            _ => cause,
        }
    }

    fn place(&self, origin: &Origin) -> String {
        incidents::place(self.cx, origin)
    }

    fn longest(&self, incident: &Incident) -> String {
        format::duration(incident.longest_us as f64 / 1e6)
    }

    /// Returns the charts of the current tab.
    fn shown_charts(&self) -> Vec<&Chart> {
        let (requests, cores) = self
            .charts
            .split_at(REQUEST_CHART_COUNT.min(self.charts.len()));
        match self.tab {
            "" => requests.iter().collect(),
            "cores" => cores.iter().collect(),
            _ => Vec::new(),
        }
    }
}

async fn page(cx: Context) -> Result<Response> {
    let mut all = cx.app.history(&cx.cluster).nodes();
    all.sort_by_key(Node::id);
    let identify = |node: &Node| Some((node.id()?.to_string(), node.clone()));
    let mut nodes: Vec<(String, Node)> = all.iter().filter_map(identify).collect();
    let brokers = nodes.iter().map(|node| node.0.clone()).collect();
    let broker = cx.param("broker");
    nodes.retain(|(id, node)| node.error.is_none() && ["", id].contains(&broker));
    slow_requests::restrict(&cx.cluster.rights, &mut nodes);
    let mut activity = Activity::default();
    nodes.iter().for_each(|node| activity.merge(&node.1.recent));
    let name = match cx.param("api") {
        "" => CHARTED_APIS[0],
        name if CHARTED_APIS.contains(&name) => name,
        name => return Err(Error::not_found(name)),
    };
    let tab = cx.param("tab");
    if !TABS.contains(&tab) {
        return Err(Error::not_found(tab));
    }
    let failure = |node: &Node| {
        let (address, error) = (node.address.clone(), node.error.clone()?);
        Some(Failure {
            broker: node.id(),
            address,
            error,
        })
    };
    let mut page = LatencyPage {
        cx: &cx,
        tab,
        is_configured: !all.is_empty(),
        broker,
        brokers,
        failures: all.iter().filter_map(failure).collect(),
        selected: api(&activity, name),
        flush_p99: activity.quantile(Family::FlushTime, "", 0.99),
        stages: stages(&cx, &activity, name),
        apis: activity.apis().map(|name| api(&activity, name)).collect(),
        cores: cores(&nodes),
        slow_requests: SlowRequests::new(&nodes, cx.language),
        diagnosis: Diagnosis::new(&cx, broker),
        charts: Vec::new(),
    };
    if page.is_configured {
        let plan = plan(&page, &activity);
        page.charts = charts(&cx, &plan).await;
        page.charts[STAGE_CHART].is_of_stages = true;
        let stages = &mut page.charts[STAGE_CHART].series;
        let total = |it: &Series| it.values.iter().flatten().sum::<f64>();
        let slowest = largest(stages, CHARTED_STAGES, total);
        *stages = slowest.into_iter().cloned().collect();
    }
    cx.render(&page)
}
