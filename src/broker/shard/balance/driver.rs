//! Shard 0's task: samples all shards, asks the policy, and carries out its moves.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use super::load::{Meter, measure_load};
use super::policy::{Move, Policy};
use super::random::RandomMoves;
use super::steps::{Action, Obstacle, Step, StepResult, start_step};
use crate::metrics::ShardCounter;
use crate::shard::kernel::calls::{ShardMoves, command};
use crate::shard::kernel::core::Core;
use crate::shard::kernel::features::Feature;
use crate::shard::kernel::routing::Hold;
use crate::types::{Monotonic, ShardId};

/// The pause after which each attempt gives up. The last two are for partitions whose appends
/// always take longer, because of a slow disk or a backlog.
const PAUSES_MS_MAX: [u64; 6] = [40, 40, 40, 40, 160, 640];
const ATTEMPT_INTERVAL: Duration = Duration::from_millis(500);

/// How long an attempt waits for compaction or an upload, while the partition serves.
const PREPARATION_TIME_MAX: Duration = Duration::from_secs(20);

/// The threshold of `ringlog_shard_move_long_pauses_total`.
const LONG_PAUSE: Duration = Duration::from_millis(50);

#[derive(Clone, Copy)]
pub(super) struct Limits {
    pub(super) preparation: Duration,
    pub(super) pause: Duration,
}

pub(in crate::shard) struct Balance {
    pub(super) meter: RefCell<Meter>,
    random_moves: Option<RandomMoves>,
}

impl Balance {
    pub(in crate::shard) fn new(random_moves: Option<RandomMoves>) -> Balance {
        Balance {
            meter: RefCell::default(),
            random_moves,
        }
    }
}

impl Feature for Balance {}

/// Starts the task on shard 0, once all logs are open.
pub(in crate::shard) fn start_balancing(core: &Rc<Core>) {
    if core.reactor.shard_count() == 1 {
        return;
    }
    if let Some(moves) = Balance::of(core).random_moves.clone() {
        core.reactor.spawn(moves.run(Rc::clone(core))).detach();
    } else if core.reactor.busy_time().is_some() {
        core.reactor.spawn(run(Rc::clone(core))).detach();
    }
}

fn is_enabled(core: &Core) -> bool {
    core.dynamic().settings().boolean("shard.balance.enable")
}

async fn run(core: Rc<Core>) {
    let interval_ms = core.config.settings.number("shard.balance.interval.ms");
    let mut policy = Policy::new(core.reactor.shard_count());
    while !core.routing.is_stopping.get() {
        core.reactor
            .sleep(Duration::from_millis(interval_ms.unsigned_abs()))
            .await;
        if !is_enabled(&core) {
            policy = Policy::new(core.reactor.shard_count());
            continue;
        }
        let ask = |shard| {
            let has_partitions = policy.wants_partitions(shard);
            core.ask(
                shard,
                command(ShardMoves::Wait, async move |core| {
                    measure_load(&core, has_partitions)
                }),
            )
        };
        let mut loads = Vec::new();
        for reply in Vec::from_iter(core.shard_ids().map(ask)) {
            let Some(load) = reply.await else {
                return;
            };
            loads.push(load);
        }
        logging::trace!(?loads, "sampled the shards");
        if let Some(proposal) = policy.observe(loads) {
            policy.finish(proposal, carry_out(&core, proposal.chosen).await);
        }
    }
}

/// Returns whether one of the attempts has moved the partition.
async fn carry_out(core: &Rc<Core>, chosen: Move) -> bool {
    for pause in PAUSES_MS_MAX.map(Duration::from_millis) {
        let limits = Limits {
            preparation: PREPARATION_TIME_MAX,
            pause,
        };
        match attempt(core, chosen, limits).await {
            Ok(()) => return true,
            Err(Obstacle::Appends | Obstacle::InUse | Obstacle::BusyShard) if is_enabled(core) => {}
            Err(_) => break,
        }
        core.reactor.sleep(ATTEMPT_INTERVAL).await;
    }
    false
}

/// Tries to move a partition. Whatever the result, it serves on one of the two shards afterwards.
///
/// **Invariant:** one call at a time, on shard 0, awaited to its end.
pub(super) async fn attempt(core: &Rc<Core>, of: Move, limits: Limits) -> Result<(), Obstacle> {
    let (reactor, metrics) = (&core.reactor, &core.metrics);
    let mut attempt = Attempt {
        core,
        of,
        deadline: reactor.now() + limits.preparation,
    };
    let mut result = attempt.on(of.from, Action::Prepare).await.map(drop);
    let paused_at = result.is_ok().then(|| reactor.now());
    if let Some(paused_at) = paused_at {
        attempt.deadline = paused_at + limits.pause;
        result = attempt.switch().await;
    }
    let has_moved = result.is_ok();
    attempt.on_all(|| Action::Resume { has_moved }).await?;

    let pause = paused_at.map_or(Duration::ZERO, |it| reactor.now().since(it));
    metrics.count(ShardCounter::ShardMoves, has_moved.into());
    metrics.count(ShardCounter::ShardMovesAbandoned, (!has_moved).into());
    metrics.count(ShardCounter::ShardMovePauseTime, pause.as_nanos() as u64);
    metrics.count(
        ShardCounter::ShardMoveLongPauses,
        (pause > LONG_PAUSE).into(),
    );
    if let Some(topic) = core.image().topic(of.partition.topic_id) {
        let partition = format!("{}-{}", topic.name, of.partition.partition);
        let (from, to, pause_us) = (of.from.0, of.to.0, pause.as_micros());
        match result {
            Ok(()) => logging::info!(%partition, from, to, pause_us,
                "moved the partition to a less busy shard"),
            Err(reason) => logging::info!(%partition, from, to, pause_us, %reason,
                "the partition stays on its shard for now"),
        }
    }
    result
}

struct Attempt<'a> {
    core: &'a Rc<Core>,
    of: Move,
    deadline: Monotonic,
}

impl Attempt<'_> {
    /// Sends a step before it returns.
    fn on(&self, shard: ShardId, action: Action) -> impl Future<Output = StepResult> + use<> {
        let step = Step {
            of: self.of,
            action,
            deadline: self.deadline,
        };
        let reply = self.core.ask(shard, |core, to| start_step(core, to, step));
        async move { reply.await.unwrap_or(Err(Obstacle::Unmovable)) }
    }

    /// Shard 0 comes last, so that the metadata that it has held follows the step on every shard.
    async fn on_all(&self, action: impl Fn() -> Action) -> Result<(), Obstacle> {
        let shards = self.core.shard_ids().skip(1).chain([ShardId(0)]);
        for reply in Vec::from_iter(shards.map(|it| self.on(it, action()))) {
            reply.await?;
        }
        Ok(())
    }

    async fn hold(&self, hold: Hold) -> Result<(), Obstacle> {
        let (reactor, held) = (&self.core.reactor, self.on_all(|| Action::Hold(hold)));
        let held = reactor
            .timeout(self.deadline.since(reactor.now()), held)
            .await;
        held.unwrap_or(Err(Obstacle::BusyShard))
    }

    async fn switch(&self) -> Result<(), Obstacle> {
        self.hold(Hold::Appends).await?;
        self.on(self.of.from, Action::Drain).await?;
        self.hold(Hold::Everything).await?;
        let replica = self.on(self.of.from, Action::Detach).await?;
        let attach = Action::Attach(replica.expect("this step returns the replica"));
        self.on(self.of.to, attach).await.map(drop)
    }
}
