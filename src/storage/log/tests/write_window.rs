//! What a shard leaves to the disk at the same time.

use std::cell::Cell;

use ringlog_io::sim::{DiskFault, DiskLimits};
use ringlog_protocol::metrics::Counter;

use super::*;

/// A write of the largest size at a time.
const WINDOW: usize = 1 << 20;

#[test]
fn a_small_write_does_not_wait_behind_large_ones_of_others() {
    run(&simulation(43), |reactor| async move {
        let directory = open_directory_with_window(&reactor, WINDOW).await;
        let large = open_log(&directory, "large", LogConfig::default()).await;
        let small = open_log(&directory, "small", LogConfig::default()).await;
        for _ in 0..64 {
            append_sized(&reactor, &large, WINDOW - 100);
        }
        // Its first writes are at the disk, and the next ones wait for the window.
        reactor.yield_now().await;
        append_sized(&reactor, &small, 100);
        small.flush_all().await.unwrap();
        let ends = large.inner.ends();
        assert!(ends.written.bytes < ends.appended.bytes / 2);
    });
}

#[test]
fn a_log_that_finds_the_window_closed_has_its_turn_before_those_that_come_later() {
    run(&simulation(44), |reactor| async move {
        let directory = open_directory_with_window(&reactor, WINDOW).await;
        let greedy = open_log(&directory, "greedy", LogConfig::default()).await;
        let modest = open_log(&directory, "modest", LogConfig::default()).await;
        for _ in 0..64 {
            append_sized(&reactor, &greedy, WINDOW - 100);
        }
        reactor.yield_now().await;
        append_sized(&reactor, &modest, WINDOW / 4);
        modest.flush_all().await.unwrap();
        let ends = greedy.inner.ends();
        assert!(ends.written.bytes < ends.appended.bytes / 2);
    });
}

#[test]
fn a_disk_with_a_high_latency_and_no_queue_is_kept_busy() {
    let quick = mean_outstanding(&simulation(45));
    let sim = simulation(45);
    sim.delay_disk(
        MachineId::FIRST,
        DiskFault::Write,
        Duration::from_millis(20),
    );
    let distant = mean_outstanding(&sim);
    assert!(quick > 3 << 20, "a quick disk is kept busy: {quick}");
    assert!(distant > 5 << 20, "{distant}");
}

#[test]
fn the_window_narrows_while_the_disk_is_slow_and_opens_again() {
    let sim = Rc::new(simulation(48));
    let world = Rc::clone(&sim);
    run(&sim, async move |reactor| {
        let directory = open_directory_with_window(&reactor, 16 << 20).await;
        let log = open_log(&directory, "t", LogConfig::default()).await;
        for (bytes_per_second, expected) in [(20_000_000, 0..2), (2_000_000_000, 8..17)] {
            let limits = DiskLimits {
                latency: Duration::from_micros(100),
                operations_per_second: 100_000,
                bytes_per_second,
                flush_time: Duration::ZERO,
                burst: Duration::ZERO,
            };
            world.limit_disk(MachineId::FIRST, Path::new(DIRECTORY), limits);
            for _ in 0..4 {
                (0..32).for_each(|_| _ = append_sized(&reactor, &log, 1_000_000));
                let waiting = log.inner.wait_until(|it| it.power_safe == it.appended);
                waiting.await.unwrap();
            }
            let mib = directory.scheduling().window_size() >> 20;
            assert!(expected.contains(&mib), "{mib} MiB at {bytes_per_second}");
        }
    });
}

#[test]
fn who_needs_a_flush_does_not_wait_for_all_that_others_have_written_without_one() {
    run(&simulation(46), |reactor| async move {
        let directory = open_directory_with_window(&reactor, 16 << 20).await;
        let config = LogConfig {
            flush_before_ack: false,
            ..LogConfig::default()
        };
        let log = open_log(&directory, "t", config).await;
        let flushes = || directory.metrics().snapshot().counter(Counter::DiskFlushes);
        let before = flushes();
        for _ in 0..64 {
            append_sized(&reactor, &log, (1 << 20) - 100);
            reactor.sleep(Duration::from_millis(2)).await;
        }
        let all_written = log
            .inner
            .wait_until(|ends| ends.written.bytes == ends.appended.bytes);
        all_written.await.unwrap();
        assert!(
            flushes() - before >= 3,
            "no more than 16 MiB are left in its cache"
        );
        assert_eq!(log.durable_end(), 0, "nobody has asked for it");
    });
}

/// What was submitted and not written, on average, while the second half of 128 MB was written.
fn mean_outstanding(sim: &Simulation) -> u64 {
    let sum = Rc::new(Cell::new((0, 0)));
    let found = Rc::clone(&sum);
    run(sim, |reactor| async move {
        let directory = open_directory_with_window(&reactor, 16 << 20).await;
        let log = open_log(&directory, "t", LogConfig::default()).await;
        for _ in 0..128 {
            append_sized(&reactor, &log, 1_000_000);
        }
        let all_durable = log.inner.wait_until(|ends| {
            if (ends.appended.bytes / 2..ends.appended.bytes).contains(&ends.written.bytes) {
                let outstanding = ends.submitted - ends.written.bytes;
                let (sum, count) = found.get();
                found.set((sum + outstanding, count + 1));
            }
            ends.synced.bytes == ends.appended.bytes
        });
        all_durable.await.unwrap();
    });
    let (sum, count) = sum.get();
    sum / count
}

async fn open_directory_with_window(reactor: &Reactor, window_max: usize) -> LogDirectory {
    let disk = reactor.disk();
    disk.create_dir_all(Path::new(DIRECTORY)).await.unwrap();
    let options = DirectoryOptions {
        write_window_max: window_max,
        ..DirectoryOptions::new(PathBuf::from(DIRECTORY), TailBudget::new(0))
    };
    LogDirectory::open(reactor, options).await.unwrap()
}
