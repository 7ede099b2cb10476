//! Samples of a shard's totals, from which its activity in any recent interval is estimated.

use std::ops::Range;
use std::sync::{Arc, RwLock};
use std::time::Duration;

use ringlog_io::ThreadTimes;
use ringlog_protocol::metrics::{BackgroundWork, Totals};
use ringlog_protocol::types::{Monotonic, ShardId};

use super::flights::Flights;
use super::report::Activity;

/// A timer that is less late is normal.
pub(super) const STALL_MIN: Duration = Duration::from_millis(10);

/// A full timeline drops every second sample of its older half.
pub(super) const SAMPLE_COUNT_MAX: usize = 1024;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Sample {
    pub(super) at: Monotonic,
    pub(super) thread: ThreadTimes,
    pub(super) totals: Totals,
    /// How long the thread neither ran nor waited for a CPU although it had work, in total.
    pub(super) stopped_ns: u64,
    /// How late the shard's periodic timer is, or was when it last fired.
    pub(super) late_ns: u64,
}

impl Sample {
    /// Returns how long the thread neither ran nor `slept` for lack of work.
    pub(super) fn blocked_since(&self, previous: &Sample, slept: Duration) -> Duration {
        let on_cpu_ns = |it: &Sample| it.thread.on_cpu_ns.unwrap_or(0);
        let ran = Duration::from_nanos(on_cpu_ns(self).saturating_sub(on_cpu_ns(previous)));
        self.at.since(previous.at).saturating_sub(ran + slept)
    }

    /// Sets `stopped_ns`. The shard has had work since `due_at` at the latest.
    pub(super) fn count_stop(&mut self, previous: &Sample, due_at: Monotonic) {
        let awake = |it: &ThreadTimes| it.on_cpu_ns.unwrap_or(0) + it.descheduled_ns.unwrap_or(0);
        let awake =
            Duration::from_nanos(awake(&self.thread).saturating_sub(awake(&previous.thread)));
        let certain = self.at.since(due_at.max(previous.at)).saturating_sub(awake);
        let possible = self.at.since(previous.at).saturating_sub(awake);
        // A long stop probably began soon after the previous sample.
        let stopped = match certain {
            _ if certain < STALL_MIN => Duration::ZERO,
            _ if certain * 2 >= possible => possible,
            _ => certain,
        };
        self.stopped_ns = previous.stopped_ns + stopped.as_nanos() as u64;
    }
}

/// The timelines of all shards. Each shard writes its own and reads the others'.
#[derive(Clone)]
pub(crate) struct Timelines {
    samples: Arc<[RwLock<Vec<Sample>>]>,
    pub(super) flights: Flights,
}

/// A shard's activity during a request, with the evidence that only the diagnosis uses.
#[derive(Clone, Debug, Default)]
pub(super) struct Meanwhile {
    pub(super) activity: Activity,
    /// Its CPU time without polling for work.
    pub(super) busy_us: u64,
    pub(super) stopped_us: u64,
    /// The longest time that a task had to wait for the shard.
    pub(super) longest_absence_us: u64,
    /// The times between the last two samples, which delayed the end of the interval.
    pub(super) last_descheduled_us: u64,
    pub(super) last_stopped_us: u64,
    pub(super) had_admission_wait: bool,
    pub(super) has_background_reads: bool,
    /// The most logs that it was opening between two samples.
    pub(super) opening_count: u32,
}

impl Meanwhile {
    /// Returns the time in which the shard could not have started on a request.
    pub(super) fn unavailable_us(&self) -> u64 {
        self.busy_us + self.stopped_us + self.activity.descheduled_us.unwrap_or(0)
    }
}

impl Timelines {
    pub(crate) fn new(shard_count: usize) -> Timelines {
        Timelines {
            samples: (0..shard_count).map(|_| RwLock::default()).collect(),
            flights: Flights::new(shard_count),
        }
    }

    /// Returns `false` if another shard is reading the timeline.
    pub(super) fn try_push(&self, shard: ShardId, sample: Sample) -> bool {
        let Ok(mut samples) = self.samples[shard.index()].try_write() else {
            return false;
        };
        if samples.len() == SAMPLE_COUNT_MAX {
            let mut keeps = (0..).map(|index| index % 2 == 0 || index >= SAMPLE_COUNT_MAX / 2);
            samples.retain(|_| keeps.next() == Some(true));
        }
        samples.push(sample);
        true
    }

    /// Returns `None` if no sample follows the start of `span`. `latest` extends the timeline.
    pub(super) fn during(
        &self,
        shard: ShardId,
        span: &Range<Monotonic>,
        latest: Option<&Sample>,
    ) -> Option<Meanwhile> {
        let samples = self.samples[shard.index()].try_read().ok()?;
        let first = samples.partition_point(|it| it.at <= span.start);
        let samples = samples[first.saturating_sub(1)..].iter().chain(latest);
        let pairs = samples.clone().zip(samples.skip(1));
        let mut sum = None;
        for (before, after) in pairs.take_while(|(before, _)| before.at <= span.end) {
            sum.get_or_insert_with(Sum::default)
                .add(before, after, span);
        }
        let mut meanwhile = sum?.finish(shard, span);
        self.flights.add_absences(shard, span, &mut meanwhile);
        Some(meanwhile)
    }
}

#[derive(Default)]
struct Sum {
    on_cpu_ns: Option<u64>,
    descheduled_ns: Option<u64>,
    busy_ns: u64,
    stopped_ns: u64,
    longest_absence_ns: u64,
    last_descheduled_ns: u64,
    last_stopped_ns: u64,
    stall_ns: u64,
    requests: f64,
    received_bytes: f64,
    sent_bytes: f64,
    written_bytes: f64,
    flushes: f64,
    flush_ns: f64,
    had_admission_wait: bool,
    had_work: [bool; BackgroundWork::NAMES.len()],
    opening_count: u32,
}

impl Sum {
    /// Adds the part of two consecutive samples' difference that falls into `span`. Counts are
    /// prorated. Times are only capped, because one long wait is what delays a request.
    fn add(&mut self, before: &Sample, after: &Sample, span: &Range<Monotonic>) {
        let end = after.at.min(span.end).0;
        let overlap = end.saturating_sub(before.at.max(span.start).0);
        let share = match after.at.0.saturating_sub(before.at.0) {
            0 => 1.0,
            length => overlap as f64 / length as f64,
        };
        let time = |of: fn(&ThreadTimes) -> Option<u64>| {
            let difference = of(&after.thread)?.saturating_sub(of(&before.thread)?);
            Some(difference.min(overlap))
        };
        if let Some(ns) = time(|it| it.on_cpu_ns) {
            *self.on_cpu_ns.get_or_insert(0) += ns;
        }
        if let Some(ns) = time(|it| it.descheduled_ns) {
            *self.descheduled_ns.get_or_insert(0) += ns;
        }
        let busy = |it: &Sample| {
            it.thread
                .on_cpu_ns
                .unwrap_or(0)
                .saturating_sub(it.thread.spin_ns)
        };
        self.busy_ns += (share * busy(after).saturating_sub(busy(before)) as f64) as u64;
        let stopped_ns = after
            .stopped_ns
            .saturating_sub(before.stopped_ns)
            .min(overlap);
        let descheduled_ns = time(|it| it.descheduled_ns).unwrap_or(0);
        self.stopped_ns += stopped_ns;
        let absence_ns = after.late_ns.max(stopped_ns + descheduled_ns);
        self.longest_absence_ns = self.longest_absence_ns.max(absence_ns);
        // A shard that returns from a stall takes a sample, and then a moment to end the stage.
        if span.end.since(after.at) <= STALL_MIN {
            self.last_descheduled_ns = self.last_descheduled_ns.max(descheduled_ns);
            self.last_stopped_ns = self.last_stopped_ns.max(stopped_ns);
        }
        let grown = |of: fn(&Totals) -> u64| of(&after.totals).wrapping_sub(of(&before.totals));
        // A stall is recorded after it has ended, so it may have begun before `before`.
        self.stall_ns += grown(|it| it.stall_ns).min(end.saturating_sub(span.start.0));
        self.requests += share * grown(|it| it.requests) as f64;
        self.received_bytes += share * grown(|it| it.received_bytes) as f64;
        self.sent_bytes += share * grown(|it| it.sent_bytes) as f64;
        self.written_bytes += share * grown(|it| it.written_bytes) as f64;
        self.flushes += share * grown(|it| it.flushes) as f64;
        self.flush_ns += share * grown(|it| it.flush_ns) as f64;
        self.had_admission_wait |= grown(|it| it.admission_waits) > 0;
        // If the samples lie mostly outside the span, only work that is still running counts.
        let since = if share >= 0.5 { before } else { after };
        for (index, had_work) in self.had_work.iter_mut().enumerate() {
            *had_work |= after.totals.work[index].begun != since.totals.work[index].ended;
        }
        let opening = |it: &Sample| it.totals.work[BackgroundWork::Recovery as usize];
        let opening_count = opening(after).begun.wrapping_sub(opening(since).ended);
        self.opening_count = self.opening_count.max(opening_count);
    }

    fn finish(self, shard: ShardId, span: &Range<Monotonic>) -> Meanwhile {
        let work = BackgroundWork::NAMES.into_iter().zip(self.had_work);
        let readers = [
            BackgroundWork::Compaction,
            BackgroundWork::Recovery,
            BackgroundWork::Verification,
        ];
        let flushes = self.flushes.round() as u64;
        Meanwhile {
            activity: Activity {
                shard: shard.index(),
                cpu_us: self.on_cpu_ns.map(|ns| ns / 1000),
                descheduled_us: self.descheduled_ns.map(|ns| ns / 1000),
                stall_us: self.stall_ns.min(span.end.0.saturating_sub(span.start.0)) / 1000,
                requests: self.requests.round() as u64,
                received_bytes: self.received_bytes.round() as u64,
                sent_bytes: self.sent_bytes.round() as u64,
                written_bytes: self.written_bytes.round() as u64,
                flushes,
                flush_us: match flushes {
                    0 => 0,
                    _ => (self.flush_ns / self.flushes / 1000.0) as u64 * flushes,
                },
                background: work.filter(|it| it.1).map(|it| it.0.to_owned()).collect(),
            },
            busy_us: self.busy_ns / 1000,
            stopped_us: self.stopped_ns / 1000,
            longest_absence_us: self.longest_absence_ns / 1000,
            last_descheduled_us: self.last_descheduled_ns / 1000,
            last_stopped_us: self.last_stopped_ns / 1000,
            has_background_reads: readers.iter().any(|it| self.had_work[*it as usize]),
            had_admission_wait: self.had_admission_wait,
            opening_count: self.opening_count,
        }
    }
}
