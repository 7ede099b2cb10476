//! Corrupt indexes of sealed segments never hide a record from a reader, or let retention delete
//! it.

use ringlog_io::sim::Simulation;
use ringlog_protocol::metrics::Counter;

use super::*;
use crate::log::VerifyPace;

const HOUR_MS: i64 = 3_600_000;

/// Between two batches.
const STEP_MS: i64 = 1_000;

const BATCHES_PER_SEGMENT: i64 = 12;
const BATCH_COUNT: i64 = 3 * BATCHES_PER_SEGMENT;

/// Every batch but the first of a segment has an entry.
fn config() -> LogConfig {
    LogConfig {
        segment_size_max: BATCHES_PER_SEGMENT as u64 * 1_280,
        index_interval_bytes: 1,
        retention_ms: Some(HOUR_MS),
        ..small_segments()
    }
}

fn index_path(extension: &str) -> PathBuf {
    index_path_of(0, extension)
}

fn index_path_of(base_offset: Offset, extension: &str) -> PathBuf {
    segment_path(&Path::new(DIRECTORY).join("t-0"), base_offset, extension)
}

/// A stopped log, and the time of its first record.
fn written() -> (Simulation, Timestamp) {
    let sim = simulation(1);
    let first = sim.run(MachineId::FIRST, |reactor| async move {
        let (_directory, log) = open(&reactor, config()).await;
        let first = reactor.wall_clock();
        for index in 0..BATCH_COUNT {
            let time = first + index * STEP_MS;
            append_at(&log, 0, time, time);
        }
        log.flush_all().await.unwrap();
        log.stop().await.unwrap();
        first
    });
    (sim, first)
}

/// The file of a new segment is made after its first records were appended.
#[test]
fn a_time_is_found_in_a_segment_that_has_no_file_yet() {
    let sim = simulation(1);
    sim.run(MachineId::FIRST, |reactor| async move {
        let (_directory, log) = open(&reactor, config()).await;
        let first = reactor.wall_clock();
        let count = BATCHES_PER_SEGMENT + 3;
        for index in 0..count {
            let time = first + index * STEP_MS;
            append_at(&log, 0, time, time);
        }
        let latest = first + (count - 1) * STEP_MS;
        let found = log.offset_for_timestamp(latest, count).await.unwrap();
        assert_eq!(found.map(|found| found.offset), Some(count - 1));
        log.stop().await.unwrap();
    });
}

/// Looks for everything through the indexes, and lets retention look; how many damaged places were
/// noted. `what` was done to the log.
fn check(sim: &Simulation, first: Timestamp, what: &str) -> u64 {
    let what = what.to_owned();
    sim.run(MachineId::FIRST, move |reactor| async move {
        let (directory, log) = open(&reactor, config()).await;
        let now = first + BATCH_COUNT * STEP_MS;
        assert!(
            !apply_retention(&log, BATCH_COUNT, now).await.unwrap(),
            "{what}"
        );
        for offset in 0..BATCH_COUNT {
            let time = first + offset * STEP_MS;
            for time in [time, time - 1] {
                let found = log.offset_for_timestamp(time, BATCH_COUNT).await.unwrap();
                assert_eq!(found.map(|found| found.offset), Some(offset), "{what}");
            }
            let next = read(&log, offset).await.unwrap().next_offset;
            assert_eq!(next, offset + 1, "{what}");
        }
        let latest = log.max_timestamp(BATCH_COUNT).await.unwrap();
        assert_eq!(
            latest.map(|found| found.offset),
            Some(BATCH_COUNT - 1),
            "{what}"
        );
        log.stop().await.unwrap();
        directory
            .metrics()
            .snapshot()
            .counter(Counter::CorruptBatches)
    })
}

/// Records that are not committed may be the latest ones.
#[test]
fn the_latest_record_is_found_below_any_end_and_behind_any_start() {
    let config = || LogConfig {
        index_interval_bytes: 3_000,
        ..config()
    };
    run(&simulation(1), |reactor| async move {
        let (_directory, log) = open(&reactor, config()).await;
        let first = reactor.wall_clock();
        let time = |offset: Offset| first + (offset * 7 % 11 + offset / 6) * STEP_MS;
        for offset in 0..BATCH_COUNT {
            append_at(&log, 0, time(offset), first);
        }
        log.flush_all().await.unwrap();
        for start in [0, 5, BATCHES_PER_SEGMENT, BATCHES_PER_SEGMENT + 7] {
            log.raise_log_start(start).await.unwrap();
            for end in start..=BATCH_COUNT {
                // Of several the last one is taken.
                let latest = (start..end).rev().max_by_key(|&offset| time(offset));
                let found = log.max_timestamp(end).await.unwrap();
                let found = found.map(|found| found.offset);
                assert_eq!(found, latest, "{start}..{end}");
            }
        }
    });
}

#[test]
fn a_flipped_bit_in_an_index_costs_nobody_a_record() {
    let (sim, first) = written();
    assert_eq!(check(&sim, first, "nothing"), 0);
    for extension in [extension::INDEX, extension::TIME_INDEX] {
        let path = index_path(extension);
        let sound = sim.file_contents(MachineId::FIRST, &path).unwrap();
        assert!(sound.len() >= 8 * (BATCHES_PER_SEGMENT as usize - 1));
        for (position, bit) in (0..sound.len()).zip((0..8).cycle()) {
            let mut corrupted = sound.clone();
            corrupted[position] ^= 1 << bit;
            sim.put_file(MachineId::FIRST, &path, &corrupted).unwrap();
            let what = format!("byte {position}, bit {bit} of {extension}");
            check(&sim, first, &what);
        }
        sim.put_file(MachineId::FIRST, &path, &sound).unwrap();
    }
}

#[test]
fn an_index_that_is_gone_or_cut_off_is_made_anew() {
    let (sim, first) = written();
    for extension in [extension::INDEX, extension::TIME_INDEX] {
        let path = index_path(extension);
        let sound = sim.file_contents(MachineId::FIRST, &path).unwrap();
        let half = sound.len() / 2 + 1;
        let mut zeroed = sound.clone();
        zeroed[half..].fill(0);
        for corrupted in [&sound[..half], &zeroed, &[]] {
            if corrupted.is_empty() && extension == extension::INDEX {
                // So may be that of a small segment.
                continue;
            }
            sim.put_file(MachineId::FIRST, &path, corrupted).unwrap();
            let what = format!("{} bytes of {extension}", corrupted.len());
            check(&sim, first, &what);
            let after = sim.file_contents(MachineId::FIRST, &path);
            assert!(after.as_ref() == Some(&sound), "{what}");
        }
        let gone = path.clone();
        run(&sim, |reactor| async move {
            reactor.disk().remove_file(&gone).await.unwrap();
        });
        assert_eq!(check(&sim, first, "gone"), 1);
        let after = sim.file_contents(MachineId::FIRST, &path);
        assert!(after == Some(sound), "{extension}");
    }
}

/// A time that has become one of decades ago: by it the segment would be too old.
#[test]
fn retention_deletes_nothing_for_a_corrupt_time() {
    let (sim, first) = written();
    let path = index_path(extension::TIME_INDEX);
    let mut times = sim.file_contents(MachineId::FIRST, &path).unwrap();
    let last = times.len() - 12;
    // Of its entries one may be the largest; the last one is the segment's.
    times.drain(..last);
    times[2] ^= 1;
    sim.put_file(MachineId::FIRST, &path, &times).unwrap();
    let now = first + BATCH_COUNT * STEP_MS;
    run(&sim, move |reactor| async move {
        let (_directory, log) = open(&reactor, config()).await;
        assert!(!apply_retention(&log, BATCH_COUNT, now).await.unwrap());
        let later = now + HOUR_MS - 2 * BATCHES_PER_SEGMENT * STEP_MS;
        assert!(apply_retention(&log, BATCH_COUNT, later).await.unwrap());
        assert_eq!(log.state().log_start_offset, BATCHES_PER_SEGMENT);
    });
}

/// A time index that has lost its last entries is sound as far as it goes, and leads to a batch
/// that has its latest time.
fn with_a_short_time_index() -> (Simulation, Timestamp, Vec<u8>) {
    let (sim, first) = written();
    let path = index_path(extension::TIME_INDEX);
    let sound = sim.file_contents(MachineId::FIRST, &path).unwrap();
    sim.put_file(MachineId::FIRST, &path, &sound[..2 * 12])
        .unwrap();
    (sim, first, sound)
}

#[test]
fn retention_deletes_nothing_for_times_that_are_gone() {
    let (sim, first, sound) = with_a_short_time_index();
    run(&sim, move |reactor| async move {
        let (_directory, log) = open(&reactor, config()).await;
        let last_of_segment = first + (BATCHES_PER_SEGMENT - 1) * STEP_MS;
        let almost = last_of_segment + HOUR_MS;
        assert!(!apply_retention(&log, BATCH_COUNT, almost).await.unwrap());
        assert!(
            apply_retention(&log, BATCH_COUNT, almost + 1)
                .await
                .unwrap()
        );
        assert_eq!(log.state().log_start_offset, BATCHES_PER_SEGMENT);
    });
    let path = index_path(extension::TIME_INDEX);
    let after = sim.file_contents(MachineId::FIRST, &path);
    assert!(after == Some(sound));
}

#[test]
fn verification_finds_times_that_are_gone() {
    let (sim, first, sound) = with_a_short_time_index();
    run(&sim, move |reactor| async move {
        let (_directory, log) = open(&reactor, config()).await;
        let pace = VerifyPace {
            bytes_per_second: u64::MAX,
        };
        log.verify(pace).await.unwrap();
        let late = BATCHES_PER_SEGMENT - 2;
        let time = first + late * STEP_MS;
        let found = log.offset_for_timestamp(time, BATCH_COUNT).await.unwrap();
        assert_eq!(found.map(|found| found.offset), Some(late));
        log.stop().await.unwrap();
    });
    let path = index_path(extension::TIME_INDEX);
    let after = sim.file_contents(MachineId::FIRST, &path);
    assert!(after == Some(sound));
}

/// Its files have the first entries, the checkpoint the others.
#[test]
fn a_flipped_bit_in_the_newest_index_costs_nobody_a_record() {
    flip_in_the_newest_index(true);
}

/// The index files have the first entries, and recovery finds the others after the checkpoint.
#[test]
fn a_flipped_bit_before_what_recovery_finds_costs_nobody_a_record() {
    flip_in_the_newest_index(false);
}

fn flip_in_the_newest_index(is_checkpointed: bool) {
    const IN_FILES: i64 = 6;
    const NEWEST: i64 = BATCH_COUNT - BATCHES_PER_SEGMENT;
    let killed = || {
        let sim = simulation(2);
        let mut first = 0;
        for batches in [0..NEWEST + IN_FILES, NEWEST + IN_FILES..BATCH_COUNT] {
            let is_first = batches.start == 0;
            let begun = sim.run(MachineId::FIRST, move |reactor| async move {
                let (_directory, log) = open(&reactor, config()).await;
                let begun = if is_first {
                    reactor.wall_clock()
                } else {
                    first
                };
                for index in batches {
                    let time = begun + index * STEP_MS;
                    append_at(&log, 0, time, time);
                }
                log.flush_all().await.unwrap();
                if is_first {
                    log.stop().await.unwrap();
                } else if is_checkpointed {
                    checkpoint::advance(&log.inner).await.unwrap();
                }
                begun
            });
            first = begun;
        }
        (sim, first)
    };
    for extension in [extension::INDEX, extension::TIME_INDEX] {
        let path = index_path_of(NEWEST, extension);
        let size = killed()
            .0
            .file_contents(MachineId::FIRST, &path)
            .unwrap()
            .len();
        for (position, bit) in (0..size).zip((0..8).cycle()) {
            let (sim, first) = killed();
            let mut corrupted = sim.file_contents(MachineId::FIRST, &path).unwrap();
            corrupted[position] ^= 1 << bit;
            sim.put_file(MachineId::FIRST, &path, &corrupted).unwrap();
            check(
                &sim,
                first,
                &format!("byte {position}, bit {bit} of {extension}"),
            );
        }
    }
}

/// The index is rebuilt from the segment.
#[test]
fn a_corrupt_index_costs_nobody_a_record_on_a_full_disk() {
    let (sim, first) = written();
    run(&sim, |reactor| async move {
        let (directory, log) = open(&reactor, config()).await;
        fill(&directory);
        let disk = reactor.disk();
        disk.remove_file(&index_path(extension::INDEX))
            .await
            .unwrap();
        assert_eq!(read(&log, 5).await.unwrap().next_offset, 6);
        let time = first + 7 * STEP_MS;
        let found = log.offset_for_timestamp(time, BATCH_COUNT).await.unwrap();
        assert_eq!(found.map(|found| found.offset), Some(7));
    });
}

/// Seed 858654 of 2,000 steps.
#[test]
fn entries_in_a_row_that_lead_nowhere_cost_nobody_a_record() {
    const ROW: usize = 4;
    let (sim, first) = written();
    let path = index_path(extension::INDEX);
    let sound = sim.file_contents(MachineId::FIRST, &path).unwrap();
    for from in 0..=sound.len() / 8 - ROW {
        let mut corrupted = sound.clone();
        // The lowest byte of each position.
        for entry in from..from + ROW {
            corrupted[8 * entry + 7] ^= 1;
        }
        sim.put_file(MachineId::FIRST, &path, &corrupted).unwrap();
        check(&sim, first, &format!("entries from {from} on"));
    }
}

/// What seems to begin inside of a batch shows that its length has changed, if it is there.
#[test]
fn a_corrupt_entry_takes_no_large_batch() {
    const SIZE: usize = 3 << 19;
    const COUNT: usize = 5;
    let config = || LogConfig {
        segment_size_max: (COUNT * (SIZE + 100)) as u64,
        index_interval_bytes: 1,
        ..small_segments()
    };
    let sim = simulation(1);
    run(&sim, |reactor| async move {
        let (_directory, log) = open(&reactor, config()).await;
        for _ in 0..=COUNT {
            append_sized(&reactor, &log, SIZE);
        }
        log.flush_all().await.unwrap();
        log.stop().await.unwrap();
    });
    let path = index_path(extension::INDEX);
    let sound = sim.file_contents(MachineId::FIRST, &path).unwrap();
    assert_eq!(sound.len(), 8 * (COUNT - 1));
    for entry in 0..COUNT - 1 {
        // Of the position, by half a MiB and more.
        for bit in 19..23 {
            let mut corrupted = sound.clone();
            corrupted[8 * entry + 7 - bit / 8] ^= 1 << (bit % 8);
            sim.put_file(MachineId::FIRST, &path, &corrupted).unwrap();
            run(&sim, |reactor| async move {
                let (_directory, log) = open(&reactor, config()).await;
                for offset in 0..COUNT as Offset {
                    let read = read(&log, offset).await;
                    let next = read.map(|batches| batches.next_offset).ok();
                    assert_eq!(next, Some(offset + 1), "entry {entry}, bit {bit}");
                }
                log.stop().await.unwrap();
            });
        }
    }
}

/// Some devices have no clock.
#[test]
fn after_a_clean_stop_records_of_time_zero_are_not_read_again() {
    let sim = simulation(1);
    let config = || LogConfig {
        index_interval_bytes: 1,
        ..LogConfig::default()
    };
    run(&sim, |reactor| async move {
        let (_directory, log) = open(&reactor, config()).await;
        for _ in 0..4 {
            append_at(&log, 0, 0, reactor.wall_clock());
        }
        log.flush_all().await.unwrap();
        log.stop().await.unwrap();
    });
    run(&sim, |reactor| async move {
        let directory = open_directory(&reactor).await;
        let options = OpenLog {
            partition: TopicPartition::new("t", 0),
            topic_id: TopicId([7; 16]),
            config: config(),
            on_progress: Rc::new(|_| {}),
            producer_reset: None,
        };
        let (log, report) = Log::open(&directory, options).await.unwrap();
        assert_eq!(log.state().log_end_offset, 4);
        assert_eq!(report.scanned_bytes, 0);
    });
}
