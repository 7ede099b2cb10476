//! Collects the samples of one moment, and writes them with the names of new series.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;

use super::Metric;
use crate::store::{Store, StoreError};

/// One task keeps it for all its samples of one cluster.
#[derive(Default)]
pub(super) struct Samples<'a> {
    cluster: &'a str,
    rows: Vec<(i64, f64)>,
    /// The series and subjects whose names the next write stores, by metric.
    unnamed: BTreeMap<&'static str, Vec<(i64, String)>>,
    /// The series that have been named in `naming_period`.
    named: BTreeSet<i64>,
    naming_period: i64,
}

impl Samples<'_> {
    pub(super) fn new(cluster: &str) -> Samples<'_> {
        Samples {
            cluster,
            ..Samples::default()
        }
    }

    pub(super) fn row_count(&self) -> usize {
        self.rows.len()
    }

    /// A value of `None` is unknown, and becomes a gap in the charts.
    pub(super) fn add(&mut self, metric: Metric, subject: &str, value: impl Into<Option<f64>>) {
        let Some(value) = value.into().filter(|value| value.is_finite()) else {
            let unknown = metric.unknown_series(self.cluster, subject);
            self.rows.extend(unknown.map(|series| (series, 1.0)));
            return;
        };
        if value == 0.0 && metric.is_sparse() {
            return;
        }
        let series = metric.series(self.cluster, subject);
        self.rows.push((series, value));
        if !subject.is_empty() && self.named.insert(series) {
            let unnamed = self.unnamed.entry(metric.name).or_default();
            unnamed.push((series, subject.to_owned()));
        }
    }

    /// Samples that cannot be written are lost, which leaves a gap in the charts.
    pub(super) async fn write(&mut self, store: &Store, time_s: i64) {
        let mut rows = take(&mut self.rows);
        let unnamed = take(&mut self.unnamed);
        rows.sort_by_key(|row| row.0);
        rows.dedup_by_key(|row| row.0);
        let write = async {
            for (metric, subjects) in &unnamed {
                (store.name_series(self.cluster, metric, time_s, subjects)).await?;
            }
            store.add_samples(time_s, &rows).await
        };
        let result = write.await;
        let period = time_s / Store::NAMING_PERIOD_S;
        // After an outage, the server can come back with an older database.
        if result.is_err() || period != self.naming_period {
            self.named.clear();
        }
        self.naming_period = period;
        report("write samples", result);
    }
}

pub(super) fn report(action: &str, result: Result<(), StoreError>) {
    // An outage has been logged already. A duplicate follows a restart within the same second.
    if let Err(error @ StoreError::Failed(_)) = result {
        tracing::warn!("cannot {action}: {error}");
    }
}
