//! Writing keyed records, cleaning, and reading back what is left.

use std::collections::BTreeMap;

use ringlog_config::{CleanerConfig, CompactionConfig};
use ringlog_protocol::batch::{
    BatchIter, BatchView, CrcCheck, DECOMPRESSED_SIZE_MAX, Decompressor, RecordIter,
};

pub(super) use super::super::format::{formatted, version};
pub(super) use super::super::*;

pub(super) const LOG_PATH: &str = "/data/t-0";

/// Cleans whenever anything is dirty, and keeps tombstones for a second.
pub(in crate::log::tests) const EAGER: CompactionConfig = CompactionConfig {
    delete_retention_ms: 1000,
    min_dirty_ratio: 0.0,
    min_lag_ms: 0,
    max_lag_ms: i64::MAX,
};

pub(in crate::log::tests) const CLEANER: CleanerConfig = CleanerConfig {
    is_enabled: true,
    backoff: Duration::ZERO,
    key_map_size: 1 << 20,
    bytes_per_second: None,
};

/// A key and its value, which is `None` in a tombstone.
pub(super) type Pair = (u8, Option<u32>);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Stored {
    pub(super) offset: Offset,
    pub(super) timestamp: Timestamp,
    pub(super) pair: Pair,
}

pub(super) fn config() -> LogConfig {
    LogConfig {
        segment_size_max: 64 << 10,
        index_interval_bytes: 300,
        file_delete_delay: Duration::from_millis(100),
        ..small_segments()
    }
}

/// Appends any batch, and updates the log's state as a leader would.
pub(super) fn put_bytes(log: &Log, bytes: &Bytes) {
    let header = BatchHeader::parse(bytes).unwrap();
    let plan = AppendPlan {
        size: bytes.len(),
        last_offset_delta: header.last_offset_delta,
        max_timestamp: header.max_timestamp,
    };
    log.prepare_append(&plan, log.inner.reactor.wall_clock());
    let base_offset = log.state().log_end_offset;
    let (head, body) = (header.head(base_offset, 0), bytes.slice(HEAD_SIZE..));
    let placed = [&head[..], &body[..]].concat();
    let placed = BatchView::parse(&placed).unwrap();
    if placed.is_control() {
        // The log applies markers itself.
        _ = log.state().epochs.assign(0, base_offset)
    } else {
        replay_batch(&mut Decompressor::new(), &placed, &mut log.state())
    }
    log.state().log_end_offset = placed.next_offset();
    log.append(&BatchToAppend {
        head,
        body: &body,
        buffer: &body,
        base_offset,
        last_offset: placed.last_offset(),
        max_timestamp: header.max_timestamp,
    });
}

pub(super) fn put_at(log: &Log, options: BatchOptions, timestamp: Timestamp, pairs: &[Pair]) {
    let mut builder = BatchBuilder::new(options, 0);
    for &(key, value) in pairs {
        let value = value.map(|value| value.to_be_bytes().repeat(25));
        builder.append(timestamp, Some(&[key]), value.as_deref(), &[]);
    }
    put_bytes(log, &builder.close());
}

/// Appends each pair as a batch of its own.
pub(super) fn put(log: &Log, pairs: &[Pair]) {
    for &pair in pairs {
        put_at(
            log,
            BatchOptions::default(),
            log.inner.reactor.wall_clock(),
            &[pair],
        );
    }
}

/// Rolls the active segment, unless it is empty, and waits until it is sealed.
pub(in crate::log::tests) async fn seal(log: &Log) {
    let active = Rc::clone(log.inner.core.borrow().active());
    if active.size.get() > 0 {
        roll::roll(&log.inner, &active, log.inner.reactor.wall_clock());
    }
    stop::end_rolls(&log.inner).await.unwrap();
}

/// Fills `count` segments with ten records each. Every third has a key of its own, and the others
/// share four keys.
pub(super) async fn put_segments(log: &Log, count: u32) {
    for _ in 0..count {
        for _ in 0..10 {
            let offset = log.state().log_end_offset as u32;
            let key = if offset % 3 == 1 {
                10 + offset / 3
            } else {
                offset % 4
            };
            put(log, &[(key as u8, Some(offset))]);
        }
        seal(log).await;
    }
}

pub(in crate::log::tests) async fn clean_with(
    log: &Log,
    config: CompactionConfig,
    cleaner: CleanerConfig,
) -> Result<Option<CleanReport>, LogError> {
    let request = CleanRequest {
        config,
        stable_end: log.durable_end(),
        now: Some(log.inner.reactor.wall_clock()),
        keeps_tombstones: false,
        resources: &CleanerResources::new(1),
        settings: &|| Some(cleaner),
    };
    log.clean(&request).await
}

pub(super) async fn clean(log: &Log) -> Option<CleanReport> {
    clean_with(log, EAGER, CLEANER).await.unwrap()
}

/// Reads the batches below `end_bound` in a loop on `next_offset`, as a coordinator does.
pub(super) async fn read_bytes(
    log: &Log,
    size_max: usize,
    end_bound: Offset,
) -> Result<Vec<u8>, LogError> {
    let (mut offset, mut bytes) = (log.state().log_start_offset, Vec::new());
    while offset < end_bound {
        let request = ReadRequest {
            offset,
            size_max,
            end_bound,
        };
        let read = log.read_cold(request).await?;
        assert!(read.next_offset > offset, "no progress at {offset}");
        bytes.extend(read.chunks.concat());
        offset = read.next_offset;
    }
    Ok(bytes)
}

pub(super) async fn read_all(log: &Log) -> Result<Vec<u8>, LogError> {
    let end = log.state().log_end_offset;
    read_bytes(log, 500, end).await
}

pub(super) fn decode(bytes: &[u8]) -> Vec<Stored> {
    let (mut stored, mut decompressor) = (Vec::new(), Decompressor::new());
    for batch in BatchIter::new(bytes, CrcCheck::Verify).filter(|batch| !batch.is_control()) {
        let records = decompressor.records(&batch, DECOMPRESSED_SIZE_MAX).unwrap();
        for record in RecordIter::new(&batch, &records).map(Result::unwrap) {
            let value = record
                .value
                .map(|it| u32::from_be_bytes(*it.first_chunk().unwrap()));
            stored.push(Stored {
                offset: record.offset,
                timestamp: record.timestamp,
                pair: (record.key.unwrap()[0], value),
            });
        }
    }
    stored
}

pub(super) async fn records(log: &Log) -> Vec<Stored> {
    decode(&read_all(log).await.unwrap())
}

pub(super) async fn pairs(log: &Log) -> Vec<Pair> {
    records(log)
        .await
        .iter()
        .map(|record| record.pair)
        .collect()
}

pub(super) async fn headers(log: &Log) -> Vec<BatchHeader> {
    let bytes = read_all(log).await.unwrap();
    BatchIter::new(&bytes, CrcCheck::Verify)
        .map(|batch| *batch.header())
        .collect()
}

/// Returns the last record of each key, in offset order.
pub(super) fn latest(records: &[Stored]) -> Vec<Stored> {
    let by_key: BTreeMap<_, _> = records.iter().map(|it| (it.pair.0, *it)).collect();
    let mut latest: Vec<_> = by_key.into_values().collect();
    latest.sort_by_key(|record| record.offset);
    latest
}

/// Returns the records that a consumer's table holds after reading `records`.
pub(super) fn table(records: &[Stored]) -> Vec<Stored> {
    let mut table = latest(records);
    table.retain(|record| record.pair.1.is_some());
    table
}

pub(super) fn file_path(base_offset: Offset, extension: &str) -> PathBuf {
    segment_path(Path::new(LOG_PATH), base_offset, extension)
}

pub(super) fn corruption_count(directory: &LogDirectory) -> u64 {
    let snapshot = directory.metrics().snapshot();
    snapshot.counter(ringlog_protocol::metrics::Counter::CorruptBatches)
}

pub(super) const FAST: VerifyPace = VerifyPace {
    bytes_per_second: u64::MAX,
};
