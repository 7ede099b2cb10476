//! Ranks the subjects of a metric by their history in a time range.

use std::sync::{Arc, Mutex};
use std::time::Instant;

use super::Metric;
use super::charts::Range;
use crate::store::StoreError;
use crate::web::Context;

/// A ranking reads every series of its metric, and open pages ask for it every few seconds. It is
/// therefore reused for this many times as long as it took, which a small cluster does not notice.
const REUSE_FACTOR: u32 = 20;

struct Ranking {
    metric: Metric,
    /// The parameters that chose the time range.
    choice: [String; 3],
    expires_at: Instant,
    subjects: Arc<[String]>,
}

/// The recent rankings of one cluster.
#[derive(Default)]
pub(super) struct Rankings(Mutex<Vec<Ranking>>);

impl Rankings {
    /// Returns the subjects that have samples in the request's range, the highest first. They
    /// include deleted ones, and those that the user may not see.
    pub(super) async fn get(
        &self,
        cx: &Context,
        metric: Metric,
        range: &Range,
    ) -> Result<Arc<[String]>, StoreError> {
        let choice = ["range", "from", "to"].map(|name| cx.param(name).to_owned());
        if let Some(subjects) = self.recent(metric, &choice) {
            return Ok(subjects);
        }
        let started = Instant::now();
        let store = &cx.app.store;
        let read = store.subjects(cx.cluster.name(), metric.name, range.tier, range.period());
        let mut summaries = read.await?;
        summaries.sort_by(|a, b| metric.weight(b.1).total_cmp(&metric.weight(a.1)));
        let subjects: Arc<[String]> = summaries.into_iter().map(|it| it.0).collect();
        self.0.lock().unwrap().push(Ranking {
            metric,
            choice,
            expires_at: Instant::now() + started.elapsed() * REUSE_FACTOR,
            subjects: Arc::clone(&subjects),
        });
        Ok(subjects)
    }

    fn recent(&self, metric: Metric, choice: &[String; 3]) -> Option<Arc<[String]>> {
        let mut rankings = self.0.lock().unwrap();
        let now = Instant::now();
        rankings.retain(|it| it.expires_at > now);
        let found = (rankings.iter()).find(|it| it.metric == metric && it.choice == *choice);
        found.map(|it| Arc::clone(&it.subjects))
    }
}
