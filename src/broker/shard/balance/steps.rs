//! The steps of a move, on the shards that shard 0 sends them to.

use std::rc::Rc;
use std::time::Duration;

use super::policy::Move;
use crate::io::oneshot;
use crate::shard::kernel::calls::ReplyTo;
use crate::shard::kernel::core::Core;
use crate::shard::kernel::replicas::replica::Replica;
use crate::shard::kernel::replicas::replica::detach::DetachedReplica;
use crate::shard::kernel::routing::Hold;
use crate::types::Monotonic;

/// The longest time for which a log bypasses the journal before its pause.
const BYPASS_TIME_MAX: Duration = Duration::from_secs(2);

/// A wait checks its condition after an eighth of the time that it has taken, within these bounds.
const POLL_INTERVAL_MIN: Duration = Duration::from_micros(100);
const POLL_INTERVAL_MAX: Duration = Duration::from_millis(20);

pub(in crate::shard) struct Step {
    pub(super) of: Move,
    pub(super) action: Action,
    pub(super) deadline: Monotonic,
}

pub(super) enum Action {
    /// On the source, while it serves: let slow work end, and leave the journal.
    Prepare,
    /// On all shards: hold requests, and wait until the earlier ones have arrived.
    Hold(Hold),
    /// On the source: wait until the leader's appends have their responses.
    Drain,
    Detach,
    Attach(Box<DetachedReplica>),
    /// On all shards, however far the move has come.
    Resume {
        has_moved: bool,
    },
}

/// Why a partition has stayed on its shard.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub(in crate::shard) enum Obstacle {
    #[error("the replica is closing, catching up or being repaired")]
    Unmovable,
    #[error("compaction, an upload or other background work has not ended")]
    BackgroundWork,
    #[error("the journal has not released its batches")]
    Journal,
    #[error("its appends have not completed")]
    Appends,
    #[error("a read or another task still uses it")]
    InUse,
    #[error("a shard is busy")]
    BusyShard,
}

pub(in crate::shard) type StepResult = Result<Option<Box<DetachedReplica>>, Obstacle>;

/// Starts a step. Routes and owners change before this returns, in the order of the mesh.
pub(in crate::shard) fn start_step(core: &Rc<Core>, to: ReplyTo<StepResult>, step: Step) {
    let Step {
        of,
        action,
        deadline,
    } = step;
    let task = StepTask {
        core: Rc::clone(core),
        of,
        deadline,
    };
    match action {
        Action::Prepare => return task.spawn(to, StepTask::prepare),
        Action::Hold(hold) => {
            core.routing.hold.set(Some((of.partition, hold)));
            return task.spawn(to, async move |it| it.await_earlier(hold).await);
        }
        Action::Drain => return task.spawn(to, StepTask::drain),
        Action::Detach => return task.spawn(to, StepTask::detach),
        Action::Attach(replica) => {
            task.record_move();
            replica.attach(core);
        }
        Action::Resume { has_moved } => {
            if has_moved {
                task.record_move();
                core.replication.receivers.reroute(of.partition, of.to);
            } else if let Some(replica) = core.replica(&of.partition) {
                core.features.tell(|it| it.set_leaving(&replica, false));
                replica.log().cancel_leaving();
                if !replica.is_leader() && core.is_established(of.partition) {
                    core.assign_role(&replica);
                }
            }
            core.release_held();
        }
    }
    core.answer(to, Ok(None));
}

struct StepTask {
    core: Rc<Core>,
    of: Move,
    deadline: Monotonic,
}

impl StepTask {
    fn spawn(
        self,
        to: ReplyTo<StepResult>,
        work: impl AsyncFnOnce(StepTask) -> StepResult + 'static,
    ) {
        let (core, reactor) = (Rc::clone(&self.core), self.core.reactor.clone());
        let running = async move { core.answer(to, work(self).await) };
        reactor.spawn(running).detach();
    }

    fn record_move(&self) {
        self.core
            .owners
            .borrow_mut()
            .record_move(self.of.partition, self.of.to);
    }

    /// Repeats `attempt` until it succeeds, fails for good, or the deadline has passed.
    async fn retry<T>(&self, attempt: impl Fn() -> Result<T, Obstacle>) -> Result<T, Obstacle> {
        let reactor = &self.core.reactor;
        let began = reactor.now();
        loop {
            let (result, now) = (attempt(), reactor.now());
            if matches!(result, Ok(_) | Err(Obstacle::Unmovable)) || now >= self.deadline {
                return result;
            }
            let pause = (now.since(began) / 8).clamp(POLL_INTERVAL_MIN, POLL_INTERVAL_MAX);
            reactor.sleep(pause.min(self.deadline.since(now))).await;
        }
    }

    fn replica(&self) -> Result<Rc<Replica>, Obstacle> {
        let (core, replica) = (&self.core, self.core.replica(&self.of.partition));
        let replica = replica.filter(|it| it.is_movable(core) && !core.routing.is_stopping.get());
        replica.ok_or(Obstacle::Unmovable)
    }

    /// Covers all directories, because a deleted replica of the partition may have been in another.
    fn leave_journals(&self) -> Result<(), Obstacle> {
        let mut directories = self.core.online_directories().into_iter();
        let has_left = directories.all(|(_, it)| it.try_release_frames(self.of.partition));
        require(has_left, Obstacle::Journal)
    }

    async fn prepare(mut self) -> StepResult {
        let features = &self.core.features;
        let is_busy = |replica: &Replica| features.iter().any(|it| it.has_long_work(replica));
        let is_calm = |it: &Replica| {
            require(
                !is_busy(it) && !it.log().has_background_work(),
                Obstacle::BackgroundWork,
            )
        };
        self.replica()
            .map(|replica| features.tell(|it| it.set_leaving(&replica, true)))?;
        self.retry(|| {
            let replica = self.replica()?;
            require(
                !is_busy(&replica) && !replica.log().has_long_work(),
                Obstacle::BackgroundWork,
            )
        })
        .await?;
        self.replica()?.log().begin_leaving();
        self.deadline = self.core.reactor.now() + BYPASS_TIME_MAX;
        self.retry(|| {
            let replica = self.replica()?;
            self.leave_journals().and(is_calm(&replica))
        })
        .await?;
        Ok(None)
    }

    /// Waits until this shard's earlier requests have arrived. For the switch itself, the shard
    /// must also have applied all metadata that it was sent.
    async fn await_earlier(self, hold: Hold) -> StepResult {
        let barriers = [self.of.from, self.of.to].map(|shard| {
            let (sender, receiver) = oneshot();
            // Over the mesh even to this shard, as its notices go.
            self.core
                .call_over_mesh(shard, sender, |core, to| core.answer(to, ()));
            receiver
        });
        for barrier in barriers {
            barrier.await.ok_or(Obstacle::Unmovable)?;
        }
        let is_ready = || hold == Hold::Appends || !self.core.routing.is_delayed();
        self.retry(|| require(is_ready(), Obstacle::BusyShard))
            .await?;
        Ok(None)
    }

    async fn drain(self) -> StepResult {
        let is_drained = |it: Rc<Replica>| !it.is_leader() || it.has_finished_appends();
        self.retry(|| require(is_drained(self.replica()?), Obstacle::Appends))
            .await?;
        Ok(None)
    }

    async fn detach(self) -> StepResult {
        self.retry(|| {
            let replica = self.replica()?;
            require(!self.core.routing.is_delayed(), Obstacle::BusyShard)?;
            self.leave_journals()?;
            let detached = replica.try_detach(&self.core).ok_or(Obstacle::InUse)?;
            self.record_move();
            Ok(Some(Box::new(detached)))
        })
        .await
    }
}

fn require(condition: bool, otherwise: Obstacle) -> Result<(), Obstacle> {
    condition.then_some(()).ok_or(otherwise)
}
