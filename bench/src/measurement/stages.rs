//! Where the brokers' time went, by the stages of a request.

use std::collections::BTreeMap;
use std::fmt::{self, Display, Formatter};

use ringlog_node_cli::units::duration;
use ringlog_protocol::Api;
use ringlog_protocol::metrics::{HistogramSnapshot, Snapshot, Stage};

use crate::measurement::latency_log::percentile_curve;

/// [`MeanRequest`] omits stages with a smaller share.
const SHARE_MIN: f64 = 0.03;

/// The mean Produce request of all brokers after the warm-up, from its arrival.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct MeanRequest {
    /// Zero without a profile.
    pub(crate) total_us: f64,
    /// Each stage's share in whole percents, so that printed sums agree. The longest is first.
    shares: Vec<(String, f64)>,
}

impl MeanRequest {
    /// Takes the microseconds that `count` requests spent in each stage. Stages may repeat.
    pub(crate) fn new<'a>(count: u64, times: impl Iterator<Item = (&'a str, u64)>) -> MeanRequest {
        let mut sums = BTreeMap::<&str, f64>::new();
        for (stage, us) in times {
            *sums.entry(stage).or_default() += us as f64;
        }
        let total: f64 = sums.values().sum();
        let share = |us: f64| (100.0 * us / total.max(1.0)).round() / 100.0;
        let mut shares = Vec::from_iter(sums.into_iter().map(|it| (it.0.to_owned(), share(it.1))));
        shares.retain(|it| it.1 >= SHARE_MIN);
        shares.sort_by(|a, b| b.1.total_cmp(&a.1));
        MeanRequest {
            total_us: total / count.max(1) as f64,
            shares,
        }
    }
}

impl Display for MeanRequest {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let text = |it: &(String, f64)| format!("{} {:.0} %", it.0, 100.0 * it.1);
        let stages = Vec::from_iter(self.shares.iter().map(text)).join(", ");
        write!(f, "{} per request: {stages}", duration(self.total_us))
    }
}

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
pub(crate) fn of(snapshot: &Snapshot, api: Api) -> Vec<StageReport> {
    let Some(api) = snapshot.apis.get(&api.code()) else {
        return Vec::new();
    };
    let report = |stage: &Stage| Some(StageReport::new(stage.name(), api.stages.get(stage)?));
    let stages = Stage::PATH.iter().filter_map(report);
    let whole = StageReport::new(WHOLE, &api.request_time);
    stages.chain([whole]).collect()
}

/// Returns `[percentile, microseconds]` of whole Fetch requests.
pub(crate) fn fetch_percentile_curve(snapshot: &Snapshot) -> Vec<[f64; 2]> {
    let api = snapshot.apis.get(&Api::Fetch.code());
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
