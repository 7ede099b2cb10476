//! History charts of a cluster.

use askama::Template;
use axum::response::Response;
use axum::routing::get;
use serde::Serialize;

use crate::history::{Charts, Metric};
use crate::web::{Chart, Context, Result, Routes};

/// The number of topics or groups in one chart.
const TOP_COUNT: usize = 6;

/// A chart has this many colours.
pub(super) const LINES_MAX: usize = 10;

pub(super) fn routes() -> Routes {
    Routes::new().route("/clusters/{cluster}/metrics", get(page))
}

#[derive(Template, Serialize)]
#[template(path = "metrics.html")]
struct MetricsPage<'a> {
    #[serde(skip)]
    cx: &'a Context,
    charts: Vec<Chart>,
}

/// Adds the charts of the groups and topics with the highest values.
async fn add_rankings(charts: &mut Charts<'_>, cx: &Context) {
    let snapshot = cx.cluster.snapshot();
    let rights = &cx.cluster.rights;
    let groups = Vec::from_iter(snapshot.groups.keys().map(ToString::to_string));
    // Permissions for a group follow from its topics, which only the snapshot has.
    let group = |id: &str| {
        let is_visible = rights.sees_all() || snapshot.groups.contains_key(id);
        (is_visible && !id.is_empty()).then(|| id.to_owned())
    };
    for (title, metric) in [
        ("metrics.group_lag", Metric::LAG),
        ("metrics.group_age", Metric::LAG_SECONDS),
    ] {
        (charts.add_top(title, (metric, TOP_COUNT), &groups, &group)).await;
    }
    let topics = Vec::from_iter(snapshot.topics.keys().map(ToString::to_string));
    let topic = |name: &str| {
        let known = snapshot.topics.get(name);
        let is_internal = known.map_or(name.starts_with("__"), |it| it.is_internal);
        (rights.sees(name) && !is_internal).then(|| name.to_owned())
    };
    for (title, metric) in [
        ("metrics.busiest", Metric::RECORDS_IN),
        ("metrics.largest", Metric::SIZE),
    ] {
        (charts.add_top(title, (metric, TOP_COUNT), &topics, &topic)).await;
    }
}

async fn page(cx: Context) -> Result<Response> {
    let mut charts = Charts::new(&cx);
    let total = |key, metric| (cx.t(key), metric, String::new());
    let records = vec![
        total("metrics.produced", Metric::RECORDS_IN),
        total("metrics.consumed", Metric::CONSUMED),
    ];
    charts.add("metrics.records", records);
    let bytes = total("metrics.produced", Metric::BYTES_IN);
    charts.add("metrics.bytes", vec![bytes]);
    add_rankings(&mut charts, &cx).await;
    let size = total("metrics.all_replicas", Metric::SIZE);
    charts.add("metrics.size", vec![size]);
    let broker = |id: &str| Some(cx.t1("metrics.broker_n", id));
    let fullest = (Metric::DISK_USED, LINES_MAX);
    charts.add_top("metrics.disk", fullest, &[], broker).await;
    let brokers = total("metrics.brokers_up", Metric::BROKERS);
    charts.add("metrics.brokers", vec![brokers]);
    let unhealthy = vec![
        total("metrics.under_replicated", Metric::UNDER_REPLICATED),
        total("metrics.offline", Metric::OFFLINE),
    ];
    charts.add("metrics.unhealthy", unhealthy);
    let lag = total("metrics.all_groups", Metric::LAG);
    charts.add("metrics.total_lag", vec![lag]);
    let partitions = total("metrics.all_topics", Metric::PARTITIONS);
    charts.add("metrics.partitions", vec![partitions]);
    let charts = charts.read().await;
    cx.render(&MetricsPage { cx: &cx, charts })
}
