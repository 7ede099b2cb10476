//! Measures a shard's load from counters that requests already keep.
//!
//! The load is the thread's CPU time, so it includes connections, coordinators and the work of
//! shard 0. Connections and partitions divide it by their estimated work.

use std::cmp::Reverse;
use std::time::Duration;

use super::driver::Balance;
use super::policy::{CORE, Load, ShardLoad};
use crate::shard::kernel::core::Core;
use crate::shard::kernel::features::Feature;
use crate::shard::kernel::replicas::replica::Replica;
use crate::types::{Monotonic, TopicIdPartition};

// Rough costs, in units of one appended byte. Only their ratios matter.
const BATCH_WORK: u64 = 16_000;
const REQUEST_WORK: u64 = 32_000;
/// An owner hands records to the connection's shard without copying them.
const READ_BYTES_PER_WORK: u64 = 8;

const REPORTED_PARTITIONS_MAX: usize = 32;

/// A shard's totals at its last sample.
#[derive(Default)]
pub(super) struct Meter {
    at: Monotonic,
    busy_time: Duration,
    connection_work: u64,
    /// In the order of the partitions. Empty unless that sample included them.
    partition_work: Vec<(TopicIdPartition, u64)>,
}

fn work_of(replica: &Replica) -> u64 {
    let traffic = replica.current_traffic().get();
    replica.log().appended_batch_count() * BATCH_WORK
        + traffic.bytes_in
        + traffic.bytes_out / READ_BYTES_PER_WORK
}

impl Meter {
    fn load_since(&self, earlier: &Meter) -> ShardLoad {
        let part = |of: Load, part: u128, whole: u128| {
            (of as u128 * part.min(whole) / whole.max(1)) as Load
        };
        let busy_time = self.busy_time.saturating_sub(earlier.busy_time);
        let total = part(
            CORE,
            busy_time.as_nanos(),
            self.at.since(earlier.at).as_nanos(),
        );
        let known = &earlier.partition_work;
        let mut active = Vec::from_iter(self.partition_work.iter().filter_map(|&(of, work)| {
            let index = known.binary_search_by_key(&of, |it| it.0).ok()?;
            Some((of, work.checked_sub(known[index].1).filter(|it| *it > 0)?))
        }));
        let all_work = active.iter().map(|it| it.1).sum::<u64>()
            + self.connection_work.saturating_sub(earlier.connection_work);
        active.sort_by_key(|it| Reverse(it.1));
        let busiest = active.into_iter().take(REPORTED_PARTITIONS_MAX);
        let partitions = busiest.map(|(of, work)| (of, part(total, work.into(), all_work.into())));
        ShardLoad {
            total,
            partitions: partitions.collect(),
        }
    }
}

pub(in crate::shard) fn measure_load(core: &Core, has_partitions: bool) -> ShardLoad {
    let totals = core.metrics.totals();
    let replicas = has_partitions
        .then(|| core.replicas.all())
        .into_iter()
        .flatten();
    let meter = Meter {
        at: core.reactor.now(),
        busy_time: core.reactor.busy_time().unwrap_or_default(),
        connection_work: totals.requests * REQUEST_WORK + totals.received_bytes + totals.sent_bytes,
        partition_work: replicas.map(|it| (it.partition(), work_of(&it))).collect(),
    };
    let mut load = meter.load_since(&Balance::of(core).meter.borrow());
    Balance::of(core).meter.replace(meter);
    load.partitions
        .retain(|of, _| core.replica(of).is_some_and(|it| it.is_movable(core)));
    load
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_share_the_cpu_time_with_connections() {
        let of = |partition| TopicIdPartition {
            topic_id: Default::default(),
            partition,
        };
        let earlier = Meter {
            partition_work: vec![(of(0), 50), (of(1), 0), (of(2), 900)],
            ..Meter::default()
        };
        // Partition 2 was reopened, and partition 3 has arrived with its totals.
        let later = Meter {
            at: Monotonic(2_000_000_000),
            busy_time: Duration::from_millis(1600),
            connection_work: 400,
            partition_work: vec![(of(0), 350), (of(1), 100), (of(2), 5), (of(3), 9000)],
        };
        let load = later.load_since(&earlier);
        assert_eq!(load.total, 800);
        assert_eq!(load.partitions, [(of(0), 300), (of(1), 100)].into());
    }
}
