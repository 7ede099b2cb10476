//! Blocks that are allocated ahead of large writes.

use ringlog_protocol::metrics::Counter;

use super::space::{MIB, SETTLE, leave_free, open_managed, recovered_end, segments_of};
use super::*;

const BATCH_SIZE: usize = 250_000;

async fn append_large(reactor: &Reactor, log: &Log, count: u64) {
    for _ in 0..count {
        append_sized(reactor, log, BATCH_SIZE);
        log.flush_all().await.unwrap();
    }
}

/// Returns the whole units of the active segment's file after its records.
fn ahead(log: &Log) -> u64 {
    let core = log.inner.core.borrow();
    let used = core.active().size.get().next_multiple_of(4096);
    core.active().open_file().unwrap().size() - used
}

async fn with_budget(reactor: &Reactor, size: u64) -> LogDirectory {
    let path = PathBuf::from(DIRECTORY);
    reactor.disk().create_dir_all(&path).await.unwrap();
    let options = DirectoryOptions {
        zero_ahead_bytes_max: size,
        ..DirectoryOptions::new(path, TailBudget::new(0))
    };
    LogDirectory::open(reactor, options).await.unwrap()
}

#[test]
fn neither_deleted_logs_nor_used_blocks_keep_the_budget() {
    run(&simulation(1), |reactor| async move {
        let directory = with_budget(&reactor, MIB).await;
        for _ in 0..5 {
            let log = open_log(&directory, "t", segments_of(64 * MIB)).await;
            append_large(&reactor, &log, 12).await;
            let mut largest = 0;
            for _ in 0..4 {
                append_large(&reactor, &log, 1).await;
                largest = largest.max(ahead(&log));
            }
            assert!((MIB / 4..=MIB).contains(&largest), "{largest}");
            log.delete().await.unwrap();
        }
        reactor.sleep(SETTLE).await;
        assert_eq!(directory.ahead_budget().free_size(), MIB);
    });
}

#[test]
fn large_writes_stop_extending_their_file() {
    run(&simulation(1), |reactor| async move {
        let (directory, log) = open(&reactor, segments_of(64 * MIB)).await;
        append_large(&reactor, &log, 8).await;
        let before = directory.metrics().snapshot();
        append_large(&reactor, &log, 40).await;
        let after = directory.metrics().snapshot();
        assert!(after.counter(Counter::DiskWrites) >= before.counter(Counter::DiskWrites) + 40);
        let [before, after] = [before, after].map(|it| it.counter(Counter::DiskExtendingWrites));
        assert!(before > 0);
        assert_eq!(after, before);
        assert!(ahead(&log) <= log.size_in_bytes() * 5 / 4);
    });
}

#[test]
fn logs_share_the_budget_and_an_idle_one_returns_its_part() {
    const BUDGET: u64 = 256 << 10;
    run(&simulation(2), |reactor| async move {
        let directory = with_budget(&reactor, BUDGET).await;
        let config = LogConfig {
            flush_before_ack: false,
            ..segments_of(64 * MIB)
        };
        let idle = open_log(&directory, "idle", config.clone()).await;
        let busy = open_log(&directory, "busy", config).await;
        append_large(&reactor, &idle, 9).await;
        append_large(&reactor, &busy, 6).await;
        reactor.sleep(SETTLE).await;
        assert!(ahead(&idle) > 0);
        assert_eq!(ahead(&busy), 0);
        idle.trim_if_needed().await.unwrap();
        assert!(ahead(&idle) > 0, "it has grown since the last check");
        idle.trim_if_needed().await.unwrap();
        assert_eq!(ahead(&idle), 0);
        append_large(&reactor, &busy, 1).await;
        reactor.sleep(SETTLE).await;
        assert_eq!(ahead(&busy), BUDGET);
    });
}

#[test]
fn nothing_is_allocated_while_space_is_low() {
    let sim = Rc::new(simulation(3));
    let world = Rc::clone(&sim);
    run(&sim, |reactor| async move {
        let (_, log) = open_managed(&reactor, segments_of(64 * MIB)).await;
        leave_free(&world, &reactor, 14 * MIB).await;
        reactor.sleep(SETTLE).await;
        append_large(&reactor, &log, 8).await;
        assert_eq!(ahead(&log), 0);
    });
}

#[test]
fn a_power_loss_keeps_durable_records_in_allocated_blocks() {
    for seed in 0..12 {
        let sim = simulation(seed);
        let durable_end = sim.run(MachineId::FIRST, |reactor| async move {
            let (_, log) = open(&reactor, segments_of(3 * MIB)).await;
            append_large(&reactor, &log, 6 + seed).await;
            for _ in 0..3 {
                append_sized(&reactor, &log, BATCH_SIZE);
            }
            let pause = Duration::from_micros(reactor.random() % 3_000);
            reactor.sleep(pause).await;
            log.durable_end()
        });
        sim.power_cut(MachineId::FIRST);
        assert!(recovered_end(&sim) >= durable_end, "seed {seed}");
    }
}

#[test]
fn a_roll_and_a_stop_leave_only_records() {
    let sim = simulation(4);
    run(&sim, |reactor| async move {
        let (directory, log) = open(&reactor, segments_of(3 * MIB)).await;
        append_large(&reactor, &log, 20).await;
        assert!(ahead(&log) > 0);
        let size = log.size_in_bytes();
        directory.stop().await.unwrap();
        let path = Path::new(DIRECTORY).join("t-0");
        let entries = reactor.disk().list_dir(&path).await.unwrap();
        let segments = entries.iter().filter(|it| it.name.ends_with(".log"));
        let sizes: Vec<u64> = segments.map(|it| it.size).collect();
        assert_eq!((sizes.len(), sizes.iter().sum()), (2, size));
    });
}
