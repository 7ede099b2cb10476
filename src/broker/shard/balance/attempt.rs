//! Moves a group of partitions under one hold. A partition that is not ready in time drops out.
//!
//! A group shares only its waits. Each log keeps rules 15 and 16 by itself, so a crash may find any
//! part of the group moved.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use ringlog_io::OneshotReceiver;
use ringlog_protocol::metrics::{Counter, Work};
use ringlog_protocol::types::{Monotonic, ShardId};

use super::handover::{Arrivals, Departures, Moving};
use super::policy::{Move, Reason};
use super::steps::{self, HoldStep, Obstacle, Outcome, Results};
use crate::shard::kernel::calls::ReplyTo;
use crate::shard::kernel::core::Core;
use crate::shard::kernel::routing::Hold;

/// The threshold of `ringlog_shard_move_long_pauses_total`.
const LONG_PAUSE: Duration = Duration::from_millis(50);

/// A source drops out if its preparation ends this much later than its limit, because the logs of
/// the other sources bypass their journals meanwhile.
const PREPARATION_DELAY_MAX: Duration = Duration::from_secs(2);

#[derive(Clone, Copy)]
pub(super) struct Limits {
    /// How long the logs may bypass the journal before the pause. If it is zero, they leave the
    /// journal during the pause.
    pub(super) preparation: Duration,
    pub(super) pause: Duration,
    /// Compaction and uploads are cancelled. Otherwise their partitions drop out.
    pub(super) interrupts: bool,
}

/// Tries to move distinct partitions. Each serves on its source or its target afterwards.
///
/// **Invariant:** one call at a time, on shard 0, awaited to its end.
pub(super) async fn attempt(
    core: &Rc<Core>,
    moves: &[Move],
    reason: Reason,
    limits: Limits,
) -> Outcome {
    let mut attempt = Attempt {
        core,
        reason,
        remaining: moves.to_vec(),
        outcome: Outcome::default(),
    };
    let deadline = core.reactor().now() + limits.preparation + PREPARATION_DELAY_MAX;
    attempt
        .on_sources(deadline, move |core, to, own| {
            steps::prepare(core, to, own, limits)
        })
        .await;
    let pause = if attempt.remaining.is_empty() {
        attempt
            .resume(moves.iter().map(|it| it.from).collect())
            .await;
        Duration::ZERO
    } else {
        let paused_at = core.reactor().now();
        let pausing = async {
            attempt.switch(paused_at, limits.pause).await;
            attempt.resume(core.shard_ids().collect()).await;
        };
        core.working(Work::ShardMoves, pausing).await;
        core.reactor().now().since(paused_at)
    };
    attempt.report(pause);
    let outcome = attempt.outcome;
    assert_eq!(outcome.moved.len() + outcome.stayed.len(), moves.len());
    outcome
}

struct Attempt<'a> {
    core: &'a Rc<Core>,
    reason: Reason,
    /// The moves that have passed all steps so far.
    remaining: Vec<Move>,
    outcome: Outcome,
}

impl Attempt<'_> {
    async fn switch(&mut self, paused_at: Monotonic, pause_max: Duration) {
        let (reason, deadline) = (self.reason, paused_at + pause_max);
        let group = BTreeSet::from_iter(self.remaining.iter().map(|it| it.partition));
        assert_eq!(group.len(), self.remaining.len(), "a partition moves once");
        let shards = BTreeSet::from_iter(self.remaining.iter().flat_map(|it| [it.from, it.to]));
        // A partition that cannot drain must leave time for the others to move.
        let drained_by = if group.len() == 1 {
            deadline
        } else {
            paused_at + pause_max * 3 / 4
        };
        let mut step = HoldStep {
            group: group.into_iter().collect(),
            hold: Hold::Appends,
            shards: shards.into_iter().collect(),
            deadline,
            arrivals: Arrivals::default(),
            reason,
        };
        self.hold(&step).await;
        self.on_sources(deadline, move |core, to, own| {
            steps::drain(core, to, own, drained_by)
        })
        .await;
        if self.remaining.is_empty() {
            return;
        }
        step.hold = Hold::Everything;
        self.hold(&step).await;
        let detached = self.detach(deadline).await;
        self.outcome.moved = detached.iter().map(|it| it.0).collect();
        let mut replies = Vec::new();
        for (target, replicas) in by_shard(detached, |it| it.0.to) {
            step.arrivals.put(target, replicas);
            replies.push(self.core.ask(target, |core: &Rc<Core>, to| {
                steps::attach(core);
                core.send_reply(to, ());
            }));
        }
        for reply in replies {
            self.reply_by(deadline, reply).await;
        }
    }

    /// Returns the replicas that their sources have given up by the deadline.
    async fn detach(&mut self, deadline: Monotonic) -> Vec<Moving> {
        let (reason, mut asked, mut detached) = (self.reason, Vec::new(), Vec::new());
        for (source, moves) in by_shard(std::mem::take(&mut self.remaining), |it| it.from) {
            let departures = Departures::new(&moves);
            let own = (moves, departures.clone());
            let start = move |core: &Rc<Core>, to| steps::detach(core, to, own, reason, deadline);
            asked.push((departures, self.core.ask(source, start)));
        }
        for (departures, reply) in asked {
            self.reply_by(deadline, reply).await;
            detached.extend(self.passed(departures.close()));
        }
        detached
    }

    /// Runs a step on all sources at once, and keeps the moves that pass it.
    async fn on_sources(
        &mut self,
        deadline: Monotonic,
        step: impl FnOnce(&Rc<Core>, ReplyTo<Results<()>>, Vec<Move>) + Copy + Send + 'static,
    ) {
        let mut asked = Vec::new();
        for (source, moves) in by_shard(std::mem::take(&mut self.remaining), |it| it.from) {
            let own = moves.clone();
            let start = move |core: &Rc<Core>, to: ReplyTo<Results<()>>| step(core, to, own);
            asked.push((moves, self.core.ask(source, start)));
        }
        for (moves, reply) in asked {
            let Some(results) = self.reply_by(deadline, reply).await else {
                self.abandon(moves);
                continue;
            };
            let passed = self.passed(results);
            self.remaining.extend(passed.iter().map(|it| it.0));
        }
    }

    /// Records the moves that have failed, and returns the others.
    fn passed<T>(&mut self, results: Results<T>) -> Vec<(Move, T)> {
        let mut passed = Vec::new();
        for (of, result) in results {
            match result {
                Ok(value) => passed.push((of, value)),
                Err(obstacle) => self.outcome.stayed.push((of, obstacle)),
            }
        }
        passed
    }

    /// Abandons all moves unless every shard holds their requests in time.
    async fn hold(&mut self, step: &HoldStep) {
        let mut replies = Vec::new();
        for shard in self.core.shard_ids().skip(1).chain([ShardId(0)]) {
            let step = step.clone();
            replies.push(self.core.ask(shard, move |core: &Rc<Core>, to| {
                steps::hold(core, to, step)
            }));
        }
        for reply in replies {
            if self.reply_by(step.deadline, reply).await != Some(true) {
                let moves = std::mem::take(&mut self.remaining);
                return self.abandon(moves);
            }
        }
    }

    /// Shard 0 comes last, so that the metadata that it has held follows the step on every shard.
    /// A blocked shard delays only the next attempt.
    async fn resume(&self, shards: BTreeSet<ShardId>) {
        let (outcome, reason) = (Arc::new(self.outcome.clone()), self.reason);
        let mut replies = Vec::new();
        for shard in shards.into_iter().rev() {
            let outcome = Arc::clone(&outcome);
            replies.push(self.core.ask(shard, move |core: &Rc<Core>, to| {
                steps::resume(core, &outcome, reason);
                core.send_reply(to, ());
            }));
        }
        for reply in replies {
            reply.await;
        }
    }

    async fn reply_by<T>(&self, deadline: Monotonic, reply: OneshotReceiver<T>) -> Option<T> {
        let reactor = self.core.reactor();
        let replied = reactor.timeout(deadline.since(reactor.now()), reply);
        replied.await.flatten()
    }

    fn abandon(&mut self, moves: Vec<Move>) {
        let stayed = moves.into_iter().map(|of| (of, Obstacle::BusyShard));
        self.outcome.stayed.extend(stayed);
    }

    /// Counts the outcome, and logs the first partition that has moved and the first that has not.
    fn report(&self, pause: Duration) {
        let (Outcome { moved, stayed }, metrics) = (&self.outcome, self.core.metrics());
        metrics.count(Counter::ShardMoves, moved.len() as u64);
        metrics.count(Counter::ShardMovesAbandoned, stayed.len() as u64);
        metrics.count(Counter::ShardMovePauseTime, pause.as_nanos() as u64);
        metrics.count(Counter::ShardMoveLongPauses, (pause > LONG_PAUSE).into());
        let (image, pause_us) = (self.core.image(), pause.as_micros());
        let describe = |of: &Move| {
            let name = &image.topic(of.partition.topic_id)?.name;
            Some((
                format!("{name}-{}", of.partition.partition),
                of.from.0,
                of.to.0,
            ))
        };
        if let Some((partition, from, to)) = moved.first().and_then(describe) {
            let message = match self.reason {
                Reason::Fold => "folded the partition, because its load is light",
                Reason::Spread => "returned the partition from an overloaded shard to its own",
                Reason::Unfold => "returned the folded partition to its own shard",
                Reason::Relief => "moved the partition to a less busy shard",
            };
            logging::info!(%partition, from, to, others = moved.len() - 1, pause_us, "{message}");
        }
        if let Some((of, reason)) = stayed.first()
            && let Some((partition, from, to)) = describe(of)
        {
            logging::info!(%partition, from, to, others = stayed.len() - 1, pause_us, %reason,
                "the partition stays on its shard for now");
        }
    }
}

fn by_shard<T>(items: Vec<T>, shard_of: impl Fn(&T) -> ShardId) -> BTreeMap<ShardId, Vec<T>> {
    let mut groups = BTreeMap::<_, Vec<T>>::new();
    for item in items {
        groups.entry(shard_of(&item)).or_default().push(item);
    }
    groups
}
