//! The slowest requests of each recent minute on one shard.

use std::collections::VecDeque;
use std::net::SocketAddr;

use super::stage::StageClock;
use crate::types::Timestamp;

/// The requests that are kept for each minute, and the minutes that are kept.
const REQUESTS_PER_MINUTE: usize = 10;
const MINUTES_MAX: i64 = 15;

/// The bytes of a client ID that are kept.
pub(crate) const CLIENT_ID_SIZE_MAX: usize = 256;

const MINUTE_MS: i64 = 60_000;

#[derive(Clone, Debug)]
pub(crate) struct SlowRequest {
    pub(crate) finished_at: Timestamp,
    pub(crate) peer: SocketAddr,
    pub(crate) client_id: String,
    pub(crate) clock: StageClock,
}

#[derive(Default)]
pub(crate) struct SlowRequests {
    /// The oldest minute first; within a minute, the slowest request first.
    minutes: VecDeque<(i64, Vec<SlowRequest>)>,
}

impl SlowRequests {
    /// Keeps a finished request if it is among the slowest of its minute.
    pub(crate) fn offer(
        &mut self,
        now: Timestamp,
        clock: &StageClock,
        peer: SocketAddr,
        client_id: &str,
    ) {
        let minute = now.div_euclid(MINUTE_MS);
        if self.minutes.back().is_none_or(|(last, _)| *last != minute) {
            // The clock may also have been set back.
            let recent = minute - MINUTES_MAX + 1..minute;
            self.minutes.retain(|(it, _)| recent.contains(it));
            self.minutes.push_back((minute, Vec::new()));
        }
        let (_, slowest) = self.minutes.back_mut().expect("the minute was added");
        let delay = clock.delay_us();
        let is_slower = |kept: &SlowRequest| kept.clock.delay_us() >= delay;
        if slowest.get(REQUESTS_PER_MINUTE - 1).is_some_and(is_slower) {
            return;
        }
        slowest.truncate(REQUESTS_PER_MINUTE - 1);
        let request = SlowRequest {
            finished_at: now,
            peer,
            client_id: client_id.to_owned(),
            clock: *clock,
        };
        slowest.insert(slowest.partition_point(is_slower), request);
    }

    pub(crate) fn recent(&self, now: Timestamp) -> Vec<SlowRequest> {
        let oldest = now.div_euclid(MINUTE_MS) - MINUTES_MAX + 1;
        let minutes = self.minutes.iter().filter(|(minute, _)| *minute >= oldest);
        minutes.flat_map(|(_, it)| it.iter().cloned()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::{ShardMetrics, Stage};
    use crate::types::Monotonic;

    fn offer(requests: &mut SlowRequests, now: Timestamp, wait_us: u64, send_us: u64) {
        let (metrics, mut clock) = (ShardMetrics::new(), StageClock::start(1, Monotonic(0)));
        clock.lap(&metrics, Stage::WaitRecords, Monotonic(wait_us * 1000));
        clock.lap(&metrics, Stage::Send, Monotonic((wait_us + send_us) * 1000));
        requests.offer(now, &clock, ([127, 0, 0, 1], 1).into(), "client");
    }

    fn delays(requests: &SlowRequests, now: Timestamp) -> Vec<u64> {
        let recent = requests.recent(now);
        recent.iter().map(|it| it.clock.delay_us()).collect()
    }

    #[test]
    fn the_slowest_of_each_minute_are_kept_and_a_long_poll_is_not_slow() {
        let mut requests = SlowRequests::default();
        let mut times: Vec<u64> = (1..=100).collect();
        fastrand::Rng::with_seed(1).shuffle(&mut times);
        for time in times {
            offer(&mut requests, 0, (100 - time) * 5000, time);
        }
        offer(&mut requests, MINUTE_MS, 0, 7);
        let expected: Vec<u64> = (91..=100).rev().chain([7]).collect();
        assert_eq!(delays(&requests, MINUTE_MS), expected);
        assert_eq!(delays(&requests, MINUTES_MAX * MINUTE_MS), [7]);
    }

    #[test]
    fn a_clock_that_jumps_does_not_add_minutes() {
        let (mut requests, mut random) = (SlowRequests::default(), fastrand::Rng::with_seed(2));
        for step in 0..500 {
            offer(&mut requests, (step + random.i64(-3..3)) * MINUTE_MS, 0, 1);
            assert!(requests.minutes.len() <= MINUTES_MAX as usize);
        }
    }
}
