//! What a shard leaves to the disk at the same time.

use std::cell::Cell;

use ringlog_base::metrics::ShardCounter;
use ringlog_runtime::io::sim::DiskFault;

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
        let core = large.inner.core.borrow();
        assert!(core.written_bytes < core.appended_bytes / 2);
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
        let core = greedy.inner.core.borrow();
        assert!(core.written_bytes < core.appended_bytes / 2);
    });
}

#[test]
fn a_disk_with_a_high_latency_and_no_queue_is_kept_busy() {
    let quick = mean_outstanding(&simulation(45), false);
    let sim = simulation(45);
    sim.delay_disk(
        MachineId::FIRST,
        DiskFault::Write,
        Duration::from_millis(20),
    );
    let distant = mean_outstanding(&sim, false);
    assert!(quick > 3 << 20, "a quick disk is kept busy: {quick}");
    assert!(distant > 5 << 20, "{distant}");
}

#[test]
fn a_single_log_opens_the_window_again_after_the_disk_was_slow() {
    let sim = Rc::new(simulation(48));
    let world = Rc::clone(&sim);
    run(&sim, async move |reactor| {
        let directory = open_directory_with_window(&reactor, 16 << 20).await;
        let log = open_log(&directory, "t", LogConfig::default()).await;
        for (delay_ms, size) in [(0, 1 << 20), (30, 256 << 10), (0, 1 << 20)] {
            world.end_disk_delays(MachineId::FIRST);
            let delay = Duration::from_millis(delay_ms);
            world.delay_disk(MachineId::FIRST, DiskFault::Write, delay);
            // Single slow writes narrow the window, and a disk that stayed slow would open it.
            let has_size = || directory.write_window().write_size_max() == size;
            let was_reached = Cell::new(false);
            for _ in (0..8).take_while(|_| !was_reached.get()) {
                (0..64).for_each(|_| _ = append_sized(&reactor, &log, 1_000_000));
                let waiting = log.inner.wait_until(|core| {
                    was_reached.update(|it| it || has_size());
                    core.durable_bytes == core.appended_bytes || (delay_ms > 0 && has_size())
                });
                waiting.await.unwrap();
            }
            assert!(was_reached.get(), "{size} bytes with a delay of {delay:?}");
        }
    });
}

#[test]
fn a_disk_is_left_less_at_a_time_while_somebody_writes_a_little_now_and_then() {
    let outstanding = |seed, has_small| {
        let sim = simulation(seed);
        let flush = Duration::from_millis(4);
        sim.delay_disk(MachineId::FIRST, DiskFault::Flush, flush);
        mean_outstanding(&sim, has_small)
    };
    let alone = outstanding(45, false);
    // Now and then the small writes come just when the large ones are flushed.
    let mut beside_small: Vec<u64> = (45..54).map(|seed| outstanding(seed, true)).collect();
    beside_small.sort_unstable();
    assert!(alone > 3 << 20, "nobody is in the way: {alone}");
    let median = beside_small[beside_small.len() / 2];
    assert!(median <= 2 << 20, "others wait less: {beside_small:?}");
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
        let flushes = || {
            directory
                .metrics()
                .snapshot()
                .counter_value(ShardCounter::DiskFlushes)
        };
        let before = flushes();
        for _ in 0..64 {
            append_sized(&reactor, &log, (1 << 20) - 100);
        }
        let all_written = log
            .inner
            .wait_until(|core| core.written_bytes == core.appended_bytes);
        all_written.await.unwrap();
        assert!(
            flushes() - before >= 3,
            "no more than 16 MiB are left in its cache"
        );
        assert_eq!(log.durable_end(), 0, "nobody has asked for it");
    });
}

#[test]
fn a_disk_is_flushed_early_only_while_it_has_time_to_spare() {
    let flushes_for_12_mib = |flush_time: Duration| {
        let sim = simulation(47);
        let count = Rc::new(Cell::new(0));
        let counted = Rc::clone(&count);
        sim.delay_disk(MachineId::FIRST, DiskFault::Flush, flush_time);
        run(&sim, |reactor| async move {
            let directory = open_directory_with_window(&reactor, 16 << 20).await;
            let config = LogConfig {
                flush_before_ack: false,
                ..LogConfig::default()
            };
            let log = open_log(&directory, "t", config).await;
            let flushes = || {
                directory
                    .metrics()
                    .snapshot()
                    .counter_value(ShardCounter::DiskFlushes)
            };
            append_sized(&reactor, &log, 100);
            reactor.sleep(Duration::from_secs(1)).await;
            let before = flushes();
            for _ in 0..12 {
                append_sized(&reactor, &log, 1 << 20);
                reactor.sleep(Duration::from_millis(50)).await;
            }
            counted.set(flushes() - before);
        });
        count.get()
    };
    assert_eq!(flushes_for_12_mib(Duration::from_millis(1)), 12);
    let slow = flushes_for_12_mib(Duration::from_millis(60));
    assert!((2..=4).contains(&slow), "{slow} flushes");
}

/// What was submitted and not durable, on average, while the second half of 128 MB was written;
/// `has_small`: another log writes a record each time the one before is durable.
fn mean_outstanding(sim: &Simulation, has_small: bool) -> u64 {
    let sum = Rc::new(Cell::new((0, 0)));
    let found = Rc::clone(&sum);
    run(sim, |reactor| async move {
        let directory = open_directory_with_window(&reactor, 16 << 20).await;
        let log = open_log(&directory, "t", LogConfig::default()).await;
        if has_small {
            let small = open_log(&directory, "small", LogConfig::default()).await;
            let of_small = reactor.clone();
            let writing = async move {
                loop {
                    append_sized(&of_small, &small, 100);
                    small.flush_all().await.unwrap();
                }
            };
            reactor.spawn(writing).detach();
        }
        for _ in 0..128 {
            append_sized(&reactor, &log, 1_000_000);
        }
        let all_durable = log.inner.wait_until(|core| {
            if core.durable_bytes > core.appended_bytes / 2 {
                let outstanding = core.submitted_bytes - core.durable_bytes;
                let (sum, count) = found.get();
                found.set((sum + outstanding, count + 1));
            }
            core.durable_bytes == core.appended_bytes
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
