//! Writes samples of each snapshot, and removes old rows.

use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use ringlog_broker::profile::Waits;
use tokio::task::JoinSet;

use super::Metric;
use super::ranking::Rankings;
use super::samples::{Samples, report};
use super::scraper::{self, Node};
use crate::app::App;
use crate::clock::now_ms;
use crate::cluster::{Cluster, Group, Snapshot};
use crate::config::{ClusterConfig, Config};
use crate::store::TIERS;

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
    pub(super) rankings: Rankings,
}

impl History {
    pub(crate) fn new(config: &Config, cluster: &ClusterConfig) -> History {
        History {
            interval_s: AtomicI64::new(config.interval_seconds.ceil() as i64),
            waits: Mutex::default(),
            rankings: Rankings::default(),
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
    let mut samples = Samples::new(cluster.name());
    // The first snapshot has no rates, and would only store a mark for each of them.
    _ = snapshots.wait_for(|it| it.taken_at > 0).await;
    while snapshots.changed().await.is_ok() {
        let snapshot = snapshots.borrow_and_update().clone();
        let time_s = snapshot.taken_at / 1000;
        let step = |time_s: i64| time_s / history.interval_s();
        if snapshot.error.is_some() || last_step == Some(step(time_s)) {
            continue;
        }
        sample(&mut samples, &snapshot);
        let needed_s = (samples.row_count().div_ceil(ROWS_PER_SECOND_MAX) as i64).min(TIERS[1].0);
        let interval_s = (needed_s + polling_s - 1) / polling_s * polling_s;
        history.interval_s.store(interval_s, Ordering::Relaxed);
        last_step = Some(step(time_s));
        samples.write(&app.store, time_s).await;
    }
}

fn sample(samples: &mut Samples, snapshot: &Snapshot) {
    let totals = &snapshot.totals;
    // A chart cannot show that a lag is only a lower bound.
    let has_lags = totals.has_all_groups && snapshot.groups.values().all(Group::is_measured);
    let lag = totals.lag.filter(|_| has_lags);
    // Without a controller, the metadata keeps the leaders and ISRs of brokers that have died.
    let has_isrs = snapshot.controller_failures == 0;
    let partitions = |count: usize| has_isrs.then_some(count as f64);
    for (metric, value) in [
        (Metric::BROKERS, Some(totals.brokers_up as f64)),
        (Metric::PARTITIONS, Some(totals.partitions as f64)),
        (
            Metric::UNDER_REPLICATED,
            partitions(totals.under_replicated),
        ),
        (Metric::OFFLINE, partitions(totals.offline)),
        (Metric::RECORDS_IN, totals.records_per_second),
        (Metric::BYTES_IN, totals.bytes_per_second),
        (Metric::SIZE, totals.size.map(|it| it as f64)),
        (Metric::LAG, lag.map(|it| it as f64)),
        (Metric::CONSUMED, totals.consumed_per_second),
    ] {
        samples.add(metric, "", value);
    }
    for (name, topic) in &snapshot.topics {
        samples.add(Metric::RECORDS_IN, name, topic.records_per_second);
        samples.add(Metric::BYTES_IN, name, topic.bytes_per_second);
        samples.add(Metric::SIZE, name, topic.size.map(|it| it as f64));
    }
    // The empty subject stands for the cluster.
    for (id, group) in snapshot.groups.iter().filter(|it| !it.0.is_empty()) {
        let measured = Some(group).filter(|it| it.is_measured());
        samples.add(
            Metric::LAG,
            id,
            measured.and_then(|it| Some(it.lag? as f64)),
        );
        let age = group.lag_seconds.filter(|_| group.is_age_measured());
        samples.add(Metric::LAG_SECONDS, id, age);
        samples.add(Metric::CONSUMED, id, group.consumed_per_second.get());
    }
    for broker in snapshot.brokers.values().filter(|broker| broker.is_up) {
        let used = broker.disks.iter().filter_map(|disk| disk.used_percent());
        let fullest = used.reduce(f64::max).map(|percent| percent / 100.0);
        let id = broker.id.to_string();
        samples.add(Metric::DISK_USED, &id, fullest);
        samples.add(Metric::LEADER_BYTES, &id, broker.bytes_per_second);
    }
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
