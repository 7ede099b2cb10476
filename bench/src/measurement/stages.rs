//! Where the embedded broker's time went, by the stages of a request.

use std::fmt::{self, Formatter};

use ringlog_base::metrics::{HistogramSnapshot, Snapshot};
use ringlog_client::protocol::ApiKey;

use crate::measurement::latency_log::percentile_curve;

/// One stage, or the whole request, us.
#[derive(Clone, Debug, Default, PartialEq, serde::Serialize)]
pub(crate) struct StageReport {
    pub(crate) stage: &'static str,
    pub(crate) requests: u64,
    pub(crate) p50_us: f64,
    pub(crate) p99_us: f64,
}

/// The row of the whole request.
pub(crate) const WHOLE: &str = "whole request";

impl StageReport {
    fn new(stage: &'static str, times: &HistogramSnapshot) -> StageReport {
        let us = |share| times.quantile(share) as f64 / 1e3;
        StageReport {
            stage,
            requests: times.count(),
            p50_us: us(0.5),
            p99_us: us(0.99),
        }
    }
}

/// In the order of the path, the whole request last; empty when there was none.
pub(crate) fn of(snapshot: &Snapshot, api: ApiKey) -> Vec<StageReport> {
    let Some(api) = snapshot.apis.get(&api.code()) else {
        return Vec::new();
    };
    let stages = api.stages.iter();
    let stages = stages.map(|(stage, times)| StageReport::new(stage.name(), times));
    let whole = StageReport::new(WHOLE, &api.request_time);
    stages.chain([whole]).collect()
}

/// Returns `[percentile, microseconds]` of whole Fetch requests.
pub(crate) fn fetch_percentile_curve(snapshot: &Snapshot) -> Vec<[f64; 2]> {
    let api = snapshot.apis.get(&ApiKey::Fetch.code());
    api.map_or_else(Vec::new, |api| {
        let times = &api.request_time;
        percentile_curve(times.count(), |quantile| times.quantile(quantile))
    })
}

pub(crate) fn lines(f: &mut Formatter<'_>, stages: &[StageReport]) -> fmt::Result {
    if stages.is_empty() {
        return Ok(());
    }
    writeln!(f, "{:<20}{:>10}{:>10}", "broker stage (us)", "p50", "p99")?;
    for of in stages {
        writeln!(
            f,
            "  {:<18}{:>10.0}{:>10.0}",
            of.stage, of.p50_us, of.p99_us
        )?;
    }
    writeln!(f)
}
