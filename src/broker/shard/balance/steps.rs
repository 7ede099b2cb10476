//! The steps of an attempt, on the shards that shard 0 sends them to.
//!
//! **Invariant:** a step changes routes, owners and replicas only before it returns, in the order
//! of the mesh, or through a [handover](super::handover). Shard 0 may therefore stop waiting for
//! its reply.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use ringlog_protocol::types::{Monotonic, ShardId, TopicIdPartition};

use super::attempt::Limits;
use super::driver::Balance;
use super::handover::{Arrivals, Departures};
use super::policy::{Move, Reason};
use crate::shard::kernel::calls::ReplyTo;
use crate::shard::kernel::core::Core;
use crate::shard::kernel::features::Feature;
use crate::shard::kernel::replicas::replica::Replica;
use crate::shard::kernel::routing::Hold;

/// A wait checks its condition after an eighth of the time that it has taken, within these bounds.
const POLL_INTERVAL_MIN: Duration = Duration::from_micros(100);
const POLL_INTERVAL_MAX: Duration = Duration::from_millis(20);

/// A command that has run for this long is not expected to end during a hold.
const COMMAND_TIME_MAX: Duration = Duration::from_secs(1);

/// Why a partition has stayed on its shard.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub(super) enum Obstacle {
    #[error("the replica is closing, being added or being repaired")]
    Unmovable,
    #[error("compaction, an upload or other background work has not ended")]
    BackgroundWork,
    #[error("the journal has not released its batches")]
    Journal,
    #[error("its appends have not completed")]
    Appends,
    #[error("a read or another task still uses it")]
    InUse,
    #[error("a request for it is still running")]
    Request,
    #[error("a shard is busy")]
    BusyShard,
}

/// The result of a step for each partition of one source.
pub(super) type Results<T> = Vec<(Move, Result<T, Obstacle>)>;

/// On a source, while it serves: ends background work, and leaves the journal.
pub(super) fn prepare(core: &Rc<Core>, to: ReplyTo<Results<()>>, moves: Vec<Move>, limits: Limits) {
    let begin = |of: Move| {
        let replica = movable(core, of)?;
        let may_begin = limits.interrupts || !has_long_work(core, &replica);
        require(may_begin, Obstacle::BackgroundWork)?;
        if limits.preparation.is_zero() {
            check_no_request(core, of)?;
        }
        core.features().notify(|it| it.set_leaving(&replica, true));
        replica.log().begin_leaving();
        // The journal's task runs after all these requests, so they share one release.
        try_leave_journals(core, of);
        Ok(())
    };
    let begun: Results<()> = moves.into_iter().map(|of| (of, begin(of))).collect();
    if limits.preparation.is_zero() {
        return core.send_reply(to, begun);
    }
    let deadline = core.reactor().now() + limits.preparation;
    reply_later(core, to, async move |core| {
        let (leaving, mut results): (Vec<_>, Vec<_>) =
            begun.into_iter().partition(|it| it.1.is_ok());
        let leaving = leaving.into_iter().map(|it| it.0).collect();
        let check = |_, of| check_prepared(&core, of);
        results.extend(retry_each(&core, leaving, deadline, check).await);
        results
    });
}

#[derive(Clone)]
pub(super) struct HoldStep {
    pub(super) group: Arc<[TopicIdPartition]>,
    pub(super) hold: Hold,
    /// The sources and the targets.
    pub(super) shards: Arc<[ShardId]>,
    pub(super) deadline: Monotonic,
    pub(super) arrivals: Arrivals,
    pub(super) reason: Reason,
}

/// On all shards: holds requests, and replies whether the earlier ones have arrived. For the switch
/// itself, the shard must also have applied all metadata that it was sent.
pub(super) fn hold(core: &Rc<Core>, to: ReplyTo<bool>, step: HoldStep) {
    let HoldStep {
        group,
        hold,
        shards,
        deadline,
        arrivals,
        reason,
    } = step;
    let commands_since = core.move_delays().commands_since();
    if commands_since.is_some_and(|it| core.reactor().now().since(it) > COMMAND_TIME_MAX) {
        return core.send_reply(to, false);
    }
    core.hold(group, hold);
    Balance::of(core).arrivals.replace(Some((arrivals, reason)));
    reply_later(core, to, async move |core| {
        let barriers = Vec::from_iter(shards.iter().filter_map(|it| core.barrier(*it)));
        for barrier in barriers {
            if barrier.await.is_none() {
                return false;
            }
        }
        let is_ready = || hold == Hold::Appends || !has_commands(&core);
        poll_until(&core, deadline, is_ready).await
    });
}

/// On a source: waits until the leaders' appends have their responses.
pub(super) fn drain(
    core: &Rc<Core>,
    to: ReplyTo<Results<()>>,
    moves: Vec<Move>,
    deadline: Monotonic,
) {
    reply_later(core, to, async move |core| {
        let check = |_, of: Move| {
            let replica = movable(&core, of)?;
            let is_drained = !replica.is_leader() || replica.has_finished_appends();
            require(is_drained, Obstacle::Appends)?;
            check_prepared(&core, of)
        };
        retry_each(&core, moves, deadline, check).await
    });
}

/// On a source: gives up each replica as soon as no task uses it.
pub(super) fn detach(
    core: &Rc<Core>,
    to: ReplyTo<()>,
    (moves, departures): (Vec<Move>, Departures),
    reason: Reason,
    deadline: Monotonic,
) {
    reply_later(core, to, async move |core| {
        let try_detach = |of: Move| {
            let replica = movable(&core, of)?;
            require(!has_commands(&core), Obstacle::BusyShard)?;
            check_no_request(&core, of)?;
            require(try_leave_journals(&core, of), Obstacle::Journal)?;
            let detached = replica.try_detach(&core).ok_or(Obstacle::InUse)?;
            record_move(&core, of, reason);
            Ok(Box::new(detached))
        };
        let depart = |index, of| departures.depart(index, || try_detach(of));
        retry_each(&core, moves, deadline, depart).await;
    });
}

/// On any shard: serves the replicas that have arrived for it. If shard 0 has stopped waiting for a
/// target, requests can overtake its message, so this runs before every message in a move.
pub(super) fn attach(core: &Rc<Core>) {
    let Some((arrivals, reason)) = Balance::of(core).arrivals.borrow().clone() else {
        return;
    };
    let replicas = arrivals.take(core.reactor().shard());
    let has_folded = reason == Reason::Fold && !replicas.is_empty();
    for (of, replica) in replicas {
        record_move(core, of, reason);
        replica.attach(core);
    }
    if has_folded {
        Balance::of(core).watch_work(core, true);
    }
}

/// How an attempt has ended for each of its partitions.
#[derive(Clone, Default)]
pub(super) struct Outcome {
    pub(super) moved: Vec<Move>,
    pub(super) stayed: Vec<(Move, Obstacle)>,
}

/// On all shards that had a step, however far the attempt has come.
pub(super) fn resume(core: &Rc<Core>, outcome: &Outcome, reason: Reason) {
    Balance::of(core).arrivals.take();
    for &of in &outcome.moved {
        record_move(core, of, reason);
        core.reroute_pushes(of.partition, of.to);
    }
    for replica in outcome
        .stayed
        .iter()
        .filter_map(|it| core.replica(&it.0.partition))
    {
        core.features().notify(|it| it.set_leaving(&replica, false));
        replica.log().cancel_leaving();
        if !replica.is_leader() && core.is_established(replica.partition()) {
            core.assign_role(&replica);
        }
    }
    core.release_held();
}

fn reply_later<T: Send + 'static>(
    core: &Rc<Core>,
    to: ReplyTo<T>,
    work: impl AsyncFnOnce(Rc<Core>) -> T + 'static,
) {
    let serving = Rc::clone(core);
    let running = async move { serving.send_reply(to, work(Rc::clone(&serving)).await) };
    core.reactor().spawn(running).detach();
}

/// Returns whether `is_done` has held by the deadline. It is called at least once.
async fn poll_until(core: &Core, deadline: Monotonic, mut is_done: impl FnMut() -> bool) -> bool {
    let began = core.reactor().now();
    while !is_done() {
        let now = core.reactor().now();
        if now >= deadline {
            return false;
        }
        let pause = (now.since(began) / 8).clamp(POLL_INTERVAL_MIN, POLL_INTERVAL_MAX);
        core.reactor().sleep(pause.min(deadline.since(now))).await;
    }
    true
}

/// Repeats `step` for each partition until it succeeds, fails for good, or the deadline has passed.
async fn retry_each<T>(
    core: &Core,
    moves: Vec<Move>,
    deadline: Monotonic,
    step: impl Fn(usize, Move) -> Result<T, Obstacle>,
) -> Results<T> {
    let is_final = |it: &Result<T, Obstacle>| matches!(it, Ok(_) | Err(Obstacle::Unmovable));
    let mut results: Results<T> = moves
        .into_iter()
        .map(|of| (of, Err(Obstacle::BusyShard)))
        .collect();
    let round = || {
        for (index, (of, result)) in results.iter_mut().enumerate() {
            if !is_final(result) {
                *result = step(index, *of);
            }
        }
        results.iter().all(|it| is_final(&it.1))
    };
    poll_until(core, deadline, round).await;
    results
}

fn record_move(core: &Core, of: Move, reason: Reason) {
    core.record_move(of.partition, of.to, reason == Reason::Fold);
}

fn movable(core: &Core, of: Move) -> Result<Rc<Replica>, Obstacle> {
    let replica = core.replica(&of.partition);
    let replica = replica.filter(|it| it.is_movable(core) && !core.have_moves_ended());
    replica.ok_or(Obstacle::Unmovable)
}

fn has_commands(core: &Core) -> bool {
    core.move_delays().commands_since().is_some()
}

fn check_no_request(core: &Core, of: Move) -> Result<(), Obstacle> {
    let has_request = core.move_delays().has_request_for(of.partition);
    require(!has_request, Obstacle::Request)
}

fn has_long_work(core: &Core, replica: &Replica) -> bool {
    replica.log().has_long_work() || core.features().iter().any(|it| it.has_long_work(replica))
}

/// Covers all directories, because a deleted replica of the partition may have been in another.
fn try_leave_journals(core: &Core, of: Move) -> bool {
    let mut directories = core.online_directories().into_iter();
    directories.all(|(_, it)| it.journaling().try_release_frames(of.partition))
}

fn check_prepared(core: &Core, of: Move) -> Result<(), Obstacle> {
    let replica = movable(core, of)?;
    check_no_request(core, of)?;
    require(try_leave_journals(core, of), Obstacle::Journal)?;
    let is_busy = has_long_work(core, &replica) || replica.log().has_background_work();
    require(!is_busy, Obstacle::BackgroundWork)
}

fn require(condition: bool, otherwise: Obstacle) -> Result<(), Obstacle> {
    condition.then_some(()).ok_or(otherwise)
}
