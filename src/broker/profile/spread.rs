//! Explains what separates p99 and p99.9 from the median.

use ringlog_protocol::types::NodeId;
use serde::Serialize;

use super::blame::WAIT_MIN_US;
use super::explanation::format_us;
use super::findings::{Finding, Shares};
use super::followers::Followers;
use super::report::Percentile;

/// A tail is wide if it exceeds the median by this time and this factor. A median of this time is
/// slow if the broker's own work explains it.
const NOTABLE_US_MIN: u64 = 5000;
const WIDE_FACTOR_MIN: u64 = 2;

/// How the latencies of one API on one broker are spread.
#[derive(Clone, PartialEq, Debug, Serialize)]
#[non_exhaustive]
pub struct Spread {
    pub node_id: NodeId,
    pub api: String,
    pub request_count: u64,
    pub median: Level,
    /// p99 and p99.9, as far as there are enough requests for them.
    pub tails: Vec<Level>,
}

/// One percentile of a [`Spread`].
#[derive(Clone, PartialEq, Debug, Serialize)]
#[non_exhaustive]
pub struct Level {
    /// 50, 99 or 99.9.
    pub percentile: f64,
    /// Accurate to about 10 %.
    pub us: u64,
    /// The causes of the median, or of what a tail adds to it. Empty below a millisecond.
    pub findings: Vec<Finding>,
}

impl Spread {
    /// Returns a spread for each API of a broker.
    pub(super) fn all(node_id: NodeId, all: &[Percentile], followers: &Followers) -> Vec<Spread> {
        let shares = |level: &Percentile| {
            let mut shares = Shares::default();
            let weight = 1.0 / level.examples.len() as f64;
            for example in &level.examples {
                shares.add(&followers.causes(node_id, example), weight);
            }
            shares
        };
        let level = |of: &Percentile, shares: Shares| Level {
            percentile: of.percentile,
            us: of.us,
            findings: shares.findings(None),
        };
        let spreads = all.chunk_by(|a, b| a.api == b.api).map(|levels| {
            let (median, usual) = (&levels[0], shares(&levels[0]));
            let tails = levels[1..].iter().map(|it| {
                // Its examples may be much slower than a percentile that is not.
                let is_slower = it.us > median.us.max(WAIT_MIN_US);
                let added = is_slower.then(|| shares(it).without(&usual));
                level(it, added.unwrap_or_default())
            });
            Spread {
                node_id,
                api: median.api.clone(),
                request_count: median.request_count,
                tails: tails.collect(),
                median: level(median, usual),
            }
        });
        spreads.collect()
    }

    fn is_notable(&self, level: &Level) -> bool {
        let Some(main) = level.findings.first() else {
            return false;
        };
        if level.percentile == self.median.percentile {
            return level.us >= NOTABLE_US_MIN && main.origin.work.is_some();
        }
        let wide_us = self.median.us.saturating_mul(WIDE_FACTOR_MIN);
        level.us >= wide_us.max(self.median.us.saturating_add(NOTABLE_US_MIN))
    }

    /// Returns the levels that deserve attention. The lowest comes first, because it affects the
    /// most requests.
    pub(super) fn notable(&self) -> impl Iterator<Item = &Level> {
        let levels = [&self.median].into_iter().chain(&self.tails);
        levels.filter(|it| self.is_notable(it))
    }

    /// Returns the notable levels, and a slow median whatever its cause.
    pub(super) fn slow_levels(&self) -> impl Iterator<Item = &Level> {
        let median = Some(&self.median).filter(|it| it.us >= NOTABLE_US_MIN);
        median.into_iter().chain(self.notable())
    }

    /// Orders spreads by how much they matter.
    pub(super) fn weight(&self) -> (bool, bool, u64) {
        let us = self.tails.last().unwrap_or(&self.median).us;
        (self.notable().next().is_some(), self.api == "Produce", us)
    }

    /// Describes the main cause of a level, in a part of a sentence.
    pub(super) fn describe(&self, level: &Level) -> Option<String> {
        let (main, api) = (level.findings.first()?, &self.api);
        let (median, time) = (format_us(self.median.us), format_us(level.us));
        Some(if level.percentile == self.median.percentile {
            format!("{main} of the median {api} request, which took {median}")
        } else {
            let percentile = level.percentile;
            format!("{main} of what {api}'s p{percentile} of {time} adds to its median of {median}")
        })
    }
}
