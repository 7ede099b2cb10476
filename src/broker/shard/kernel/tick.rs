//! The shard's periodic timer, which expires Produce requests, releases memory and measures stalls.
//!
//! It stops on an idle shard. Shard 0 only slows it down, to notice pauses of the process and to
//! wake idle shards that may hold request frames which the other shards have released.

use std::rc::Rc;
use std::time::Duration;

use futures_lite::future;

use super::core::Core;
use crate::io::SharedNotify;
use crate::metrics::Distribution;
use crate::profile::TICK_INTERVAL;
use crate::types::{Monotonic, ShardId};

/// The interval of shard 0 while it is idle.
const IDLE_INTERVAL: Duration = Duration::from_millis(250);

/// Idle shards release memory whenever the broker has received this many bytes.
const RELEASE_STEP_SIZE: u64 = 4 << 20;

/// All shards share `step_received`.
pub(in crate::shard) async fn run(core: Rc<Core>, step_received: SharedNotify) {
    let (reactor, recorder) = (&core.reactor, &core.recorder);
    let mut step = received_steps(&core);
    recorder.keep_active(reactor.now());
    while !core.has_ended() {
        let due_at = recorder.timer_due_at();
        if due_at > reactor.now() {
            let (left, resumed) = (due_at.since(reactor.now()), idle(&core, &step_received));
            if !recorder.is_idle() {
                reactor.sleep(left).await;
            } else if due_at == Monotonic::MAX {
                resumed.await;
            } else {
                reactor.timeout(left, resumed).await;
            }
            continue;
        }
        let (now, is_first) = (reactor.now(), reactor.shard() == ShardId(0));
        core.metrics.record_time(Distribution::ReactorStallTime, now.since(due_at));
        recorder.timer_fired(now, now + TICK_INTERVAL);
        release_memory(&core);
        for replica in core.replicas.take_due(now) {
            replica.fire_timer(&core, now);
        }
        if is_first && received_steps(&core) != step {
            step = received_steps(&core);
            step_received.notify_all();
            recorder.keep_active(now);
        }
        if recorder.may_idle(now) {
            stop_unless_needed(&core, now);
        }
        // A tick that took longer than its interval must not be followed by the next at once.
        if recorder.timer_due_at() <= reactor.now() {
            reactor.yield_now().await;
        }
    }
}

fn stop_unless_needed(core: &Core, now: Monotonic) {
    if core.replicas.has_waiters() {
        return core.recorder.keep_active(now);
    }
    let mut due_at = core.replicas.earliest_timer().unwrap_or(Monotonic::MAX);
    if core.reactor.shard() == ShardId(0) {
        due_at = due_at.min(now + core.reactor.until_multiple_of(IDLE_INTERVAL));
    }
    core.recorder.idle_until(due_at.max(now + TICK_INTERVAL));
}

fn received_steps(core: &Core) -> u64 {
    core.tail_budget.received_size() / RELEASE_STEP_SIZE
}

fn release_memory(core: &Core) {
    core.tail_budget.evict();
    core.fetches.release_memory(core.reactor.now());
}

/// Waits until the shard has work, and releases memory meanwhile.
async fn idle(core: &Core, step_received: &SharedNotify) {
    let timer_added = async {
        core.replicas.timer_added.notified().await;
        core.recorder.keep_active(core.reactor.now());
    };
    // An empty tail cache still gains the journal's batches when they reach their segments.
    let releasing = async {
        loop {
            let step = received_steps(core);
            step_received.until(|| received_steps(core) != step).await;
            release_memory(core);
        }
    };
    future::or(core.recorder.resumed(), future::or(timer_added, releasing)).await;
}
