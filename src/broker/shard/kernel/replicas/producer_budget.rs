//! The node's budget for producer state (`producer.state.max.bytes`).
//!
//! Each shard measures its replicas now and then, so appends do no accounting. Above the budget,
//! shards evict idle producers, and the heaviest creators must wait for new IDs. No batch is
//! rejected, because followers and recovery must accept whatever a leader has appended.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use ringlog_protocol::metrics::{Counter, Gauge};
use ringlog_protocol::types::{Monotonic, ShardId};

use crate::shard::kernel::core::{Core, Shard};
use crate::shard::kernel::gauges::gauge;

/// The default budget is the shards' request memory, which follows the node's, but at least this.
const DEFAULT_SIZE_MIN: usize = 256 << 20;

/// How often a shard measures and evicts by itself. Eviction reads every producer.
const REVIEW_INTERVAL: Duration = Duration::from_secs(30);

/// All shards also measure after this many requests for IDs, at most once in the interval.
const SURVEY_REQUEST_COUNT: usize = 32;
const SURVEY_INTERVAL: Duration = Duration::from_millis(250);

/// Above the budget, the heaviest creators together get one ID in this time.
const HEAVY_ID_INTERVAL: Duration = Duration::from_secs(1);

/// The usage that all shards of a node share.
pub(in crate::shard) type ProducerUsage = Arc<Mutex<Usage>>;

#[derive(Default)]
pub(in crate::shard) struct Usage {
    size: usize,
    /// Requests since the last measurement of all shards.
    request_count: usize,
    next_survey_at: Monotonic,
    next_heavy_id_at: Monotonic,
}

/// One shard's part of the budget.
#[derive(Default)]
pub(super) struct ProducerBudget {
    node: ProducerUsage,
    own_size: Cell<usize>,
}

impl ProducerBudget {
    pub(super) fn new(node: ProducerUsage) -> ProducerBudget {
        ProducerBudget {
            node,
            own_size: Cell::new(0),
        }
    }

    fn usage(&self) -> MutexGuard<'_, Usage> {
        self.node.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Shard {
    /// Returns whether an idempotent producer may get a new ID now.
    pub(crate) fn admits_producer(&self, is_heavy_creator: impl FnOnce() -> bool) -> bool {
        let (core, now, limit) = (&self.core, self.core.reactor.now(), limit(&self.core));
        let mut usage = core.replicas.producers.usage();
        usage.request_count += 1;
        if usage.request_count >= SURVEY_REQUEST_COUNT && now >= usage.next_survey_at {
            (usage.request_count, usage.next_survey_at) = (0, now + SURVEY_INTERVAL);
            for shard in core.shard_ids() {
                core.peers.notify(shard, |core| _ = measure(core));
            }
        }
        if usage.size <= limit || !is_heavy_creator() {
            return true;
        }
        if now < usage.next_heavy_id_at {
            core.metrics.count_one(Counter::ProducerIdsDeferred);
            return false;
        }
        usage.next_heavy_id_at = now + HEAVY_ID_INTERVAL;
        true
    }
}

fn limit(core: &Core) -> usize {
    let requests = core.config.shard_request_memory_bytes;
    match core.dynamic().settings().number("producer.state.max.bytes") {
        0 => DEFAULT_SIZE_MIN.max(requests.saturating_mul(core.reactor.shard_count())),
        size => size as usize,
    }
}

fn idle_time(core: &Core) -> Duration {
    let time_ms = core
        .dynamic()
        .settings()
        .number("producer.state.eviction.idle.ms");
    Duration::from_millis(time_ms.unsigned_abs())
}

/// Updates this shard's part of the node's size, and returns the node's.
fn measure(core: &Core) -> usize {
    let (budget, open) = (&core.replicas.producers, core.replicas.open.borrow());
    let size = open
        .values()
        .map(|it| it.log().state().producers.memory_size())
        .sum();
    let mut usage = budget.usage();
    usage.size = usage.size - budget.own_size.replace(size) + size;
    usage.size
}

pub(in crate::shard) fn set_gauges(core: &Core) {
    measure(core);
    let size = core.replicas.producers.own_size.get();
    core.metrics
        .set_gauge(Gauge::ProducerStateBytes, gauge(size));
    if core.reactor.shard() == ShardId(0) {
        core.metrics
            .set_gauge(Gauge::ProducerStateLimitBytes, gauge(limit(core)));
    }
}

/// The shard's task that evicts producers.
pub(in crate::shard) async fn run(core: Rc<Core>) {
    while !core.has_ended() {
        core.reactor
            .sleep(REVIEW_INTERVAL.min(idle_time(&core) / 2))
            .await;
        let (size, limit) = (measure(&core), limit(&core));
        if size > limit {
            if core.reactor.shard() == ShardId(0) {
                logging::warn!(
                    size,
                    limit,
                    "producer state exceeds producer.state.max.bytes, so \
                     idle producers are evicted and the heaviest creators are slowed; `ringlog \
                     top` shows them"
                );
            }
            evict(&core, idle_time(&core)).await;
            measure(&core);
        } else if size > limit / 2 {
            // This only starts the producers' idle clocks, so that some can go at the limit.
            evict(&core, Duration::MAX).await;
        }
    }
}

async fn evict(core: &Core, idle_time: Duration) {
    // A strong reference would keep a replica from moving to another shard.
    let replicas = Vec::from_iter(core.replicas.open.borrow().values().map(Rc::downgrade));
    for replica in replicas {
        let now = core.reactor.now();
        let evicted = replica
            .upgrade()
            .map(|it| it.log().state().producers.evict_idle(now, idle_time));
        core.metrics
            .count(Counter::ProducersEvicted, evicted.unwrap_or(0) as u64);
        core.reactor.yield_now().await;
    }
}
