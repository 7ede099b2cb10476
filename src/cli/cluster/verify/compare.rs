//! Compares what several replicas hold for a range of offsets. It does no I/O.
//!
//! Identical batches are not decoded. Others are compared record by record, in the fields that
//! compaction preserves. Empty batches are ignored, because each replica's cleaner writes its own.

use std::borrow::Cow;
use std::ops::Range;

use ringlog_protocol::batch::{
    BatchError, BatchHeader, BatchIter, BatchView, CrcCheck, DECOMPRESSED_SIZE_MAX, Decompressor,
    Record, RecordIter, ScanEnd,
};
use ringlog_protocol::types::{NodeId, Offset};

use super::findings::{Findings, Obstacle, Reason, RecordCopy};

/// The valid batches of one Fetch response.
#[derive(Default)]
pub(super) struct Chunk {
    bytes: Vec<u8>,
    /// The replica has no other records from the fetch offset up to this one.
    pub(super) end_offset: Offset,
}

impl Chunk {
    /// Keeps the batches before the first invalid one. Fails unless they pass `fetch_offset`.
    pub(super) fn new(mut bytes: Vec<u8>, fetch_offset: Offset) -> Result<Chunk, String> {
        let (mut size, mut end_offset) = (0, 0);
        let mut batches = BatchIter::new(&bytes, CrcCheck::Verify);
        for batch in &mut batches {
            if batch.base_offset < end_offset || batch.next_offset() <= batch.base_offset {
                return Err(format!(
                    "the batch at offset {} is out of order",
                    batch.base_offset
                ));
            }
            size += batch.size_in_bytes();
            end_offset = batch.next_offset();
        }
        if end_offset <= fetch_offset {
            return Err(match batches.end() {
                Some(ScanEnd::Corrupt(error)) => error.to_string(),
                _ => format!("the response has no whole batch for offset {fetch_offset}"),
            });
        }
        bytes.truncate(size);
        Ok(Chunk { bytes, end_offset })
    }

    fn batches(&self) -> impl Iterator<Item = BatchView<'_>> {
        BatchIter::new(&self.bytes, CrcCheck::Skip).filter(|it| it.record_count > 0)
    }
}

/// Compares `offsets`, which every chunk must cover, and adds the result to `findings`.
pub(super) fn compare(
    chunks: &[(NodeId, &Chunk)],
    offsets: Range<Offset>,
    findings: &mut Findings,
) {
    assert!(chunks.len() >= 2, "a comparison needs two replicas");
    assert!(chunks.iter().all(|(_, it)| it.end_offset >= offsets.end));
    findings.compared_count += offsets.end - offsets.start;
    let mut logs = Vec::from_iter(chunks.iter().map(|(id, it)| (*id, it.batches().peekable())));
    let mut decompressor = Decompressor::new();
    let (mut start, mut current) = (offsets.start, Vec::new());
    while start < offsets.end {
        // Up to `end`, each replica has one batch or none.
        let mut end = offsets.end;
        current.clear();
        for (broker, batches) in &mut logs {
            while batches.next_if(|it| it.next_offset() <= start).is_some() {}
            let next = batches.peek().copied();
            let batch = next.filter(|it| it.base_offset <= start);
            let boundary = batch
                .map(|it| it.next_offset())
                .or(next.map(|it| it.base_offset));
            end = end.min(boundary.unwrap_or(end));
            current.push((*broker, batch));
        }
        let first = current[0].1;
        let bytes = first.map(|it| it.bytes());
        if current[1..]
            .iter()
            .any(|(_, it)| it.map(|it| it.bytes()) != bytes)
        {
            compare_batches(&current, start..end, &mut decompressor, findings);
        } else if let Some(batch) = first {
            findings.agreed_timestamp = Some(batch.max_timestamp);
        }
        start = end;
    }
}

/// Returns the decompressed records of a batch, if all of them can be parsed.
fn decode<'a>(
    batch: &BatchView<'a>,
    decompressor: &mut Decompressor,
) -> Result<Cow<'a, [u8]>, BatchError> {
    let payload = decompressor.records(batch, DECOMPRESSED_SIZE_MAX)?;
    let mut next_offset = batch.base_offset;
    for (index, record) in (0..).zip(RecordIter::new(batch, &payload)) {
        let offset = record?.offset;
        if !(next_offset..batch.next_offset()).contains(&offset) {
            let fault = "its offset is out of order";
            return Err(BatchError::Record { index, fault });
        }
        next_offset = offset + 1;
    }
    Ok(payload)
}

fn compare_batches(
    batches: &[(NodeId, Option<BatchView<'_>>)],
    offsets: Range<Offset>,
    decompressor: &mut Decompressor,
    findings: &mut Findings,
) {
    let mut decoded = Vec::new();
    for &(broker, batch) in batches {
        match batch.map(|it| decode(&it, decompressor)).transpose() {
            Ok(payload) => decoded.push((broker, batch.zip(payload))),
            Err(error) => {
                let why = Obstacle::new(Reason::Corrupt, error);
                findings.skip(Some(broker), offsets.clone(), why);
            }
        }
    }
    let mut logs = Vec::new();
    for (broker, batch) in &decoded {
        let records = batch.iter().flat_map(|(batch, payload)| {
            let batch = batch.header();
            let records = RecordIter::new(batch, payload).flatten();
            records.map(move |record| Stored { batch, record })
        });
        let records = records.filter(|it| offsets.contains(&it.record.offset));
        logs.push((*broker, records.peekable()));
    }
    loop {
        let heads = logs.iter_mut().filter_map(|(_, records)| records.peek());
        let Some(offset) = heads.map(|it| it.record.offset).min() else {
            return;
        };
        let mut groups: Vec<(Stored<'_>, Vec<NodeId>)> = Vec::new();
        for (broker, records) in &mut logs {
            let Some(stored) = records.next_if(|it| it.record.offset == offset) else {
                findings.skip(Some(*broker), offset..offset + 1, Reason::Compacted.into());
                continue;
            };
            match groups
                .iter_mut()
                .find(|(it, _)| it.differences(&stored).is_empty())
            {
                Some((_, brokers)) => brokers.push(*broker),
                None => groups.push((stored, vec![*broker])),
            }
        }
        let first = groups[0].0;
        if groups.len() > 1 {
            let fields = groups
                .iter()
                .flat_map(|(it, _)| it.differences(&first))
                .collect();
            let copies = groups.into_iter().map(|(it, brokers)| it.describe(brokers));
            findings.add_difference(offset, fields, copies.collect());
        } else if groups[0].1.len() > 1 {
            findings.agreed_timestamp = Some(first.record.timestamp);
        }
    }
}

#[derive(Clone, Copy)]
struct Stored<'a> {
    batch: &'a BatchHeader,
    record: Record<'a>,
}

impl<'a> Stored<'a> {
    /// Returns the names of the fields that differ.
    fn differences(&self, other: &Stored<'a>) -> Vec<&'static str> {
        let shape = |it: &BatchHeader| {
            let kind = (it.is_control(), it.is_transactional(), it.timestamp_type());
            (it.base_offset, it.last_offset_delta, kind)
        };
        let epoch = |it: &BatchHeader| it.partition_leader_epoch;
        let (ours, theirs) = (self.record, other.record);
        let fields = [
            ("key", ours.key != theirs.key),
            ("value", ours.value != theirs.value),
            ("headers", Iterator::ne(ours.headers, theirs.headers)),
            ("timestamp", ours.timestamp != theirs.timestamp),
            ("producer", self.batch.producer() != other.batch.producer()),
            ("leader_epoch", epoch(self.batch) != epoch(other.batch)),
            ("batch", shape(self.batch) != shape(other.batch)),
        ];
        let differing = fields.into_iter().filter(|(_, differs)| *differs);
        differing.map(|(name, _)| name).collect()
    }

    fn describe(&self, brokers: Vec<NodeId>) -> RecordCopy {
        RecordCopy {
            brokers,
            timestamp: self.record.timestamp,
            leader_epoch: self.batch.partition_leader_epoch,
            producer_id: self.batch.producer().map(|it| it.id),
            base_sequence: self.batch.producer().map(|it| it.base_sequence),
            key_size: self.record.key.map(<[u8]>::len),
            value_size: self.record.value.map(<[u8]>::len),
            batch_crc: self.batch.crc,
        }
    }
}
