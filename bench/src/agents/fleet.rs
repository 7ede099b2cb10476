//! Decides from the progress of all agents when the load starts and when its consumers end.

use std::time::Duration;

use crate::load::{ConsumersEnd, Progress};

/// The time for every agent to learn of the start.
const START_DELAY: Duration = Duration::from_millis(500);
/// Consumers end only after this long without a record, because duplicates can complete the count
/// while records are still to come.
const QUIET_TIME: Duration = Duration::from_millis(100);

/// Times count from an instant of the driver's clock.
#[derive(Default)]
pub(super) struct Fleet {
    pub(super) client_count: usize,
    pub(super) producer_count: usize,
    /// 0 for a shape, whose agents count [`Progress::shape_readings`] instead.
    pub(super) groups_per_topic: u64,
    /// How long the consumers may lack records without receiving any.
    pub(super) stall_timeout: Duration,
    pub(super) agents: Vec<Progress>,
    pub(super) advanced_at: Duration,
    pub(super) start: Option<Duration>,
    /// The unconsumed records when the last producer ended.
    pub(super) lag: Option<u64>,
    pub(super) consumers_end: Option<ConsumersEnd>,
}

impl Fleet {
    /// Takes an agent's progress, and returns its previous one.
    pub(super) fn update(&mut self, agent: usize, progress: Progress, now: Duration) -> Progress {
        let previous = std::mem::replace(&mut self.agents[agent], progress);
        if previous != progress {
            self.advanced_at = now;
        }
        let all = || self.agents.iter();
        if all().map(|it| it.ready_count).sum::<usize>() == self.client_count {
            self.start.get_or_insert(now + START_DELAY);
        }
        if all().map(|it| it.ended_producer_count).sum::<usize>() == self.producer_count {
            let readings = |it: &Progress| it.records * self.groups_per_topic + it.shape_readings;
            let expected: u64 = all().map(readings).sum();
            let lag = expected.saturating_sub(all().map(|it| it.consumed).sum());
            self.lag.get_or_insert(lag);
            let (wait, end) = match lag {
                0 => (QUIET_TIME, ConsumersEnd::Complete),
                _ => (self.stall_timeout, ConsumersEnd::Stalled),
            };
            if now >= self.advanced_at + wait {
                self.consumers_end.get_or_insert(end);
            }
        }
        previous
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_start_and_the_end_wait_for_all_agents() {
        for (consumed, end) in [(20, ConsumersEnd::Complete), (19, ConsumersEnd::Stalled)] {
            let at = Duration::from_secs;
            let mut fleet = Fleet {
                client_count: 2,
                producer_count: 1,
                groups_per_topic: 2,
                stall_timeout: at(30),
                agents: vec![Progress::default(); 2],
                ..Fleet::default()
            };
            let ready = Progress {
                ready_count: 1,
                ..Progress::default()
            };
            fleet.update(0, ready, at(1));
            assert_eq!(fleet.start, None);
            fleet.update(1, ready, at(2));
            fleet.update(
                0,
                Progress {
                    ended_producer_count: 1,
                    records: 10,
                    ..ready
                },
                at(50),
            );
            fleet.update(1, ready, at(79));
            assert_eq!(fleet.consumers_end, None);
            for second in [80, 110] {
                fleet.update(1, Progress { consumed, ..ready }, at(second));
            }
            assert_eq!(fleet.start, Some(at(2) + START_DELAY));
            assert_eq!((fleet.lag, fleet.consumers_end), (Some(20), Some(end)));
        }
    }
}
