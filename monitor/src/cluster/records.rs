//! Fetches and decodes records, without a group or a fetch session.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use ringlog_protocol::StrBytes;
use ringlog_protocol::batch::{BatchIter, BatchView, CrcCheck, Decompressor, RecordIter, ScanEnd};
use ringlog_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use ringlog_protocol::messages::fetch_response::PartitionData;
use ringlog_protocol::messages::{FetchRequest, TopicName};
use ringlog_protocol::types::{KafkaErrorCode, NodeId, Offset, PartitionIndex, Timestamp};

use super::bridge::{Bridge, Lane};
use super::error::KafkaError;
use super::handle::Cluster;
use super::offsets::by_leader;
use super::snapshot::Topic;

/// The last version of Fetch that identifies topics by name.
const VERSION_MAX: i16 = 12;

/// The largest batch that is read, after decompression.
const BATCH_SIZE_MAX: usize = 32 << 20;

/// A fetch waits this many times for a remote store. Each wait is short, because it delays the
/// requests of other users on the same connection.
const REMOTE_WAIT_COUNT_MAX: u32 = 10;
const REMOTE_WAIT: Duration = Duration::from_millis(500);

/// Limits of one fetch. A broker exceeds the sizes if its first batch is larger.
#[derive(Clone, Copy, Debug)]
pub struct FetchLimits {
    pub partition_bytes: usize,
    /// Over all brokers.
    pub total_bytes: usize,
    /// Whether to omit the records of open and aborted transactions.
    pub is_committed_only: bool,
}

/// A record with its own copy of the bytes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Record {
    pub partition: PartitionIndex,
    pub offset: Offset,
    /// Negative if the record has none.
    pub timestamp: Timestamp,
    pub key: Option<Vec<u8>>,
    pub value: Option<Vec<u8>>,
    pub headers: Vec<(Vec<u8>, Option<Vec<u8>>)>,
}

impl Record {
    pub fn copy(partition: PartitionIndex, record: &ringlog_protocol::batch::Record<'_>) -> Record {
        let headers = record.headers.into_iter();
        let headers = headers.map(|it| (it.key.to_vec(), it.value.map(<[u8]>::to_vec)));
        Record {
            partition,
            offset: record.offset,
            timestamp: record.timestamp,
            key: record.key.map(<[u8]>::to_vec),
            value: record.value.map(<[u8]>::to_vec),
            headers: headers.collect(),
        }
    }

    /// Returns the bytes of the key, the value and the headers.
    pub fn data_size(&self) -> usize {
        let size = |bytes: &Option<Vec<u8>>| bytes.as_ref().map_or(0, Vec::len);
        let headers = self.headers.iter();
        let headers = headers.map(|(key, value)| key.len() + size(value));
        size(&self.key) + size(&self.value) + headers.sum::<usize>()
    }

    /// Returns the approximate memory that the record takes.
    pub fn size(&self) -> usize {
        size_of::<Record>() + size_of_val(self.headers.as_slice()) + self.data_size()
    }
}

/// The batches that a fetch returned for one partition.
#[derive(Clone, Debug)]
pub struct Fetched {
    pub topic: Arc<str>,
    pub partition: PartitionIndex,
    pub fetch_offset: Offset,
    /// The high watermark, or the last stable offset if only committed records are read.
    pub end_offset: Offset,
    error_code: i16,
    batches: Bytes,
    /// The first offsets and producers of aborted transactions, sorted.
    aborted: Vec<(Offset, i64)>,
}

impl Fetched {
    pub fn size(&self) -> usize {
        self.batches.len()
    }

    /// Returns whether the fetch offset is outside the log, for example after retention.
    pub fn is_out_of_range(&self) -> bool {
        self.error_code == KafkaErrorCode::OFFSET_OUT_OF_RANGE.code()
    }

    /// Returns whether the log has records at the fetch offset, but the broker sent none.
    fn is_withheld(&self) -> bool {
        self.error_code == 0 && self.batches.is_empty() && self.fetch_offset < self.end_offset
    }

    /// Visits the records from the fetch offset on, except markers and aborted records. Returns
    /// the offset to continue at, which after a break is that of the record being visited.
    pub fn read(
        &self,
        mut visit: impl FnMut(&ringlog_protocol::batch::Record<'_>) -> ControlFlow<()>,
    ) -> Result<Offset, KafkaError> {
        KafkaError::check(self.error_code, || self.place(self.fetch_offset))?;
        let (mut next, mut decompressor) = (self.fetch_offset, Decompressor::new());
        let (mut upcoming, mut aborting) = (self.aborted.iter().peekable(), BTreeSet::new());
        let mut batches = BatchIter::new(&self.batches, CrcCheck::Verify);
        for batch in &mut batches {
            while let Some((_, id)) = upcoming.next_if(|it| it.0 <= batch.last_offset()) {
                aborting.insert(*id);
            }
            if batch.is_control() {
                aborting.remove(&batch.producer_id);
            } else if !(batch.is_transactional() && aborting.contains(&batch.producer_id)) {
                let bytes = self.decompress(&mut decompressor, &batch)?;
                for record in RecordIter::new(batch.header(), &bytes) {
                    let record = record.map_err(|error| self.corrupt(next, &error))?;
                    if record.offset >= self.fetch_offset && visit(&record).is_break() {
                        return Ok(record.offset);
                    }
                }
            }
            next = next.max(batch.next_offset());
        }
        match batches.end() {
            Some(ScanEnd::Corrupt(error)) => Err(self.corrupt(next, &error)),
            _ => Ok(next),
        }
    }

    fn decompress<'a>(
        &self,
        decompressor: &mut Decompressor,
        batch: &BatchView<'a>,
    ) -> Result<Cow<'a, [u8]>, KafkaError> {
        let records = decompressor.records(batch, BATCH_SIZE_MAX);
        records.map_err(|error| self.corrupt(batch.base_offset, &error))
    }

    fn corrupt(&self, offset: Offset, error: &dyn std::fmt::Display) -> KafkaError {
        KafkaError::Rejected(format!("cannot read {}: {error}", self.place(offset)))
    }

    fn place(&self, offset: Offset) -> String {
        format!("{}-{} at offset {offset}", self.topic, self.partition)
    }
}

/// Where to fetch, by topic and partition.
pub(super) type Positions = BTreeMap<Arc<str>, BTreeMap<PartitionIndex, Offset>>;

/// Sends one Fetch request to one broker, which waits at most `wait` for the first records.
pub(super) async fn fetch(
    bridge: &Bridge,
    route: (NodeId, Lane),
    positions: &Positions,
    limits: FetchLimits,
    wait: Duration,
) -> Result<Vec<Fetched>, KafkaError> {
    let bytes = |size: usize| i32::try_from(size).unwrap_or(i32::MAX);
    let topics = positions.iter().map(|(name, partitions)| {
        let partitions = partitions.iter().map(|(&index, &offset)| {
            FetchPartition::default()
                .with_partition(index)
                .with_fetch_offset(offset)
                .with_partition_max_bytes(bytes(limits.partition_bytes))
        });
        FetchTopic::default()
            .with_topic(TopicName(StrBytes::from_string(name.to_string())))
            .with_partitions(partitions.collect())
    });
    let request = FetchRequest::default()
        .with_max_wait_ms(i32::try_from(wait.as_millis()).unwrap_or(i32::MAX))
        .with_min_bytes(i32::from(!wait.is_zero()))
        .with_max_bytes(bytes(limits.total_bytes))
        .with_isolation_level(i8::from(limits.is_committed_only))
        .with_topics(topics.collect());
    let response = bridge.request(route, VERSION_MAX, |_| request).await?;
    KafkaError::check(response.error_code, || "Fetch request".to_owned())?;
    let mut all = Vec::new();
    for topic in response.responses {
        let Some((name, offsets)) = positions.get_key_value(topic.topic.as_str()) else {
            continue;
        };
        for data in topic.partitions {
            if let Some(&offset) = offsets.get(&data.partition_index) {
                all.push(fetched(name, offset, data, limits.is_committed_only));
            }
        }
    }
    Ok(all)
}

fn fetched(topic: &Arc<str>, offset: Offset, data: PartitionData, is_stable: bool) -> Fetched {
    let aborted = data.aborted_transactions.iter().flatten();
    let mut aborted: Vec<_> = aborted
        .map(|it| (it.first_offset, it.producer_id.0))
        .collect();
    aborted.sort_unstable();
    Fetched {
        topic: Arc::clone(topic),
        partition: data.partition_index,
        fetch_offset: offset,
        end_offset: if is_stable {
            data.last_stable_offset
        } else {
            data.high_watermark
        },
        error_code: data.error_code,
        batches: data.records.unwrap_or_default(),
        aborted: if is_stable { aborted } else { Vec::new() },
    }
}

impl Cluster {
    /// Fetches from each partition's leader, without waiting for new records. Once the size limit
    /// is reached, the remaining partitions return no batches. If all wanted records are in a
    /// remote store, it waits up to 5 s for the first of them.
    pub async fn fetch(
        &self,
        topic: &Topic,
        positions: &BTreeMap<PartitionIndex, Offset>,
        limits: FetchLimits,
    ) -> Result<Vec<Fetched>, KafkaError> {
        for attempt in 0..=REMOTE_WAIT_COUNT_MAX {
            let wait = REMOTE_WAIT * attempt.min(1);
            let all = self.fetch_once(topic, positions, limits, wait).await?;
            let has_result = all.iter().any(|it| it.size() > 0 || it.error_code != 0);
            if !topic.is_tiered || has_result || !all.iter().any(Fetched::is_withheld) {
                return Ok(all);
            }
        }
        Err(KafkaError::Unavailable(format!(
            "the remote store returned no records of topic `{}` in time; try again, or read \
             newer records",
            topic.name
        )))
    }

    async fn fetch_once(
        &self,
        topic: &Topic,
        positions: &BTreeMap<PartitionIndex, Offset>,
        limits: FetchLimits,
        wait: Duration,
    ) -> Result<Vec<Fetched>, KafkaError> {
        let bridge = self.bridge()?;
        let leaders = by_leader(topic, positions.keys().copied())?;
        let limits = FetchLimits {
            total_bytes: limits.total_bytes / leaders.len().max(1),
            ..limits
        };
        let mut requests = Vec::new();
        for (leader, partitions) in leaders {
            let offsets = partitions.iter().map(|index| (*index, positions[index]));
            let led = Positions::from([(Arc::clone(&topic.name), offsets.collect())]);
            let route = (leader, Lane::Users);
            requests.push(async move { fetch(bridge, route, &led, limits, wait).await });
        }
        let mut all = Vec::new();
        for fetched in join_all(requests).await {
            all.extend(fetched?);
        }
        Ok(all)
    }
}
