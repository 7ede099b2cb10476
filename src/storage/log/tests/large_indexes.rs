//! Indexes of several blocks, of which only the last stays in memory.

use ringlog_io::sim::Simulation;
use ringlog_protocol::metrics::Counter;

use super::*;
use crate::log::index::entries::BLOCK_LENGTH;
use crate::log::read::sealed_index;

const BATCH_SIZE: u64 = 69;

/// Every batch but the first of a segment has an entry in both indexes.
fn config(batches_per_segment: u64) -> LogConfig {
    LogConfig {
        segment_size_max: batches_per_segment * BATCH_SIZE,
        index_interval_bytes: 1,
        retention_ms: None,
        ..small_segments()
    }
}

fn time_of(offset: Offset) -> Timestamp {
    1_000_000 + 10 * offset
}

async fn append_small(log: &Log, count: u64) {
    for _ in 0..count {
        let time = time_of(log.state().log_end_offset);
        let mut builder = BatchBuilder::new(BatchOptions::default(), 0);
        builder.append(time, None, Some(b"x"), &[]);
        let batch = builder.close();
        assert_eq!(batch.len() as u64, BATCH_SIZE);
        append_bytes(log, batch, 0, time);
    }
    log.flush_all().await.unwrap();
}

async fn assert_found(log: &Log, offset: Offset) {
    let end = log.state().log_end_offset;
    assert_eq!(read(log, offset).await.unwrap().next_offset, offset + 1);
    let found = log.offset_for_timestamp(time_of(offset) - 1, end).await;
    assert_eq!(found.unwrap().map(|it| it.offset), Some(offset));
}

fn counter(directory: &LogDirectory, counter: Counter) -> u64 {
    directory.metrics().snapshot().counter(counter)
}

fn index_path(base_offset: Offset, extension: &str) -> PathBuf {
    segment_path(&Path::new(DIRECTORY).join("t-0"), base_offset, extension)
}

fn entries_in_memory(log: &Log) -> usize {
    let core = log.inner.core.borrow();
    let indexes = core.segments.values().filter_map(|it| it.loaded_index());
    let lengths = indexes.map(|it| it.borrow().offsets.len().max(it.borrow().times.len()));
    lengths.sum()
}

/// Checks that the files of all sealed segments are those that their batches give.
async fn assert_files_are_whole(reactor: &Reactor, log: &Log) {
    crate::log::stop::end_rolls(&log.inner).await.unwrap();
    let segments = Vec::from_iter(log.inner.core.borrow().segments.values().cloned());
    for segment in segments.iter().filter(|it| it.is_sealed()) {
        let index = sealed_index::scan(&log.inner, segment).await.unwrap();
        for (extension, expected) in [
            (extension::INDEX, index.encode_offsets()),
            (extension::TIME_INDEX, index.encode_times()),
        ] {
            let path = index_path(segment.base_offset, extension);
            let found = reactor.disk().read_file(&path, 1 << 20).await.unwrap();
            assert!(found == expected, "{}", path.display());
        }
    }
}

/// Returns a stopped log of `count` batches.
fn written(batches_per_segment: u64, count: u64) -> Simulation {
    let sim = simulation(1);
    run(&sim, |reactor| async move {
        let (_directory, log) = open(&reactor, config(batches_per_segment)).await;
        append_small(&log, count).await;
        log.stop().await.unwrap();
    });
    sim
}

#[test]
fn every_record_is_found_after_checkpoints_rolls_truncations_and_crashes() {
    let seeds = std::env::var("RINGLOG_SIM_SEEDS").map_or(6, |it| it.parse().unwrap());
    for seed in 0..seeds {
        let sim = simulation(seed);
        for round in 0..6_u64 {
            run(&sim, move |reactor| async move {
                let below = |end: i64| (reactor.random() % end as u64) as i64;
                let (directory, log) = open(&reactor, config(3_500)).await;
                assert_files_are_whole(&reactor, &log).await;
                for _ in 0..3 {
                    // Counts around the length of a block meet its boundaries.
                    let counts = [1, 1_023, 1_024, 1_025, 1 + below(2_500) as u64];
                    append_small(&log, counts[below(5) as usize]).await;
                    let end = log.state().log_end_offset;
                    match below(4) {
                        0 if end > 1 => {
                            let offset = (end - 1 - below(2_000)).max(1);
                            assert_eq!(log.truncate_to(offset).await.unwrap(), offset);
                        }
                        1 => {}
                        _ => checkpoint::advance(&log.inner).await.unwrap(),
                    }
                    let end = log.state().log_end_offset;
                    for offset in [0, end - 1, below(end), below(end)] {
                        assert_found(&log, offset).await;
                    }
                }
                assert_eq!(counter(&directory, Counter::CorruptBatches), 0);
                match below(3) {
                    0 => log.stop().await.unwrap(),
                    // The crash may interrupt the sealing.
                    1 => {
                        let active = Rc::clone(log.inner.core.borrow().active());
                        if active.size.get() > 0 {
                            roll::roll(&log.inner, &active, 0);
                        }
                        reactor
                            .sleep(Duration::from_micros(below(5_000) as u64))
                            .await;
                    }
                    _ => {}
                }
            });
            if (seed + round).is_multiple_of(2) {
                sim.power_cut(MachineId::FIRST);
            }
        }
    }
}

#[test]
fn memory_and_reads_do_not_grow_with_the_index() {
    const COUNT: u64 = 40_000;
    let sim = simulation(1);
    run(&sim, |reactor| async move {
        let (_directory, log) = open(&reactor, config(COUNT)).await;
        append_small(&log, 2 * COUNT - 1).await;
        checkpoint::advance(&log.inner).await.unwrap();
        assert!(entries_in_memory(&log) <= BLOCK_LENGTH);
        log.stop().await.unwrap();
    });
    run(&sim, |reactor| async move {
        let (directory, log) = open(&reactor, config(COUNT)).await;
        assert!(entries_in_memory(&log) <= BLOCK_LENGTH);
        let read_size = || counter(&directory, Counter::DiskReadBytes);
        assert!(read_size() < 64 << 10, "{}", read_size());
        for offset in [7_777, COUNT as Offset + 7_777] {
            let before = read_size();
            assert_eq!(read(&log, offset).await.unwrap().next_offset, offset + 1);
            // The offset index has 40 blocks of 8 KiB.
            assert!(
                read_size() - before <= 8 * 8_192,
                "{}",
                read_size() - before
            );
        }
    });
}

#[test]
fn a_corrupt_block_is_noticed_and_costs_nobody_a_record() {
    for extension in [extension::INDEX, extension::TIME_INDEX] {
        // The second segment is the active one.
        for base_offset in [0, 5_000] {
            let (sim, path) = (written(5_000, 9_999), index_path(base_offset, extension));
            let mut bytes = sim.file_contents(MachineId::FIRST, &path).unwrap();
            let middle = bytes.len() / 2;
            bytes[middle..middle + 600].fill(0);
            sim.put_file(MachineId::FIRST, &path, &bytes).unwrap();
            run(&sim, move |reactor| async move {
                let (directory, log) = open(&reactor, config(5_000)).await;
                for offset in (base_offset..base_offset + 4_999).step_by(251) {
                    assert_found(&log, offset).await;
                }
                assert_eq!(counter(&directory, Counter::CorruptBatches), 1);
                append_small(&log, 10).await;
                crate::log::stop::end_rolls(&log.inner).await.unwrap();
                assert_found(&log, base_offset + 2_600).await;
                assert_files_are_whole(&reactor, &log).await;
            });
        }
    }
}

#[test]
fn verification_finds_a_corrupt_block_that_nobody_reads() {
    let (sim, path) = (written(5_000, 5_001), index_path(0, extension::INDEX));
    let mut bytes = sim.file_contents(MachineId::FIRST, &path).unwrap();
    bytes[800..816].fill(0);
    sim.put_file(MachineId::FIRST, &path, &bytes).unwrap();
    run(&sim, |reactor| async move {
        let (_directory, log) = open(&reactor, config(5_000)).await;
        let pace = VerifyPace {
            bytes_per_second: u64::MAX,
        };
        log.verify(pace).await.unwrap();
        assert_files_are_whole(&reactor, &log).await;
    });
}

#[test]
fn an_index_that_is_removed_while_its_segment_is_active_is_rebuilt_at_startup() {
    let sim = written(9_000, 3_000);
    run(&sim, |reactor| async move {
        let (_directory, log) = open(&reactor, config(9_000)).await;
        let path = index_path(0, extension::INDEX);
        reactor.disk().remove_file(&path).await.unwrap();
        assert_found(&log, 1_500).await;
        append_small(&log, 2_000).await;
        log.stop().await.unwrap();
    });
    run(&sim, |reactor| async move {
        let (directory, log) = open(&reactor, config(9_000)).await;
        checkpoint::advance(&log.inner).await.unwrap();
        assert_found(&log, 1_500).await;
        assert_eq!(counter(&directory, Counter::CorruptBatches), 0);
    });
}

#[test]
fn a_hard_link_to_an_index_keeps_its_contents() {
    let (sim, path) = (written(3_100, 3_000), index_path(0, extension::INDEX));
    let link = Path::new(DIRECTORY).join("backup");
    sim.link_file(MachineId::FIRST, &path, &link).unwrap();
    let before = sim.file_contents(MachineId::FIRST, &link);
    run(&sim, |reactor| async move {
        let (_directory, log) = open(&reactor, config(3_100)).await;
        append_small(&log, 200).await;
        assert_files_are_whole(&reactor, &log).await;
    });
    assert!(sim.file_contents(MachineId::FIRST, &link) == before);
}

#[test]
fn an_index_that_is_replaced_under_an_open_log_costs_nobody_a_record() {
    for extension in [extension::INDEX, extension::TIME_INDEX] {
        // An older copy of it, and the index of another segment.
        for (source, size) in [(5_000, 1_200), (0, usize::MAX)] {
            let sim = written(5_000, 8_000);
            let other = sim.file_contents(MachineId::FIRST, &index_path(source, extension));
            let mut other = other.unwrap();
            other.truncate(size);
            run(&sim, move |reactor| async move {
                let (_directory, log) = open(&reactor, config(5_000)).await;
                let path = index_path(5_000, extension);
                reactor.disk().write_file(&path, other).await.unwrap();
                for added in [0, 2_100] {
                    append_small(&log, added).await;
                    crate::log::stop::end_rolls(&log.inner).await.unwrap();
                    for offset in (5_000..8_000).step_by(251) {
                        assert_found(&log, offset).await;
                    }
                }
            });
        }
    }
}
