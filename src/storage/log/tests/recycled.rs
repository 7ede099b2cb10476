//! Recovery of the recycled files that a crash of release 0.5.0 or earlier leaves.

use ringlog_protocol::batch::CRC_START;
use ringlog_protocol::metrics::Counter;

use super::journal::fixture::{acknowledged, start};
use super::torn_sectors::{contents, replicate, split_at, stored, torn};
use super::*;
use crate::log::recovery::written_mark;

const BASE_OFFSET: Offset = 5_000;

/// It has the same last byte, so even a part of the new offset renumbers an old batch.
const OLD_OFFSET: Offset = BASE_OFFSET % 256;

const JOURNAL: JournalOptions = JournalOptions {
    ring_size: 64 << 10,
    ring_size_max: 0,
    is_cached: false,
};

/// Makes `bytes` the active segment, with a mark that allows writes to all of them.
fn put_recycled(sim: &Simulation, partition: &str, mut bytes: Vec<u8>) {
    let place = bytes.len().next_multiple_of(4096);
    bytes.resize(place, 0);
    bytes.extend(written_mark::encode(
        BASE_OFFSET,
        place as u64,
        place as u64,
    ));
    bytes.resize(place + 4096, 0);
    let path = segment_path(
        &Path::new(DIRECTORY).join(partition),
        BASE_OFFSET,
        extension::LOG,
    );
    sim.put_file(MachineId::FIRST, &path, &bytes).unwrap();
}

fn config() -> LogConfig {
    LogConfig {
        unflushed_bytes_max: 2048,
        ..LogConfig::default()
    }
}

/// Returns a machine whose log was killed with `file` as its segment.
fn killed_with(file: Vec<u8>) -> Simulation {
    let sim = simulation(1);
    run(&sim, |reactor| async move {
        let (_directory, log) = open(&reactor, config()).await;
        log.restart_at(BASE_OFFSET).await.unwrap();
    });
    put_recycled(&sim, "t-0", file);
    sim
}

fn recovered(sim: &Simulation, broken_rule: Option<BrokenRule>) -> Result<Vec<u8>, LogError> {
    sim.run(MachineId::FIRST, move |reactor| async move {
        let directory = open_broken_directory(&reactor, broken_rule).await;
        Ok(contents(&try_open(&directory, config()).await?).await)
    })
}

/// The same for a log whose journal has acknowledged `appended`.
fn killed_with_journal(seed: u64, appended: &[u8], file: Vec<u8>) -> Simulation {
    let (sim, appended) = (simulation(seed), appended.to_vec());
    run(&sim, |reactor| async move {
        let (directory, [log, _]) = start(&reactor, JOURNAL).await;
        log.restart_at(BASE_OFFSET).await.unwrap();
        while !log.inner.link_to(directory.journal().unwrap()) {
            reactor.sleep(Duration::from_millis(1)).await;
        }
        replicate(&log, &appended).await;
        acknowledged(&log).await;
    });
    put_recycled(&sim, "p-0", file);
    sim
}

fn recovered_with_journal(sim: &Simulation) -> Vec<u8> {
    sim.run(MachineId::FIRST, |reactor| async move {
        contents(&start(&reactor, JOURNAL).await.1[0]).await
    })
}

#[test]
fn the_journal_replaces_a_mixed_batch() {
    // Other records, only another epoch, and an epoch that the mixture makes higher than both.
    for (old_epoch, new_epoch, fill) in [(3, 3, 8), (3, 4, 7), (0xff, 0x100, 8)] {
        for split in 0..=CRC_START {
            let old = split_at(split, OLD_OFFSET, [old_epoch; 3], 7);
            let new = split_at(split, BASE_OFFSET, [old_epoch, new_epoch, new_epoch], fill);
            for kept in [0b001, 0b110] {
                let sim = killed_with_journal(0, &new, torn(&old, &new, kept));
                let found = recovered_with_journal(&sim);
                assert!(
                    found == new,
                    "epoch {new_epoch}, split {split}, sectors {kept:b}"
                );
            }
        }
    }
}

#[test]
fn the_journal_replaces_a_batch_from_an_old_value() {
    let new = split_at(0, BASE_OFFSET, [3; 3], 8);
    let old = [vec![7; 512], stored(BASE_OFFSET + 1, 9, 200, &[7])].concat();
    let sim = killed_with_journal(0, &new, torn(&old, &new, 0b001));
    assert!(recovered_with_journal(&sim) == new);
}

#[test]
fn a_power_loss_during_the_repair_changes_nothing() {
    let (old, new) = (
        split_at(12, OLD_OFFSET, [3; 3], 7),
        split_at(12, BASE_OFFSET, [3; 3], 8),
    );
    for seed in 0..100 {
        let sim = killed_with_journal(seed, &new, torn(&old, &new, 0b001));
        sim.start(MachineId::FIRST, 1, |reactor| async move {
            start(&reactor, JOURNAL).await;
        });
        sim.run_steps(3 * seed);
        sim.power_cut(MachineId::FIRST);
        assert!(recovered_with_journal(&sim) == new, "seed {seed}");
    }
}

#[test]
fn without_a_journal_a_mixed_batch_is_dropped_and_a_whole_one_kept() {
    for split in 0..=CRC_START {
        let old = split_at(split, OLD_OFFSET, [3; 3], 7);
        let new = split_at(split, BASE_OFFSET, [3; 3], 8);
        for kept in 0..8 {
            let found = recovered(&killed_with(torn(&old, &new, kept)), None).unwrap();
            assert!(new.starts_with(&found), "split {split}, sectors {kept:b}");
            assert!(kept < 7 || found == new, "split {split}");
        }
    }
}

/// Its write had no padding, so an old batch follows at once, as after a mixed one.
#[test]
fn a_whole_batch_that_ends_with_its_sector_is_kept() {
    let new = [
        stored(BASE_OFFSET, 3, 500, &[8]),
        stored(BASE_OFFSET + 1, 3, 3596, &[8]),
    ]
    .concat();
    let file = [new.clone(), stored(12, 3, 500, &[7])].concat();
    assert!(recovered(&killed_with(file), None).unwrap() == new);
}

fn batches(first: Offset, count: Offset, pattern: &[u8]) -> Vec<u8> {
    (first..first + count)
        .flat_map(|it| stored(it, 3, 1024, pattern))
        .collect()
}

#[test]
fn old_batches_and_their_values_are_no_corruption_and_do_not_return() {
    let new = batches(BASE_OFFSET, 4, &[8]);
    for pattern in [vec![7], stored(1_000_000, 3, 300, &[7])] {
        let sim = killed_with([new.clone(), batches(14, 20, &pattern)].concat());
        let believed = recovered(&sim, Some(BrokenRule::BelievesOldBatches));
        assert!(matches!(believed, Err(LogError::Corrupt { .. })));
        assert!(recovered(&sim, None).unwrap() == new);
        let path = segment_path(
            &Path::new(DIRECTORY).join("t-0"),
            BASE_OFFSET,
            extension::LOG,
        );
        assert!(sim.file_contents(MachineId::FIRST, &path).unwrap() == new);
    }
}

#[test]
fn corruption_before_old_batches_is_found() {
    let mut file = [batches(BASE_OFFSET, 20, &[8]), batches(30, 20, &[7])].concat();
    file[2_000] ^= 1;
    let opened = recovered(&killed_with(file), None);
    assert!(matches!(opened, Err(LogError::Corrupt { .. })));
}

#[test]
fn values_that_look_like_headers_do_not_delay_startup() {
    // Base offset 0, a large length, leader epoch 0 and magic 2.
    let header = [
        &[0; 8][..],
        &1_200_000_i32.to_be_bytes(),
        &[0, 0, 0, 0, 2, 0, 0, 0],
    ]
    .concat();
    let file = [
        batches(BASE_OFFSET, 4, &[8]),
        header.repeat(1_000),
        vec![0; 2 << 20],
    ]
    .concat();
    run(&killed_with(file), |reactor| async move {
        let (directory, log) = open(&reactor, config()).await;
        assert_eq!(log.state().log_end_offset, BASE_OFFSET + 4);
        let read = directory
            .metrics()
            .snapshot()
            .counter(Counter::DiskReadBytes);
        assert!(read < 16 << 20, "{read} bytes");
    });
}

#[test]
fn most_of_a_large_recycled_file_is_neither_read_nor_zeroed() {
    let new = batches(BASE_OFFSET, 4, &[8]);
    let mut builder = BatchBuilder::new(BatchOptions::default(), 0);
    builder.append(0, None, Some(&vec![7; 1 << 20]), &[]);
    let mut file = [new.clone(), builder.close().repeat(40)].concat();
    let place = file.len() / 4096 * 4096;
    file.truncate(place);
    file.extend(written_mark::encode(BASE_OFFSET, place as u64, 8192));
    file.resize(place + 4096, 0);
    let sim = killed_with(Vec::new());
    let directory = Path::new(DIRECTORY).join("t-0");
    let path = segment_path(&directory, BASE_OFFSET, extension::LOG);
    sim.put_file(MachineId::FIRST, &path, &file).unwrap();
    run(&sim, |reactor| async move {
        let (directory, log) = open(&reactor, config()).await;
        let counters = directory.metrics().snapshot();
        assert!(counters.counter(Counter::DiskReadBytes) < 40 << 20);
        assert!(counters.counter(Counter::DiskWrittenBytes) < 1 << 20);
        assert!(contents(&log).await == new);
    });
}

#[test]
fn a_value_of_the_last_old_batch_is_no_corruption() {
    let new = batches(BASE_OFFSET, 4, &[8]);
    let last = stored(50, 3, 8000, &stored(BASE_OFFSET + 9, 3, 300, &[7]));
    let mut file = [new.clone(), batches(14, 8, &[7]), last[..4096].to_vec()].concat();
    file.extend(written_mark::encode(BASE_OFFSET, 16_384, 8192));
    file.resize(20_480, 0);
    let sim = killed_with(Vec::new());
    let directory = Path::new(DIRECTORY).join("t-0");
    let path = segment_path(&directory, BASE_OFFSET, extension::LOG);
    sim.put_file(MachineId::FIRST, &path, &file).unwrap();
    assert!(recovered(&sim, None).unwrap() == new);
}

#[test]
fn a_mark_is_of_one_segment_and_one_position() {
    let mut mark = written_mark::encode(BASE_OFFSET, 16_384, 8_192);
    assert_eq!(written_at_most(&mark, BASE_OFFSET, 16_384), Some(8_192));
    assert_eq!(written_at_most(&mark, 0, 16_384), None);
    assert_eq!(written_at_most(&mark, BASE_OFFSET, 12_288), None);
    mark[30] ^= 1;
    assert_eq!(written_at_most(&mark, BASE_OFFSET, 16_384), None);
    assert_eq!(
        [0, 8_191, 8_192].map(mark_position),
        [None, None, Some(4_096)]
    );
}
