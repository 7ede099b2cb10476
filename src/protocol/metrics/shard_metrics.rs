//! The handle that a shard's components record with.

use std::array;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fmt;
use std::rc::Rc;
use std::time::Duration;

use crate::types::KafkaErrorCode;

use super::flight_recorder::FlightRecorder;
use super::histogram::ShardHistogram;
use super::names::{Counter, Distribution, Gauge};
use super::snapshot::{HistogramSnapshot, Snapshot};
use super::stage::Stage;
use super::totals::{BackgroundWork, RunningWork, Totals, WorkCount};

const COUNTERS: usize = Counter::ALL.len();
const GAUGES: usize = Gauge::ALL.len();
const DISTRIBUTIONS: usize = Distribution::ALL.len();
const STAGES: usize = Stage::ALL.len();

/// Slots for API keys 0 to 127; Kafka 4.1's end at 92. Others share the last slot: their requests
/// are rejected, and only counted.
const APIS: usize = 128;

/// The metrics of one shard; clones share them. Lives on the shard (`!Send`).
#[derive(Clone)]
pub struct ShardMetrics(Rc<Inner>);

struct Inner {
    counters: [Cell<u64>; COUNTERS],
    gauges: [Cell<i64>; GAUGES],
    distributions: [Slot; DISTRIBUTIONS],
    /// The count and the wrapping sum of each distribution.
    sums: [Cell<(u64, u64)>; DISTRIBUTIONS],
    request_count: Cell<u64>,
    work: [Cell<WorkCount>; BackgroundWork::NAMES.len()],
    apis: [RefCell<Option<Box<Api>>>; APIS],
    /// Values that are not in their histograms yet.
    deferred: RefCell<Vec<(Series, u64)>>,
    events: FlightRecorder,
}

/// A request records a dozen values, each in a histogram that has left the CPU's caches since the
/// last request. This many are recorded together.
const DEFERRED_COUNT_MAX: usize = 512;

/// Identifies a histogram. The numbers are API keys.
enum Series {
    Distribution(Distribution),
    Stage(i16, Stage),
    Request(i16),
    Latency(i16),
}

/// A histogram that is made when it is first used.
type Slot = RefCell<Option<Box<ShardHistogram>>>;

#[derive(Default)]
struct Api {
    /// Few different ones occur, and the commonest came first.
    errors: Vec<(i16, u64)>,
    request_time: Slot,
    latency: Slot,
    stages: [Slot; STAGES],
}

impl Default for ShardMetrics {
    fn default() -> ShardMetrics {
        ShardMetrics::new()
    }
}

impl fmt::Debug for ShardMetrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ShardMetrics({:?})", self.snapshot())
    }
}

impl ShardMetrics {
    pub fn new() -> ShardMetrics {
        ShardMetrics(Rc::new(Inner {
            counters: array::from_fn(|_| Cell::new(0)),
            gauges: array::from_fn(|_| Cell::new(0)),
            distributions: array::from_fn(|_| RefCell::new(None)),
            sums: Default::default(),
            request_count: Cell::new(0),
            work: Default::default(),
            apis: array::from_fn(|_| RefCell::new(None)),
            deferred: RefCell::default(),
            events: FlightRecorder::default(),
        }))
    }

    #[inline]
    pub fn events(&self) -> &FlightRecorder {
        &self.0.events
    }

    pub fn count_one(&self, counter: Counter) {
        self.count(counter, 1);
    }

    pub fn count(&self, counter: Counter, count: u64) {
        let cell = &self.0.counters[counter as usize];
        cell.set(cell.get() + count);
    }

    /// Raises a counter to a total that is kept elsewhere, such as in the kernel.
    pub fn raise(&self, counter: Counter, total: u64) {
        self.0.counters[counter as usize].update(|known| known.max(total));
    }

    pub fn set_gauge(&self, gauge: Gauge, value: i64) {
        self.0.gauges[gauge as usize].set(value);
    }

    /// Moves a gauge by `change`.
    pub fn adjust_gauge(&self, gauge: Gauge, change: i64) {
        let cell = &self.0.gauges[gauge as usize];
        cell.set(cell.get() + change);
    }

    /// Records one value in the distribution's unit.
    pub fn record(&self, distribution: Distribution, value: u64) {
        self.defer(Series::Distribution(distribution), value);
        self.0.sums[distribution as usize].update(|(n, sum)| (n + 1, sum.wrapping_add(value)));
    }

    /// [`ShardMetrics::record`] for a time.
    pub fn record_time(&self, distribution: Distribution, time: Duration) {
        self.record(distribution, nanoseconds(time));
    }

    /// One stage of a request took this long; [`super::StageClock`] calls it.
    pub(super) fn record_stage_time(&self, api_key: i16, stage: Stage, time: Duration) {
        self.defer(Series::Stage(api_key, stage), nanoseconds(time));
    }

    /// A whole request took this long.
    pub fn record_request(&self, api_key: i16, time: Duration) {
        self.0.request_count.update(|count| count + 1);
        self.defer(Series::Request(api_key), nanoseconds(time));
    }

    /// Records a request's time from its arrival.
    pub(super) fn record_latency(&self, api_key: i16, time: Duration) {
        self.defer(Series::Latency(api_key), nanoseconds(time));
    }

    /// Counts an error code of a response: once for the request, or once for each partition if the
    /// response has a code for each.
    pub fn count_error_code(&self, api_key: i16, error: KafkaErrorCode) {
        let error = error.code();
        self.with_api(api_key, |api| {
            match api.errors.iter_mut().find(|(known, _)| *known == error) {
                Some((_, count)) => *count += 1,
                None => api.errors.push((error, 1)),
            }
        });
    }

    /// Counts background work as running until the result is dropped.
    pub fn begin_work(&self, work: BackgroundWork) -> RunningWork {
        self.0.work[work as usize].update(|count| WorkCount {
            begun: count.begun.wrapping_add(1),
            ..count
        });
        let metrics = self.clone();
        RunningWork { metrics, work }
    }

    pub(super) fn end_work(&self, work: BackgroundWork) {
        self.0.work[work as usize].update(|count| WorkCount {
            ended: count.ended.wrapping_add(1),
            ..count
        });
    }

    pub fn totals(&self) -> Totals {
        let inner = &*self.0;
        let counter = |counter: Counter| inner.counters[counter as usize].get();
        let mut work = inner.work.each_ref().map(Cell::get);
        // These kinds show as the growth of a counter.
        for (kind, count) in [
            (
                BackgroundWork::Compaction,
                counter(Counter::CleanerReadBytes),
            ),
            (
                BackgroundWork::Replication,
                counter(Counter::ReplicatedBytes),
            ),
            (
                BackgroundWork::SegmentRoll,
                counter(Counter::SegmentsRolled),
            ),
            (
                BackgroundWork::Verification,
                counter(Counter::VerifiedBytes),
            ),
        ] {
            let (begun, ended) = (count as u32, count as u32);
            work[kind as usize] = WorkCount { begun, ended };
        }
        let (flushes, flush_ns) = inner.sums[Distribution::DiskFlushTime as usize].get();
        Totals {
            requests: inner.request_count.get(),
            received_bytes: counter(Counter::ReceivedBytes),
            sent_bytes: counter(Counter::SentBytes),
            written_bytes: counter(Counter::DiskWrittenBytes),
            admission_waits: counter(Counter::AdmissionWaits),
            flushes,
            flush_ns,
            stall_ns: inner.sums[Distribution::ReactorStallTime as usize].get().1,
            work,
        }
    }

    /// Everything so far, as plain data.
    pub fn snapshot(&self) -> Snapshot {
        self.record_deferred();
        let inner = &*self.0;
        let counters = Counter::ALL.iter().zip(&inner.counters);
        let gauges = Gauge::ALL.iter().zip(&inner.gauges);
        let mut snapshot = Snapshot {
            counters: counters
                .map(|(&counter, cell)| (counter, cell.get()))
                .collect(),
            gauges: gauges.map(|(&gauge, cell)| (gauge, cell.get())).collect(),
            distributions: used(Distribution::ALL, &inner.distributions),
            ..Snapshot::default()
        };
        for (api_key, api) in (0i16..).zip(&inner.apis) {
            if let Some(api) = &*api.borrow() {
                api.add_to(&mut snapshot, api_key);
            }
        }
        snapshot
    }

    #[inline]
    fn defer(&self, series: Series, value: u64) {
        let mut deferred = self.0.deferred.borrow_mut();
        deferred.push((series, value));
        if deferred.len() == DEFERRED_COUNT_MAX {
            drop(deferred);
            self.record_deferred();
        }
    }

    #[inline(never)]
    fn record_deferred(&self) {
        for (series, value) in self.0.deferred.borrow_mut().drain(..) {
            match series {
                Series::Distribution(it) => record(&self.0.distributions[it as usize], value),
                Series::Stage(key, stage) => {
                    self.with_api(key, |api| record(&api.stages[stage as usize], value));
                }
                Series::Latency(key) => self.with_api(key, |api| record(&api.latency, value)),
                Series::Request(key) => self.with_api(key, |api| record(&api.request_time, value)),
            }
        }
    }

    fn with_api(&self, api_key: i16, act: impl FnOnce(&mut Api)) {
        let slot = usize::try_from(api_key).unwrap_or(APIS).min(APIS - 1);
        act(self.0.apis[slot].borrow_mut().get_or_insert_default());
    }
}

impl Api {
    fn add_to(&self, snapshot: &mut Snapshot, api_key: i16) {
        let api = snapshot.apis.entry(api_key).or_default();
        api.errors = self.errors.iter().copied().collect();
        if let Some(histogram) = &*self.request_time.borrow() {
            api.request_time = histogram.snapshot();
        }
        api.latency = self.latency.borrow().as_ref().map(|it| it.snapshot());
        api.stages = used(Stage::ALL, &self.stages);
    }
}

fn used<K: Ord + Copy>(keys: &[K], slots: &[Slot]) -> BTreeMap<K, HistogramSnapshot> {
    keys.iter()
        .zip(slots)
        .filter_map(|(&key, slot)| Some((key, slot.borrow().as_ref()?.snapshot())))
        .collect()
}

fn record(slot: &Slot, value: u64) {
    slot.borrow_mut()
        .get_or_insert_with(|| Box::new(ShardHistogram::new()))
        .record(value);
}

fn nanoseconds(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}
