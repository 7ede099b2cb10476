//! Finds the batches of a Produce frame while it arrives.
//!
//! The scan rejects nothing. It ends at anything unusual, and the whole frame is checked later.

use super::api::Api;
use super::length_check::{MalformedFrame, Walk};
use super::produce_body::ProduceBody;
use crate::types::{PartitionIndex, TopicId};

/// A position at the start of a frame, or directly after a batch.
#[derive(Clone, Copy, Default, Debug)]
pub struct ProduceScan {
    /// `None` at the start.
    version: Option<i16>,
    /// The topics after the current one.
    topic_count: usize,
    /// The current topic's remaining partitions.
    partition_count: usize,
}

#[derive(Clone, Copy, Debug)]
pub enum ScannedTopic<'a> {
    /// That of the previous batch.
    Same,
    Name(&'a [u8]),
    Id(TopicId),
}

#[derive(Debug)]
pub struct NextBatch<'a> {
    pub topic: ScannedTopic<'a>,
    pub partition: PartitionIndex,
    /// The number of bytes before the batch.
    pub start: usize,
    pub size: usize,
    /// What those bytes would be if the batch were empty.
    pub emptied: [&'a [u8]; 2],
    pub after: ProduceScan,
}

impl ProduceScan {
    /// Returns the number of batches that follow, if each further topic has one.
    pub fn remaining_count(&self) -> usize {
        self.topic_count + self.partition_count
    }

    /// Reads the fields before the next batch. Returns `None` if the scan has ended, and an error
    /// if `bytes` are too few or malformed.
    pub fn next_batch(mut self, bytes: &[u8]) -> Result<Option<NextBatch<'_>>, MalformedFrame> {
        let (mut walk, is_first) = (Walk::over_header(bytes), self.version.is_none());
        if is_first {
            self.begin(&mut walk)?;
        }
        let Some(version) = self.version.filter(|_| self.remaining_count() > 0) else {
            return Ok(None);
        };
        let is_flexible = Api::Produce.row().is_flexible(version);
        walk.set_flexible(is_flexible);
        if is_flexible && !is_first {
            walk.skip_tagged_section("partition_data")?;
            if self.partition_count == 0 {
                walk.skip_tagged_section("topic_data")?;
            }
        }
        let mut topic = ScannedTopic::Same;
        if self.partition_count == 0 {
            topic = if version >= ProduceBody::TOPIC_ID_VERSION_MIN {
                ScannedTopic::Id(TopicId(walk.take_array("topic_id")?))
            } else {
                ScannedTopic::Name(string(&mut walk, "name")?)
            };
            let Some(count @ 1..) = walk.length("partition_data", true)? else {
                return Ok(None);
            };
            (self.topic_count, self.partition_count) = (self.topic_count - 1, count);
        }
        self.partition_count -= 1;
        let partition = walk.int32("index")?;
        let empty: &[u8] = if is_flexible { &[1] } else { &[0; 4] };
        let emptied = [&bytes[..walk.position()], empty];
        Ok(walk.length("records", true)?.map(|size| NextBatch {
            topic,
            partition,
            start: walk.position(),
            size,
            emptied,
            after: self,
        }))
    }

    /// Reads up to the first topic, if this is a Produce request.
    fn begin(&mut self, walk: &mut Walk<'_>) -> Result<(), MalformedFrame> {
        let (code, version) = (walk.int16("api_key")?, walk.int16("api_version")?);
        let row = Api::Produce.row();
        if code != Api::Produce.code() || !row.served.contains(version) {
            return Ok(());
        }
        walk.int32("correlation_id")?;
        walk.nullable_string("client_id")?;
        if row.is_flexible(version) {
            walk.set_flexible(true);
            walk.skip_tagged_section("request header")?;
        }
        string(walk, "transactional_id")?;
        walk.int16("acks")?;
        walk.int32("timeout_ms")?;
        self.topic_count = walk.length("topic_data", true)?.unwrap_or(0);
        self.version = Some(version);
        Ok(())
    }
}

fn string<'a>(walk: &mut Walk<'a>, field: &'static str) -> Result<&'a [u8], MalformedFrame> {
    let size = walk.length(field, false)?.unwrap_or(0);
    walk.take(field, size)
}
