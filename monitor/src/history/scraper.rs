//! Reads `/status`, `/metrics` and `/slow-requests` of Ringlog brokers.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use futures_util::future::join_all;
use ringlog_broker::profile::{BrokerListener, Event, Followers, SlowRequests, Waits};
use serde::{Deserialize, Serialize};
use tokio::time::MissedTickBehavior;
use url::Url;

use super::discovery::Discovery;
use super::exposition::sum_gauge;
use super::samples::Samples;
use super::signals::{Signals, delay_ms};
use super::{Activity, Family, Metric};
use crate::app::App;
use crate::clock::now_ms;
use crate::cluster::Cluster;
use crate::outbound;

/// The APIs whose latency has a history.
pub(crate) const CHARTED_APIS: [&str; 2] = ["Produce", "Fetch"];

/// The tables on the latency page cover at least this long.
const WINDOW_SECONDS: f64 = 60.0;
/// A broker that pauses fails its scrapes too. If it responds again within this time, the next
/// period covers the gap, and so the requests that waited.
const GAP_MAX: Duration = Duration::from_secs(600);
const SLOW_REQUESTS_MAX: usize = 50;
const RESPONSE_SIZE_MAX: usize = 16 << 20;

/// What is known about the broker behind one metrics URL.
#[derive(Clone, Default)]
pub(crate) struct Node {
    /// Empty if the broker's listener was not found.
    pub(crate) url: String,
    /// The broker's ID, unless the URL is configured.
    pub(crate) found_id: Option<i32>,
    /// Without credentials.
    pub(crate) address: String,
    pub(crate) error: Option<String>,
    /// From the latest scrape that succeeded.
    pub(crate) status: Option<Status>,
    /// Of the last minute.
    pub(crate) recent: Arc<Activity>,
    /// The partitions led by the broker whose latest work on the remote store failed.
    pub(crate) remote_failing_partitions: f64,
    pub(crate) signals: Signals,
    /// The slowest first.
    pub(crate) slow_requests: Arc<Vec<SlowRequest>>,
    /// Why the slow requests cannot be read, although the metrics can.
    pub(crate) slow_requests_error: Option<String>,
}

#[derive(Clone, Default, Deserialize, Serialize)]
#[serde(default)]
pub(crate) struct SlowRequest {
    pub(crate) finished_at_ms: i64,
    pub(crate) api: String,
    pub(crate) client_id: String,
    pub(crate) client_address: String,
    /// Of the connection.
    pub(crate) shard: u32,
    pub(crate) owner_shard: Option<u32>,
    pub(crate) topic: Option<String>,
    pub(crate) partition_count: u32,
    pub(crate) total_us: u64,
    /// The total without a fetch's wait for records.
    pub(crate) delay_us: u64,
    pub(crate) stages: Vec<StageTime>,
    /// The time before the first stage.
    pub(crate) waits: Vec<StageTime>,
    /// A name such as `slow_flush`. Older brokers report neither a cause nor its explanation.
    pub(crate) cause: Option<String>,
    /// In English.
    pub(crate) explanation: Option<String>,
    /// What the broker's flight recorder saw around it.
    pub(crate) events: Vec<Event>,
}

#[derive(Clone, Deserialize, Serialize)]
pub(crate) struct StageTime {
    pub(crate) stage: String,
    pub(crate) us: u64,
}

#[derive(Clone, Deserialize)]
pub(crate) struct Status {
    cluster_id: String,
    pub(crate) node_id: i32,
    pub(crate) shards: Vec<Shard>,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Shard {
    pub(crate) connections: u64,
    pub(crate) partitions: u64,
    pub(crate) request_memory_bytes: u64,
}

impl SlowRequest {
    /// Returns the delay from the request's arrival.
    pub(crate) fn latency_us(&self) -> u64 {
        self.waits
            .iter()
            .fold(self.delay_us, |sum, it| sum.saturating_add(it.us))
    }
}

impl Node {
    pub(super) fn new(url: &str) -> Node {
        let origin = Url::parse(url).map(|url| url.origin().ascii_serialization());
        Node {
            url: url.to_owned(),
            address: origin.unwrap_or_default(),
            ..Node::default()
        }
    }

    /// Returns the broker's ID and signals, if its latest scrape succeeded.
    pub(crate) fn current_signals(&self) -> Option<(i32, Signals)> {
        let status = self.status.as_ref().filter(|_| self.error.is_none())?;
        Some((status.node_id, self.signals))
    }

    pub(crate) fn id(&self) -> Option<i32> {
        self.status.as_ref().map(|it| it.node_id).or(self.found_id)
    }
}

/// Returns the subject of a series of one broker, or of all brokers if `broker` is empty.
pub(crate) fn subject(broker: &str, parts: &[&str]) -> String {
    format!("{broker}/{}", parts.join("/"))
}

/// Returns the URL of a route of the metrics listener at `base`.
pub(super) fn route_url(base: &str, route: &str) -> Result<Url> {
    let base = base.trim_end_matches('/').trim_end_matches("/metrics");
    Ok(Url::parse(&format!("{base}{route}"))?)
}

#[derive(Default)]
struct Scraper {
    client: Option<reqwest::Client>,
    node: Node,
    counters: Option<(Activity, Instant)>,
    periods: VecDeque<Activity>,
    /// The slow requests in the library's type, which drops causes that it does not know.
    recent: Option<SlowRequests>,
}

impl Scraper {
    fn new(url: &str) -> Scraper {
        Scraper {
            node: Node::new(url),
            ..Scraper::default()
        }
    }

    async fn get(&mut self, route: &str) -> Result<String> {
        let url = route_url(&self.node.url, route)?;
        let client = match &self.client {
            Some(client) => client,
            None => self.client.insert(outbound::client(&url, false)?),
        };
        let (status, text) = outbound::send(client.get(url), RESPONSE_SIZE_MAX).await?;
        ensure!(status.is_success(), "{route} returned {status}");
        Ok(text)
    }

    async fn scrape(&mut self, cluster_id: Option<&str>) -> Result<()> {
        let status = serde_json::from_str::<Status>(&self.get("/status").await?);
        let status = status.context("this is not the metrics listener of a Ringlog broker")?;
        ensure!(
            cluster_id.is_none_or(|id| id == status.cluster_id),
            "this broker belongs to another cluster, {}",
            status.cluster_id
        );
        let text = self.get("/metrics?buckets=fine&groups=none").await?;
        let (counters, now) = (Activity::parse(&text), Instant::now());
        self.node.remote_failing_partitions = sum_gauge(&text, "ringlog_remote_failing_partitions");
        self.node.signals = Signals::parse(&text);
        let earlier = self.counters.take().filter(|it| now - it.1 <= GAP_MAX);
        match earlier.and_then(|(it, then)| counters.since(&it, (now - then).as_secs_f64())) {
            Some(period) => self.periods.push_front(period),
            None => self.periods.clear(),
        }
        self.counters = Some((counters, now));
        self.node.status = Some(status);
        Ok(())
    }

    async fn slow_requests(&mut self) -> Result<Vec<SlowRequest>> {
        #[derive(Deserialize)]
        struct Page {
            requests: Vec<SlowRequest>,
        }
        let text = self.get("/slow-requests").await?;
        let page: Page = serde_json::from_str(&text)?;
        self.recent = serde_json::from_str(&text).ok();
        Ok(page.requests)
    }

    async fn update(&mut self, cluster_id: Option<&str>) {
        if self.node.url.is_empty() {
            return;
        }
        self.node.error = self.scrape(cluster_id).await.err().map(|it| it.to_string());
        if self.node.error.is_some() {
            self.periods.clear();
        } else {
            let requests = self.slow_requests().await;
            self.node.slow_requests_error = requests.as_ref().err().map(ToString::to_string);
            self.node.slow_requests = Arc::new(requests.unwrap_or_default());
        }
        let mut recent = Activity::default();
        self.periods.retain(|period| {
            let is_needed = recent.seconds() < WINDOW_SECONDS;
            if is_needed {
                recent.append(period);
            }
            is_needed
        });
        self.node.recent = Arc::new(recent);
    }
}

/// Keeps one scraper for each of `listeners` that no configured URL leads to.
fn add_found(scrapers: &mut Vec<Scraper>, listeners: &[BrokerListener]) {
    let mut earlier: Vec<_> = scrapers
        .extract_if(.., |it| it.node.found_id.is_some())
        .collect();
    for listener in listeners {
        let (id, url) = (
            Some(listener.node_id),
            listener.url.as_deref().unwrap_or_default(),
        );
        if scrapers.iter().any(|it| it.node.id() == id) {
            continue;
        }
        let index = earlier
            .iter()
            .position(|it| it.node.id() == id && it.node.url == url);
        let mut scraper = index.map_or_else(|| Scraper::new(url), |it| earlier.swap_remove(it));
        scraper.node.found_id = id;
        if let Err(reason) = &listener.url {
            scraper.node.error = Some(reason.clone());
        }
        scrapers.push(scraper);
    }
}

/// Adds a slow follower's own cause to the requests that waited for it, and keeps the slowest.
fn explain(scrapers: &mut [Scraper]) -> Waits {
    let followers = Followers::of_recent(scrapers.iter().filter_map(|it| it.recent.as_ref()));
    let mut reports = Vec::new();
    for scraper in &mut *scrapers {
        let shown = Arc::make_mut(&mut scraper.node.slow_requests);
        let requests = scraper.recent.iter_mut().flat_map(|it| &mut it.requests);
        for (shown, request) in shown
            .iter_mut()
            .zip(requests)
            .filter(|it| it.1.follower.is_some())
        {
            followers.explain(request);
            shown.explanation = Some(request.explanation.clone());
        }
        shown.sort_by_key(|it| std::cmp::Reverse(it.latency_us()));
        shown.truncate(SLOW_REQUESTS_MAX);
        reports.extend(scraper.recent.take());
    }
    let waits = Waits::of_recent(&reports);
    let current = waits
        .since(now_ms() - WINDOW_SECONDS as i64 * 1000)
        .incidents();
    for scraper in scrapers {
        scraper.node.signals.delay_ms = delay_ms(&scraper.node, &current);
    }
    waits
}

pub(super) async fn run(app: Arc<App>, cluster: Arc<Cluster>) {
    let urls = &cluster.config().metrics_urls;
    let mut scrapers: Vec<Scraper> = urls.iter().map(|it| Scraper::new(it)).collect();
    let mut discovery = Discovery::default();
    let mut samples = Samples::new(cluster.name());
    let mut ticks = tokio::time::interval(app.config.interval().max(Duration::from_secs(1)));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let (cluster_id, time_s) = (cluster.snapshot().cluster_id.clone(), now_ms() / 1000);
        join_all(
            scrapers
                .iter_mut()
                .map(|it| it.update(cluster_id.as_deref())),
        )
        .await;
        let readable = scrapers.iter().filter(|it| it.node.error.is_none());
        let readable = readable.filter_map(|it| it.node.id()).collect();
        discovery.poll(&cluster, &readable);
        add_found(&mut scrapers, &discovery.listeners);
        if scrapers
            .iter()
            .all(|it| it.node.status.is_none() && it.node.error.is_none())
        {
            // Nothing has been scraped yet, so the first figures need not wait for whole intervals.
            ticks.reset_after(Duration::from_secs(1));
        }
        if scrapers.is_empty() {
            app.history(&cluster).nodes.lock().unwrap().clear();
            continue;
        }
        let waits = Arc::new(explain(&mut scrapers));
        *app.history(&cluster).waits.lock().unwrap() = waits;
        let nodes = scrapers.iter().map(|it| it.node.clone()).collect();
        *app.history(&cluster).nodes.lock().unwrap() = nodes;

        let mut all = Activity::default();
        for scraper in &scrapers {
            if let (Some(status), Some(period)) = (&scraper.node.status, scraper.periods.front()) {
                sample_requests(&mut samples, &status.node_id.to_string(), period);
                sample_broker(&mut samples, status, period);
                all.merge(period);
            }
        }
        sample_requests(&mut samples, "", &all);
        samples.write(&app.store, time_s).await;
    }
}

fn sample_requests(samples: &mut Samples, broker: &str, period: &Activity) {
    for api in CHARTED_APIS {
        let own = subject(broker, &[api]);
        let latency = |quantile| period.latency(api, quantile);
        samples.add(Metric::REQUESTS, &own, period.rate(Family::Requests, api));
        samples.add(Metric::ERRORS, &own, period.rate(Family::Errors, api));
        samples.add(Metric::LATENCY_P50, &own, latency(0.5));
        samples.add(Metric::LATENCY_P99, &own, latency(0.99));
        // A pause delays only the few requests that were in flight.
        samples.add(Metric::LATENCY_MAX, &own, latency(1.0));
        for (stage, seconds) in period.stages(api) {
            samples.add(Metric::STAGE_TIME, &subject(broker, &[api, stage]), seconds);
        }
    }
}

fn sample_broker(samples: &mut Samples, status: &Status, period: &Activity) {
    let broker = status.node_id.to_string();
    let (own, p99) = (subject(&broker, &[]), |it| period.quantile(it, "", 0.99));
    samples.add(Metric::FLUSH_P99, &own, p99(Family::FlushTime));
    samples.add(Metric::STALL_P99, &own, p99(Family::StallTime));
    for core in (0..status.shards.len()).map(|index| index.to_string()) {
        let rates = [Family::ProducedBytes, Family::FetchedBytes].map(|it| period.rate(it, &core));
        let total: Option<f64> = rates.into_iter().sum();
        let own = subject(&broker, &[&core]);
        samples.add(Metric::CORE_BYTES, &own, total);
        samples.add(Metric::CORE_CPU, &own, period.cpu(&core));
    }
}
