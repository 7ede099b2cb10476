//! Indexes whose entries are in order, but disagree with the batches or end too early.

use ringlog_config::CompactionConfig;
use ringlog_protocol::metrics::Counter;

use super::compaction::fixture::{CLEANER, EAGER, clean_with, seal};
use super::format::formatted;
use super::*;

const HOUR_MS: i64 = 3_600_000;
const BATCH_COUNT: i64 = 200;

const UNPACED: VerifyPace = VerifyPace {
    bytes_per_second: u64::MAX,
};

/// Every batch but the first has an entry.
fn config() -> LogConfig {
    LogConfig {
        segment_size_max: 1 << 20,
        index_interval_bytes: 1,
        retention_ms: Some(HOUR_MS),
        ..small_segments()
    }
}

fn path(extension: &str) -> PathBuf {
    segment_path(&Path::new(DIRECTORY).join("t-0"), 0, extension)
}

/// Returns a stopped log with one segment, and the current time. `age_ms` gives each record's age.
fn written(is_sealed: bool, age_ms: fn(Offset) -> i64) -> (Simulation, Timestamp) {
    let sim = formatted(1);
    let now = sim.run(MachineId::FIRST, move |reactor| async move {
        let (_directory, log) = open(&reactor, config()).await;
        let now = reactor.wall_clock();
        for offset in 0..BATCH_COUNT {
            append_at(&log, 0, now - age_ms(offset), now);
        }
        if is_sealed {
            seal(&log).await;
        }
        log.stop().await.unwrap();
        now
    });
    (sim, now)
}

/// Changes an index file, and returns what it had.
fn change(sim: &Simulation, extension: &str, change: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let valid = sim.file_contents(MachineId::FIRST, &path(extension));
    let mut bytes = valid.clone().unwrap();
    change(&mut bytes);
    (sim.put_file(MachineId::FIRST, &path(extension), &bytes)).unwrap();
    valid.unwrap()
}

fn is_restored(sim: &Simulation, extension: &str, valid: Vec<u8>) -> bool {
    sim.file_contents(MachineId::FIRST, &path(extension)) == Some(valid)
}

/// Moves all positions, as in the index of another version of the segment.
fn shift_positions(index: &mut [u8], shift: u32) {
    for position in index.as_chunks_mut().0.iter_mut().skip(1).step_by(2) {
        *position = (u32::from_be_bytes(*position) + shift).to_be_bytes();
    }
}

fn corruption_count(directory: &LogDirectory) -> u64 {
    let snapshot = directory.metrics().snapshot();
    snapshot.counter(Counter::CorruptBatches)
}

#[test]
fn a_read_rebuilds_a_stale_offset_index() {
    // Inside the batches, and beyond the end of the segment.
    for (shift, offset) in [(100, 1), (100, 150), (1 << 20, 150)] {
        let (sim, _) = written(true, |_| 0);
        let valid = change(&sim, extension::INDEX, |it| shift_positions(it, shift));
        run(&sim, move |reactor| async move {
            let (directory, log) = open(&reactor, config()).await;
            assert_eq!(read(&log, offset).await.unwrap().next_offset, offset + 1);
            assert_eq!(corruption_count(&directory), 1);
        });
        assert!(is_restored(&sim, extension::INDEX, valid), "{shift}");
    }
}

#[test]
fn a_read_passes_any_number_of_wrong_entries_of_an_active_segment() {
    let (sim, _) = written(false, |_| 0);
    change(&sim, extension::INDEX, |it| shift_positions(it, 100));
    run(&sim, |reactor| async move {
        let (_directory, log) = open(&reactor, config()).await;
        assert_eq!(read(&log, 150).await.unwrap().next_offset, 151);
    });
}

#[test]
fn verification_rebuilds_a_stale_offset_index() {
    let (sim, _) = written(true, |_| 0);
    let valid = change(&sim, extension::INDEX, |it| shift_positions(it, 100));
    run(&sim, |reactor| async move {
        let (_directory, log) = open(&reactor, config()).await;
        log.verify(UNPACED).await.unwrap();
    });
    assert!(is_restored(&sim, extension::INDEX, valid));
}

#[test]
fn a_lookup_by_time_finds_records_whose_entries_are_lost() {
    let (sim, now) = written(true, |offset| BATCH_COUNT - offset);
    let valid = change(&sim, extension::TIME_INDEX, |it| it.truncate(2 * 12));
    run(&sim, move |reactor| async move {
        let (_directory, log) = open(&reactor, config()).await;
        let found = log.offset_for_timestamp(now - 50, BATCH_COUNT).await;
        assert_eq!(found.unwrap().map(|it| it.offset), Some(150));
    });
    assert!(is_restored(&sim, extension::TIME_INDEX, valid));
}

/// One record is fresh among old ones, and the time index has lost its entry.
fn with_a_hidden_fresh_record() -> (Simulation, Timestamp) {
    let (sim, now) = written(true, |offset| if offset == 8 { 0 } else { 24 * HOUR_MS });
    change(&sim, extension::TIME_INDEX, |it| it.truncate(it.len() - 12));
    (sim, now)
}

#[test]
fn a_resumed_verification_does_not_let_a_fresh_record_expire() {
    let (sim, now) = with_a_hidden_fresh_record();
    run(&sim, move |reactor| async move {
        let (_directory, log) = open(&reactor, config()).await;
        let mut cursor = VerifyCursor::new(100..BATCH_COUNT);
        let step = log.verify_step(&mut cursor, UNPACED).await;
        assert_eq!(step.stop.unwrap(), VerifyStop::EndOfSegment);
        assert!(!apply_retention(&log, BATCH_COUNT, now).await.unwrap());
    });
}

#[test]
fn a_lost_time_entry_does_not_shorten_the_compaction_lag() {
    let (sim, _) = with_a_hidden_fresh_record();
    run(&sim, |reactor| async move {
        let (_directory, log) = open(&reactor, config()).await;
        let lagging = CompactionConfig {
            min_lag_ms: HOUR_MS,
            ..EAGER
        };
        assert_eq!(clean_with(&log, lagging, CLEANER).await.unwrap(), None);
    });
}

#[test]
fn a_lost_time_entry_does_not_age_a_segment_for_tiered_storage() {
    let (sim, now) = with_a_hidden_fresh_record();
    run(&sim, move |reactor| async move {
        let (_directory, log) = open(&reactor, config()).await;
        let sealed = log.sealed_segment_of(0).await.unwrap().unwrap();
        assert_eq!(sealed.latest_time, now);
    });
}

#[test]
fn a_truncation_does_not_take_a_wrong_time_from_the_index() {
    let (sim, now) = written(false, |offset| if offset == 8 { 0 } else { 24 * HOUR_MS });
    change(&sim, extension::TIME_INDEX, |it| {
        let last = it.len() - 12;
        it[last..last + 8].copy_from_slice(&(now - 2 * HOUR_MS).to_be_bytes());
    });
    run(&sim, move |reactor| async move {
        let (_directory, log) = open(&reactor, config()).await;
        let end = log.truncate_to(BATCH_COUNT - 1).await.unwrap();
        assert!(!apply_retention(&log, end, now).await.unwrap());
    });
}
