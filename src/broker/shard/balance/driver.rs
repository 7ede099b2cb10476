//! Shard 0's task: samples the working shards, asks the policy, and carries out its plans.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use ringlog_io::Notify;
use ringlog_protocol::metrics::{Counter, Gauge};
use ringlog_protocol::types::ShardId;

use super::attempt::{Limits, attempt};
use super::handover::Arrivals;
use super::load::{Meter, measure_load};
use super::overload::{self, OverloadWatch};
use super::policy::{FOLDED_COUNT_GOAL, Mode, Plan, Policy, Reason, Sample, ShardLoad};
use super::random::RandomMoves;
use super::steps::{self, Obstacle, Outcome};
use crate::shard::kernel::core::Core;
use crate::shard::kernel::features::Feature;
use crate::shard::kernel::gauges::gauge;

/// The policy runs on another thread if a sample has more partitions.
const INLINE_PARTITIONS_MAX: usize = 1024;

/// How a plan is carried out.
struct Pace {
    /// Each attempt takes the partitions that the previous one has left.
    attempts: &'static [Limits],
    attempt_interval: Duration,
    group_size_max: usize,
    /// Lets the previous group's logs return to a journal.
    group_interval: Duration,
}

const fn limits(preparation_ms: u64, pause_ms: u64, interrupts: bool) -> Limits {
    Limits {
        preparation: Duration::from_millis(preparation_ms),
        pause: Duration::from_millis(pause_ms),
        interrupts,
    }
}

/// The last two attempts are for partitions whose appends always take longer, because of a slow
/// disk or a backlog.
const USUAL: Pace = Pace {
    attempts: &[
        limits(2000, 40, false),
        limits(2000, 40, false),
        limits(2000, 40, false),
        limits(2000, 40, true),
        limits(2000, 160, true),
        limits(2000, 640, true),
    ],
    attempt_interval: Duration::from_millis(500),
    group_size_max: 128,
    group_interval: Duration::from_millis(100),
};

/// Bypassing the journal would add to an overload, so the first attempt holds appends instead.
const URGENT: Pace = Pace {
    attempts: &[
        limits(0, 160, true),
        limits(250, 640, true),
        limits(2000, 640, true),
    ],
    attempt_interval: Duration::ZERO,
    group_size_max: FOLDED_COUNT_GOAL,
    group_interval: Duration::ZERO,
};

/// Each shard has one.
#[derive(Default)]
pub(in crate::shard) struct Balance {
    pub(super) meter: RefCell<Meter>,
    /// Present while the shard has folded partitions.
    pub(super) overload: RefCell<Option<OverloadWatch>>,
    /// Shard 0 has not heard of work here since the last sample.
    pub(super) seems_idle: Cell<bool>,
    /// Present during a hold.
    pub(super) arrivals: RefCell<Option<(Arrivals, Reason)>>,
    /// On shard 0: the shards that have reported work, and an overload.
    working: RefCell<BTreeSet<ShardId>>,
    overloaded: RefCell<BTreeSet<ShardId>>,
    overload_reported: Notify,
    random_moves: Option<RandomMoves>,
}

impl Balance {
    pub(in crate::shard) fn new(random_moves: Option<RandomMoves>) -> Balance {
        Balance {
            random_moves,
            ..Balance::default()
        }
    }

    /// Asks to hear of the shard's next work.
    pub(super) fn watch_work(&self, core: &Core, has_folded: bool) {
        let now = core.reactor().now();
        let begin = || Some(OverloadWatch::new(now, core.reactor().foreground_time()?));
        let watch = self.overload.take().or_else(begin);
        self.overload.replace(watch.filter(|_| has_folded));
        core.report_work_from(now);
    }

    /// On shard 0: waits for `time`, and returns `false` as soon as a shard is overloaded.
    async fn stays_calm(&self, core: &Core, time: Duration) -> bool {
        let is_calm = || self.overloaded.borrow().is_empty();
        if is_calm() {
            core.reactor()
                .timeout(time, self.overload_reported.notified())
                .await;
        }
        is_calm()
    }
}

impl Feature for Balance {
    fn work_arrived(&self, core: &Core) {
        let here = core.reactor().shard();
        if self.seems_idle.take() && here != ShardId(0) {
            core.notify(ShardId(0), move |core| {
                Balance::of(core).working.borrow_mut().insert(here);
            });
        }
        if overload::check(core) {
            core.notify(ShardId(0), move |core| {
                Balance::of(core).overloaded.borrow_mut().insert(here);
                Balance::of(core).overload_reported.notify_all();
            });
        }
    }

    fn message_arrived_in_move(&self, core: &Rc<Core>) {
        steps::attach(core);
    }

    fn set_gauges(&self, core: &Core) {
        core.metrics()
            .set_gauge(Gauge::FoldedPartitions, gauge(core.folded_count()));
    }
}

/// Starts the task on shard 0, once all logs are open.
pub(in crate::shard) fn start_balancing(core: &Rc<Core>) {
    if core.reactor().shard_count() == 1 {
        return;
    }
    if let Some(moves) = Balance::of(core).random_moves.clone() {
        core.reactor().spawn(moves.run(Rc::clone(core))).detach();
    } else if core.reactor().foreground_time().is_some() {
        core.reactor().spawn(run(Rc::clone(core))).detach();
    }
}

fn mode(core: &Core) -> Mode {
    if !core.dynamic().settings().boolean("shard.balance.enable") {
        Mode::Off
    } else if core
        .dynamic()
        .settings()
        .boolean("shard.balance.fold.enable")
    {
        Mode::Folding
    } else {
        Mode::ReliefOnly
    }
}

async fn run(core: Rc<Core>) {
    let (balance, reactor) = (Balance::of(&core), core.reactor());
    let interval_ms = core.config().settings.number("shard.balance.interval.ms");
    let interval = Duration::from_millis(interval_ms.unsigned_abs());
    let (mut policy, mut due_at) = (Policy::new(reactor.shard_count()), reactor.now() + interval);
    balance.working.replace(core.shard_ids().collect());
    while !core.have_moves_ended() {
        balance.stays_calm(&core, due_at.since(reactor.now())).await;
        let (mode, overloaded) = (mode(&core), balance.overloaded.take());
        let is_periodic = overloaded.is_empty() || reactor.now() >= due_at;
        let mut asked = overloaded.clone();
        if is_periodic {
            due_at = reactor.now() + interval;
            if policy.wants_all_shards(mode) {
                asked.extend(core.shard_ids());
            } else if mode != Mode::Off {
                asked.extend(balance.working.take().into_iter().chain([ShardId(0)]));
            }
        }
        let shards = measure(&core, asked).await;
        let partition_count: usize = shards.iter().flatten().map(|it| it.partitions.len()).sum();
        let sample = Sample {
            mode,
            is_periodic,
            overloaded,
            shards,
        };
        logging::trace!(?sample, "sampled the shards");
        let decide = move || (policy.decide(&sample), policy);
        let decided = if partition_count > INLINE_PARTITIONS_MAX {
            reactor.beside(decide).await
        } else {
            decide()
        };
        policy = decided.1;
        if let Some(plan) = decided.0 {
            let outcome = carry_out(&core, &plan, mode).await;
            let failed = Vec::from_iter(outcome.stayed.iter().map(|it| it.0));
            policy.finish(&plan, &outcome.moved, &failed);
            if !outcome.moved.is_empty() {
                core.metrics().count(
                    Counter::ShardSpreads,
                    (plan.reason == Reason::Spread).into(),
                );
                // The next sample covers neither the former layout nor the cost of the moves.
                let changed = outcome.moved.iter().flat_map(|it| [it.from, it.to]);
                measure(&core, changed.collect()).await;
                due_at = reactor.now() + interval;
            }
        }
    }
}

/// Returns an entry for every shard, which is `None` unless the shard was asked.
async fn measure(core: &Rc<Core>, asked: BTreeSet<ShardId>) -> Vec<Option<ShardLoad>> {
    let ask = |shard: ShardId| {
        Balance::of(core).working.borrow_mut().remove(&shard);
        (
            shard,
            core.ask(shard, |core: &Rc<Core>, to| {
                core.send_reply(to, measure_load(core))
            }),
        )
    };
    let mut loads = vec![None; core.reactor().shard_count()];
    for (shard, reply) in Vec::from_iter(asked.into_iter().map(ask)) {
        loads[shard.index()] = reply.await;
    }
    loads
}

/// Returns the moves that have succeeded, and those that have failed for good. An overload or a
/// changed setting ends a plan that is not urgent.
async fn carry_out(core: &Rc<Core>, plan: &Plan, planned_in: Mode) -> Outcome {
    let is_urgent = plan.reason == Reason::Spread;
    let pace = if is_urgent { &URGENT } else { &USUAL };
    let (mut left, mut total, mut wait) = (plan.moves.clone(), Outcome::default(), Duration::ZERO);
    for (index, limits) in pace.attempts.iter().copied().enumerate() {
        // Each group costs each of its sources a release of the journal.
        left.sort_by_key(|it| it.from);
        for group in std::mem::take(&mut left).chunks(pace.group_size_max) {
            let may_continue = is_urgent
                || (Balance::of(core).stays_calm(core, wait).await && mode(core) == planned_in);
            if !may_continue {
                return total;
            }
            let outcome = attempt(core, group, plan.reason, limits).await;
            total.moved.extend(outcome.moved);
            for (of, obstacle) in outcome.stayed {
                if obstacle == Obstacle::Unmovable || index + 1 == pace.attempts.len() {
                    total.stayed.push((of, obstacle));
                } else {
                    left.push(of);
                }
            }
            wait = pace.group_interval;
        }
        wait = pace.attempt_interval;
    }
    total
}
