//! Measures a shard's load from counters that requests already keep.
//!
//! The load is the thread's CPU time, so it includes connections, coordinators and the work of
//! shard 0, but not compaction, verification, uploads and copies between log directories.
//! Connections and partitions divide it by their estimated work.

use std::time::Duration;

use ringlog_protocol::types::{Monotonic, TopicIdPartition};

use super::driver::Balance;
use super::policy::{Load, PERCENT, PartitionLoad, ShardLoad};
use crate::shard::kernel::core::Core;
use crate::shard::kernel::features::Feature;
use crate::shard::kernel::replicas::replica::Replica;

// Rough costs, in units of one appended byte. Only their ratios matter.
const BATCH_WORK: u64 = 16_000;
const REQUEST_WORK: u64 = 32_000;
/// An owner hands records to the connection's shard without copying them.
const READ_BYTES_PER_WORK: u64 = 8;

/// A shard's totals at its last sample.
#[derive(Default)]
pub(super) struct Meter {
    at: Monotonic,
    busy_time: Duration,
    connection_work: u64,
    /// In the order of the partitions.
    partitions: Vec<(TopicIdPartition, Counts)>,
}

#[derive(Clone, Copy, Default)]
struct Counts {
    batch_count: u64,
    appended_size: u64,
    read_size: u64,
}

impl Counts {
    fn of(replica: &Replica) -> Counts {
        let traffic = replica.current_traffic().get();
        Counts {
            batch_count: replica.log().appended_batch_count(),
            appended_size: traffic.bytes_in,
            read_size: traffic.bytes_out,
        }
    }

    /// Returns `None` if the log has been reopened.
    fn since(self, earlier: Counts) -> Option<Counts> {
        Some(Counts {
            batch_count: self.batch_count.checked_sub(earlier.batch_count)?,
            appended_size: self.appended_size.checked_sub(earlier.appended_size)?,
            read_size: self.read_size.checked_sub(earlier.read_size)?,
        })
    }

    fn work(self) -> u64 {
        self.batch_count * BATCH_WORK + self.appended_size + self.read_size / READ_BYTES_PER_WORK
    }
}

fn share(of: Load, part: u128, whole: u128) -> Load {
    (of as u128 * part.min(whole) / whole.max(1)) as Load
}

fn share_of_core(busy_time: Duration, time: Duration) -> Load {
    share(100 * PERCENT, busy_time.as_nanos(), time.as_nanos())
}

impl Meter {
    /// Returns the shard's load, and the part and the counts of each partition.
    fn load_since(&self, earlier: &Meter) -> (Load, Vec<(Load, Counts)>) {
        let busy_time = self.busy_time.saturating_sub(earlier.busy_time);
        let (total, known) = (
            share_of_core(busy_time, self.at.since(earlier.at)),
            &earlier.partitions,
        );
        let added = Vec::from_iter(self.partitions.iter().map(|(of, counts)| {
            let index = known.binary_search_by_key(of, |it| it.0).ok();
            index
                .and_then(|it| counts.since(known[it].1))
                .unwrap_or_default()
        }));
        let all_work = added.iter().map(|it| it.work()).sum::<u64>()
            + self.connection_work.saturating_sub(earlier.connection_work);
        let with_load = |it: Counts| (share(total, it.work().into(), all_work.into()), it);
        (total, added.into_iter().map(with_load).collect())
    }
}

/// Returns the load since the last call. The shard then reports its next work to shard 0.
pub(super) fn measure_load(core: &Core) -> ShardLoad {
    let (balance, totals, replicas) = (
        Balance::of(core),
        core.metrics().totals(),
        core.open_replicas(),
    );
    let meter = Meter {
        at: core.reactor().now(),
        busy_time: core.reactor().foreground_time().unwrap_or_default(),
        connection_work: totals.requests * REQUEST_WORK + totals.received_bytes + totals.sent_bytes,
        partitions: replicas
            .iter()
            .map(|it| (it.partition(), Counts::of(it)))
            .collect(),
    };
    let (total, parts) = meter.load_since(&balance.meter.borrow());
    balance.meter.replace(meter);
    balance.seems_idle.set(true);
    balance.watch_work(core, core.folded_count() > 0);
    let movable = replicas
        .iter()
        .zip(parts)
        .filter(|it| it.0.is_movable(core));
    let partitions = movable.map(|(replica, (load, counts))| PartitionLoad {
        partition: replica.partition(),
        owner: core.reactor().shard(),
        home: core.home(replica.partition()),
        log_dir: replica.state.log_dir.unwrap_or_default(),
        is_catching_up: replica
            .state
            .role
            .follower()
            .is_some_and(|it| !it.is_in_sync),
        load,
        batch_count: counts.batch_count,
        appended_size: counts.appended_size,
    });
    ShardLoad {
        total,
        partitions: partitions.collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_share_the_cpu_time_with_connections() {
        let of = |partition, appended_size| {
            let topic_id = Default::default();
            let counts = Counts {
                appended_size,
                ..Counts::default()
            };
            (
                TopicIdPartition {
                    topic_id,
                    partition,
                },
                counts,
            )
        };
        let earlier = Meter {
            partitions: vec![of(0, 50), of(1, 0), of(2, 900)],
            ..Meter::default()
        };
        // Partition 2 was reopened, and partition 3 has arrived with its totals.
        let later = Meter {
            at: Monotonic(2_000_000_000),
            busy_time: Duration::from_millis(1600),
            connection_work: 400,
            partitions: vec![of(0, 350), of(1, 100), of(2, 5), of(3, 9000)],
        };
        let (total, parts) = later.load_since(&earlier);
        assert_eq!(total, 80 * PERCENT);
        assert_eq!(
            Vec::from_iter(parts.iter().map(|it| it.0 / PERCENT)),
            [30, 10, 0, 0]
        );
    }
}
