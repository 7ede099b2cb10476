//! The rules that turn measurements into I/O budgets. docs/tuning.md lists them.
//!
//! A budget in bytes stands for a time: how long the disk is busy with that many bytes. The
//! throughput profile's times give the broker's defaults for two shards on a disk of 840 MB/s.

use serde::Serialize;

use super::measure::Measurement;
use crate::tune::command::Profile;

const MIB: u64 = 1 << 20;

/// For each directory: its 16 concurrent file syncs, and as many file-extending writes.
const WORKERS_PER_DIRECTORY: u64 = 32;
const WORKERS_MAX: u64 = 1024;

pub(super) const KEYS: [&str; 6] = [
    "shard.write.window.max.bytes",
    "shard.flush.step.bytes",
    "shard.background.io.max.bytes",
    "shard.kernel.workers.max",
    "log.cleaner.io.max.bytes.per.second",
    "log.verify.bytes.per.second",
];

#[derive(Serialize, Clone, Debug)]
pub(super) struct Budget {
    pub(super) key: &'static str,
    pub(super) value: u64,
}

/// Returns a budget for each of [`KEYS`]. Each is the smallest that any directory gets.
pub(super) fn derive(
    measurements: &[Measurement],
    profile: Profile,
    shard_count: u64,
) -> Vec<Budget> {
    let workers = WORKERS_MAX.min(WORKERS_PER_DIRECTORY * measurements.len() as u64);
    let of_each = (measurements.iter()).map(|it| of_directory(it, profile, shard_count, workers));
    let least = of_each.reduce(|one, other| std::array::from_fn(|at| one[at].min(other[at])));
    let budgets = KEYS.into_iter().zip(least.into_iter().flatten());
    budgets.map(|(key, value)| Budget { key, value }).collect()
}

/// Returns the values in the order of [`KEYS`].
fn of_directory(disk: &Measurement, profile: Profile, shards: u64, workers: u64) -> [u64; 6] {
    let write = disk.write_bytes_per_second / disk.sharing_count;
    let read = disk.read_bytes_per_second / disk.sharing_count;
    let slower = write.min(read);
    let within = |rate: u64, us: u64| rate.saturating_mul(us) / 1_000_000;
    // Whole MiB, so that noise in the measurement changes the result less often.
    let mib =
        |size: u64, max_mib: u64| (size.saturating_add(MIB / 2) / MIB).clamp(1, max_mib) * MIB;
    let (window, step_us, background_us, cleaner_divisor, verify_divisor) = match profile {
        // The window adapts to 10 ms by itself, so this limit only has to stay out of its way.
        Profile::Throughput => (within(write, 20_000), 20_000, 5_000, 4, 500),
        Profile::Latency => (within(write, 5_000) / shards, 5_000, 1_000, 10, 1_000),
    };
    // A flush step lasts this many commits, which bounds the share of a flush's fixed cost.
    let commit_count = match profile {
        Profile::Throughput => 64,
        Profile::Latency => 4,
    };
    let step_us = (disk.commit_us.saturating_mul(commit_count)).max(step_us);
    [
        mib(window, 64),
        mib(within(write, step_us), 1024),
        // From one disk read for a consumer to all that a shard has under way for them.
        mib(within(slower, background_us) / shards, 8),
        workers,
        mib(slower / cleaner_divisor, 1 << 20),
        mib(read / verify_divisor, 16),
    ]
}

#[cfg(test)]
mod tests {
    use ringlog_config::BrokerConfig;

    use super::*;

    fn disk(write_mb: u64, read_mb: u64, commit_us: u64) -> Measurement {
        Measurement {
            log_dir: "/a".into(),
            measured_in: "/a".into(),
            sharing_count: 1,
            written_bytes: 0,
            write_bytes_per_second: write_mb * 1_000_000,
            read_bytes_per_second: read_mb * 1_000_000,
            commit_us,
        }
    }

    #[test]
    fn the_documented_rules_give_the_budgets() {
        use Profile::{Latency, Throughput};
        let shared = Measurement {
            sharing_count: 2,
            ..disk(1680, 1680, 100)
        };
        let (nvme, rotating) = (disk(3000, 6000, 30), disk(100, 150, 20_000));
        // Sizes and rates are in MiB.
        for (disks, profile, shards, expected) in [
            (
                vec![disk(840, 840, 100)],
                Throughput,
                2,
                [16, 16, 2, 32, 200, 2],
            ),
            (vec![disk(840, 840, 100)], Latency, 2, [2, 4, 1, 32, 80, 1]),
            (
                vec![shared.clone(), shared],
                Throughput,
                2,
                [16, 16, 2, 64, 200, 2],
            ),
            (vec![nvme.clone()], Throughput, 64, [57, 57, 1, 32, 715, 11]),
            (
                vec![rotating.clone()],
                Throughput,
                2,
                [2, 122, 1, 32, 24, 1],
            ),
            (vec![nvme, rotating], Throughput, 2, [2, 57, 1, 64, 24, 1]),
        ] {
            let budgets = derive(&disks, profile, shards).into_iter();
            let values = budgets.map(|it| {
                if it.value < MIB {
                    it.value
                } else {
                    it.value / MIB
                }
            });
            assert_eq!(
                values.collect::<Vec<_>>(),
                expected,
                "{disks:?} {profile:?}"
            );
        }
    }

    #[test]
    fn the_broker_accepts_the_budgets_of_any_disk() {
        let mut random = fastrand::Rng::with_seed(37);
        for round in 0..100 {
            let mut any = || random.u64(..1 << 40) >> random.u32(..41);
            let disks = vec![disk(any(), any(), any()); 1 + round % 40];
            let profile = [Profile::Throughput, Profile::Latency][round % 2];
            let budgets = derive(&disks, profile, random.u64(1..=1024)).into_iter();
            let lines: Vec<String> = budgets
                .map(|it| format!("{}={}", it.key, it.value))
                .collect();
            assert!(BrokerConfig::load(None, &lines).is_ok(), "{lines:?}");
        }
    }
}
