//! Expires idempotent producers that have been idle for `producer.id.expiration.ms`, on the shard
//! that owns the partitions.

use std::rc::Rc;
use std::time::Duration;

use ringlog_protocol::metrics::Counter;

use super::replica::Replica;
use crate::shard::kernel::core::Core;

/// Checks this shard's partitions every `producer.id.expiration.check.interval.ms`, until the
/// broker stops.
pub(in crate::shard) async fn run(core: Rc<Core>) {
    let interval = core.config.producer_id_expiration_check_interval;
    while !core.has_ended() {
        core.reactor.sleep(interval).await;
        look(&core).await;
    }
}

async fn look(core: &Core) {
    let replicas: Vec<Rc<Replica>> = core.replicas.open.borrow().values().cloned().collect();
    for replica in replicas {
        let expiration = expiration(core);
        let (now, wall_clock) = (core.reactor.now(), core.reactor.wall_clock());
        // The borrow of the state must end before this task yields.
        let forgotten_count = {
            let mut state = replica.log().state();
            if state.producers.is_near_limit() {
                let (partition, producers) = (replica.log().partition(), state.producers.len());
                logging::warn!(%partition, producers,
                    "the partition is near its limit of producers, beyond which it forgets the \
                     least recent ones and cannot recognize their retries; reuse producers");
            }
            state.producers.expire(now, wall_clock, expiration)
        };
        core.metrics
            .count(Counter::ProducersForgotten, forgotten_count as u64);
        core.reactor.yield_now().await;
    }
}

/// Returns the current value, which can change at runtime.
fn expiration(core: &Core) -> Duration {
    let dynamic = core.dynamic();
    let expiration_ms = dynamic.settings().number("producer.id.expiration.ms");
    Duration::from_millis(expiration_ms.unsigned_abs())
}
