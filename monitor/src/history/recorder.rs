//! Writes samples of each snapshot, and removes old rows.

use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use ringlog_broker::profile::Waits;
use tokio::task::JoinSet;

use super::Metric;
use super::scraper::{self, Node};
use crate::app::App;
use crate::clock::now_ms;
use crate::cluster::{Cluster, Snapshot};
use crate::config::{ClusterConfig, Config};
use crate::store::{Store, StoreError, TIERS};

/// A large cluster is sampled less often than it is polled, to stay at this average.
const ROWS_PER_SECOND_MAX: usize = 100;
const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(60);

/// What the history tasks of one cluster share with pages.
pub(crate) struct History {
    interval_s: AtomicI64,
    /// One for each configured metrics URL, and one for each other broker.
    pub(super) nodes: Mutex<Vec<Node>>,
    /// Of the last 15 minutes.
    pub(super) waits: Mutex<Arc<Waits>>,
}

impl History {
    pub(crate) fn new(config: &Config, cluster: &ClusterConfig) -> History {
        History {
            interval_s: AtomicI64::new(config.interval_seconds.ceil() as i64),
            waits: Mutex::default(),
            nodes: Mutex::new(
                cluster
                    .metrics_urls
                    .iter()
                    .map(|it| Node::new(it))
                    .collect(),
            ),
        }
    }

    /// Returns the current time between two samples.
    pub(crate) fn interval_s(&self) -> i64 {
        self.interval_s.load(Ordering::Relaxed)
    }

    pub(crate) fn waits(&self) -> Arc<Waits> {
        self.waits.lock().unwrap().clone()
    }

    pub(crate) fn nodes(&self) -> Vec<Node> {
        self.nodes.lock().unwrap().clone()
    }
}

/// The samples of one cluster at one time.
pub(super) struct Samples<'a> {
    cluster: &'a str,
    rows: Vec<(i64, f64)>,
}

impl Samples<'_> {
    pub(super) fn new(cluster: &str) -> Samples<'_> {
        let rows = Vec::new();
        Samples { cluster, rows }
    }

    pub(super) fn add(&mut self, metric: Metric, subject: &str, value: impl Into<Option<f64>>) {
        let is_stored = |value: &f64| value.is_finite() && (*value != 0.0 || !metric.is_sparse());
        if let Some(value) = value.into().filter(is_stored) {
            self.rows
                .push((metric.series(self.cluster, subject), value));
        }
    }

    /// Samples that cannot be written are lost, which leaves a gap in the charts.
    pub(super) async fn write(mut self, store: &Store, time_s: i64) {
        self.rows.sort_by_key(|row| row.0);
        self.rows.dedup_by_key(|row| row.0);
        report("write samples", store.add_samples(time_s, &self.rows).await);
    }
}

fn report(action: &str, result: Result<(), StoreError>) {
    // An outage has been logged already. A duplicate follows a restart within the same second.
    if let Err(error @ StoreError::Failed(_)) = result {
        tracing::warn!("cannot {action}: {error}");
    }
}

pub(crate) fn spawn_tasks(app: &Arc<App>, tasks: &mut JoinSet<()>) {
    for cluster in &app.clusters {
        tasks.spawn(record(app.clone(), cluster.clone()));
        tasks.spawn(scraper::run(app.clone(), cluster.clone()));
    }
    tasks.spawn(maintain(app.clone()));
}

async fn record(app: Arc<App>, cluster: Arc<Cluster>) {
    let (mut snapshots, history) = (cluster.subscribe(), app.history(&cluster));
    let (polling_s, mut last_step) = (history.interval_s(), None);
    snapshots.mark_changed();
    while snapshots.changed().await.is_ok() {
        let snapshot = snapshots.borrow_and_update().clone();
        let time_s = snapshot.taken_at / 1000;
        let step = |time_s: i64| time_s / history.interval_s();
        if snapshot.error.is_some() || time_s == 0 || last_step == Some(step(time_s)) {
            continue;
        }
        let samples = sample(cluster.name(), &snapshot);
        let needed_s = (samples.rows.len().div_ceil(ROWS_PER_SECOND_MAX) as i64).min(TIERS[1].0);
        let interval_s = (needed_s + polling_s - 1) / polling_s * polling_s;
        history.interval_s.store(interval_s, Ordering::Relaxed);
        last_step = Some(step(time_s));
        samples.write(&app.store, time_s).await;
    }
}

fn sample<'a>(cluster: &'a str, snapshot: &Snapshot) -> Samples<'a> {
    let (mut samples, totals) = (Samples::new(cluster), &snapshot.totals);
    let ages = snapshot.groups.values().filter_map(|it| it.lag_seconds);
    for (metric, value) in [
        (Metric::BROKERS, totals.brokers_up as f64),
        (Metric::PARTITIONS, totals.partitions as f64),
        (Metric::UNDER_REPLICATED, totals.under_replicated as f64),
        (Metric::OFFLINE, totals.offline as f64),
        (Metric::RECORDS_IN, totals.records_per_second),
        (Metric::BYTES_IN, totals.bytes_per_second),
        (Metric::SIZE, totals.size as f64),
        (Metric::LAG, totals.lag as f64),
        (Metric::LAG_SECONDS, ages.fold(0.0, f64::max)),
        (Metric::CONSUMED, totals.consumed_per_second),
    ] {
        samples.add(metric, "", value);
    }
    for (name, topic) in &snapshot.topics {
        samples.add(Metric::RECORDS_IN, name, topic.records_per_second);
        samples.add(Metric::BYTES_IN, name, topic.bytes_per_second);
        samples.add(Metric::SIZE, name, topic.size as f64);
    }
    // The empty subject stands for the cluster.
    for (id, group) in snapshot.groups.iter().filter(|it| !it.0.is_empty()) {
        samples.add(Metric::LAG, id, group.lag as f64);
        samples.add(Metric::LAG_SECONDS, id, group.lag_seconds);
        samples.add(Metric::CONSUMED, id, group.consumed_per_second.get());
    }
    for broker in snapshot.brokers.values().filter(|broker| broker.is_up) {
        let used = broker.disks.iter().filter_map(|disk| disk.used_percent());
        let fullest = used.reduce(f64::max).map(|percent| percent / 100.0);
        let id = broker.id.to_string();
        samples.add(Metric::DISK_USED, &id, fullest);
        samples.add(Metric::LEADER_BYTES, &id, broker.bytes_per_second);
    }
    samples
}

async fn maintain(app: Arc<App>) {
    let [history_s, audit_s] =
        [app.config.history_days, app.config.audit_days].map(|days| i64::from(days) * 86_400);
    loop {
        tokio::time::sleep(MAINTENANCE_INTERVAL).await;
        let (store, now_s) = (&app.store, now_ms() / 1000);
        report("roll up samples", store.roll_up(now_s, history_s).await);
        let alerts = store.expire_alerts((now_s - history_s) * 1000);
        report("delete old alerts", alerts.await);
        let entries = store.expire_audit_entries((now_s - audit_s) * 1000);
        report("delete old audit entries", entries.await);
    }
}
