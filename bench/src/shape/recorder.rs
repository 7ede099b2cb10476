//! Builds a shape from stored batches.
//!
//! Each partition's batches arrive in offset order, but the partitions in any order.
//!
//! # Non-obvious
//! - A log does not store when a batch arrived. The recorder takes the highest timestamp of the
//!   partition so far, so that a late event counts when it was written.
//! - A transaction leaves a marker in each of its partitions, and the markers share no ID.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use anyhow::{Result, ensure};
use ringlog_protocol::batch::{
    BatchView, Codec, ControlRecord, DECOMPRESSED_SIZE_MAX, Decompressor, RecordIter, TimestampType,
};
use ringlog_protocol::types::{ProducerEpoch, ProducerId, Timestamp};

use super::fill_time::FillTime;
use super::format::{FORMAT, INTERVAL_COUNT_MAX, INTERVAL_MS_MIN, MIX_COUNT_MAX, VERSION};
use super::model::{BatchClass, Flow, Mix, ProducerKind, Shape, Topic};

/// Bounds the memory, at about 100 bytes for each class of an interval, producer or marker.
const ENTRY_COUNT_MAX: usize = 5_000_000;
/// A timestamp further outside the period than this is not the time of writing.
const STRAY_MS: i64 = 60_000;
/// Lingering, retries and ordinary clocks explain a timestamp that is wrong by this much.
pub(crate) const CLOCK_TOLERANCE_MS: i64 = 2000;
/// A smaller share of such timestamps hardly changes a shape.
pub(crate) const ODD_SHARE_MIN: f64 = 0.05;
/// The markers of one transaction are written within this time of each other.
const MARKER_SPREAD_MS: i64 = 20;
/// A class spans this fraction of a doubling of the number of records, and of their size.
const COUNT_CLASS_WIDTH: f64 = 0.25;
const SIZE_CLASS_WIDTH: f64 = 0.5;
/// A fill time may be this many times what the rate and the sizes of the batches imply.
const FILL_MARGIN: f64 = 2.0;
/// The two length fields of a header.
const HEADER_OVERHEAD: usize = 2;

/// Counts a topic's batches, and those that make its shape less exact.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Oddities {
    pub(crate) batch_count: u64,
    /// Their timestamps are clearly before that of an earlier batch of the partition.
    pub(crate) late_count: u64,
    /// Their timestamps are far outside the period.
    pub(crate) stray_count: u64,
    /// Compaction has removed records from them, or the batches before them.
    pub(crate) compacted_count: u64,
}

pub(crate) struct Recorder {
    period: Range<Timestamp>,
    interval_ms: u64,
    topics: Vec<TopicTally>,
    decompressor: Decompressor,
    entry_count: usize,
}

type FlowKey = (ProducerKind, Codec);

struct TopicTally {
    topic: Topic,
    partitions: Vec<PartitionTally>,
    flows: BTreeMap<FlowKey, FlowTally>,
    markers: BTreeMap<ProducerId, Vec<Marker>>,
    oddities: Oddities,
}

#[derive(Clone, Copy)]
struct PartitionTally {
    time: Timestamp,
    next_offset: Option<i64>,
}

#[derive(Default)]
struct FlowTally {
    /// By interval, and by the classes of the number of records and of their size.
    classes: BTreeMap<(usize, [u8; 2]), BatchClass>,
    records_by_partition: BTreeMap<usize, u64>,
    fill_time: FillTime,
    /// From each producer's first batch to its last.
    producers: BTreeMap<ProducerId, Range<Timestamp>>,
    key_bytes: u64,
    header_bytes: u64,
    stored_bytes: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Marker {
    epoch: ProducerEpoch,
    time: Timestamp,
    partition: usize,
    is_commit: bool,
}

/// The sizes of a batch's records.
#[derive(Default)]
struct Contents {
    record_count: u64,
    key_bytes: u64,
    value_bytes: u64,
    header_bytes: u64,
    marker_is_commit: Option<bool>,
}

impl Contents {
    fn read(batch: &BatchView<'_>, decompressor: &mut Decompressor) -> Result<Contents> {
        let records = decompressor.records(batch, DECOMPRESSED_SIZE_MAX)?;
        let size = |field: Option<&[u8]>| field.map_or(0, <[u8]>::len);
        let mut contents = Contents::default();
        for record in RecordIter::new(batch.header(), &records) {
            let record = record?;
            if batch.is_control() {
                if let ControlRecord::EndTransaction { is_commit, .. } =
                    ControlRecord::parse(&record)?
                {
                    contents.marker_is_commit = Some(is_commit);
                }
                continue;
            }
            contents.record_count += 1;
            contents.key_bytes += size(record.key) as u64;
            contents.value_bytes += size(record.value) as u64;
            for header in record.headers {
                let header_size = header.key.len() + size(header.value) + HEADER_OVERHEAD;
                contents.header_bytes += header_size as u64;
            }
        }
        Ok(contents)
    }
}

impl Recorder {
    /// `period` is not empty, and the `topics` have no flows yet.
    pub(crate) fn new(period: Range<Timestamp>, topics: Vec<Topic>) -> Recorder {
        assert!(!period.is_empty(), "an empty period");
        let length_ms = period.end.abs_diff(period.start);
        let interval_ms = length_ms.div_ceil(INTERVAL_COUNT_MAX as u64);
        let partition = PartitionTally {
            time: period.start,
            next_offset: None,
        };
        let tally = |topic: Topic| TopicTally {
            partitions: vec![partition; topic.partitions],
            topic,
            flows: BTreeMap::new(),
            markers: BTreeMap::new(),
            oddities: Oddities::default(),
        };
        Recorder {
            period,
            interval_ms: interval_ms.next_multiple_of(INTERVAL_MS_MIN),
            topics: topics.into_iter().map(tally).collect(),
            decompressor: Decompressor::new(),
            entry_count: 0,
        }
    }

    /// Adds the next batch of a partition. `topic` is an index into the topics.
    pub(crate) fn add(&mut self, topic: usize, partition: usize, batch: &BatchView) -> Result<()> {
        let contents = Contents::read(batch, &mut self.decompressor)?;
        let time = self.advance(topic, partition, batch);
        let tally = &mut self.topics[topic];
        if let Some(is_commit) = contents.marker_is_commit {
            let markers = tally.markers.entry(batch.producer_id).or_default();
            markers.push(Marker {
                epoch: batch.producer_epoch,
                time: batch.max_timestamp,
                partition,
                is_commit,
            });
            self.entry_count += 1;
        } else if contents.record_count > 0 {
            let interval = time.abs_diff(self.period.start) / self.interval_ms;
            let flow = tally.flows.entry((kind_of(batch), batch.codec()?));
            let flow = flow.or_default();
            let known_count = flow.entry_count();
            flow.add_batch(interval as usize, partition, batch, &contents);
            flow.add_producer(batch, time);
            self.entry_count += flow.entry_count() - known_count;
        }
        ensure!(
            self.entry_count <= ENTRY_COUNT_MAX,
            "the period has over {ENTRY_COUNT_MAX} transaction markers, producers and batch \
             sizes; record fewer topics or a shorter period"
        );
        Ok(())
    }

    /// Moves a partition past a batch, and returns the batch's time within the period.
    fn advance(&mut self, topic: usize, partition: usize, batch: &BatchView) -> Timestamp {
        let tally = &mut self.topics[topic];
        let (state, oddities) = (&mut tally.partitions[partition], &mut tally.oddities);
        oddities.batch_count += 1;
        let follows_gap = state.next_offset.is_some_and(|it| it < batch.base_offset);
        if follows_gap || batch.record_count <= batch.last_offset_delta {
            oddities.compacted_count += 1;
        }
        state.next_offset = Some(batch.next_offset());
        let near = self.period.start - STRAY_MS..self.period.end + STRAY_MS;
        if !near.contains(&batch.max_timestamp) {
            oddities.stray_count += 1;
        } else if !batch.is_control() {
            oddities.late_count += u64::from(batch.max_timestamp < state.time - CLOCK_TOLERANCE_MS);
            // A marker has the broker's time, which may differ from the producers'.
            state.time = batch.max_timestamp.clamp(state.time, self.period.end - 1);
        }
        state.time
    }

    pub(crate) fn oddities(&self, topic: usize) -> Oddities {
        self.topics[topic].oddities
    }

    /// Returns the shape from its first record to its last, or `None` if there is no record.
    pub(crate) fn finish(self) -> Option<Shape> {
        let flows = || self.topics.iter().flat_map(|it| it.flows.values());
        let intervals = || flows().flat_map(|flow| flow.classes.keys().map(|key| key.0));
        let intervals = intervals().min()?..intervals().max()? + 1;
        let topics = (self.topics.into_iter()).map(|it| it.finish(&intervals, self.interval_ms));
        Some(Shape {
            format: FORMAT.to_owned(),
            version: VERSION,
            interval_ms: self.interval_ms,
            topics: topics.collect(),
        })
    }
}

fn kind_of(batch: &BatchView<'_>) -> ProducerKind {
    match batch.producer() {
        None => ProducerKind::Plain,
        Some(_) if batch.is_transactional() => ProducerKind::Transactional,
        Some(_) => ProducerKind::Idempotent,
    }
}

impl TopicTally {
    fn finish(mut self, intervals: &Range<usize>, interval_ms: u64) -> Topic {
        for ((kind, codec), tally) in self.flows {
            let mut outcomes = Vec::new();
            if kind == ProducerKind::Transactional {
                let markers = tally.producers.keys().flat_map(|it| self.markers.get(it));
                outcomes.extend(markers.cloned().flat_map(transaction_outcomes));
                // librdkafka leaves some batches uncompressed, so a producer can be in two flows.
                let batch_count: u64 = tally.classes.values().map(|it| it.batches).sum();
                outcomes.truncate(batch_count as usize);
            }
            // A transaction may still be open at the end of the period.
            let transactions_min = usize::from(kind == ProducerKind::Transactional);
            let by_partition = |index| tally.records_by_partition.get(&index).map_or(0, |it| *it);
            let records_by_interval = tally.records_by_interval(intervals);
            let producers = tally.concurrent_producers();
            self.topic.flows.push(Flow {
                codec,
                kind,
                producers,
                transactions: outcomes.len().max(transactions_min) as u64,
                aborted_transactions: outcomes.iter().filter(|it| !**it).count() as u64,
                fill_ms: tally.fill_ms(producers, intervals.len() as u64 * interval_ms),
                key_bytes: tally.key_bytes,
                header_bytes: tally.header_bytes,
                stored_bytes: tally.stored_bytes,
                records_by_partition: (0..self.topic.partitions).map(by_partition).collect(),
                mixes: tally.mixes(intervals.start, &records_by_interval),
                records_by_interval,
            });
        }
        self.topic
    }
}

/// Divides one producer's markers into transactions, and returns whether each was committed.
fn transaction_outcomes(mut markers: Vec<Marker>) -> Vec<bool> {
    markers.sort_unstable();
    let mut outcomes = Vec::new();
    for epoch in markers.chunk_by(|a, b| a.epoch == b.epoch) {
        // With `transaction.version=2`, each transaction has its own epoch.
        let distinct = BTreeSet::from_iter(epoch.iter().map(|it| it.partition));
        if epoch.len() < markers.len() && distinct.len() == epoch.len() {
            outcomes.push(epoch[0].is_commit);
            continue;
        }
        for close in epoch.chunk_by(|a, b| b.time.saturating_sub(a.time) <= MARKER_SPREAD_MS) {
            let mut partitions = BTreeSet::new();
            for marker in close {
                if partitions.is_empty() || partitions.contains(&marker.partition) {
                    outcomes.push(marker.is_commit);
                    partitions.clear();
                }
                partitions.insert(marker.partition);
            }
        }
    }
    outcomes
}

impl FlowTally {
    fn entry_count(&self) -> usize {
        self.classes.len() + self.producers.len()
    }

    fn add_batch(&mut self, interval: usize, partition: usize, batch: &BatchView, of: &Contents) {
        let class_of = |number: u64, width: f64| ((number.max(1) as f64).log2() / width) as u8;
        let key = [
            class_of(of.record_count, COUNT_CLASS_WIDTH),
            class_of(of.value_bytes / of.record_count, SIZE_CLASS_WIDTH),
        ];
        let class = self.classes.entry((interval, key)).or_default();
        *class = class.plus([1, of.record_count, of.value_bytes].into());
        *self.records_by_partition.entry(partition).or_default() += of.record_count;
        self.key_bytes += of.key_bytes;
        self.header_bytes += of.header_bytes;
        self.stored_bytes += batch.size_in_bytes() as u64;
        if batch.timestamp_type() != TimestampType::LogAppendTime {
            let span_ms = batch.max_timestamp.abs_diff(batch.base_timestamp);
            self.fill_time.add(of.record_count, span_ms);
        }
    }

    fn add_producer(&mut self, batch: &BatchView, time: Timestamp) {
        if let Some(producer) = batch.producer() {
            let active = self.producers.entry(producer.id).or_insert(time..time + 1);
            *active = active.start.min(time)..active.end.max(time + 1);
        }
    }

    /// Counts only overlapping producers, because each restart gets a new producer ID.
    fn concurrent_producers(&self) -> Option<usize> {
        let spans = self.producers.values();
        let mut changes = Vec::from_iter(spans.flat_map(|it| [(it.start, 1), (it.end, -1)]));
        changes.sort_unstable();
        let counts = changes.iter().scan(0_usize, |count, (_, change)| {
            *count = count.saturating_add_signed(*change);
            Some(*count)
        });
        counts.max()
    }

    /// If nearly all batches have one record, a single stall decides the estimate. A batch that
    /// stays open collects the records that arrive meanwhile, so their number bounds the time.
    fn fill_ms(&self, producers: Option<usize>, period_ms: u64) -> f64 {
        let estimate_ms = self.fill_time.estimate_ms();
        let Some(producer_count) = producers else {
            return estimate_ms;
        };
        let total = (self.classes.values()).fold(BatchClass::default(), |sum, it| sum.plus(*it));
        let stream_count = producer_count * self.records_by_partition.len();
        let record_gap_ms = period_ms as f64 * stream_count as f64 / total.records as f64;
        let later_records = total.records as f64 / total.batches as f64 - 1.0;
        estimate_ms.min((FILL_MARGIN * later_records * record_gap_ms).ceil())
    }

    fn records_by_interval(&self, intervals: &Range<usize>) -> Vec<u64> {
        let mut counts = vec![0; intervals.len()];
        for ((interval, _), class) in &self.classes {
            counts[interval - intervals.start] += class.records;
        }
        counts
    }

    /// Makes a mix for each halving of the peak rate.
    fn mixes(&self, first_interval: usize, records_by_interval: &[u64]) -> Vec<Mix> {
        let peak = records_by_interval.iter().copied().max().unwrap_or(0);
        let mut mixes: BTreeMap<u64, BTreeMap<[u8; 2], BatchClass>> = BTreeMap::new();
        for ((interval, key), class) in &self.classes {
            let records = records_by_interval[interval - first_interval];
            let halvings = (peak / records).ilog2().min(MIX_COUNT_MAX as u32 - 1);
            let sum = mixes.entry(peak >> halvings).or_default().entry(*key);
            let sum = sum.or_default();
            *sum = sum.plus(*class);
        }
        let mixes = mixes
            .into_iter()
            .map(|(interval_records_max, classes)| Mix {
                interval_records_max,
                classes: classes.into_values().collect(),
            });
        mixes.collect()
    }
}
