//! A script for each [`BrokenRule`], which passes with the rule and fails without it in any seed.

use std::fmt::Debug;
use std::panic::{AssertUnwindSafe, catch_unwind};

use ringlog_io::WRITE_UNIT;
use ringlog_io::sim::DiskFault;
use ringlog_protocol::batch::{BatchIter, CrcCheck};

use super::*;

const MACHINE: MachineId = MachineId::FIRST;

/// Far longer than any operation of the simulated disk takes by itself.
const MOMENT: Duration = Duration::from_millis(50);
const DELAY: Duration = Duration::from_secs(1);

/// A batch with so many units that no seed keeps or loses all of them by chance.
const LARGE_SIZE: usize = 64 * WRITE_UNIT;

pub(super) const LOST: &str = "acknowledged batches are lost";
pub(super) const RETURNED: &str = "the log has batches that do not belong to it";
const CORRUPT: &str = "recovery takes a crash for corruption";

type Script = fn(&Case);

/// Returns the script for a rule, and how it fails without the rule.
fn script(rule: BrokenRule) -> Option<(Script, &'static str)> {
    Some(match rule {
        BrokenRule::AcknowledgesUnwritten => (kill_while_the_disk_hangs, LOST),
        BrokenRule::FlushCountsLaterWrites => (write_during_a_flush, LOST),
        BrokenRule::OverlapsWrites => (append_during_a_write, "two writes cover the same unit"),
        BrokenRule::AbandonsSlowWrites => (flush_on_a_slow_disk, LOST),
        BrokenRule::LocksNothing => (restart_before_a_late_write, LOST),
        BrokenRule::FlushesTheDeviceOnly => (|it| flush_many_batches(it, kill_safe()), LOST),
        BrokenRule::CountsUnsyncedZeros => (|it| flush_many_batches(it, power_safe()), LOST),
        BrokenRule::CutsNothing => (append_after_a_torn_write, RETURNED),
        BrokenRule::PassesTheMark => (tear_a_header_in_a_new_segment, RETURNED),
        BrokenRule::IgnoresUnflushedLimit => (lose_the_first_unflushed_unit, CORRUPT),
        BrokenRule::CheckpointsAhead => (checkpoint_unflushed_batches, CORRUPT),
        BrokenRule::DropsAheadOfTheStart => (kill_after_a_deletion, RETURNED),
        BrokenRule::ForgetsOldSegments => (restart_with_old_segments, LOST),
        BrokenRule::RetriesFailedFlush => (fail_one_flush, LOST),
        // In removal.rs and recycled.rs.
        BrokenRule::RecyclesWhileRead | BrokenRule::BelievesOldBatches => return None,
        // In two_crashes.rs, corruption.rs and damage.rs of tests/sim.
        BrokenRule::LeavesHiddenBytes
        | BrokenRule::CutsCorruption
        | BrokenRule::ServesUnchecked => return None,
    })
}

#[test]
fn each_script_fails_only_without_its_rule() {
    for rule in BrokenRule::ALL {
        if let Some((script, failure)) = script(rule) {
            assert_detects(rule, failure, |sim, broken| script(&Case { sim, broken }));
        }
    }
}

/// Requires `script` to pass without `flag`, and with it to panic with the text `failure`, in each
/// of `RINGLOG_SCRIPT_SEEDS` seeds.
pub(super) fn assert_detects<F: Copy + Debug>(
    flag: F,
    failure: &str,
    script: impl Fn(Rc<Simulation>, Option<F>),
) {
    for seed in 0..std::env::var("RINGLOG_SCRIPT_SEEDS").map_or(2, |it| it.parse().unwrap()) {
        let failure_with = |broken| {
            let sim = Rc::new(simulation(seed));
            sim.lose_all_unflushed_data();
            let panic = catch_unwind(AssertUnwindSafe(|| script(sim, broken))).err()?;
            Some(panic.downcast_ref::<String>().cloned().unwrap_or_default())
        };
        assert_eq!(failure_with(None), None, "without {flag:?}, seed {seed}");
        let found = failure_with(Some(flag));
        let is_expected = found.as_ref().is_some_and(|it| it.contains(failure));
        assert!(is_expected, "{flag:?}, seed {seed}: {found:?}");
    }
}

/// Requires `found` to be a prefix of `appended` with at least the acknowledged batches.
pub(super) fn assert_prefix(found: &[Timestamp], appended: &[Timestamp], acknowledged: Offset) {
    assert!(appended.starts_with(found), "{RETURNED}: {found:?}");
    assert!(found.len() as Offset >= acknowledged, "{LOST}: {found:?}");
}

struct Case {
    sim: Rc<Simulation>,
    broken: Option<BrokenRule>,
}

impl Case {
    /// Runs `body` on the open log. The process then dies, and its disk operations continue.
    fn run<T: 'static>(
        &self,
        config: LogConfig,
        body: impl AsyncFnOnce(&Simulation, &Reactor, &Log) -> T + 'static,
    ) -> T {
        let (sim, broken) = (Rc::clone(&self.sim), self.broken);
        self.sim.run(MACHINE, async move |reactor| {
            let directory = open_broken_directory(&reactor, broken).await;
            let log = match try_open(&directory, config).await {
                Err(error @ LogError::Corrupt { .. }) => panic!("{CORRUPT}: {error}"),
                opened => opened.unwrap(),
            };
            reactor.sleep(MOMENT).await;
            body(&sim, &reactor, &log).await
        })
    }

    /// Recovers the log, and checks the IDs of its batches with [`assert_prefix`].
    fn check(&self, config: LogConfig, appended: &[Timestamp], acknowledged: Offset) {
        let found = self.run(config, async |_, _, log| ids(log).await);
        assert_prefix(&found, appended, acknowledged);
    }

    fn check_after_power_cut(&self, config: LogConfig, appended: &[Timestamp], durable: Offset) {
        self.sim.power_cut(MACHINE);
        self.check(config, appended, durable);
    }

    /// Gives a unit of a segment its earlier contents, as a power cut during its write can.
    fn lose_unit(&self, base_offset: Offset, unit: u64, before: &[u8]) {
        assert!((self.sim).lose_write(MACHINE, &segment(base_offset), unit, 0, before));
    }
}

fn kill_safe() -> LogConfig {
    LogConfig {
        flush_before_ack: false,
        ..LogConfig::default()
    }
}

fn power_safe() -> LogConfig {
    LogConfig {
        flush_before_ack: true,
        ..LogConfig::default()
    }
}

fn segment(base_offset: Offset) -> PathBuf {
    let log = Path::new(DIRECTORY).join("t-0");
    segment_path(&log, base_offset, extension::LOG)
}

/// Appends a batch of exactly `size` bytes, whose timestamp and contents are `id`.
fn put(log: &Log, id: Timestamp, size: usize) {
    let build = |value_size| {
        let mut builder = BatchBuilder::new(BatchOptions::default(), 0);
        builder.append(id, None, Some(&vec![id as u8; value_size]), &[]);
        builder.close()
    };
    let overhead = build(size).len() - size;
    let batch = build(size - overhead);
    assert_eq!(batch.len(), size);
    append_bytes(log, batch, 0, id);
}

async fn put_flushed(log: &Log, ids: impl IntoIterator<Item = Timestamp>, size: usize) {
    for id in ids {
        put(log, id, size);
        log.flush_all().await.unwrap();
    }
}

async fn ids(log: &Log) -> Vec<Timestamp> {
    let start = log.state().log_start_offset;
    let end = log.state().log_end_offset;
    let mut ids = Vec::new();
    for offset in start..end {
        let read = read(log, offset).await;
        let read = read.unwrap_or_else(|error| panic!("{LOST}: {error}"));
        let bytes = read.chunks.concat();
        let batch = BatchIter::new(&bytes, CrcCheck::Verify).next();
        ids.push(batch.expect("a valid batch").max_timestamp);
    }
    ids
}

/// The second batch shares a unit with the first, so it cannot be submitted.
fn kill_while_the_disk_hangs(case: &Case) {
    let written = case.run(kill_safe(), async |sim, reactor, log| {
        sim.hang_disk(MACHINE, Path::new(DIRECTORY), DELAY);
        for id in [1, 2] {
            put(log, id, 1_000);
            reactor.sleep(MOMENT).await;
        }
        log.progress().written_end
    });
    case.check(kill_safe(), &[1, 2], written);
}

fn write_during_a_flush(case: &Case) {
    let durable = case.run(kill_safe(), async |sim, reactor, log| {
        put_flushed(log, [1], WRITE_UNIT).await;
        sim.delay_disk(MACHINE, DiskFault::Flush, DELAY);
        put(log, 2, WRITE_UNIT);
        let first = log.clone();
        let flush = reactor.spawn(async move { first.flush_all().await });
        reactor.sleep(MOMENT).await;
        put(log, 3, WRITE_UNIT);
        flush.await.unwrap();
        sim.end_disk_delays(MACHINE);
        log.progress().durable_end
    });
    case.check_after_power_cut(kill_safe(), &[1, 2, 3], durable);
}

/// The simulated disk rejects overlapping writes.
fn append_during_a_write(case: &Case) {
    case.run(kill_safe(), async |sim, reactor, log| {
        sim.delay_disk(MACHINE, DiskFault::Write, DELAY);
        put(log, 1, 1_000);
        reactor.sleep(MOMENT).await;
        sim.end_disk_delays(MACHINE);
        put_flushed(log, [2], LARGE_SIZE).await;
    });
    case.check_after_power_cut(kill_safe(), &[1, 2], 2);
}

fn flush_on_a_slow_disk(case: &Case) {
    case.run(kill_safe(), async |sim, _, log| {
        sim.delay_disk(MACHINE, DiskFault::Write, DELAY);
        put_flushed(log, [1], 1_000).await;
        sim.end_disk_delays(MACHINE);
    });
    case.check_after_power_cut(kill_safe(), &[1], 1);
}

/// Without the lock, the first batch lands on the second.
fn restart_before_a_late_write(case: &Case) {
    case.run(kill_safe(), async |sim, reactor, log| {
        sim.delay_disk(MACHINE, DiskFault::Write, DELAY);
        put(log, 1, LARGE_SIZE);
        reactor.sleep(MOMENT).await;
        sim.end_disk_delays(MACHINE);
    });
    case.run(kill_safe(), async |_, reactor, log| {
        put_flushed(log, [2], LARGE_SIZE).await;
        reactor.sleep(DELAY).await;
    });
    let found = case.run(kill_safe(), async |_, _, log| ids(log).await);
    assert!(found.ends_with(&[2]), "{LOST}: {found:?}");
}

/// The file grows several times: by its batches if the log is kill-safe, and otherwise by zeros.
fn flush_many_batches(case: &Case, config: LogConfig) {
    case.run(config.clone(), async |_, reactor, log| {
        for id in 1..=50 {
            put_flushed(log, [id], 3 * WRITE_UNIT).await;
            reactor.sleep(MOMENT).await;
        }
    });
    case.check_after_power_cut(config, &Vec::from_iter(1..=50), 50);
}

/// Batch 4 ends where the discarded batch 3 began.
fn append_after_a_torn_write(case: &Case) {
    case.run(kill_safe(), async |_, reactor, log| {
        (1..=3).for_each(|id| put(log, id, WRITE_UNIT));
        reactor.sleep(MOMENT).await;
    });
    case.lose_unit(0, 1, &[0; WRITE_UNIT]);
    case.run(kill_safe(), async |_, _, log| {
        put_flushed(log, [4], WRITE_UNIT).await;
    });
    case.check(kill_safe(), &[1, 4], 2);
}

/// Only the base offset of batch 4, which no CRC covers, reaches the disk.
fn tear_a_header_in_a_new_segment(case: &Case) {
    const SIZE: usize = WRITE_UNIT - size_of::<Offset>();
    let config = LogConfig {
        segment_size_max: 2 * WRITE_UNIT as u64,
        ..kill_safe()
    };
    let mut before = case.run(config.clone(), async |sim, reactor, log| {
        put_flushed(log, 1..=3, SIZE).await;
        reactor.sleep(MOMENT).await;
        let before = sim.file_contents(MACHINE, &segment(2)).unwrap();
        put(log, 4, SIZE);
        reactor.sleep(MOMENT).await;
        before
    });
    before.resize(2 * WRITE_UNIT, 0);
    case.lose_unit(2, 1, &before[WRITE_UNIT..]);
    case.check(config, &[1, 2, 3, 4], 3);
}

fn lose_the_first_unflushed_unit(case: &Case) {
    let config = LogConfig {
        unflushed_bytes_max: 4 * WRITE_UNIT as u64,
        ..power_safe()
    };
    case.run(config.clone(), async |sim, reactor, log| {
        put_flushed(log, [1], WRITE_UNIT).await;
        reactor.sleep(MOMENT).await;
        sim.delay_disk(MACHINE, DiskFault::Flush, DELAY);
        (2..=20).for_each(|id| put(log, id, WRITE_UNIT));
        reactor.sleep(MOMENT).await;
        sim.end_disk_delays(MACHINE);
        assert_eq!(log.progress().durable_end, 1);
    });
    case.lose_unit(0, 1, &[0; WRITE_UNIT]);
    case.check(config, &[1], 1);
}

/// A new log start offset needs a checkpoint.
fn checkpoint_unflushed_batches(case: &Case) {
    case.run(kill_safe(), async |_, reactor, log| {
        put_flushed(log, [1], WRITE_UNIT).await;
        put(log, 2, WRITE_UNIT);
        reactor.sleep(MOMENT).await;
        log.raise_log_start(1).await.unwrap();
    });
    case.check_after_power_cut(kill_safe(), &[2], 0);
}

fn write_three_segments(case: &Case) {
    case.run(small_segments(), async |_, _, log| {
        put_flushed(log, 1..=9, 1_200).await;
        log.stop().await.unwrap();
    });
}

/// The new log start offset is inside the third segment.
fn kill_after_a_deletion(case: &Case) {
    write_three_segments(case);
    case.run(small_segments(), async |_, _, log| {
        log.raise_log_start(7).await.unwrap();
        assert!(log.drop_old_segments(Offset::MAX).await.unwrap() > 0);
    });
    case.check(small_segments(), &[8, 9], 2);
}

fn restart_with_old_segments(case: &Case) {
    write_three_segments(case);
    let found = case.run(small_segments(), async |_, _, log| ids(log).await);
    assert!(found == Vec::from_iter(1..=9), "{LOST}: {found:?}");
}

/// The failed flush drops a random half of the unflushed units for good.
fn fail_one_flush(case: &Case) {
    let durable = case.run(kill_safe(), async |sim, reactor, log| {
        put(log, 1, LARGE_SIZE);
        reactor.sleep(MOMENT).await;
        sim.fail_disk(MACHINE, DiskFault::Flush, 1, |_| true);
        let _ = log.flush_all().await;
        assert_eq!(sim.fault_counts().flush_errors, 1);
        log.progress().durable_end
    });
    case.check_after_power_cut(kill_safe(), &[1], durable);
}
