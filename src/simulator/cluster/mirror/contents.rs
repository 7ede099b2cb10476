//! A partition as a consumer reads it.

use std::collections::{BTreeMap, BTreeSet};

use ringlog_protocol::batch::{
    BatchIter, Codec, ControlRecord, CrcCheck, DECOMPRESSED_SIZE_MAX, Decompressor, Record,
    RecordIter, checksum,
};
use ringlog_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use ringlog_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use ringlog_protocol::messages::{FetchRequest, ListOffsetsRequest};
use ringlog_protocol::types::{LeaderEpoch, NodeId, Offset, ProducerId, Timestamp};

use super::pair::{Partition, Verdict, check_code, leader_of};
use crate::cluster::clients::Link;
use crate::wire::topic_name;

const EARLIEST_TIMESTAMP: i64 = -2;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Kind {
    Data { key: u64, is_transactional: bool },
    Marker { is_commit: bool },
    OtherControl,
}

/// The parts of a record and its batch that neither a mirror nor compaction may change.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Entry {
    pub(super) kind: Kind,
    pub(super) value_checksum: Option<u32>,
    pub(super) timestamp: Timestamp,
    pub(super) base_offset: Offset,
    pub(super) producer_id: ProducerId,
    pub(super) epoch_and_sequence: (i16, i32),
    pub(super) codec: Option<Codec>,
}

#[derive(Clone, Default, Debug)]
pub(super) struct Contents {
    pub(super) start: Offset,
    pub(super) stable_end: Offset,
    pub(super) end: Offset,
    pub(super) records: BTreeMap<Offset, Entry>,
    pub(super) last_epoch: LeaderEpoch,
    /// The records that a `read_committed` consumer discards.
    pub(super) aborted: BTreeSet<Offset>,
}

impl Contents {
    /// Reads with `read_committed` up to the last stable offset, and then the rest.
    pub(super) async fn read(mut link: Link, partition: Partition) -> Verdict<Contents> {
        let leader = leader_of(&link.shared, partition)?;
        let start = log_start(&mut link, leader, partition).await?;
        let mut contents = Contents {
            start,
            end: start,
            ..Contents::default()
        };
        while contents.fetch(&mut link, leader, partition, true).await? {}
        contents.stable_end = contents.end;
        while contents.fetch(&mut link, leader, partition, false).await? {}
        Ok(contents)
    }

    /// Returns whether there is more to read.
    async fn fetch(
        &mut self,
        link: &mut Link,
        leader: NodeId,
        partition: Partition,
        is_read_committed: bool,
    ) -> Verdict<bool> {
        let wanted = FetchPartition::default()
            .with_partition(partition.1)
            .with_fetch_offset(self.end)
            .with_partition_max_bytes(1 << 20);
        let topic = FetchTopic::default().with_topic(topic_name(partition.0));
        let request = FetchRequest::default()
            .with_isolation_level(is_read_committed.into())
            .with_max_wait_ms(20)
            .with_min_bytes(1)
            .with_topics(vec![topic.with_partitions(vec![wanted])]);
        let response = link.call(leader, 12, request).await;
        let data = response.and_then(|mut it| it.responses.pop()?.partitions.pop());
        let data = data.ok_or("no Fetch response")?;
        check_code(data.error_code)?;
        let from = self.end;
        self.add(&data.records.unwrap_or_default())?;
        for aborted in data.aborted_transactions.unwrap_or_default() {
            let later = self.records.range(aborted.first_offset.max(from)..);
            let own = later.filter(|(_, it)| it.producer_id == aborted.producer_id.0);
            let records = own.take_while(|(_, it)| it.kind != Kind::Marker { is_commit: false });
            self.aborted.extend(records.map(|(offset, _)| offset));
        }
        let limit = if is_read_committed {
            data.last_stable_offset
        } else {
            data.high_watermark
        };
        Ok(self.end < limit)
    }

    fn add(&mut self, bytes: &[u8]) -> Verdict {
        let mut decompressor = Decompressor::new();
        for batch in BatchIter::new(bytes, CrcCheck::Verify) {
            let header = batch.header();
            let payload = decompressor.records(&batch, DECOMPRESSED_SIZE_MAX);
            for record in RecordIter::new(header, &payload.map_err(|it| it.to_string())?) {
                let record = record.map_err(|it| it.to_string())?;
                let kind = if header.is_control() {
                    control_kind(&record)
                } else {
                    let key = record.key.and_then(|it| it.try_into().ok());
                    Kind::Data {
                        key: u64::from_be_bytes(key.ok_or("a record has an invalid key")?),
                        is_transactional: header.is_transactional(),
                    }
                };
                let entry = Entry {
                    kind,
                    value_checksum: record.value.map(checksum),
                    timestamp: record.timestamp,
                    base_offset: header.base_offset,
                    producer_id: header.producer_id,
                    epoch_and_sequence: (header.producer_epoch, header.base_sequence),
                    codec: header.codec().ok(),
                };
                if record.offset >= self.start {
                    self.records.insert(record.offset, entry);
                }
            }
            (self.end, self.last_epoch) = (header.next_offset(), header.partition_leader_epoch);
        }
        Ok(())
    }

    /// Returns each record's offset and key, and whether the markers commit it, newest first. That
    /// is `None` in an open transaction.
    pub(super) fn outcomes(&self) -> impl Iterator<Item = (Offset, u64, Option<bool>)> {
        let mut markers = BTreeMap::new();
        self.records
            .iter()
            .rev()
            .filter_map(move |(&offset, entry)| match entry.kind {
                Kind::Data {
                    key,
                    is_transactional: false,
                } => Some((offset, key, Some(true))),
                Kind::Data { key, .. } => {
                    Some((offset, key, markers.get(&entry.producer_id).copied()))
                }
                Kind::Marker { is_commit } => {
                    markers.insert(entry.producer_id, is_commit);
                    None
                }
                Kind::OtherControl => None,
            })
    }

    /// Returns the offset of each key's last committed record.
    pub(super) fn latest(&self) -> BTreeMap<u64, Offset> {
        let mut latest = BTreeMap::new();
        for (offset, key, _) in self.outcomes().filter(|it| it.2 == Some(true)) {
            latest.entry(key).or_insert(offset);
        }
        latest
    }
}

fn control_kind(record: &Record<'_>) -> Kind {
    match ControlRecord::parse(record) {
        Ok(ControlRecord::EndTransaction { is_commit, .. }) => Kind::Marker { is_commit },
        _ => Kind::OtherControl,
    }
}

async fn log_start(link: &mut Link, leader: NodeId, partition: Partition) -> Verdict<Offset> {
    let wanted = ListOffsetsPartition::default()
        .with_partition_index(partition.1)
        .with_timestamp(EARLIEST_TIMESTAMP);
    let topic = ListOffsetsTopic::default().with_name(topic_name(partition.0));
    let request = ListOffsetsRequest::default()
        .with_replica_id((-1).into())
        .with_topics(vec![topic.with_partitions(vec![wanted])]);
    let response = link.call(leader, 6, request).await;
    let found = response.and_then(|mut it| it.topics.pop()?.partitions.pop());
    let found = found.ok_or("no ListOffsets response")?;
    check_code(found.error_code).map(|()| found.offset)
}
