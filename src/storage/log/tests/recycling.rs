//! The files of dropped segments, used again.

use super::*;
use crate::metrics::ShardCounter;

/// Of 16 units: 51 batches.
const SEGMENT_SIZE: u64 = 64 << 10;
const BATCHES: usize = 51;
const DELAY: Duration = Duration::from_secs(1);

/// Longer than a spare is kept.
const LONG: Duration = Duration::from_secs(3_700);

/// After this time without a roll, a log is no longer busy.
const QUIET: Duration = Duration::from_secs(610);

fn recycling() -> LogConfig {
    LogConfig {
        segment_size_max: SEGMENT_SIZE,
        file_delete_delay: DELAY,
        ..small_segments()
    }
}

fn recycled(directory: &LogDirectory) -> u64 {
    directory
        .metrics()
        .snapshot()
        .counter_value(ShardCounter::SegmentsRecycled)
}

/// Drops all segments but the active one, and waits until their files may be used.
async fn drop_all(reactor: &Reactor, log: &Log) {
    let active = log.inner.core.borrow().active().base_offset;
    log.raise_log_start(active).await.unwrap();
    log.drop_old_segments(Offset::MAX).await.unwrap();
    reactor.sleep(2 * DELAY).await;
}

/// A log whose next segment takes over the file of its first, which `log_end_offset` is in.
async fn with_spare(reactor: &Reactor, directory: &LogDirectory, config: LogConfig) -> Log {
    let log = try_open(directory, config).await.unwrap();
    append(reactor, &log, BATCHES + 1).await;
    drop_all(reactor, &log).await;
    log
}

fn log_file(base_offset: Offset) -> PathBuf {
    segment_path(
        &Path::new(DIRECTORY).join("t-0"),
        base_offset,
        extension::LOG,
    )
}

#[test]
fn the_next_segment_takes_over_the_file_of_a_dropped_one() {
    let sim = simulation(1);
    run(&sim, |reactor| async move {
        let directory = open_directory(&reactor).await;
        let log = with_spare(&reactor, &directory, recycling()).await;
        let spare = ["00000000000000000000.log.deleted"];
        assert_eq!(files(&reactor, ".deleted").await, spare);
        append(&reactor, &log, BATCHES).await;
        assert_eq!(recycled(&directory), 1);
        assert!(files(&reactor, ".deleted").await.is_empty());
        let segment = log.inner.core.borrow().active().clone();
        assert_eq!(segment.base_offset, 2 * BATCHES as i64);
        let file = segment.open_file().unwrap();
        assert_eq!(
            file.size(),
            SEGMENT_SIZE - 4096,
            "whole units of the old one"
        );
        assert!(segment.covered.get().contains(0, file.size()));
        assert!(segment.state.get().unflushed != segment_state::Unflushed::InNewBlocks);
    });
    sim.power_cut(MachineId::FIRST);
    run(&sim, |reactor| async move {
        let (directory, log) = open(&reactor, recycling()).await;
        assert_eq!(log.state().log_end_offset, 2 * BATCHES as i64 + 1);
        assert_eq!(
            read(&log, 2 * BATCHES as i64).await.unwrap().next_offset,
            103
        );
        let segment = log.inner.core.borrow().active().clone();
        let file = segment.open_file().unwrap();
        assert_eq!(file.size(), segment.size.get(), "what was old is cut");
        append(&reactor, &log, BATCHES).await;
        directory.stop().await.unwrap();
    });
}

#[test]
fn a_recycled_segment_outgrows_its_file() {
    let sim = simulation(2);
    run(&sim, |reactor| async move {
        let directory = open_directory(&reactor).await;
        let log = with_spare(&reactor, &directory, recycling()).await;
        let large = 4 * SEGMENT_SIZE;
        append(&reactor, &log, BATCHES).await;
        log.set_config(LogConfig {
            segment_size_max: large,
            ..recycling()
        });
        append(&reactor, &log, 3 * BATCHES).await;
        assert_eq!(recycled(&directory), 1);
        let segment = log.inner.core.borrow().active().clone();
        assert!(segment.mark.get().is_none());
        assert!(segment.size.get() > 2 * SEGMENT_SIZE);
    });
    sim.power_cut(MachineId::FIRST);
    run(&sim, |reactor| async move {
        let (_directory, log) = open(&reactor, recycling()).await;
        let end = log.state().log_end_offset;
        assert_eq!(end, 5 * BATCHES as i64 + 1);
        assert_eq!(read(&log, end - 1).await.unwrap().next_offset, end);
    });
}

/// A value whose bytes look like headers of old batches, each with a length of its own choice.
fn look_alike() -> Vec<u8> {
    let mut value = Vec::new();
    for _ in 0..1_000 {
        // Base offset 0, the length, leader epoch 0, magic 2, and what may follow.
        value.extend([0; 8]);
        value.extend(1_200_000_i32.to_be_bytes());
        value.extend([0, 0, 0, 0, 2, 0, 0, 0]);
    }
    value
}

/// What is left behind the end of a killed process's segment may be the middle of an old batch.
#[test]
fn records_that_look_like_headers_do_not_hold_up_a_start() {
    // A few times the segment.
    const READ_MAX: u64 = 16 << 20;
    const BATCHES: usize = 208;
    let config = || LogConfig {
        segment_size_max: 4 << 20,
        ..recycling()
    };
    let sim = simulation(5);
    run(&sim, |reactor| async move {
        let directory = open_directory(&reactor).await;
        let log = try_open(&directory, config()).await.unwrap();
        let append_value = |log: &Log| {
            let now = reactor.wall_clock();
            let mut builder = BatchBuilder::new(BatchOptions::default(), 0);
            builder.append(now, None, Some(&look_alike()), &[]);
            append_bytes(log, builder.close(), 0, now);
        };
        (0..=BATCHES).for_each(|_| append_value(&log));
        log.flush_all().await.unwrap();
        drop_all(&reactor, &log).await;
        (1..BATCHES).for_each(|_| append_value(&log));
        // The next segment begins with one that ends elsewhere than the old ones.
        append_sized(&reactor, &log, 19_990);
        log.flush_all().await.unwrap();
        assert_eq!(recycled(&directory), 1);
        // The process ends without a stop, in the middle of an old batch.
    });
    run(&sim, |reactor| async move {
        let directory = open_directory(&reactor).await;
        let before = directory
            .metrics()
            .snapshot()
            .counter_value(ShardCounter::DiskReadBytes);
        let log = try_open(&directory, config()).await.unwrap();
        assert_eq!(log.state().log_end_offset, 2 * BATCHES as i64 + 1);
        let read = directory
            .metrics()
            .snapshot()
            .counter_value(ShardCounter::DiskReadBytes)
            - before;
        assert!(read < READ_MAX, "{read} bytes");
    });
}

#[test]
fn a_file_that_somebody_reads_is_no_spare_yet() {
    run(&simulation(3), |reactor| async move {
        let (directory, log) = open(&reactor, recycling()).await;
        let segment = log.inner.core.borrow().active().clone();
        append(&reactor, &log, BATCHES + 1).await;
        let lease = segment.lease();
        drop_all(&reactor, &log).await;
        append(&reactor, &log, BATCHES).await;
        assert_eq!(recycled(&directory), 0);
        drop(lease);
        reactor.sleep(DELAY).await;
        append(&reactor, &log, BATCHES).await;
        assert_eq!(recycled(&directory), 1);
    });
}

#[test]
fn a_busy_log_recycles_all_segments_of_a_retention_round() {
    let sim = simulation(4);
    run(&sim, |reactor| async move {
        let (directory, log) = open(&reactor, recycling()).await;
        append(&reactor, &log, 5 * BATCHES + 1).await;
        for round in 1..=3 {
            drop_all(&reactor, &log).await;
            reactor.sleep(Duration::from_secs(290)).await;
            append(&reactor, &log, 5 * BATCHES).await;
            assert_eq!(recycled(&directory), 5 * round);
        }
        drop_all(&reactor, &log).await;
        reactor.sleep(QUIET).await;
        assert_eq!(files(&reactor, ".deleted").await.len(), 1);
    });
    sim.power_cut(MachineId::FIRST);
    assert_eq!(reopened(&sim, None).unwrap(), 20 * BATCHES as i64 + 1);
}

#[test]
fn a_quiet_log_has_one_spare_and_not_for_long() {
    run(&simulation(4), |reactor| async move {
        let (directory, log) = open(&reactor, recycling()).await;
        append(&reactor, &log, 3 * BATCHES + 1).await;
        reactor.sleep(QUIET).await;
        drop_all(&reactor, &log).await;
        let spare = ["00000000000000000000.log.deleted"];
        assert_eq!(
            files(&reactor, ".deleted").await,
            spare,
            "the others are gone"
        );
        reactor.sleep(LONG).await;
        assert!(files(&reactor, ".deleted").await.is_empty());
        append(&reactor, &log, BATCHES).await;
        assert_eq!(recycled(&directory), 0);
    });
}

#[test]
fn a_spare_in_use_is_not_removed_when_its_time_is_over() {
    run(&simulation(5), |reactor| async move {
        let directory = open_directory(&reactor).await;
        let log = with_spare(&reactor, &directory, recycling()).await;
        append(&reactor, &log, BATCHES).await;
        reactor.sleep(LONG).await;
        append(&reactor, &log, 1).await;
        assert_eq!(read(&log, 102).await.unwrap().next_offset, 103);
        assert_eq!(read(&log, 103).await.unwrap().next_offset, 104);
        directory.stop().await.unwrap();
    });
}

/// The hour is over while the file is getting its new name, which a busy disk may take long for.
#[test]
fn a_spare_is_not_removed_while_it_is_taken_over() {
    let sim = Rc::new(simulation(14));
    let world = Rc::clone(&sim);
    run(&sim, |reactor| async move {
        let directory = open_directory(&reactor).await;
        let log = with_spare(&reactor, &directory, recycling()).await;
        let path = log_file(0).with_added_extension(extension::DELETED);
        world.stick_rename(MachineId::FIRST, &path, 5 * DELAY);
        // It became a spare one delay ago.
        reactor.sleep(spare::KEPT_MAX - 3 * DELAY).await;
        append(&reactor, &log, BATCHES).await;
        assert_eq!(recycled(&directory), 1);
        reactor.sleep(LONG).await;
        append(&reactor, &log, 1).await;
    });
    sim.power_cut(MachineId::FIRST);
    run(&sim, |reactor| async move {
        let (_directory, log) = open(&reactor, recycling()).await;
        let end = 2 * BATCHES as Offset + 2;
        assert_eq!(log.state().log_end_offset, end);
        assert_eq!(read(&log, end - 1).await.unwrap().next_offset, end);
    });
}

/// That makes room, and no segment will need the file.
#[test]
fn a_full_directory_removes_what_was_dropped() {
    run(&simulation(15), |reactor| async move {
        let (directory, log) = open(&reactor, recycling()).await;
        append(&reactor, &log, BATCHES + 1).await;
        let active = log.inner.core.borrow().active().base_offset;
        log.raise_log_start(active).await.unwrap();
        assert_eq!(log.drop_old_segments(Offset::MAX).await.unwrap(), 1);
        fill(&directory);
        reactor.sleep(2 * DELAY).await;
        assert_eq!(files(&reactor, ".deleted").await, [""; 0]);
    });
}

/// Writes two segments of so many batches and drops them; a copy of the first was made of hard
/// links, as by `cp -al`, and is to stay as it is.
fn is_left_alone_in_a_copy(config: LogConfig, size: usize, count: usize) {
    let sim = Rc::new(simulation(16));
    let world = Rc::clone(&sim);
    run(&sim, |reactor| async move {
        let (directory, log) = open(&reactor, config).await;
        let write = async || {
            for _ in 0..=count {
                append_sized(&reactor, &log, size);
            }
            log.flush_all().await.unwrap();
            // The segment is sealed.
            reactor.sleep(DELAY).await;
        };
        write().await;
        let copy = Path::new("/copy");
        world
            .link_file(MachineId::FIRST, &log_file(0), copy)
            .unwrap();
        let copied = world.file_contents(MachineId::FIRST, copy);
        drop_all(&reactor, &log).await;
        write().await;
        drop_all(&reactor, &log).await;
        assert!(world.file_contents(MachineId::FIRST, copy) == copied);
        assert_eq!(recycled(&directory), 0);
    });
}

#[test]
fn what_a_copy_has_too_is_not_used_again() {
    is_left_alone_in_a_copy(recycling(), 1_200, BATCHES);
}

/// As by `cp --reflink`: what is written there goes to new blocks, and a flush of the device does
/// not make durable where those are.
#[test]
fn what_shares_its_blocks_with_a_copy_is_not_used_again() {
    for seed in 0..10 {
        let sim = Rc::new(simulation(seed));
        let world = Rc::clone(&sim);
        run(&sim, |reactor| async move {
            let directory = open_directory(&reactor).await;
            let log = with_spare(&reactor, &directory, recycling()).await;
            let spare = log_file(0).with_added_extension(extension::DELETED);
            world.share_blocks(MachineId::FIRST, &spare).unwrap();
            append(&reactor, &log, BATCHES).await;
            // The file was synced for the first ones.
            append(&reactor, &log, 5).await;
        });
        sim.power_cut(MachineId::FIRST);
        run(&sim, move |reactor| async move {
            let (_directory, log) = open(&reactor, recycling()).await;
            let end = log.state().log_end_offset;
            assert_eq!(end, 2 * BATCHES as Offset + 6, "seed {seed}");
        });
    }
}

/// Large files go in steps, from their end.
#[test]
fn what_a_copy_has_too_is_removed_and_not_cut() {
    let config = LogConfig {
        segment_size_max: 4 << 20,
        flush_before_ack: false,
        ..recycling()
    };
    is_left_alone_in_a_copy(config, 1_000_000, 4);
}

#[test]
fn what_gains_nothing_is_removed() {
    let class_k = LogConfig {
        flush_before_ack: false,
        ..recycling()
    };
    run(&simulation(6), |reactor| async move {
        let directory = open_directory(&reactor).await;
        let log = with_spare(&reactor, &directory, class_k).await;
        assert!(files(&reactor, ".deleted").await.is_empty(), "class K");
        log.delete().await.unwrap();
        let log = try_open(&directory, recycling()).await.unwrap();
        append(&reactor, &log, BATCHES + 1).await;
        // Small beside what the segments are to be now.
        log.set_config(LogConfig {
            segment_size_max: 4 * SEGMENT_SIZE,
            ..recycling()
        });
        drop_all(&reactor, &log).await;
        assert!(files(&reactor, ".deleted").await.is_empty(), "small");
    });
}

#[test]
fn a_segment_that_was_cut_is_not_used_again() {
    run(&simulation(7), |reactor| async move {
        let (directory, log) = open(&reactor, recycling()).await;
        append(&reactor, &log, 5).await;
        log.truncate_to(3).await.unwrap();
        append(&reactor, &log, BATCHES).await;
        drop_all(&reactor, &log).await;
        append(&reactor, &log, BATCHES).await;
        assert_eq!(recycled(&directory), 0);
    });
}

#[test]
fn a_deleted_log_takes_its_spare_along() {
    run(&simulation(8), |reactor| async move {
        let directory = open_directory(&reactor).await;
        let log = with_spare(&reactor, &directory, recycling()).await;
        log.delete().await.unwrap();
        let log = try_open(&directory, recycling()).await.unwrap();
        append(&reactor, &log, BATCHES + 1).await;
        assert_eq!(recycled(&directory), 0);
        reactor.sleep(LONG).await;
        append(&reactor, &log, BATCHES).await;
        assert_eq!(read(&log, 0).await.unwrap().next_offset, 1);
    });
}

#[test]
fn a_spare_that_a_crash_left_is_removed() {
    let sim = simulation(9);
    run(&sim, |reactor| async move {
        let directory = open_directory(&reactor).await;
        with_spare(&reactor, &directory, recycling()).await;
    });
    run(&sim, |reactor| async move {
        let (_directory, _log) = open(&reactor, recycling()).await;
        reactor.sleep(DELAY).await;
        assert!(files(&reactor, ".deleted").await.is_empty());
    });
}

/// Less than lies behind the end of a recycled segment and before its mark.
const UNFLUSHED_BYTES_MAX: u64 = 2048;

fn limited() -> LogConfig {
    LogConfig {
        unflushed_bytes_max: UNFLUSHED_BYTES_MAX,
        ..recycling()
    }
}

/// Kills the log when its recycled segment has `count` batches; the segment's file. What it held
/// before are batches with this value.
fn killed_in_a_recycled_segment(sim: &Simulation, value: &'static [u8], count: usize) -> PathBuf {
    let base_offset = 2 * BATCHES as i64;
    run(sim, move |reactor| async move {
        let (directory, log) = open(&reactor, limited()).await;
        let now = reactor.wall_clock();
        for _ in 0..=BATCHES {
            let mut builder = BatchBuilder::new(BatchOptions::default(), 0);
            builder.append(now, None, Some(value), &[]);
            append_bytes(&log, builder.close(), 0, now);
            log.flush_all().await.unwrap();
        }
        drop_all(&reactor, &log).await;
        append(&reactor, &log, BATCHES - 1).await;
        for _ in 0..count {
            append(&reactor, &log, 1).await;
        }
        assert_eq!(recycled(&directory), 1);
        assert_eq!(log.inner.core.borrow().active().base_offset, base_offset);
    });
    log_file(base_offset)
}

fn reopened(sim: &Simulation, broken_rule: Option<BrokenRule>) -> Result<Offset, LogError> {
    sim.run(MachineId::FIRST, move |reactor| async move {
        let directory = open_broken_directory(&reactor, broken_rule).await;
        let log = try_open(&directory, limited()).await?;
        let end = log.state().log_end_offset;
        Ok(end)
    })
}

#[test]
fn old_batches_are_no_corruption_and_do_not_come_back() {
    for broken_rule in [None, Some(BrokenRule::BelievesOldBatches)] {
        let sim = simulation(10);
        let path = killed_in_a_recycled_segment(&sim, VALUE, 3);
        let before = sim.file_contents(MachineId::FIRST, &path).unwrap();
        assert_eq!(before.len() as u64, SEGMENT_SIZE - 4096);
        let opened = reopened(&sim, broken_rule);
        if broken_rule.is_some() {
            assert!(
                matches!(opened, Err(LogError::Corrupt { .. })),
                "{opened:?}"
            );
            continue;
        }
        assert_eq!(opened.unwrap(), 2 * BATCHES as i64 + 3);
        let after = sim.file_contents(MachineId::FIRST, &path).unwrap();
        assert!(
            before.starts_with(&after) && after.len() < 4096,
            "its batches"
        );
    }
}

/// A batch with an offset that the log has not come to, as a record's value may hold one.
fn stored_batch() -> &'static [u8] {
    let mut builder = BatchBuilder::new(BatchOptions::default(), 0);
    builder.append(0, None, Some(&[7; 1_000]), &[]);
    let bytes = builder.close();
    let header = BatchHeader::parse(&bytes).unwrap();
    let head = header.head(1_000_000, 0);
    let mut stored = [&head[..], &bytes[HEAD_SIZE..]].concat();
    stored.resize(VALUE.len(), 0);
    stored.leak()
}

#[test]
fn batches_inside_of_old_records_are_nothing() {
    let sim = simulation(11);
    killed_in_a_recycled_segment(&sim, stored_batch(), 3);
    assert_eq!(reopened(&sim, None).unwrap(), 2 * BATCHES as i64 + 3);
}

#[test]
fn damage_in_a_recycled_segment_is_still_found() {
    let sim = simulation(12);
    let path = killed_in_a_recycled_segment(&sim, VALUE, 20);
    assert!(sim.corrupt(MachineId::FIRST, &path, 2_000));
    let opened = reopened(&sim, None);
    assert!(
        matches!(opened, Err(LogError::Corrupt { .. })),
        "{opened:?}"
    );
}

#[test]
fn a_mark_is_of_one_segment_in_one_place() {
    let sim = simulation(13);
    let path = killed_in_a_recycled_segment(&sim, VALUE, 3);
    let file = sim.file_contents(MachineId::FIRST, &path).unwrap();
    let place = mark_place(file.len() as u64).unwrap();
    let unit = &file[place as usize..];
    let base_offset = 2 * BATCHES as i64;
    // An eighth of what is before the mark, in whole units.
    assert_eq!(written_at_most(unit, base_offset, place), Some(8192));
    assert_eq!(written_at_most(unit, 0, place), None);
    assert_eq!(written_at_most(unit, base_offset, place - 4096), None);
    let mut damaged = unit.to_vec();
    damaged[30] ^= 1;
    assert_eq!(written_at_most(&damaged, base_offset, place), None);
    assert_eq!(mark_place(file.len() as u64 - 1), None);
    assert_eq!(mark_place(0), None);
}

/// Who is short of room gets what retention has freed.
#[test]
fn a_disk_that_is_nearly_full_keeps_no_spare() {
    let sim = Rc::new(simulation(17));
    let world = Rc::clone(&sim);
    run(&sim, |reactor| async move {
        let (directory, log) = open(&reactor, recycling()).await;
        append(&reactor, &log, BATCHES + 1).await;
        let ballast = Path::new("/ballast");
        let put = world.put_file(MachineId::FIRST, ballast, &vec![1; 4 << 20]);
        put.unwrap();
        let facts = reactor.disk().facts(Path::new(DIRECTORY)).await.unwrap();
        let used = facts.total_bytes - facts.free_bytes;
        // 5 % are free, then 20 %.
        world.set_disk_capacity(MachineId::FIRST, used * 100 / 95);
        drop_all(&reactor, &log).await;
        assert!(files(&reactor, ".deleted").await.is_empty());
        world.set_disk_capacity(MachineId::FIRST, used * 100 / 80);
        append(&reactor, &log, 2 * BATCHES).await;
        assert_eq!(recycled(&directory), 0);
        drop_all(&reactor, &log).await;
        assert_eq!(files(&reactor, ".deleted").await.len(), 1);
    });
}
