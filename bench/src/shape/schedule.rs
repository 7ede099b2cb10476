//! When one producer of a replay sends which batches, and when it commits.
//!
//! # Non-obvious
//! Each mix has its own balance of records. With one balance, the remainder of a large batch from a
//! busy interval would replace all the small batches of the quiet ones after it.

use std::cmp::Reverse;
use std::time::Duration;

use super::model::{BatchClass, Flow, Mix};
use super::partitioner::Partitioner;
use super::replay::Replay;
use super::sequence::{EvenSequence, Rounder};

/// A transaction stays open for at most this many times the mean time between commits.
const OPEN_FACTOR: f64 = 2.0;
/// Well below the default of `transaction.timeout.ms`.
const OPEN_S_MAX: f64 = 20.0;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PlannedBatch {
    pub(crate) partition: usize,
    pub(crate) record_count: u64,
    pub(crate) value_size: usize,
}

/// Batches for distinct partitions that are sent together. There is at least one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Burst {
    /// From the start of the warm-up.
    pub(crate) at: Duration,
    pub(crate) batches: Vec<PlannedBatch>,
    pub(crate) ends_transaction: bool,
}

impl Burst {
    pub(crate) fn record_count(&self) -> u64 {
        self.batches.iter().map(|it| it.record_count).sum()
    }
}

/// A time with a constant rate: the warm-up, or an interval.
#[derive(Clone, Copy)]
struct Span {
    start_s: f64,
    length_s: f64,
    /// The flow's rate, in records per interval.
    recorded: f64,
}

/// A producer's state for one mix.
struct Lane<'a> {
    classes: &'a [BatchClass],
    /// The batches of each class and of those before it.
    cumulative: Vec<u64>,
    records_per_batch: f64,
    draws: EvenSequence,
    record_counts: Rounder,
    /// The records that were due at the start of the span, less those sent.
    balance: f64,
    /// The next batches, without their partitions. Largest first.
    drawn: Vec<PlannedBatch>,
    is_complete: bool,
}

impl<'a> Lane<'a> {
    fn new(mix: &'a Mix, producer: usize) -> Lane<'a> {
        let cumulative = mix.classes.iter().scan(0, |sum, class| {
            *sum += class.batches;
            Some(*sum)
        });
        Lane {
            classes: &mix.classes,
            cumulative: cumulative.collect(),
            records_per_batch: mix.total().records_per_batch(),
            draws: EvenSequence::new(producer),
            record_counts: Rounder::new(),
            balance: 0.0,
            drawn: Vec::new(),
            is_complete: false,
        }
    }

    /// Draws batches until there are `count`.
    fn complete(&mut self, count: usize, value_size_min: usize) {
        let total = self.cumulative[self.cumulative.len() - 1];
        while self.drawn.len() < count {
            let rank = ((self.draws.next() * total as f64) as u64).min(total - 1);
            let class = self.classes[self.cumulative.partition_point(|it| *it <= rank)];
            self.drawn.push(PlannedBatch {
                partition: 0,
                record_count: self.record_counts.round(class.records_per_batch()),
                value_size: class.value_size().max(value_size_min),
            });
        }
        self.drawn.sort_by_key(|it| Reverse(it.record_count));
        self.is_complete = true;
    }

    /// Removes the batches for which a partition is due.
    fn take(&mut self, partitioner: &mut Partitioner) -> Vec<PlannedBatch> {
        let counts = Vec::from_iter(self.drawn.iter().map(|it| it.record_count));
        let partitions = partitioner.assign(&counts);
        self.balance -= counts[..partitions.len()].iter().sum::<u64>() as f64;
        self.is_complete = false;
        let batches = self.drawn.drain(..partitions.len()).zip(partitions);
        Vec::from_iter(batches.map(|(batch, partition)| PlannedBatch { partition, ..batch }))
    }
}

/// Ends transactions at their recorded mean size, or sooner while the producer is quiet.
struct Transactions {
    records_each: f64,
    open_time_max: Duration,
    /// The records sent, less `records_each` for each commit.
    balance: f64,
    began: Option<Duration>,
}

impl Transactions {
    fn end_with(&mut self, burst: &Burst, next: Option<&Burst>) -> bool {
        let deadline = *self.began.get_or_insert(burst.at) + self.open_time_max;
        self.balance += burst.record_count() as f64;
        if self.balance < self.records_each && next.is_some_and(|it| it.at <= deadline) {
            return false;
        }
        self.balance -= self.records_each;
        self.began = None;
        true
    }
}

/// The bursts of one producer, in the order of their times.
pub(crate) struct Schedule<'a> {
    replay: &'a Replay,
    flow: &'a Flow,
    /// The producer's records for each recorded one.
    share: f64,
    /// A burst is sent when this share of its records is due, so a team's producers alternate.
    phase: f64,
    /// The batches of a burst, for each batch that the flow has in an interval.
    burst_factor: f64,
    burst_size_max: f64,
    burst_sizes: Rounder,
    /// `None` after the last one.
    span: Option<Span>,
    started_interval_count: usize,
    lanes: Vec<Lane<'a>>,
    partitioner: Partitioner,
    transactions: Option<Transactions>,
    upcoming: Option<Burst>,
    /// Of the whole run.
    pub(crate) expected_records: f64,
}

impl<'a> Schedule<'a> {
    pub(crate) fn new(replay: &'a Replay, producer: usize) -> Schedule<'a> {
        let (team, window) = (replay.team_of(producer), &replay.window);
        let flow = replay.flow(team);
        let (total, count) = (flow.total(), team.producers.len() as f64);
        let share = replay.scale / count;
        let mean_rate = window.of_flow(flow, 0).records / window.length_s;
        let by_partition = &flow.records_by_partition;
        let partitioner = Partitioner::new(by_partition, total.records_per_batch(), producer);
        let transaction_count = flow.transactions.max(1) as f64;
        let commit_interval_s = replay.shape.length_s() / transaction_count / share;
        let open_s = (OPEN_FACTOR * commit_interval_s).min(OPEN_S_MAX);
        let batches_per_transaction = total.batches as f64 / transaction_count;
        let linger_s = team.linger_ms / 1e3;
        let mut schedule = Schedule {
            replay,
            flow,
            share,
            phase: ((producer - team.producers.start) as f64 + 0.5) / count,
            burst_factor: linger_s / window.interval_s / team.recorded_count as f64,
            burst_size_max: batches_per_transaction.min(partitioner.used_count() as f64),
            burst_sizes: Rounder::new(),
            span: Some(Span {
                start_s: 0.0,
                length_s: replay.warmup_s,
                recorded: mean_rate * window.interval_s,
            }),
            started_interval_count: 0,
            lanes: Vec::from_iter(flow.mixes.iter().map(|it| Lane::new(it, producer))),
            partitioner,
            transactions: (flow.transactions > 0).then(|| Transactions {
                records_each: total.records as f64 / transaction_count,
                open_time_max: Duration::from_secs_f64(open_s),
                balance: 0.0,
                began: None,
            }),
            upcoming: None,
            expected_records: mean_rate * share * replay.end_s(),
        };
        schedule.upcoming = schedule.plan_burst();
        schedule
    }

    fn records_in(&self, span: Span) -> f64 {
        span.recorded * self.share * span.length_s / self.replay.window.interval_s
    }

    fn advance(&mut self) {
        let (window, counts) = (&self.replay.window, &self.flow.records_by_interval);
        let played_s = self.started_interval_count as f64 * window.interval_s;
        let interval = (window.first_interval + self.started_interval_count) % counts.len();
        self.started_interval_count += 1;
        self.span = (played_s < window.length_s).then(|| Span {
            start_s: self.replay.warmup_s + played_s,
            length_s: window.interval_s.min(window.length_s - played_s),
            recorded: counts[interval] as f64,
        });
    }

    fn plan_burst(&mut self) -> Option<Burst> {
        loop {
            let span = self.span?;
            let records = self.records_in(span);
            if records > 0.0 {
                let lane = &mut self.lanes[self.flow.mix_index(span.recorded as u64)];
                if !lane.is_complete {
                    let size = span.recorded / lane.records_per_batch * self.burst_factor;
                    let size = size.min(self.burst_size_max).max(1.0);
                    let count = self.burst_sizes.round(size) as usize;
                    lane.complete(count, self.replay.value_size_min);
                }
                let drawn: u64 = lane.drawn.iter().map(|it| it.record_count).sum();
                let lacking = self.phase * drawn as f64 - lane.balance;
                if lacking < records {
                    let at_s = span.start_s + span.length_s * lacking.max(0.0) / records;
                    return Some(Burst {
                        at: Duration::from_secs_f64(at_s),
                        batches: lane.take(&mut self.partitioner),
                        ends_transaction: false,
                    });
                }
                lane.balance += records;
            }
            self.advance();
        }
    }

    /// Returns about how many of the remaining records are due at `now`.
    pub(crate) fn overdue_count(mut self, now: Duration) -> u64 {
        let now_s = now.as_secs_f64();
        let mut count: f64 = self.lanes.iter().map(|it| it.balance).sum();
        count += self.upcoming.as_ref().map_or(0, Burst::record_count) as f64;
        while let Some(span) = self.span.filter(|it| it.start_s < now_s) {
            let length_s = span.length_s.min(now_s - span.start_s);
            count += self.records_in(Span { length_s, ..span });
            self.advance();
        }
        count as u64
    }
}

impl Iterator for Schedule<'_> {
    type Item = Burst;

    fn next(&mut self) -> Option<Burst> {
        let mut burst = self.upcoming.take()?;
        self.upcoming = self.plan_burst();
        if let Some(transactions) = &mut self.transactions {
            burst.ends_transaction = transactions.end_with(&burst, self.upcoming.as_ref());
        }
        Some(burst)
    }
}

#[cfg(test)]
mod tests;
