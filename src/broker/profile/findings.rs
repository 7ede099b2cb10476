//! Divides the time of several waits among their causes.

use std::collections::BTreeMap;
use std::fmt;

use serde::Serialize;

use super::cause::Cause;
use super::report::{CauseTime, DiskLoad, Origin};

/// A smaller share makes no second cause.
const SHARE_MIN: f64 = 0.1;

/// One cause in a [`Verdict`](super::Verdict).
#[derive(Clone, PartialEq, Debug, Serialize)]
#[non_exhaustive]
pub struct Finding {
    #[serde(flatten)]
    pub origin: Origin,
    /// The share of the examined waits' time, from 0 to 1.
    pub share: f64,
    /// The examined waits of which it is the main cause.
    pub count: usize,
    pub advice: &'static str,
    /// For a disk that the broker kept busy: the median of its loads during the waits.
    pub load: Option<DiskLoad>,
}

impl Finding {
    /// Returns a sentence about the load of a busy disk.
    pub fn load_text(&self) -> Option<String> {
        let (load, work) = (self.load.as_ref()?, self.origin.work_text()?);
        let limit = match load.limit.as_deref() {
            Some(DiskLoad::BYTES) => "its bandwidth",
            Some(DiskLoad::OPERATIONS) => "its operations per second",
            _ => "unknown",
        };
        Some(format!(
            "The disk did {:.0} MB/s in {} operations/s, {} % of it for {work}. \
             The limit is {limit}.",
            load.bytes_per_second as f64 / 1e6,
            load.operations_per_second,
            load.work_percent,
        ))
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}, for {:.0} %", self.origin, 100.0 * self.share)
    }
}

/// A client is one cause on every node, and so are the writes and flushes of a disk.
pub(super) fn key(origin: &Origin) -> Origin {
    let node_id = if origin.client_id.is_some() {
        -1
    } else {
        origin.node_id
    };
    let cause = match origin.cause {
        Cause::SlowWrite => Cause::SlowFlush,
        Cause::BacklogRead | Cause::SlowRead if origin.work.is_some() => Cause::SlowFlush,
        cause => cause,
    };
    Origin {
        node_id,
        cause,
        ..origin.clone()
    }
}

struct Share {
    /// The longest.
    example: CauseTime,
    loads: Vec<DiskLoad>,
    us: f64,
    count: usize,
}

/// The time of each cause, by [`key`].
#[derive(Default)]
pub(super) struct Shares(BTreeMap<Origin, Share>);

impl Shares {
    /// Adds the causes of one wait, the longest first.
    pub(super) fn add(&mut self, causes: &[CauseTime], weight: f64) {
        for (index, part) in causes.iter().enumerate() {
            let share = self.0.entry(key(&part.origin)).or_insert_with(|| Share {
                example: part.clone(),
                loads: Vec::new(),
                us: 0.0,
                count: 0,
            });
            if part.us > share.example.us {
                share.example = part.clone();
            }
            share.loads.extend(part.load.clone());
            share.us += weight * part.us as f64;
            share.count += usize::from(index == 0);
        }
    }

    /// Keeps only the time by which each cause exceeds its time in `usual`.
    pub(super) fn without(mut self, usual: &Shares) -> Shares {
        self.0.retain(|key, share| {
            share.us -= usual.0.get(key).map_or(0.0, |it| it.us);
            share.us > 0.0
        });
        self
    }

    /// Returns the main causes with their shares of `total_us`, or else of their sum.
    pub(super) fn findings(self, total_us: Option<f64>) -> Vec<Finding> {
        let total_us = total_us.unwrap_or(self.0.values().map(|it| it.us).sum());
        let mut findings = Vec::from_iter(self.0.into_values().map(|mut it| {
            it.loads.sort_by_key(|it| it.bytes_per_second);
            let load = it.loads.get(it.loads.len() / 2).cloned();
            Finding {
                share: it.us / total_us.max(1.0),
                count: it.count,
                advice: it.example.origin.advice_at(load.as_ref()),
                origin: it.example.origin,
                load,
            }
        }));
        findings.sort_by(|a, b| b.share.total_cmp(&a.share));
        findings.truncate(findings.partition_point(|it| it.share >= SHARE_MIN).max(1));
        findings
    }
}
