//! Whichever sectors of a write reach the disk, recovery accepts only what was appended.

use ringlog_io::SECTOR_SIZE;
use ringlog_protocol::batch::{CRC_START, HEADER_SIZE};

use super::*;

/// Returns a batch of `size` bytes, as a leader stores it. Its value repeats `pattern`.
pub(super) fn stored(offset: Offset, epoch: LeaderEpoch, size: usize, pattern: &[u8]) -> Vec<u8> {
    let mut builder = BatchBuilder::new(BatchOptions::default(), 0);
    let value = pattern.repeat(size.div_ceil(pattern.len()));
    builder.append(1_000, None, Some(&value[..size - HEADER_SIZE - 9]), &[]);
    let bytes = builder.close();
    assert_eq!(bytes.len(), size);
    let head = BatchHeader::parse(&bytes).unwrap().head(offset, epoch);
    [&head[..], &bytes[HEAD_SIZE..]].concat()
}

/// Returns three batches in three sectors. The second has `split` bytes in the first sector.
pub(super) fn split_at(split: usize, first: Offset, epochs: [LeaderEpoch; 3], fill: u8) -> Vec<u8> {
    let batches = (first..).zip(epochs).zip([SECTOR_SIZE - split, 700, 300]);
    batches
        .flat_map(|((offset, epoch), size)| stored(offset, epoch, size, &[fill]))
        .collect()
}

/// Returns a unit that has the sectors of `new` whose bits are in `kept`, and the others of `old`.
pub(super) fn torn(old: &[u8], new: &[u8], kept: u8) -> Vec<u8> {
    let byte = |at: usize| [old, new][usize::from((kept >> (at / SECTOR_SIZE)) & 1)].get(at);
    (0..4096).map(|at| byte(at).copied().unwrap_or(0)).collect()
}

pub(super) async fn replicate(log: &Log, bytes: &[u8]) {
    let appended = log.append_replicated(Bytes::copy_from_slice(bytes), 1_000, || true, |_| {});
    assert_eq!(appended.await.unwrap(), bytes.len());
}

pub(super) async fn contents(log: &Log) -> Vec<u8> {
    let (mut bytes, mut offset) = (Vec::new(), log.state().log_start_offset);
    while offset < log.state().log_end_offset {
        let batches = read(log, offset).await.unwrap();
        bytes.extend(batches.chunks.concat());
        offset = batches.next_offset;
    }
    bytes
}

fn first_segment() -> PathBuf {
    segment_path(&Path::new(DIRECTORY).join("t-0"), 0, extension::LOG)
}

fn recovered(sim: &Simulation) -> Vec<u8> {
    sim.run(MachineId::FIRST, |reactor| async move {
        contents(&open(&reactor, small_segments()).await.1).await
    })
}

/// Appends write batches over zeros, and truncations zeros over batches.
#[test]
fn any_mixture_with_zeros_leaves_a_prefix() {
    for (split, fill) in (0..=CRC_START).flat_map(|it| [(it, 0), (it, 7)]) {
        let new = split_at(split, 0, [1, 0x0101, 0x0101], fill);
        for kept in 0..8 {
            let sim = simulation(0);
            recovered(&sim);
            let file = torn(&new[..SECTOR_SIZE - split], &new, kept);
            sim.put_file(MachineId::FIRST, &first_segment(), &file)
                .unwrap();
            let found = recovered(&sim);
            assert!(new.starts_with(&found), "split {split}, sectors {kept:b}");
            let required = if kept == 7 {
                new.len()
            } else {
                SECTOR_SIZE - split
            };
            assert!(found.len() >= required, "split {split}, sectors {kept:b}");
        }
    }
}

/// Without its first seven bytes, the second batch's offset is 44.
fn with_gap(first_size: usize) -> Vec<u8> {
    [
        stored(0, 1, first_size, &[7]),
        stored(300, 1, 900 - first_size, &[8]),
    ]
    .concat()
}

#[test]
fn a_torn_append_moves_no_batch_into_the_gap_before_it() {
    let sim = simulation(1);
    run(&sim, |reactor| async move {
        let (_directory, log) = open(&reactor, small_segments()).await;
        replicate(&log, &with_gap(505)[..505]).await;
        replicate(&log, &with_gap(505)[505..]).await;
        log.flush_all().await.unwrap();
    });
    let new = sim
        .file_contents(MachineId::FIRST, &first_segment())
        .unwrap();
    let file = torn(&new[..505], &new, 0b10);
    sim.put_file(MachineId::FIRST, &first_segment(), &file)
        .unwrap();
    assert!(recovered(&sim) == with_gap(505));
}

#[test]
fn a_torn_truncation_moves_no_batch_into_the_gap_before_it() {
    for seed in 0..150 {
        let sim = simulation(seed);
        run(&sim, |reactor| async move {
            let (directory, log) = open(&reactor, small_segments()).await;
            replicate(&log, &with_gap(400)).await;
            directory.stop().await.unwrap();
        });
        // The cleaner and Kafka place batches anywhere.
        let written = with_gap(505);
        sim.put_file(MachineId::FIRST, &first_segment(), &written)
            .unwrap();
        sim.start(MachineId::FIRST, 1, |reactor| async move {
            let (_directory, log) = open(&reactor, small_segments()).await;
            log.truncate_to(300).await.unwrap();
        });
        let file = |sim: &Simulation| sim.file_contents(MachineId::FIRST, &first_segment());
        sim.run_until(|sim| !file(sim).unwrap().starts_with(&written));
        sim.power_cut(MachineId::FIRST);
        let found = recovered(&sim);
        assert!(
            written.starts_with(&found) && found.len() >= 505,
            "seed {seed}"
        );
    }
}
