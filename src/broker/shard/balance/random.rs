//! For simulations only: moves random partitions, because simulated work takes no CPU time.

use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use super::driver::{Limits, attempt};
use super::policy::Move;
use crate::metadata::is_internal_topic;
use crate::shard::kernel::core::Core;
use crate::types::{ShardId, TopicIdPartition};

/// Counts the attempts of all processes that share it.
#[derive(Clone, Default)]
pub struct RandomMoves {
    counts: Arc<[AtomicU64; 2]>,
    is_suspended: Arc<AtomicBool>,
}

impl RandomMoves {
    pub fn count(&self, has_moved: bool) -> u64 {
        self.counts[usize::from(has_moved)].load(Ordering::Relaxed)
    }

    pub fn set_suspended(&self, is_suspended: bool) {
        self.is_suspended.store(is_suspended, Ordering::Relaxed);
    }

    pub(super) async fn run(self, core: Rc<Core>) {
        let (reactor, began) = (&core.reactor, core.reactor.now());
        while !core.routing.is_stopping.get() {
            // Some simulated processes run for milliseconds, and others for minutes.
            let interval_us = (reactor.now().since(began).as_micros() as u64 / 16).max(2_000);
            reactor
                .sleep(Duration::from_micros(reactor.random() % interval_us))
                .await;
            if self.is_suspended.load(Ordering::Relaxed) {
                continue;
            }
            let limits = Limits {
                preparation: Duration::from_millis(100),
                pause: Duration::from_micros(500 << (reactor.random() % 9)),
            };
            if let Some(chosen) = choose(&core) {
                let has_moved = attempt(&core, chosen, limits).await.is_ok();
                self.counts[usize::from(has_moved)].fetch_add(1, Ordering::Relaxed);
            }
        }
    }
}

fn choose(core: &Core) -> Option<Move> {
    let below = |count: usize| (core.reactor.random() as usize).checked_rem(count);
    let image = core.image();
    let topics = Vec::from_iter(image.topics().filter(|it| !is_internal_topic(&it.name)));
    let topic = topics[below(topics.len())?];
    let partition = TopicIdPartition {
        topic_id: topic.topic_id,
        partition: below(topic.partitions.len())? as i32,
    };
    let (from, count) = (core.owner(partition), core.reactor.shard_count());
    let to = ShardId(((from.index() + 1 + below(count - 1)?) % count) as u16);
    Some(Move {
        partition,
        from,
        to,
    })
}
