//! The broker's parser of Produce requests. It returns the positions of the records, because a
//! slice for each partition would change the frame's atomic reference count.

use std::ops::Range;

use bytes::Bytes;

use super::StrBytes;
use super::api::Api;
use super::length_check::{Fault, MalformedFrame, Walk};
use crate::types::{PartitionIndex, TopicId};

/// A Produce request of any version.
#[derive(Debug)]
pub struct ProduceBody {
    pub bytes: Bytes,
    pub transactional_id: Option<StrBytes>,
    pub acks: i16,
    pub timeout_ms: i32,
    pub topics: Vec<ProduceTopic>,
    /// The partitions of all topics, in the request's order.
    pub partitions: Vec<PartitionRecords>,
}

/// A topic of a [`ProduceBody`]. Depending on the version, its name or its ID is empty.
#[derive(Default, Debug)]
pub struct ProduceTopic {
    pub name: StrBytes,
    pub topic_id: TopicId,
    /// Its part of [`ProduceBody::partitions`].
    pub partitions: Range<usize>,
}

/// A partition of a [`ProduceBody`].
#[derive(Debug)]
pub struct PartitionRecords {
    pub index: PartitionIndex,
    /// Its part of [`ProduceBody::bytes`]. Empty if the records are null.
    pub records: Range<usize>,
}

impl ProduceBody {
    /// The first version that identifies topics by ID (KIP-516).
    pub const TOPIC_ID_VERSION_MIN: i16 = 13;

    /// Parses a checked body, which has `element_count` topics and partitions together.
    pub(super) fn parse(
        bytes: Bytes,
        version: i16,
        element_count: usize,
    ) -> Result<ProduceBody, MalformedFrame> {
        let is_flexible = Api::Produce.row().is_flexible(version);
        let mut walk = Walk::over_header(&bytes);
        walk.set_flexible(is_flexible);
        let transactional_id = string(&mut walk, &bytes, "transactional_id")?;
        let (acks, timeout_ms) = (walk.int16("acks")?, walk.int32("timeout_ms")?);
        let topic_count = walk.length("topic_data", true)?.unwrap_or(0);
        let mut topics = Vec::with_capacity(topic_count);
        let mut partitions = Vec::with_capacity(element_count - topic_count);
        for _ in 0..topic_count {
            let mut topic = ProduceTopic::default();
            if version >= ProduceBody::TOPIC_ID_VERSION_MIN {
                topic.topic_id = TopicId(walk.take_array("topic_id")?);
            } else {
                topic.name = string(&mut walk, &bytes, "name")?.unwrap_or_default();
            }
            let count = walk.length("partition_data", true)?.unwrap_or(0);
            topic.partitions = partitions.len()..partitions.len() + count;
            for _ in 0..count {
                let index = walk.int32("index")?;
                let size = walk.length("records", true)?.unwrap_or(0);
                walk.take("records", size)?;
                let records = walk.position() - size..walk.position();
                partitions.push(PartitionRecords { index, records });
                if is_flexible {
                    walk.skip_tagged_section("PartitionProduceData")?;
                }
            }
            if is_flexible {
                walk.skip_tagged_section("TopicProduceData")?;
            }
            topics.push(topic);
        }
        Ok(ProduceBody {
            bytes,
            transactional_id,
            acks,
            timeout_ms,
            topics,
            partitions,
        })
    }
}

fn string(
    walk: &mut Walk<'_>,
    bytes: &Bytes,
    field: &'static str,
) -> Result<Option<StrBytes>, MalformedFrame> {
    let Some(size) = walk.length(field, false)? else {
        return Ok(None);
    };
    match StrBytes::from_utf8(bytes.slice_ref(walk.take(field, size)?)) {
        Ok(text) => Ok(Some(text)),
        Err(error) => walk.fail(field, Fault::Undecodable(error.to_string())),
    }
}
