//! For simulations only: moves random partitions, because simulated work takes no CPU time.

use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use ringlog_protocol::types::{ShardId, TopicIdPartition};
use ringlog_state::metadata::is_internal_topic;

use super::attempt::{Limits, attempt};
use super::policy::{Move, Reason};
use crate::shard::kernel::core::Core;

/// Counts the attempted moves of all processes that share it.
#[derive(Clone, Default)]
pub struct RandomMoves {
    counts: Arc<[AtomicU64; 2]>,
    is_suspended: Arc<AtomicBool>,
    folds: bool,
}

impl RandomMoves {
    /// Returns moves that keep folding and spreading groups of partitions.
    pub fn folding() -> RandomMoves {
        RandomMoves {
            folds: true,
            ..RandomMoves::default()
        }
    }

    pub fn folds(&self) -> bool {
        self.folds
    }

    pub fn count(&self, has_moved: bool) -> u64 {
        self.counts[usize::from(has_moved)].load(Ordering::Relaxed)
    }

    pub fn set_suspended(&self, is_suspended: bool) {
        self.is_suspended.store(is_suspended, Ordering::Relaxed);
    }

    pub(super) async fn run(self, core: Rc<Core>) {
        let (reactor, began) = (core.reactor(), core.reactor().now());
        while !core.have_moves_ended() {
            // Some simulated processes run for milliseconds, and others for minutes.
            let interval_us = (reactor.now().since(began).as_micros() as u64 / 16).max(2_000);
            reactor
                .sleep(Duration::from_micros(reactor.random() % interval_us))
                .await;
            if self.is_suspended.load(Ordering::Relaxed) {
                continue;
            }
            let limits = Limits {
                preparation: Duration::from_millis(100 * (reactor.random() % 4).min(1)),
                pause: Duration::from_micros(500 << (reactor.random() % 9)),
                interrupts: reactor.random().is_multiple_of(2),
            };
            let (reason, moves) = if self.folds {
                choose_group(&core)
            } else {
                (Reason::Relief, Vec::from_iter(choose(&core)))
            };
            let outcome = attempt(&core, &moves, reason, limits).await;
            self.counts[0].fetch_add(outcome.stayed.len() as u64, Ordering::Relaxed);
            self.counts[1].fetch_add(outcome.moved.len() as u64, Ordering::Relaxed);
        }
    }
}

/// Folds each topic onto one of two shards, returns all partitions home, or gives them new homes.
fn choose_group(core: &Core) -> (Reason, Vec<Move>) {
    let below = |count: usize| core.reactor().random() as usize % count;
    let any_shard = || ShardId(below(core.reactor().shard_count()) as u16);
    let reason = [Reason::Fold, Reason::Fold, Reason::Spread, Reason::Relief][below(4)];
    let (image, targets, mut moves) = (core.image(), [any_shard(), any_shard()], Vec::new());
    for topic in image.topics().filter(|it| !is_internal_topic(&it.name)) {
        let (topic_id, target) = (topic.topic_id, targets[below(2)]);
        for partition in 0..topic.partitions.len() as i32 {
            let partition = TopicIdPartition {
                topic_id,
                partition,
            };
            let to = match reason {
                Reason::Fold => target,
                Reason::Spread | Reason::Unfold => core.home(partition),
                Reason::Relief => any_shard(),
            };
            let from = core.owner(partition);
            moves.extend((from != to).then_some(Move {
                partition,
                from,
                to,
            }));
        }
    }
    (reason, moves)
}

fn choose(core: &Core) -> Option<Move> {
    let below = |count: usize| (core.reactor().random() as usize).checked_rem(count);
    let image = core.image();
    let topics = Vec::from_iter(image.topics().filter(|it| !is_internal_topic(&it.name)));
    let topic = topics[below(topics.len())?];
    let partition = TopicIdPartition {
        topic_id: topic.topic_id,
        partition: below(topic.partitions.len())? as i32,
    };
    let (from, count) = (core.owner(partition), core.reactor().shard_count());
    let to = ShardId(((from.index() + 1 + below(count - 1)?) % count) as u16);
    Some(Move {
        partition,
        from,
        to,
    })
}
