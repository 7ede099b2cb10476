//! Consumed records, and the cursor that reads them from fetched batches.

use std::borrow::Cow;
use std::sync::Arc;

use bytes::{Buf, Bytes};
use ringlog_protocol::batch::{
    BatchError, BatchHeader, BatchView, DECOMPRESSED_SIZE_MAX, Decompressor, Headers, Record,
    RecordIter,
};
use ringlog_protocol::types::{Offset, PartitionIndex, Timestamp, TopicPartition};

use crate::fetcher::FetchedPartition;

/// A record that [`Consumer::poll`](super::Consumer::poll) returned.
///
/// Its bytes share the memory of the fetch response. Copy them to keep them for long.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerRecord<K = Bytes, V = Bytes> {
    pub topic: Arc<str>,
    pub partition: PartitionIndex,
    pub offset: Offset,
    /// Milliseconds since the Unix epoch.
    pub timestamp: Timestamp,
    pub key: Option<K>,
    /// `None` is a tombstone.
    pub value: Option<V>,
    header_count: u32,
    header_bytes: Bytes,
}

impl<K, V> ConsumerRecord<K, V> {
    /// Returns the headers in order.
    pub fn headers(&self) -> Headers<'_> {
        Headers::from_parts(self.header_count, &self.header_bytes)
    }

    pub fn topic_partition(&self) -> TopicPartition {
        TopicPartition::new(Arc::clone(&self.topic), self.partition)
    }
}

impl ConsumerRecord {
    #[doc(hidden)]
    pub fn as_record(&self) -> Record<'_> {
        Record {
            offset: self.offset,
            timestamp: self.timestamp,
            key: self.key.as_deref(),
            value: self.value.as_deref(),
            headers: self.headers(),
        }
    }

    pub(super) fn with<K, V>(self, key: Option<K>, value: Option<V>) -> ConsumerRecord<K, V> {
        ConsumerRecord {
            topic: self.topic,
            partition: self.partition,
            offset: self.offset,
            timestamp: self.timestamp,
            key,
            value,
            header_count: self.header_count,
            header_bytes: self.header_bytes,
        }
    }
}

/// The unread records of one fetched partition. Holds one decompressed batch at a time.
pub(super) struct Cursor {
    pub(super) partition: TopicPartition,
    /// The position after the last batch, including control and aborted batches.
    pub(super) next_offset: Offset,
    fetch_offset: Offset,
    batches: std::vec::IntoIter<Bytes>,
    /// The open batch's unread records, and its header with their count.
    open: Option<(BatchHeader, Bytes)>,
    /// A record that was read but not returned, which is read again next.
    pub(super) held_back: Option<ConsumerRecord>,
}

impl Cursor {
    pub(super) fn new(fetched: &FetchedPartition) -> Cursor {
        Cursor {
            partition: TopicPartition::new(Arc::clone(&fetched.topic), fetched.partition),
            next_offset: fetched.next_offset,
            fetch_offset: fetched.fetch_offset,
            batches: fetched.visible_batches().into_iter(),
            open: None,
            held_back: None,
        }
    }

    pub(super) fn read(
        &mut self,
        decompressor: &mut Decompressor,
    ) -> Result<Option<ConsumerRecord>, BatchError> {
        if let Some(record) = self.held_back.take() {
            return Ok(Some(record));
        }
        loop {
            match self.read_open_batch()? {
                Some(record) if record.offset >= self.fetch_offset => return Ok(Some(record)),
                Some(_) => continue,
                None => {}
            }
            let Some(bytes) = self.batches.next() else {
                return Ok(None);
            };
            let batch = BatchView::parse(&bytes)?;
            let records = match decompressor.records(&batch, DECOMPRESSED_SIZE_MAX)? {
                Cow::Borrowed(records) => bytes.slice_ref(records),
                Cow::Owned(records) => Bytes::from(records),
            };
            self.open = Some((*batch.header(), records));
        }
    }

    /// Discards the unread records.
    pub(super) fn skip_rest(&mut self) {
        (self.batches, self.open) = (Vec::new().into_iter(), None);
    }

    fn read_open_batch(&mut self) -> Result<Option<ConsumerRecord>, BatchError> {
        let Some((header, bytes)) = &mut self.open else {
            return Ok(None);
        };
        let mut records = RecordIter::new(header, bytes);
        let Some(record) = records.next().transpose()? else {
            return Ok(None);
        };
        let (header_count, header_bytes) = record.headers.parts();
        let record = ConsumerRecord {
            topic: Arc::clone(&self.partition.topic),
            partition: self.partition.partition,
            offset: record.offset,
            timestamp: record.timestamp,
            key: record.key.map(|key| bytes.slice_ref(key)),
            value: record.value.map(|value| bytes.slice_ref(value)),
            header_count,
            header_bytes: bytes.slice_ref(header_bytes),
        };
        let read_size = bytes.len() - records.unread_size();
        bytes.advance(read_size);
        header.record_count -= 1;
        Ok(Some(record))
    }
}
