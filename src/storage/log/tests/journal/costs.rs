//! The writes, flushes and waits that power-safe appends may cost.

use ringlog_io::sim::DiskFault;
use ringlog_protocol::metrics::Counter;

use super::super::*;
use super::behaviour::disk_operations;
use super::fixture::{OPTIONS, acknowledged, config, start_with, timestamps, with_route};

const DEFAULT: JournalOptions = JournalOptions {
    ring_size: 32 << 20,
    ..OPTIONS
};

/// Returns a directory with `count` power-safe logs, and a ring that has grown by a few MiB.
async fn warm(reactor: &Reactor, count: usize) -> (LogDirectory, Vec<Log>) {
    warm_with(reactor, count, Journals::default()).await
}

async fn warm_with(
    reactor: &Reactor,
    count: usize,
    journals: Journals,
) -> (LogDirectory, Vec<Log>) {
    let (directory, [first, _]) = start_with(reactor, DEFAULT, journals).await;
    for _ in 0..40 {
        append_sized(reactor, &first, 60_000);
        acknowledged(&first).await;
    }
    first.flush_all().await.unwrap();
    let mut logs = Vec::new();
    for index in 0..count {
        let options = OpenLog {
            partition: TopicPartition::new("t", index as i32),
            ..open_options(config(true))
        };
        logs.push(Log::open(&directory, options).await.unwrap().0);
    }
    reactor.sleep(Duration::from_millis(100)).await;
    (directory, logs)
}

#[test]
fn a_batch_that_waits_for_its_flush_is_not_copied_to_the_cached_ring() {
    let sim = simulation(1);
    run(&sim, async |reactor| drop(warm(&reactor, 0).await));
    let path = Path::new(DIRECTORY).join("ringlog-journal-0.cached");
    run(&sim, async move |reactor| {
        let file = reactor
            .disk()
            .open(&path, Default::default())
            .await
            .unwrap();
        let ring = file
            .read_at(0, 4096, ringlog_io::IoClass::Commit)
            .await
            .unwrap();
        assert!(ring[..] == [0; 4096]);
    });
}

#[test]
fn journaled_bytes_reach_their_segment_without_a_flush() {
    run(&simulation(2), async |reactor| {
        let (_directory, logs) = warm(&reactor, 1).await;
        for _ in 0..200 {
            append_sized(&reactor, &logs[0], 16_000);
            acknowledged(&logs[0]).await;
        }
        let ends = logs[0].inner.ends();
        assert!(ends.written.bytes >= 2 << 20);
        assert_eq!(ends.synced.bytes, 0);
    });
}

#[test]
fn a_large_group_is_written_while_an_earlier_one_runs() {
    // In some seeds, an unrelated write begins during these milliseconds.
    assert_eq!((0..3).map(writes_of_six_large_groups).min(), Some(4));
}

fn writes_of_six_large_groups(seed: u64) -> u64 {
    let sim = Rc::new(simulation(seed));
    let world = Rc::clone(&sim);
    sim.run(MachineId::FIRST, async move |reactor| {
        let (directory, logs) = warm_with(&reactor, 6, with_route(FixedRoute::Medium)).await;
        world.delay_disk(
            MachineId::FIRST,
            DiskFault::Write,
            Duration::from_millis(100),
        );
        let [before, _] = disk_operations(&directory);
        for log in &logs {
            (0..5).for_each(|_| _ = append_sized(&reactor, log, 16_000));
            reactor.sleep(Duration::from_millis(1)).await;
        }
        disk_operations(&directory)[0] - before
    })
}

#[test]
fn a_stream_of_small_appends_gets_at_most_five_commits_in_a_millisecond() {
    run(&simulation(4), async |reactor| {
        let (directory, logs) = warm(&reactor, 1).await;
        // The ring's next step has a flush of its own.
        append_sized(&reactor, &logs[0], 100);
        reactor.sleep(Duration::from_millis(100)).await;
        let flushes = || disk_operations(&directory)[1];
        let (mut starts, mut known) = (Vec::new(), flushes());
        while starts.len() < 50 {
            append_sized(&reactor, &logs[0], 100);
            reactor.sleep(Duration::from_micros(10)).await;
            if std::mem::replace(&mut known, flushes()) != known {
                starts.push(reactor.now());
            }
        }
        let shortest = starts.windows(2).map(|it| it[1].since(it[0])).min();
        assert!(shortest >= Some(Duration::from_micros(180)), "{shortest:?}");
    });
}

#[test]
fn large_batches_take_the_journal_while_the_load_is_light() {
    run(&simulation(5), async |reactor| {
        let (directory, logs) = warm(&reactor, 1).await;
        let journaled = || {
            directory
                .metrics()
                .snapshot()
                .counter(Counter::JournalBytes)
        };
        let before = journaled();
        for _ in 0..12 {
            append_sized(&reactor, &logs[0], 100_000);
            reactor.sleep(Duration::from_millis(100)).await;
        }
        assert!(journaled() - before > 700_000);
    });
}

#[test]
fn many_quiet_logs_cost_as_few_writes_as_a_few_do_and_lose_nothing() {
    let sim = simulation(6);
    run(&sim, async |reactor| {
        let (directory, logs) = warm(&reactor, 192).await;
        let [before, _] = disk_operations(&directory);
        for _ in 0..10 {
            logs.iter()
                .for_each(|log| _ = append_sized(&reactor, log, 10));
            reactor.sleep(Duration::from_secs(4)).await;
        }
        let count = disk_operations(&directory)[0] - before;
        // Eight rounds, with two writes for each of 32 logs.
        assert!(count <= 8 * 2 * 32 + 30, "{count} writes");
        assert!(
            logs.iter()
                .all(|log| log.inner.checkpoint.recovery_point() > 0)
        );
    });
    sim.power_cut(MachineId::FIRST);
    run(&sim, async |reactor| {
        for log in warm(&reactor, 12).await.1 {
            assert_eq!(timestamps(&log).await.len(), 10);
        }
    });
}

#[test]
fn no_quiet_log_misses_its_turn_for_a_minute() {
    run(&simulation(6), async |reactor| {
        let (directory, logs) = warm(&reactor, 400).await;
        logs.iter()
            .for_each(|it| _ = append_sized(&reactor, it, 10));
        // Each new log shifts the turns of all others, so that the same ones come up again.
        let deadline = reactor.now() + Duration::from_secs(60);
        for round in 0..11 {
            reactor.sleep(Duration::from_secs(5)).await;
            logs.iter()
                .for_each(|it| _ = append_sized(&reactor, it, 10));
            for index in 0..9 {
                let options = OpenLog {
                    partition: TopicPartition::new("a", 9 * round + index),
                    topic_id: TopicId([1; 16]),
                    ..open_options(config(true))
                };
                Log::open(&directory, options).await.unwrap();
            }
        }
        reactor.sleep(deadline.since(reactor.now())).await;
        let missed = logs
            .iter()
            .filter(|it| it.inner.checkpoint.recovery_point() == 0);
        assert_eq!(missed.count(), 0);
    });
}

#[test]
fn a_journaled_batch_lets_go_of_its_request_when_later_ones_fill_the_budget() {
    run(&simulation(7), async |reactor| {
        let (directory, logs) = warm(&reactor, 1).await;
        let mut builder = BatchBuilder::new(BatchOptions::default(), 0);
        builder.append(1, None, Some(&[7; 10_000]), &[]);
        let request = Bytes::copy_from_slice(&builder.close());
        append_bytes(&logs[0], request.clone(), 0, 1);
        for is_free in [false, true] {
            reactor.sleep(Duration::from_millis(300)).await;
            assert_eq!(request.is_unique(), is_free);
            directory.tail_budget().request_received(33 << 20);
        }
    });
}

#[test]
fn any_error_of_a_durable_write_is_a_failed_flush() {
    let sim = Rc::new(simulation(8));
    let world = Rc::clone(&sim);
    run(&sim, async move |reactor| {
        let (directory, logs) = warm(&reactor, 1).await;
        world.fail_disk(MachineId::FIRST, DiskFault::Write, 1, |it| {
            it.ends_with("ringlog-journal-0.direct")
        });
        append_sized(&reactor, &logs[0], 10);
        logs[0]
            .inner
            .wait_until(|ends| ends.kill_safe.end > 0)
            .await
            .unwrap_err();
        directory
            .disk()
            .devices()
            .sync(async { Ok(()) })
            .await
            .unwrap_err();
    });
}

#[test]
fn a_group_that_overtakes_another_is_not_acknowledged_before_it() {
    let sim = Rc::new(simulation(9));
    let world = Rc::clone(&sim);
    run(&sim, async move |reactor| {
        let (_directory, logs) = warm_with(&reactor, 7, with_route(FixedRoute::Medium)).await;
        // The first group is too large for a durable write, which any later flush would wait for.
        world.delay_disk(
            MachineId::FIRST,
            DiskFault::Write,
            Duration::from_millis(500),
        );
        for group in logs.chunks(6) {
            for log in group {
                (0..3).for_each(|_| _ = append_sized(&reactor, log, 60_000));
            }
            reactor.sleep(Duration::from_millis(50)).await;
            world.end_disk_delays(MachineId::FIRST);
        }
        acknowledged(&logs[6]).await;
        assert_eq!(logs[0].durable_end(), 3);
    });
}

#[test]
fn a_log_goes_on_when_its_limit_falls_below_what_is_unflushed() {
    run(&simulation(10), async |reactor| {
        let (_directory, logs) = warm(&reactor, 1).await;
        for _ in 0..60 {
            append_sized(&reactor, &logs[0], 60_000);
            acknowledged(&logs[0]).await;
        }
        reactor.sleep(Duration::from_millis(100)).await;
        logs[0].set_config(LogConfig {
            unflushed_bytes_max: 1 << 20,
            ..config(true)
        });
        reactor.sleep(Duration::from_secs(1)).await;
        assert_eq!(logs[0].inner.checkpoint.recovery_point(), 60);
    });
}
