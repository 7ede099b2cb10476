//! Interceptors, which see each record before it is partitioned and after it is acknowledged.

use std::borrow::Cow;

use ringlog_protocol::batch::Header;
use ringlog_protocol::types::{PartitionIndex, Timestamp};

use super::batch::RecordMetadata;
use super::producer_handle::ProducerRecord;
use crate::error::ClientError;

/// Observes, changes or rejects a producer's records, like Kafka's `ProducerInterceptor`.
///
/// Interceptors run on the producer's shard in the order in which they were added, and must not
/// block. They see serialized keys and values.
pub trait ProducerInterceptor {
    /// Runs once for each record, before the partitioner. An error drops the record, skips the
    /// later interceptors and is returned by `send`.
    fn on_send(&self, _topic: &str, _record: &mut PendingRecord<'_>) -> Result<(), ClientError> {
        Ok(())
    }

    /// Runs once for each record with its outcome, before its delivery callbacks. This includes
    /// records for which `send` returns an error.
    fn on_acknowledgement(&self, _topic: &str, _result: &Result<RecordMetadata, ClientError>) {}
}

/// A [`ProducerRecord`] that an interceptor can change. Unchanged parts are not copied.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct PendingRecord<'a> {
    pub partition: Option<PartitionIndex>,
    pub key: Option<Cow<'a, [u8]>>,
    pub value: Option<Cow<'a, [u8]>>,
    pub headers: Vec<PendingHeader<'a>>,
    pub timestamp: Option<Timestamp>,
}

/// A header of a [`PendingRecord`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PendingHeader<'a> {
    pub key: Cow<'a, [u8]>,
    pub value: Option<Cow<'a, [u8]>>,
}

impl<'a> PendingRecord<'a> {
    /// Appends a header.
    pub fn add_header(&mut self, key: &'a str, value: impl Into<Vec<u8>>) {
        self.headers.push(PendingHeader {
            key: key.as_bytes().into(),
            value: Some(value.into().into()),
        });
    }

    pub(super) fn borrowed_headers(&self) -> Vec<Header<'_>> {
        let headers = self.headers.iter().map(|header| Header {
            key: &header.key,
            value: header.value.as_deref(),
        });
        headers.collect()
    }
}

impl<'a> From<&ProducerRecord<'a>> for PendingRecord<'a> {
    fn from(record: &ProducerRecord<'a>) -> PendingRecord<'a> {
        let headers = record.headers.iter().map(|header| PendingHeader {
            key: header.key.into(),
            value: header.value.map(Cow::from),
        });
        PendingRecord {
            partition: record.partition,
            key: record.key.map(Cow::from),
            value: record.value.map(Cow::from),
            headers: headers.collect(),
            timestamp: record.timestamp,
        }
    }
}
