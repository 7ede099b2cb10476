//! What appends wait for, what reaches the disk, and what happens to batches without an open log.

use std::collections::BTreeSet;

use ringlog_io::FileSystem;
use ringlog_io::sim::DiskFault;
use ringlog_log_state::FoundCheckpoints;
use ringlog_log_state::journal_link::JournalLink;
use ringlog_protocol::metrics::Counter;

use super::super::*;
use super::fixture::{OPTIONS, acknowledged, config, load, start, timestamps};

/// Runs a process until its future ends, and kills it with whatever it has in flight.
fn run_and_kill<F: Future<Output = ()> + 'static>(sim: &Simulation, body: impl Fn(Reactor) -> F) {
    let is_done = Rc::new(std::cell::Cell::new(false));
    let process = sim.start(MachineId::FIRST, 1, |reactor| {
        let (work, is_done) = (body(reactor), Rc::clone(&is_done));
        async move {
            work.await;
            is_done.set(true);
            std::future::pending().await
        }
    });
    sim.run_until(|_| is_done.get());
    sim.kill(process);
}

/// Leaves the timestamps 1 to 3 of both logs in the journal alone.
fn crash_with_journaled_batches(sim: &Simulation) {
    run_and_kill(sim, async |reactor| {
        let (_directory, logs) = start(&reactor, OPTIONS).await;
        for log in &logs {
            (1..=3).for_each(|time| _ = append_at(log, 0, time, time));
            acknowledged(log).await;
            assert_eq!(log.inner.ends().submitted, 0);
        }
    });
}

pub(super) fn disk_operations(directory: &LogDirectory) -> [u64; 2] {
    let snapshot = directory.metrics().snapshot();
    [Counter::DiskWrites, Counter::DiskFlushes].map(|it| snapshot.counter(it))
}

#[test]
fn kill_safe_and_acks_1_appends_wait_for_no_disk() {
    let sim = simulation(1);
    let delay = Duration::from_millis(500);
    sim.delay_disk(MachineId::FIRST, DiskFault::Write, delay);
    run(&sim, async move |reactor| {
        let (_directory, [power_safe, kill_safe]) = start(&reactor, OPTIONS).await;
        let began = reactor.now();
        append_at(&power_safe, 0, 1, 1);
        power_safe.hurry_write();
        append_at(&kill_safe, 0, 1, 1);
        acknowledged(&kill_safe).await;
        assert!(reactor.now().since(began) < delay);
        assert_eq!((power_safe.written_end(), power_safe.durable_end()), (1, 0));
        acknowledged(&power_safe).await;
        assert!(reactor.now().since(began) >= delay);
    });
}

#[test]
fn one_write_and_one_flush_commit_many_logs() {
    run(&simulation(2), async |reactor| {
        let options = JournalOptions {
            ring_size: 32 << 20,
            ..OPTIONS
        };
        let (directory, [first, _]) = start(&reactor, options).await;
        let mut logs = vec![first];
        for topic in ["a", "b", "c"] {
            logs.push(open_log(&directory, topic, config(true)).await);
        }
        // The first append prepares more of the rings.
        append_at(&logs[0], 0, 1, 1);
        reactor.sleep(Duration::from_millis(100)).await;
        let [writes, flushes] = disk_operations(&directory);
        for log in &logs {
            append_at(log, 0, 2, 2);
        }
        for log in &logs {
            acknowledged(log).await;
        }
        assert_eq!(disk_operations(&directory), [writes + 1, flushes + 1]);
    });
}

#[test]
fn segments_get_few_large_writes() {
    run(&simulation(3), async |reactor| {
        let (directory, [_, log]) = start(&reactor, OPTIONS).await;
        let [before, _] = disk_operations(&directory);
        for time in 0..2_000 {
            append_at(&log, 0, time, time);
            reactor.sleep(Duration::from_micros(500)).await;
        }
        let [after, _] = disk_operations(&directory);
        // 2.5 MB pass through the ring of 1 MiB. Its header takes one write for each eighth.
        assert!(after - before < 40, "{} writes", after - before);
        assert_eq!(timestamps(&log).await, Vec::from_iter(0..2_000));
    });
}

#[test]
fn a_log_that_cannot_open_keeps_its_batches_for_later() {
    let sim = simulation(4);
    crash_with_journaled_batches(&sim);
    run(&sim, async |reactor| {
        let (journals, disk) = (Journals::default(), reactor.disk());
        let directory = load(&reactor, &journals).await;
        let path = Path::new(DIRECTORY).join("p-0").join(PARTITION_METADATA);
        let text = disk.read_file(&path, 4096).await.unwrap();
        disk.write_file(&path, b"corrupt".to_vec()).await.unwrap();
        let options = OpenLog {
            partition: TopicPartition::new("p", 0),
            topic_id: TopicId([b'p'; 16]),
            ..open_options(config(true))
        };
        assert!(Log::open(&directory, options).await.is_err());
        // Nothing opens the other log.
        journals.logs_opened();
        directory.stop().await.unwrap();
        directory.journaling().close().await.unwrap();
        let properties = Path::new(DIRECTORY).join("meta.properties");
        let properties = disk.read_file(&properties, 4096).await.unwrap();
        assert!(
            ringlog_log_state::has_journal(&String::from_utf8_lossy(&properties)),
            "an older release would ignore the saved batches"
        );
        disk.write_file(&path, text).await.unwrap();
    });
    let names = sim.files(MachineId::FIRST, Path::new(DIRECTORY)).concat();
    assert!(!names.contains("ringlog-journal"), "{names}");
    run(&sim, async |reactor| {
        let (directory, logs) = start(&reactor, OPTIONS).await;
        for log in &logs {
            assert_eq!(timestamps(log).await, [1, 2, 3]);
            log.truncate_to(1).await.unwrap();
        }
        directory.stop().await.unwrap();
    });
    run(&sim, async |reactor| {
        for log in &start(&reactor, OPTIONS).await.1 {
            assert_eq!(timestamps(log).await, [1], "the saved batches are gone");
        }
    });
}

#[test]
fn a_journal_stays_until_the_checkpoint_that_ends_its_link_is_durable() {
    let path = Path::new(DIRECTORY).join("p-0").join(CHECKPOINT_FILE);
    for seed in 0..8 {
        let sim = simulation(seed);
        sim.sync_files_alone(MachineId::FIRST, |it| it.file_system = FileSystem::Btrfs);
        crash_with_journaled_batches(&sim);
        let replaying = sim.start(MachineId::FIRST, 1, |reactor| async move {
            let _open = start(&reactor, OPTIONS).await;
            std::future::pending().await
        });
        sim.run_until(|sim| {
            let contents = sim.file_contents(MachineId::FIRST, &path).unwrap();
            matches!(FoundCheckpoints::of(&contents).link, JournalLink::Stored(_))
        });
        sim.kill(replaying);
        // This removes the journal without opening a log.
        run(&sim, async |reactor| drop(open_directory(&reactor).await));
        sim.power_cut(MachineId::FIRST);
        run(&sim, async move |reactor| {
            let (_directory, [log, _]) = start(&reactor, OPTIONS).await;
            assert_eq!(timestamps(&log).await, [1, 2, 3], "seed {seed}");
        });
    }
}

#[test]
fn a_deferred_journal_starts_with_the_first_log_and_survives_a_power_cut() {
    for seed in 0..4 {
        let (sim, is_done) = (simulation(seed), Rc::new(std::cell::Cell::new(false)));
        sim.start(MachineId::FIRST, 2, |reactor| {
            let is_done = Rc::clone(&is_done);
            async move {
                if reactor.shard().index() == 0 {
                    return std::future::pending().await;
                }
                let journals = Journals::default();
                let directory = load(&reactor, &journals).await;
                journals.logs_opened();
                directory.journaling().defer(OPTIONS).await;
                reactor.sleep(Duration::from_secs(10)).await;
                assert!(directory.journal().is_none());
                let log = open_log(&directory, "p", config(true)).await;
                append_at(&log, 0, 1, 1);
                acknowledged(&log).await;
                assert_eq!(log.inner.ends().submitted, 0);
                is_done.set(true);
                std::future::pending().await
            }
        });
        sim.run_until(|_| is_done.get());
        sim.power_cut(MachineId::FIRST);
        run(&sim, async |reactor| {
            let (_directory, [log, _]) = start(&reactor, OPTIONS).await;
            assert_eq!(timestamps(&log).await, [1]);
        });
    }
}

#[test]
fn the_released_api_opens_a_directory_with_a_journal_whole() {
    let sim = simulation(5);
    crash_with_journaled_batches(&sim);
    run(&sim, async |reactor| {
        let directory = open_directory(&reactor).await;
        let log = open_log(&directory, "k", config(false)).await;
        assert_eq!(timestamps(&log).await, [1, 2, 3]);
    });
}

#[test]
fn an_idle_journal_empties_itself() {
    let sim = simulation(6);
    run_and_kill(&sim, async |reactor| {
        let (_directory, [log, _]) = start(&reactor, OPTIONS).await;
        append_at(&log, 0, 1, 1);
        reactor.sleep(Duration::from_secs(11)).await;
    });
    run(&sim, async |reactor| {
        let journals = Journals::default();
        let directory = load(&reactor, &journals).await;
        let key = ringlog_protocol::types::TopicIdPartition {
            topic_id: TopicId([b'p'; 16]),
            partition: 0,
        };
        assert!(!journals.has_frames(directory.path(), key));
        let log = open_log(&directory, "p", config(true)).await;
        assert_eq!(timestamps(&log).await, [1]);
    });
}

#[test]
fn a_journal_without_a_valid_header_is_not_ignored() {
    let sim = simulation(7);
    crash_with_journaled_batches(&sim);
    let path = Path::new(DIRECTORY).join("ringlog-journal-0.direct");
    for position in [20, 4096 + 20] {
        assert!(sim.corrupt(MachineId::FIRST, &path, position));
    }
    run(&sim, async |reactor| {
        let options = DirectoryOptions::new(PathBuf::from(DIRECTORY), TailBudget::new(0));
        let error = LogDirectory::open(&reactor, options).await.err().unwrap();
        assert!(error.to_string().contains("header are corrupt"), "{error}");
    });
}

#[test]
fn a_corrupt_last_batch_is_reported_like_a_torn_write() {
    let sim = simulation(8);
    run_and_kill(&sim, async |reactor| {
        let options = JournalOptions {
            is_cached: false,
            ..OPTIONS
        };
        let (_directory, [log, _]) = start(&reactor, options).await;
        append_at(&log, 0, 1, 1);
        acknowledged(&log).await;
    });
    let path = Path::new(DIRECTORY).join("ringlog-journal-0.direct");
    assert!(sim.corrupt(MachineId::FIRST, &path, 2 * 4096 + 500));
    run(&sim, async |reactor| {
        let directory = load(&reactor, &Journals::default()).await;
        let options = OpenLog {
            partition: TopicPartition::new("p", 0),
            topic_id: TopicId([b'p'; 16]),
            ..open_options(config(true))
        };
        let (log, report) = Log::open(&directory, options).await.unwrap();
        assert_eq!((log.written_end(), report.dropped_batches), (0, 1));
    });
}

#[test]
fn a_gathered_write_that_ends_inside_a_batch_is_no_loss() {
    let sim = simulation(9);
    run_and_kill(&sim, async |reactor| {
        let (_directory, [_, log]) = start(&reactor, OPTIONS).await;
        while log.inner.ends().written.bytes == 0 {
            append_at(&log, 0, 1, 1);
            reactor.sleep(Duration::from_micros(500)).await;
        }
        let written = log.inner.ends().written;
        let batch_size = log.size_in_bytes() / log.written_end() as u64;
        assert!(written.bytes > written.end as u64 * batch_size);
    });
    run(&sim, async |reactor| {
        let directory = load(&reactor, &Journals::default()).await;
        let options = OpenLog {
            partition: TopicPartition::new("k", 0),
            topic_id: TopicId([b'k'; 16]),
            ..open_options(config(false))
        };
        let (log, report) = Log::open(&directory, options).await.unwrap();
        assert!(log.size_in_bytes() > report.scanned_bytes);
        assert_eq!(report.dropped_bytes, 0);
    });
}

#[test]
fn the_failed_flush_of_a_probe_fails_the_other_syncs_of_its_disk() {
    let sim = Rc::new(simulation(1));
    let world = Rc::clone(&sim);
    run(&sim, async move |reactor| {
        let (directory, _logs) = start(&reactor, OPTIONS).await;
        world.fail_disk(MachineId::FIRST, DiskFault::Flush, 1, |it| {
            it.ends_with(".ringlog-probe")
        });
        crate::log::DiskProbe::new(directory.clone()).run().await;
        let other = directory.disk().devices().sync(async { Ok(()) });
        other.await.unwrap_err();
    });
}

#[test]
fn records_survive_a_failed_flush_whose_result_another_shard_reads_late() {
    for seed in 0..8 {
        let sim = Rc::new(simulation(seed));
        let world = Rc::clone(&sim);
        run(&sim, async move |reactor| {
            let (directory, [log, _]) = start(&reactor, OPTIONS).await;
            (1..=300).for_each(|time| _ = append_at(&log, 0, time, time));
            acknowledged(&log).await;
            let bytes = log.inner.ends().appended.bytes;
            log.inner.write_to(bytes).await.unwrap();

            let root = Path::new("/");
            world.fail_disk(MachineId::FIRST, DiskFault::Flush, 1, move |it| it == root);
            let other_shard = directory.disk().devices().sync(async {
                let failed = reactor.disk().sync_dir(root).await;
                append_at(&log, 0, 301, 301);
                // A commit, a checkpoint and a release of the journal become due.
                reactor.sleep(Duration::from_secs(30)).await;
                failed
            });
            other_shard.await.unwrap_err();
            assert_eq!(log.durable_end(), 300);
            directory.stop().await.unwrap_err();
        });
        sim.power_cut(MachineId::FIRST);
        run(&sim, async move |reactor| {
            let (_directory, [log, _]) = start(&reactor, OPTIONS).await;
            assert_eq!(
                timestamps(&log).await[..300],
                Vec::from_iter(1..=300),
                "seed {seed}"
            );
        });
    }
}

#[test]
fn slow_logs_get_their_checkpoints_in_turn_and_a_release_adds_no_segment_write() {
    run(&simulation(4), async |reactor| {
        let options = JournalOptions {
            ring_size: 32 << 20,
            ..OPTIONS
        };
        let (directory, _) = start(&reactor, options).await;
        let mut logs = Vec::new();
        for index in 0..20 {
            let log = open_log(&directory, &format!("t{index}"), config(false)).await;
            logs.push((log, BTreeSet::from([0])));
        }
        // Four rounds of checkpoints, and at least two releases.
        for time in 0..230 {
            let mut written_count = 0;
            for (log, ends) in &mut logs {
                append_sized(&reactor, log, 500);
                written_count += usize::from(ends.insert(log.inner.ends().submitted));
            }
            assert!(written_count <= 2, "{written_count} logs at step {time}");
            reactor.sleep(Duration::from_millis(100)).await;
        }
        assert!(logs.iter().all(|(_, ends)| ends.len() == 1 + 4));
    });
}

#[test]
fn the_next_lap_of_the_ring_waits_for_a_stuck_write() {
    let sim = Rc::new(simulation(10));
    let world = Rc::clone(&sim);
    run(&sim, async move |reactor| {
        let options = JournalOptions {
            is_cached: false,
            ..OPTIONS
        };
        let (_directory, [_, log]) = start(&reactor, options).await;
        for _ in 0..40 {
            append_sized(&reactor, &log, 60_000);
            reactor.sleep(Duration::from_millis(10)).await;
        }
        let mut others = Vec::new();
        for topic in ["a", "b", "c", "d", "e"] {
            others.push(open_log(&log.inner.directory, topic, config(false)).await);
        }
        reactor.sleep(Duration::from_secs(20)).await;
        world.delay_disk(
            MachineId::FIRST,
            DiskFault::Write,
            Duration::from_millis(900),
        );
        // These logs gather too little for writes of their own, so only the journal's is stuck.
        others
            .iter()
            .for_each(|it| _ = append_sized(&reactor, it, 60_000));
        reactor.sleep(Duration::from_millis(1)).await;
        world.end_disk_delays(MachineId::FIRST);
        for _ in 0..3 {
            (0..5).for_each(|_| _ = append_sized(&reactor, &log, 60_000));
            reactor.sleep(Duration::from_millis(50)).await;
        }
        // The simulated disk panics if two writes of one unit are in flight.
        acknowledged(&log).await;
        assert_eq!(log.written_end(), 55);
    });
}
