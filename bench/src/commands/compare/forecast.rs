//! Estimates how long a comparison will still take.

use std::collections::BTreeMap;
use std::time::Duration;

/// The progress of a comparison, in rounds of one workload on all brokers.
pub(super) struct Forecast {
    workloads: BTreeMap<&'static str, Progress>,
    /// The setups whose brokers are not started yet.
    phases_left: u32,
    /// The latest time to start and warm up a setup's brokers.
    preparation: Duration,
    shown_minutes: u64,
}

struct Progress {
    rounds_left: u32,
    latest: Option<Duration>,
}

impl Forecast {
    pub(super) fn new(
        workloads: impl Iterator<Item = &'static str>,
        round_count: usize,
        phase_count: usize,
    ) -> Forecast {
        let progress = || Progress {
            rounds_left: u32::try_from(round_count).unwrap_or(u32::MAX),
            latest: None,
        };
        Forecast {
            workloads: workloads.map(|name| (name, progress())).collect(),
            phases_left: phase_count as u32,
            preparation: Duration::ZERO,
            shown_minutes: 0,
        }
    }

    pub(super) fn add_preparation(&mut self, time: Duration) {
        self.phases_left = self.phases_left.saturating_sub(1);
        self.preparation = time;
    }

    /// Cancels the further rounds of a workload.
    pub(super) fn end(&mut self, workload: &str) {
        if let Some(progress) = self.workloads.get_mut(workload) {
            progress.rounds_left = 0;
        }
    }

    /// Counts a round. Returns a line for the user if the estimate has changed by a minute.
    pub(super) fn add_round(&mut self, workload: &str, time: Duration) -> Option<String> {
        let progress = self.workloads.get_mut(workload)?;
        progress.rounds_left = progress.rounds_left.saturating_sub(1);
        progress.latest = Some(time);
        let minutes = (self.left().as_secs_f64() / 60.0).round() as u64;
        let is_new = std::mem::replace(&mut self.shown_minutes, minutes) != minutes;
        (is_new && minutes > 0).then(|| format!("about {minutes} min left"))
    }

    /// A workload that has not run yet counts as the mean of the others.
    fn left(&self) -> Duration {
        let known = Vec::from_iter(self.workloads.values().filter_map(|it| it.latest));
        let mean = known.iter().sum::<Duration>() / known.len().max(1) as u32;
        let rounds = self.workloads.values();
        let times = rounds.map(|it| it.latest.unwrap_or(mean) * it.rounds_left);
        times.sum::<Duration>() + self.preparation * self.phases_left
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_estimate_follows_the_time_of_each_workload() {
        let mut forecast = Forecast::new(["a", "b", "c"].into_iter(), 2, 2);
        forecast.add_preparation(Duration::from_mins(1));
        for (workload, minutes, expected) in [
            ("a", 1, Some("about 6 min left")),
            ("b", 3, Some("about 9 min left")),
            ("a", 1, Some("about 8 min left")),
        ] {
            let line = forecast.add_round(workload, Duration::from_mins(minutes));
            assert_eq!(line.as_deref(), expected);
        }
        forecast.end("b");
        forecast.add_preparation(Duration::from_mins(1));
        assert_eq!(forecast.add_round("c", Duration::from_secs(5)), None);
    }
}
