//! Checkpoints that say what the segments do not have.

use std::cell::Cell;

use ringlog_io::sim::DiskFault;
use ringlog_io::{IoClass, OpenOptions};
use ringlog_log_state::RecoveryCheckpoint;

use super::*;

fn log_path(name: &str) -> PathBuf {
    Path::new(DIRECTORY).join("t-0").join(name)
}

/// Puts another start of the log into its newest checkpoint.
fn set_log_start(sim: &Simulation, log_start_offset: Offset) {
    let path = log_path(CHECKPOINT_FILE);
    let contents = sim.file_contents(MachineId::FIRST, &path).unwrap();
    let (mut checkpoint, _) = RecoveryCheckpoint::newest(&contents).unwrap();
    checkpoint.state.log_start_offset = log_start_offset;
    let mut slot = checkpoint.encode();
    slot.resize(contents.len() / 2, 0);
    let both = [&slot[..], &slot].concat();
    sim.put_file(MachineId::FIRST, &path, &both).unwrap();
}

#[test]
fn removing_the_checkpoint_is_advised_for_a_corrupt_segment_but_not_for_other_files() {
    for (name, is_advised) in [
        ("00000000000000000000.log", true),
        (PARTITION_METADATA, false),
    ] {
        let sim = simulation(1);
        run(&sim, |reactor| async move {
            let (directory, log) = open(&reactor, small_segments()).await;
            append(&reactor, &log, 1).await;
            directory.stop().await.unwrap();
        });
        let path = log_path(name);
        sim.put_file(MachineId::FIRST, &path, b"x").unwrap();
        run(&sim, |reactor| async move {
            let directory = open_directory(&reactor).await;
            let found = can_truncate(&directory, small_segments()).await;
            assert_eq!(found, is_advised, "{name}");
            let checkpoint = log_path(CHECKPOINT_FILE);
            reactor.disk().remove_file(&checkpoint).await.unwrap();
            let opened = try_open(&directory, small_segments()).await;
            assert_eq!(opened.is_ok(), is_advised, "{name}");
        });
    }
}

/// It would move with the end of the log: what is appended were gone after the next start.
#[test]
fn a_log_that_ends_before_its_start_is_corrupt_and_stays_as_it_is() {
    let sim = simulation(1);
    run(&sim, |reactor| async move {
        let (directory, log) = open(&reactor, small_segments()).await;
        append(&reactor, &log, 5).await;
        directory.stop().await.unwrap();
    });
    set_log_start(&sim, 255);
    for _ in 0..2 {
        run(&sim, |reactor| async move {
            let directory = open_directory(&reactor).await;
            let error = try_open(&directory, small_segments()).await.err();
            let Some(LogError::Corrupt { fault, .. }) = error else {
                panic!("opened, or {error:?}");
            };
            assert_eq!(
                fault,
                "unexpected end of records below the log start offset 255"
            );
        });
    }
    set_log_start(&sim, 0);
    run(&sim, |reactor| async move {
        let (_directory, log) = open(&reactor, small_segments()).await;
        for offset in 0..5 {
            assert_eq!(read(&log, offset).await.unwrap().next_offset, offset + 1);
        }
    });
}

/// Else readers would be sent to a start that is out of range, for ever.
#[test]
fn a_log_whose_first_segments_are_gone_starts_with_the_next() {
    let sim = simulation(2);
    run(&sim, |reactor| async move {
        let (directory, log) = open(&reactor, small_segments()).await;
        append(&reactor, &log, 8).await;
        directory.stop().await.unwrap();
        let first = log_path("00000000000000000000.log");
        reactor.disk().remove_file(&first).await.unwrap();
    });
    for _ in 0..2 {
        run(&sim, |reactor| async move {
            let (_directory, log) = open(&reactor, small_segments()).await;
            assert_eq!(log.state().log_start_offset, 3);
            for offset in 3..8 {
                assert_eq!(read(&log, offset).await.unwrap().next_offset, offset + 1);
            }
        });
    }
}

/// Readers must not stop at a gap after the segment that was not deleted.
#[test]
fn what_a_corrupt_checkpoint_brings_back_after_a_failed_drop_has_no_hole() {
    let sim = Rc::new(simulation(4));
    let world = Rc::clone(&sim);
    run(&sim, |reactor| async move {
        let (_directory, log) = open(&reactor, small_segments()).await;
        append(&reactor, &log, 14).await;
        log.raise_log_start(9).await.unwrap();
        let stays = log_path("00000000000000000003.log");
        world.fail_disk(MachineId::FIRST, DiskFault::Name, 1, move |path| {
            path == stays
        });
        log.drop_old_segments(Offset::MAX).await.unwrap_err();
    });
    let path = log_path(CHECKPOINT_FILE);
    let contents = sim.file_contents(MachineId::FIRST, &path).unwrap();
    let (_, slot) = RecoveryCheckpoint::newest(&contents).unwrap();
    let position = slot * contents.len() / 2 + 40;
    assert!(sim.corrupt(MachineId::FIRST, &path, position as u64));
    run(&sim, |reactor| async move {
        let (_directory, log) = open(&reactor, small_segments()).await;
        assert_eq!(log.state().log_start_offset, 3);
        for offset in 3..14 {
            assert_eq!(read(&log, offset).await.unwrap().next_offset, offset + 1);
        }
    });
}

/// Of 441,000 producers with five batches each it has more than 64 MiB, and is then in a slot as
/// large as these.
#[test]
fn a_checkpoint_in_large_slots_is_found_again() {
    const SLOT_SIZE: u64 = 128 << 20;
    let sim = simulation(3);
    let path = log_path(CHECKPOINT_FILE);
    run(&sim, |reactor| async move {
        let (directory, log) = open(&reactor, small_segments()).await;
        append(&reactor, &log, 5).await;
        log.raise_log_start(2).await.unwrap();
        directory.stop().await.unwrap();
    });
    let contents = sim.file_contents(MachineId::FIRST, &path).unwrap();
    let (newest, _) = RecoveryCheckpoint::newest(&contents).unwrap();
    run(&sim, |reactor| async move {
        let options = OpenOptions {
            write: true,
            ..OpenOptions::default()
        };
        let file = reactor.disk().open(&path, options).await.unwrap();
        file.set_size(0).await.unwrap();
        file.set_size(2 * SLOT_SIZE).await.unwrap();
        let mut buffer = reactor.disk().buffer(4096);
        let bytes = newest.encode();
        buffer.as_mut_slice()[..bytes.len()].copy_from_slice(&bytes);
        let written = file.write_at(buffer, SLOT_SIZE, IoClass::Background).await;
        written.unwrap();
        file.sync_all().await.unwrap();
    });
    run(&sim, |reactor| async move {
        let (_directory, log) = open(&reactor, small_segments()).await;
        assert_eq!(log.state().log_start_offset, 2, "deleted records are back");
    });
}

/// Of a log directory that is copied while no broker runs the copy may share the blocks: on XFS
/// any `cp` does that.
#[test]
fn a_copy_of_a_stopped_log_takes_nothing_from_the_log() {
    for seed in 0..10 {
        let sim = simulation(seed);
        run(&sim, |reactor| async move {
            let (directory, log) = open(&reactor, small_segments()).await;
            append(&reactor, &log, 8).await;
            directory.stop().await.unwrap();
        });
        for name in sim.files(MachineId::FIRST, &log_path("")) {
            sim.share_blocks(MachineId::FIRST, &log_path(&name))
                .unwrap();
        }
        run(&sim, |reactor| async move {
            let (_directory, log) = open(&reactor, small_segments()).await;
            append(&reactor, &log, 3).await;
            log.raise_log_start(7).await.unwrap();
        });
        sim.power_cut(MachineId::FIRST);
        run(&sim, move |reactor| async move {
            let (_directory, log) = open(&reactor, small_segments()).await;
            let state = log.state();
            assert_eq!(state.log_end_offset, 11, "seed {seed}");
            assert_eq!(state.log_start_offset, 7, "seed {seed}: deleted records");
        });
    }
}

#[test]
fn a_copy_of_a_running_log_takes_nothing_from_the_log() {
    for seed in 0..10 {
        let sim = simulation(seed);
        let is_paused = Rc::new(Cell::new(false));
        let paused = Rc::clone(&is_paused);
        let process = sim.start(MachineId::FIRST, 1, move |reactor| {
            let is_paused = Rc::clone(&paused);
            async move {
                let (_directory, log) = open(&reactor, small_segments()).await;
                append(&reactor, &log, 8).await;
                log.raise_log_start(2).await.unwrap();
                is_paused.set(true);
                reactor.yield_now().await;
                log.raise_log_start(7).await.unwrap();
            }
        });
        sim.run_until(|_| is_paused.get());
        sim.share_blocks(MachineId::FIRST, &log_path(CHECKPOINT_FILE))
            .unwrap();
        sim.run_until(|sim| sim.has_finished(process));
        sim.lose_all_unflushed_data();
        sim.power_cut(MachineId::FIRST);
        run(&sim, move |reactor| async move {
            let (_directory, log) = open(&reactor, small_segments()).await;
            assert_eq!(log.state().log_start_offset, 7, "seed {seed}");
        });
    }
}

/// As by `cp -al`: what is written to a file is in the copy, too.
#[test]
fn a_copy_of_hard_links_keeps_its_checkpoint() {
    let sim = simulation(14);
    run(&sim, |reactor| async move {
        let (directory, log) = open(&reactor, small_segments()).await;
        append(&reactor, &log, 8).await;
        directory.stop().await.unwrap();
    });
    let copy = Path::new("/copy");
    let linked = sim.link_file(MachineId::FIRST, &log_path(CHECKPOINT_FILE), copy);
    linked.unwrap();
    let copied = sim.file_contents(MachineId::FIRST, copy);
    run(&sim, |reactor| async move {
        let (directory, log) = open(&reactor, small_segments()).await;
        append(&reactor, &log, 3).await;
        log.raise_log_start(7).await.unwrap();
        directory.stop().await.unwrap();
    });
    assert!(sim.file_contents(MachineId::FIRST, copy) == copied);
}

/// Appends a batch of ten records.
fn append_ten(reactor: &Reactor, log: &Log) {
    let now = reactor.wall_clock();
    let mut builder = BatchBuilder::new(BatchOptions::default(), 0);
    for _ in 0..10 {
        builder.append(now, None, Some(VALUE), &[]);
    }
    let bytes = builder.close();
    let header = BatchHeader::parse(&bytes).unwrap();
    let plan = AppendPlan {
        size: bytes.len(),
        last_offset_delta: 9,
        max_timestamp: now,
    };
    log.prepare_append(&plan, now);
    let base_offset = log.state().log_end_offset;
    log.state().log_end_offset += 10;
    log.append(&BatchToAppend {
        head: header.head(base_offset, 0),
        body: &bytes[HEAD_SIZE..],
        buffer: &bytes,
        base_offset,
        last_offset: base_offset + 9,
        max_timestamp: now,
    });
}

/// The log's start is inside of the batch in which the cut is, so that the batch goes, and the
/// start goes back with the end. Killed at any moment, the log is what it was or what it was to
/// become.
#[test]
fn a_truncation_through_the_batch_with_the_start_may_be_cut_short() {
    let mut ends = std::collections::BTreeSet::new();
    for step in 0..80 {
        let sim = simulation(1);
        run(&sim, move |reactor| async move {
            let (_directory, log) = open(&reactor, LogConfig::default()).await;
            for _ in 0..2 {
                append_ten(&reactor, &log);
            }
            log.flush_all().await.unwrap();
            log.raise_log_start(15).await.unwrap();
            let truncated = log.truncate_to(17);
            reactor
                .timeout(Duration::from_micros(50 * step), truncated)
                .await;
        });
        let found = sim.run(MachineId::FIRST, |reactor| async move {
            let (_directory, log) = open(&reactor, LogConfig::default()).await;
            let state = log.state();
            (state.log_start_offset, state.log_end_offset)
        });
        assert!([(15, 20), (10, 20), (10, 10)].contains(&found), "{found:?}");
        ends.insert(found);
    }
    assert!(
        ends.contains(&(15, 20)) && ends.contains(&(10, 10)),
        "{ends:?}"
    );
}

/// Each waits for a flush and for what is being sealed: one for each who asks, and the last waits
/// for all of them.
#[test]
fn who_waits_for_a_checkpoint_that_is_being_made_shares_the_next() {
    run(&simulation(3), |reactor| async move {
        let (_directory, log) = open(&reactor, small_segments()).await;
        append(&reactor, &log, 5).await;
        let before = log.inner.checkpoint.next_number();
        let mut waiting = Vec::new();
        for _ in 0..10 {
            let now = reactor.wall_clock();
            let end = append_at(&log, 0, now, now) + 1;
            let inner = Rc::clone(&log.inner);
            waiting.push(reactor.spawn(async move {
                checkpoint::advance(&inner).await.unwrap();
                assert!(inner.checkpoint.recovery_point() >= end);
            }));
            // It has begun to wait, and the first one to be made.
            reactor.yield_now().await;
        }
        for waited in waiting {
            waited.await;
        }
        let made = log.inner.checkpoint.next_number() - before;
        assert!((1..=3).contains(&made), "{made} checkpoints");
    });
}

/// The older slot may name a segment that is gone since.
#[test]
fn a_corrupt_checkpoint_costs_no_record() {
    let sim = simulation(9);
    let config = || LogConfig {
        retention_size: Some(0),
        ..small_segments()
    };
    run(&sim, move |reactor| async move {
        let (_directory, log) = open(&reactor, config()).await;
        for _ in 0..3 {
            append(&reactor, &log, 15).await;
            let end = log.state().log_end_offset;
            assert!(apply_retention(&log, end, 0).await.unwrap());
            log.drop_old_segments(Offset::MAX).await.unwrap();
        }
        append(&reactor, &log, 2).await;
    });
    let path = log_path(CHECKPOINT_FILE);
    let sound = sim.file_contents(MachineId::FIRST, &path).unwrap();
    let slots = [0, sound.len() / 2];
    for corrupted in [&slots[..1], &slots[1..], &slots] {
        let mut bytes = sound.clone();
        for slot in corrupted {
            bytes[slot + 30] ^= 1;
        }
        sim.put_file(MachineId::FIRST, &path, &bytes).unwrap();
        run(&sim, move |reactor| async move {
            let (_directory, log) = open(&reactor, config()).await;
            let (mut offset, end) = {
                let state = log.state();
                (state.log_start_offset, state.log_end_offset)
            };
            assert_eq!(end, 47);
            assert!(offset <= 45);
            while offset < end {
                offset = read(&log, offset).await.unwrap().next_offset;
            }
        });
    }
}

/// It has no checksum: an epoch that has become a larger one would end the log.
#[test]
fn without_a_checkpoint_a_corrupt_file_of_epochs_costs_no_record() {
    let sim = simulation(10);
    let config = || LogConfig {
        retention_size: Some(4096),
        ..small_segments()
    };
    run(&sim, move |reactor| async move {
        let (_directory, log) = open(&reactor, config()).await;
        for epoch in [1, 2] {
            let now = reactor.wall_clock();
            (0..6).for_each(|_| {
                append_at(&log, epoch, now, now);
            });
        }
        log.flush_all().await.unwrap();
        assert!(apply_retention(&log, 12, 0).await.unwrap());
        log.drop_old_segments(Offset::MAX).await.unwrap();
        log.stop().await.unwrap();
        let path = Path::new(DIRECTORY).join("t-0");
        let disk = reactor.disk();
        disk.remove_file(&path.join(CHECKPOINT_FILE)).await.unwrap();
        let epochs = b"0\n1\n9 0\n".to_vec();
        let epochs = disk.write_file(&path.join(LEADER_EPOCH_CHECKPOINT), epochs);
        epochs.await.unwrap();
    });
    run(&sim, move |reactor| async move {
        let (_directory, log) = open(&reactor, config()).await;
        assert_eq!(log.state().log_end_offset, 12);
    });
}

/// The first checkpoint of a log that had none must not have a timestamp at offset 0. With an empty
/// segment after it, the next stop would reject that entry.
#[test]
fn a_log_that_lost_its_checkpoint_and_is_killed_at_once_can_be_stopped() {
    let sim = simulation(11);
    run(&sim, |reactor| async move {
        let (directory, _) = open(&reactor, small_segments()).await;
        directory.stop().await.unwrap();
        let disk = reactor.disk();
        let [first, later] = [0, 18].map(|offset| log_path(&format!("{offset:020}.log")));
        disk.rename(&first, &later).await.unwrap();
        let checkpoint = log_path(CHECKPOINT_FILE);
        disk.remove_file(&checkpoint).await.unwrap();
    });
    let killed = sim.start(MachineId::FIRST, 1, |reactor| async move {
        open(&reactor, small_segments()).await;
    });
    sim.run_until(|sim| {
        sim.file_contents(MachineId::FIRST, &log_path(CHECKPOINT_FILE))
            .is_some()
    });
    sim.kill(killed);
    run(&sim, |reactor| async move {
        let (directory, log) = open(&reactor, small_segments()).await;
        assert_eq!(log.state().log_end_offset, 18);
        directory.stop().await.unwrap();
    });
}

fn first_batch(producer_id: i64) -> ProducerBatch {
    ProducerBatch {
        producer_id,
        producer_epoch: 0,
        base_sequence: 0,
        last_offset_delta: 0,
        is_transactional: false,
    }
}

#[test]
fn a_trickle_is_flushed_without_rewriting_many_producers() {
    const ROUNDS: Duration = Duration::from_secs(12);
    for flush_before_ack in [false, true] {
        let sim = simulation(1);
        let config = move || LogConfig {
            flush_before_ack,
            ..LogConfig::default()
        };
        run(&sim, async move |reactor| {
            let (_directory, log) = open(&reactor, config()).await;
            for (end, recovery_point) in [(500, 500), (502, 500), (560, 560), (562, 560)] {
                let start = log.state().log_end_offset;
                (start..end).for_each(|id| append_of(&reactor, &log, first_batch(id)));
                reactor.sleep(ROUNDS).await;
                assert_eq!(log.inner.checkpoint.recovery_point(), recovery_point);
                assert_eq!(log.durable_end(), end);
            }
        });
        sim.power_cut(MachineId::FIRST);
        run(&sim, async move |reactor| {
            let (_directory, log) = open(&reactor, config()).await;
            assert_eq!(log.state().producers.len(), 562);
        });
    }
}

#[test]
fn many_producers_postpone_a_checkpoint_for_less_than_a_minute() {
    const SECOND: Duration = Duration::from_secs(1);
    for (flush_before_ack, period) in [(true, 1_000), (true, 7), (false, 7)] {
        run(&simulation(1), async move |reactor| {
            let config = LogConfig {
                flush_before_ack,
                ..LogConfig::default()
            };
            let (_directory, log) = open(&reactor, config).await;
            (0..1_000).for_each(|id| append_of(&reactor, &log, first_batch(id)));
            reactor.sleep(12 * SECOND).await;
            let (checkpoint, mut ends) = (&log.inner.checkpoint, Vec::new());
            let first_number = checkpoint.next_number();
            for second in 0..300_usize {
                let end = log.state().log_end_offset;
                if second % period == 0 {
                    append_of(&reactor, &log, first_batch(end));
                }
                ends.push(log.state().log_end_offset);
                let due = second.checked_sub(60).map_or(0, |it| ends[it]);
                assert!(checkpoint.recovery_point() >= due, "second {second}");
                reactor.sleep(SECOND).await;
            }
            assert!(checkpoint.next_number() - first_number <= 300 / 45);
        });
    }
}

#[test]
fn a_power_cut_at_any_step_of_a_large_checkpoint_keeps_all_producers() {
    for step_count in 0.. {
        let (sim, done_count) = (simulation(step_count), Rc::new(std::cell::Cell::new(0)));
        sim.start(MachineId::FIRST, 1, |reactor| {
            let done_count = Rc::clone(&done_count);
            async move {
                let (_directory, log) = open(&reactor, LogConfig::default()).await;
                (0..200).for_each(|id| append_of(&reactor, &log, first_batch(id)));
                log.flush_all().await.unwrap();
                // The first checkpoint replaces the file, and the others overwrite its slots.
                loop {
                    done_count.update(|count| count + 1);
                    checkpoint::make(&log.inner).await.unwrap();
                }
            }
        });
        sim.run_until(|_| done_count.get() > 0);
        (0..step_count).for_each(|_| assert!(sim.step()));
        sim.power_cut(MachineId::FIRST);
        run(&sim, async |reactor| {
            let (_directory, log) = open(&reactor, LogConfig::default()).await;
            assert!(
                log.state()
                    .producers
                    .iter()
                    .map(|it| it.producer_id)
                    .eq(0..200)
            );
        });
        if done_count.get() > 3 {
            break;
        }
    }
}
