//! Shares one planner and one sequence of rounds among the shards and directories of a disk.

use std::cell::{Cell, RefCell};
use std::rc::{Rc, Weak};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use ringlog_base::metrics::DiskReport;
use ringlog_base::types::Monotonic;
use ringlog_runtime::io::{Notify, SharedNotify};
use ringlog_settings::config::FULL_BUDGET_SHARDS_MAX;

use crate::log::LogDirectory;
use crate::log::log::LogInner;
use crate::log::plan::{
    Plan, Planner, QuietLane, RoundPlan, Rounds, Route, SAMPLE_TIME, StatedLimits, Traffic,
};

/// How often a writing shard adds its traffic to the sample.
const REPORT_INTERVAL: Duration = Duration::from_millis(1);

/// The planner of one disk. Clones share it.
#[derive(Clone)]
pub struct DiskPlanner {
    shared: Arc<Mutex<Shared>>,
    /// Notified when [`Rounds::next_start`] may have changed.
    pub(in crate::log) rounds_changed: SharedNotify,
}

pub(in crate::log) struct Shared {
    planner: Planner,
    pub(in crate::log) rounds: Rounds,
    sample: Sample,
    /// The shortest that any shard has measured.
    round_trip: Option<Duration>,
    has_reported_slow_flushes: bool,
}

#[derive(Default)]
struct Sample {
    /// `None` until the first report.
    since: Option<Monotonic>,
    traffic: Traffic,
    /// That of the busiest shard.
    busy_time: Duration,
}

impl DiskPlanner {
    pub(super) fn new(stated: StatedLimits) -> DiskPlanner {
        let shared = Shared {
            planner: Planner::new(stated),
            rounds: Rounds::default(),
            sample: Sample::default(),
            round_trip: None,
            has_reported_slow_flushes: false,
        };
        DiskPlanner {
            shared: Arc::new(Mutex::new(shared)),
            rounds_changed: SharedNotify::default(),
        }
    }

    pub(in crate::log) fn locked(&self) -> MutexGuard<'_, Shared> {
        self.shared.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn add_flush_time(&self, time: Duration) {
        self.locked().planner.add_flush_time(time);
    }

    pub fn report(&self) -> DiskReport {
        self.locked().planner.report()
    }
}

impl Shared {
    fn end_sample_if_due(&mut self, now: Monotonic) {
        let time = now.since(*self.sample.since.get_or_insert(now));
        if time < SAMPLE_TIME {
            return;
        }
        let (sample, before) = (std::mem::take(&mut self.sample), self.planner.plan());
        self.sample.since = Some(now);
        let round_trip = self.round_trip.unwrap_or_default();
        self.planner
            .step(sample.traffic, time, sample.busy_time, round_trip);
        let Plan { route, rounds } = self.planner.plan();
        logging::trace!(?time, ?sample.busy_time, ?sample.traffic, ?route, ?rounds, "sample");
        if (route, rounds.is_some()) != (before.route, before.rounds.is_some()) {
            logging::debug!(?route, ?rounds, "the disk has a new plan");
        }
        if let Some(flush_time) = self.planner.slow_flush_time(round_trip)
            && self.planner.report().busy_ratio >= 1.0
            && !std::mem::replace(&mut self.has_reported_slow_flushes, true)
        {
            logging::info!(
                ?flush_time,
                "a busy disk flushes too slowly for rounds, so batches \
                below 64 KiB are written twice; set log.disk.bytes.per.second to use rounds anyway"
            );
        }
    }
}

/// One shard's view of a [`DiskPlanner`], in one log directory.
pub(in crate::log) struct Router {
    pub(in crate::log) disk: RefCell<DiskPlanner>,
    pinned: Option<Route>,
    plan: Cell<Plan>,
    unreported: Cell<Traffic>,
    reported_at: Cell<Monotonic>,
    /// The disk's busy time at the last report.
    busy_time: Cell<Duration>,
    /// The start of the last sample that has a report of this shard, and its busy time in that.
    sampled: Cell<(Option<Monotonic>, Duration)>,
    quiet_lane: Cell<QuietLane>,
    /// The logs that have waited for the next round. Some may have found a lane since.
    pub(in crate::log) held: RefCell<Vec<Weak<LogInner>>>,
    pub(in crate::log) held_changed: Notify,
    /// The bytes that they have got since the last report to the rounds.
    pub(in crate::log) arrived_size: Cell<u64>,
}

impl Router {
    pub(super) fn new(disk: DiskPlanner, pinned: Option<Route>) -> Router {
        let plan = disk.locked().planner.plan();
        Router {
            disk: RefCell::new(disk),
            pinned,
            plan: Cell::new(plan),
            unreported: Cell::default(),
            reported_at: Cell::default(),
            busy_time: Cell::default(),
            sampled: Cell::default(),
            quiet_lane: Cell::default(),
            held: RefCell::default(),
            held_changed: Notify::new(),
            arrived_size: Cell::new(0),
        }
    }

    pub(in crate::log) fn plan(&self) -> Plan {
        self.pinned.map_or(self.plan.get(), |route| Plan {
            route,
            rounds: None,
        })
    }

    pub(in crate::log) fn count(&self, traffic: Traffic) {
        let mut sum = self.unreported.get();
        sum += traffic;
        self.unreported.set(sum);
    }

    pub(in crate::log) fn hold(&self, log: &Rc<LogInner>) {
        self.held.borrow_mut().push(Rc::downgrade(log));
        self.held_changed.notify_all();
    }

    /// Returns whether `size` bytes of a quiet log may pass the rounds, and charges them if so.
    pub(in crate::log) fn lets_pass(&self, log: &LogInner, plan: &RoundPlan, size: u64) -> bool {
        let bandwidth = plan.bandwidth / log.directory.writer_count() as f64;
        let mut lane = self.quiet_lane.get();
        let is_taken = lane.take(log.reactor.recent(), bandwidth, size);
        self.quiet_lane.set(lane);
        is_taken
    }
}

impl LogDirectory {
    pub(in crate::log) fn router(&self) -> &Router {
        &self.journal_state().router
    }

    /// Returns among how many shards the disk's budgets are divided. Further ones add to them.
    pub(in crate::log) fn writer_count(&self) -> usize {
        self.reactor().shard_count().min(FULL_BUDGET_SHARDS_MAX)
    }

    pub(in crate::log) fn paces_kill_safe_logs(&self) -> bool {
        !self.journals().is_unpaced
    }

    /// Makes this shard plan together with the others that use the disk.
    #[doc(hidden)]
    pub fn share_planner(&self, planner: DiskPlanner) {
        self.router().disk.replace(planner);
    }

    /// Returns which batches the journal takes at once.
    #[doc(hidden)]
    pub fn route(&self) -> Route {
        let plan = self.router().plan();
        plan.rounds.map_or(plan.route, |_| Route::Small)
    }

    /// Tells the planner what has happened since the last call, and takes its plan.
    #[doc(hidden)]
    pub fn report_traffic(&self) {
        let (router, now) = (self.router(), self.reactor().recent());
        let arrived_size = router.arrived_size.take();
        if arrived_size > 0 {
            let disk = router.disk.borrow();
            let ends_pause = disk.locked().rounds.arrived(arrived_size);
            if ends_pause {
                disk.rounds_changed.notify_all();
            }
        }
        if now.since(router.reported_at.get()) >= REPORT_INTERVAL {
            self.add_to_sample(now);
        }
    }

    fn add_to_sample(&self, now: Monotonic) {
        let (router, disk) = (self.router(), self.disk());
        let mut traffic = router.unreported.take();
        traffic.transfers = disk.take_transfers();
        let total = disk.busy_time();
        let mut busy_time = total - router.busy_time.replace(total);
        let planner = router.disk.borrow();
        let mut shared = planner.locked();
        let since = *shared.sample.since.get_or_insert(now);
        let (sampled_since, sampled_time) = router.sampled.get();
        if sampled_since == Some(since) {
            busy_time += sampled_time;
        }
        router.sampled.set((Some(since), busy_time));
        // A shard that only reads reports rarely, and its transfers belong to earlier samples.
        if since.since(router.reported_at.replace(now)) < SAMPLE_TIME {
            shared.sample.traffic += traffic;
            shared.sample.busy_time = shared.sample.busy_time.max(busy_time);
        }
        shared.round_trip = disk.round_trip().into_iter().chain(shared.round_trip).min();
        shared.end_sample_if_due(now);
        router.plan.set(shared.planner.plan());
        self.write_window().follow(router.plan().rounds);
    }
}
