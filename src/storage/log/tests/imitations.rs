//! Record values that imitate write marks and batches change nothing that recovery decides.

use std::collections::BTreeMap;

use ringlog_protocol::batch::{CRC_START, HEADER_SIZE};

use super::torn_sectors::{contents, stored};
use super::*;
use crate::log::recovery::written_mark;

pub(crate) const BASE_OFFSET: Offset = 100;
const LIMIT: usize = 16_384;

/// Where the value begins in a batch of [`stored`].
const VALUE_START: usize = HEADER_SIZE + 8;

pub(super) fn power_safe() -> LogConfig {
    LogConfig {
        unflushed_bytes_max: LIMIT as u64,
        ..LogConfig::default()
    }
}

pub(super) fn segment() -> PathBuf {
    let directory = Path::new(DIRECTORY).join("t-0");
    segment_path(&directory, BASE_OFFSET, extension::LOG)
}

/// Returns a machine whose log was killed with `file` as its segment.
pub(super) fn killed_with(seed: u64, config: &LogConfig, file: &[u8]) -> Simulation {
    let (sim, config) = (simulation(seed), config.clone());
    run(&sim, |reactor| async move {
        let (_directory, log) = open(&reactor, config).await;
        log.restart_at(BASE_OFFSET).await.unwrap();
    });
    sim.put_file(MachineId::FIRST, &segment(), file).unwrap();
    sim
}

/// Returns batches of 1,024 bytes, from the segment's `first` on.
pub(crate) fn plain(first: Offset, count: Offset) -> Vec<u8> {
    (first..first + count)
        .flat_map(|it| stored(BASE_OFFSET + it, 0, 1024, &[8]))
        .collect()
}

/// Recovers the log and stops it cleanly. Returns its batches and the bytes that were dropped.
pub(super) fn recovered(sim: &Simulation, config: &LogConfig) -> Result<(Vec<u8>, u64), LogError> {
    let config = config.clone();
    sim.run(MachineId::FIRST, |reactor| async move {
        let directory = open_directory(&reactor).await;
        let (log, report) = Log::open(&directory, open_options(config)).await?;
        let bytes = contents(&log).await;
        directory.stop().await?;
        Ok((bytes, report.dropped_bytes))
    })
}

/// Takes a segment, and how many of its bytes recovery must keep; `None` if it is corrupt.
type Check = fn(&[u8], Option<usize>);

/// Passes the segment of each power-safe test to `check`.
pub(crate) fn for_each_case(check: Check) {
    marks_in_valid_batches(check);
    marks_in_torn_batches(check);
    marks_after_corruption(check);
    batches_in_torn_records(check);
    forged_crc(check);
    corrupt_lengths(check);
    headers_in_a_corrupt_record(check);
}

/// Returns the partition's files after the crash, and after a recovery and a clean stop.
pub(crate) fn before_and_after_recovery(file: &[u8]) -> [BTreeMap<PathBuf, Vec<u8>>; 2] {
    let (sim, directory) = (
        killed_with(0, &power_safe(), file),
        Path::new(DIRECTORY).join("t-0"),
    );
    let files = || {
        let paths = sim
            .files(MachineId::FIRST, &directory)
            .into_iter()
            .map(|it| directory.join(it));
        paths
            .map(|it| {
                (
                    it.clone(),
                    sim.file_contents(MachineId::FIRST, &it).unwrap(),
                )
            })
            .collect()
    };
    let before = files();
    _ = recovered(&sim, &power_safe());
    [before, files()]
}

/// A log that recovers stays the same after a clean stop. A corrupt one is offline and unchanged.
fn check_recovery(file: &[u8], kept_size: Option<usize>) {
    let sim = killed_with(0, &power_safe(), file);
    let Some(size) = kept_size else {
        let opened = recovered(&sim, &power_safe());
        assert!(matches!(opened, Err(LogError::Corrupt { .. })));
        assert!(sim.file_contents(MachineId::FIRST, &segment()).unwrap() == file);
        return;
    };
    for is_torn in [size < file.len(), false] {
        let (bytes, dropped_size) = recovered(&sim, &power_safe()).unwrap();
        assert!(bytes == file[..size], "{} of {size} bytes", bytes.len());
        assert_eq!(dropped_size > 0, is_torn);
    }
}

/// Adds a batch that ends with a unit, and has a write mark at the start of that unit and the one
/// before.
fn with_marked_batch(mut file: Vec<u8>, end: u64) -> Vec<u8> {
    let offset = BASE_OFFSET + (file.len() / 1024) as Offset;
    let size = 8192 - file.len() % 4096;
    let mut value = vec![0; size];
    for place in [file.len() + size - 4096, file.len() + size - 8192] {
        if let Some(at) = place.checked_sub(file.len() + VALUE_START) {
            let mark = written_mark::encode(BASE_OFFSET, place as u64, end);
            value[at..][..mark.len()].copy_from_slice(&mark);
        }
    }
    file.extend(stored(offset, 0, size, &value));
    let place = file.len() - 4096;
    assert!(written_at_most(&file[place..], BASE_OFFSET, place as u64).is_some());
    file
}

#[test]
fn a_mark_in_a_valid_batch_is_a_value() {
    marks_in_valid_batches(check_recovery);
}

fn marks_in_valid_batches(check: Check) {
    for end in [0, 1024, 4096, 8192, u64::MAX] {
        let file = with_marked_batch(plain(0, 5), end);
        check(&file, Some(file.len()));
    }
}

#[test]
fn a_mark_in_a_torn_batch_costs_only_that_batch() {
    marks_in_torn_batches(check_recovery);
}

fn marks_in_torn_batches(check: Check) {
    for end in [0, 1024, 4096, 8192, u64::MAX] {
        let mut file = with_marked_batch(plain(0, 5), end);
        file[5 * 1024 + 600] = 1;
        check(&file, Some(5 * 1024));
    }
}

#[test]
fn a_mark_hides_no_corruption() {
    marks_after_corruption(check_recovery);
}

fn marks_after_corruption(check: Check) {
    let with_old_batch = stored(BASE_OFFSET + 1, 0, 1024, &stored(7, 0, 300, &[7]));
    let batches = [plain(0, 1), with_old_batch, plain(2, 30)].concat();
    for end in [0, 4096] {
        let whole = with_marked_batch(batches.clone(), end);
        for (flipped, is_last_torn) in [(2047, false), (2047, true), (1024 + 16, false)] {
            let mut file = whole.clone();
            file[flipped] ^= 1;
            file[batches.len() + 600] ^= u8::from(is_last_torn);
            check(&file, None);
        }
    }
}

/// Changes the last four bytes so that the CRC of all becomes `wanted`.
fn force_crc(bytes: &mut [u8], wanted: u32) {
    let (before, last) = bytes.split_last_chunk_mut::<4>().unwrap();
    let mut state = !wanted;
    for _ in 0..32 {
        let top = state >> 31;
        state = (state ^ (top * 0x82f6_3b78)) << 1 | top;
    }
    *last = (state ^ !crc32c::crc32c(before)).to_le_bytes();
}

/// Returns a log that was flushed up to the last unit of its second batch, lost that unit's last
/// sector but one, and had as much unflushed as it may.
fn torn_at_the_limit(second: Vec<u8>) -> Vec<u8> {
    let mut file = [plain(0, 1), second, plain(2, (LIMIT / 1024 - 4) as Offset)].concat();
    file[8192 - 1024..8192 - 512].fill(0);
    file
}

#[test]
fn batches_in_a_torn_record_are_no_corruption() {
    batches_in_torn_records(check_recovery);
}

fn batches_in_torn_records(check: Check) {
    for (first, step) in [(1, 0), (2, 0), (1, 1), (2, 1), (500, 3)] {
        let inner = (0..30).flat_map(|it| stored(BASE_OFFSET + first + it * step, 0, 256, &[7]));
        let second = stored(BASE_OFFSET + 1, 0, 7168, &Vec::from_iter(inner));
        check(&torn_at_the_limit(second), Some(1024));
    }
}

#[test]
fn a_value_cannot_make_its_batch_end_early() {
    forged_crc(check_recovery);
}

fn forged_crc(check: Check) {
    let value = [
        vec![1; 4],
        stored(BASE_OFFSET + 2, 0, 256, &[7]),
        vec![1; 7168],
    ]
    .concat();
    let mut second = stored(BASE_OFFSET + 1, 0, 7168, &value);
    let crc = BatchHeader::parse(&second).unwrap().crc;
    force_crc(&mut second[CRC_START..VALUE_START + 4], crc);
    assert_eq!(crc32c::crc32c(&second[CRC_START..VALUE_START + 4]), crc);
    check(&torn_at_the_limit(second), Some(1024));
}

#[test]
fn a_corrupt_length_hides_nothing() {
    corrupt_lengths(check_recovery);
}

fn corrupt_lengths(check: Check) {
    for bit in 0..32 {
        // Alone, with a corrupt record, and with a second corrupt batch.
        for other in [None, Some(1024 + 500), Some(12 * 1024 + 500)] {
            let mut file = plain(0, 22);
            file[1024 + 8 + bit / 8] ^= 0x80 >> (bit % 8);
            other.inspect(|&at| file[at] ^= 1);
            check(&file, None);
        }
    }
}

#[test]
fn headers_in_a_corrupt_record_hide_no_later_batch() {
    headers_in_a_corrupt_record(check_recovery);
}

fn headers_in_a_corrupt_record(check: Check) {
    let mut header = stored(BASE_OFFSET + 9, 0, 1024, &[7])[..HEADER_SIZE].to_vec();
    header[8..12].copy_from_slice(&600_000_i32.to_be_bytes());
    let mut builder = BatchBuilder::new(BatchOptions::default(), 0);
    builder.append(0, None, Some(&header.repeat(7_200)), &[]);
    let mut first = builder.close().to_vec();
    first[..8].copy_from_slice(&BASE_OFFSET.to_be_bytes());
    first[CRC_START] ^= 1;
    check(&[first, plain(1, 600)].concat(), None);
}

#[test]
fn the_metadata_log_tells_a_torn_value_from_a_corrupt_length() {
    let config = LogConfig {
        waits_for_each_batch: true,
        ..power_safe()
    };
    let last = stored(
        BASE_OFFSET + 1,
        0,
        2048,
        &stored(BASE_OFFSET + 2, 0, 300, &[7]),
    );
    let sim = killed_with(0, &config, &[&plain(0, 1), &last[..1024]].concat());
    assert!(recovered(&sim, &config).unwrap().0 == plain(0, 1));
    for is_record_corrupt in [false, true] {
        let mut file = plain(0, 2);
        file[9] ^= 1;
        file[500] ^= u8::from(is_record_corrupt);
        let opened = recovered(&killed_with(0, &config, &file), &config);
        assert!(matches!(opened, Err(LogError::Corrupt { .. })));
    }
}
