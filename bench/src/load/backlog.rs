//! Pauses the consumers after the warm-up until a backlog has built up, and times its draining.

use std::fmt::{self, Display, Formatter};
use std::time::Duration;

use ringlog_node_cli::units::thousands;

use crate::options::ProduceArgs;

/// A backlog of this many records counts as drained, as in the OpenMessaging Benchmark.
const DRAINED_COUNT_MIN: u64 = 1000;
/// So do the records of this many seconds, which are in flight or not yet reported by an agent.
const IN_FLIGHT_S: f64 = 0.05;
/// Draining may take this many times as long as building, plus the length of the measurement.
const DRAIN_FACTOR_MAX: f64 = 10.0;

/// Times count from the end of the warm-up.
#[derive(Clone, Copy, Debug, PartialEq, serde::Serialize)]
pub(crate) struct Backlog {
    /// Of all groups together.
    records: u64,
    built_at_s: Option<f64>,
    drained_at_s: Option<f64>,
    #[serde(skip)]
    drained_count: u64,
    #[serde(skip)]
    groups_per_topic: u64,
}

impl Backlog {
    /// Returns the backlog that the options ask for.
    pub(crate) fn of(args: &ProduceArgs) -> Option<Backlog> {
        let size = args.backlog_size.filter(|_| args.has_backlog())?;
        let share = args.workload.as_ref().map_or(1.0, |it| it.drain_share);
        Some(Backlog::new(
            size.div_ceil(args.record_size as u64),
            share,
            args.group_count() as u64,
        ))
    }

    /// The backlog is drained when `drain_share` of `records` is gone.
    pub(crate) fn new(records: u64, drain_share: f64, groups_per_topic: u64) -> Backlog {
        Backlog {
            records,
            built_at_s: None,
            drained_at_s: None,
            drained_count: DRAINED_COUNT_MIN.max(((1.0 - drain_share) * records as f64) as u64),
            groups_per_topic,
        }
    }

    /// Takes the record counts of the whole load.
    pub(crate) fn update(&mut self, now: Duration, produced: u64, consumed: u64) {
        let lag = (produced * self.groups_per_topic).saturating_sub(consumed);
        let Some(built_at_s) = self.built_at_s else {
            self.built_at_s = (lag >= self.records).then_some(now.as_secs_f64());
            return;
        };
        let in_flight = self.records as f64 * IN_FLIGHT_S / built_at_s.max(1.0);
        if lag <= self.drained_count.max(in_flight as u64) {
            self.drained_at_s.get_or_insert(now.as_secs_f64());
        }
    }

    pub(crate) fn is_building(&self) -> bool {
        self.built_at_s.is_none()
    }

    /// Returns the time that the backlog adds to the measurement, or `None` while it builds.
    pub(crate) fn extension(&self) -> Option<Duration> {
        let limit = self.built_at_s? * (1.0 + DRAIN_FACTOR_MAX);
        Some(Duration::from_secs_f64(self.drained_at_s.unwrap_or(limit)))
    }

    pub(crate) fn warning(&self) -> Option<String> {
        self.drained_at_s
            .is_none()
            .then(|| format!("the backlog of {self}"))
    }
}

impl Display for Backlog {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{} records ", thousands(self.records))?;
        match (self.built_at_s, self.drained_at_s) {
            (None, _) => f.write_str("was not reached"),
            (Some(_), None) => f.write_str("did not drain while the producers ran"),
            (Some(built), Some(drained)) => write!(
                f,
                "built up in {built:.1} s and drained in {:.1} s",
                drained - built
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_measurement_continues_after_draining_or_its_time_limit() {
        let (mut backlog, at) = (Backlog::new(10_000, 0.5, 2), Duration::from_secs);
        backlog.update(at(1), 5000, 1);
        assert!(backlog.is_building() && backlog.extension().is_none());
        backlog.update(at(2), 6000, 1);
        backlog.update(at(3), 7000, 8999);
        assert!(!backlog.is_building() && backlog.warning().is_some());
        assert_eq!(backlog.extension(), Some(at(22)));
        backlog.update(at(4), 8000, 11_000);
        assert_eq!(
            (backlog.extension(), backlog.warning()),
            (Some(at(4)), None)
        );
    }
}
