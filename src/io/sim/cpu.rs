//! The CPU time of simulated shards. Work is free unless a test gives batches a cost.

use std::collections::BTreeMap;
use std::time::Duration;

use ringlog_protocol::types::ShardId;

use super::{Handle, ProcessId};

/// Each shard has a core of its own. Times are virtual nanoseconds.
#[derive(Default)]
pub(super) struct Cpus {
    pub(super) batch_cost: Option<u64>,
    shards: BTreeMap<(u32, ShardId), Cpu>,
}

#[derive(Clone, Copy, Default)]
pub(super) struct Cpu {
    /// The shard's tasks do not run before this time.
    pub(super) busy_until: u64,
    /// Includes the time up to `busy_until`.
    charged: u64,
}

impl Cpus {
    pub(super) fn of(&self, process: ProcessId, shard: ShardId) -> Cpu {
        self.shards
            .get(&(process.0, shard))
            .copied()
            .unwrap_or_default()
    }

    /// Keeps a shard's tasks from running for `time`, after its current busy period.
    pub(super) fn occupy(&mut self, process: ProcessId, shard: ShardId, now: u64, time: u64) {
        let cpu = self.shards.entry((process.0, shard)).or_default();
        cpu.busy_until = cpu.busy_until.max(now) + time;
        cpu.charged += time;
    }
}

impl Handle {
    pub(crate) fn charge_batches(&self, count: u64) {
        let mut world = self.world().lock();
        let (now, cpus) = (world.now, &mut world.cpus);
        if let Some(cost) = cpus.batch_cost {
            cpus.occupy(self.process(), self.shard(), now, count * cost);
        }
    }

    pub(crate) fn busy_time(&self) -> Option<Duration> {
        let world = self.world().lock();
        let cpu = world.cpus.of(self.process(), self.shard());
        let used = cpu.charged - cpu.busy_until.saturating_sub(world.now);
        world.cpus.batch_cost.map(|_| Duration::from_nanos(used))
    }
}
