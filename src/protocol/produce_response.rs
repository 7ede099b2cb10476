//! Writes the results of a Produce request directly into the response frame.

use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::messages::produce_response::{NodeEndpoint, PartitionProduceResponse};
use kafka_protocol::protocol::Encodable;

use super::api::Api;
use super::codec::{EncodeError, put_response_header};
use super::frame::RequestHeader;
use super::gather::{Gather, varint};
use super::produce_body::{ProduceBody, ProduceTopic};
use crate::types::{Offset, PartitionIndex, Timestamp};

/// The most bytes of a partition without an error, of a topic without its name and partitions, and
/// of a frame without its topics and endpoints.
const ELEMENT_SIZE_MAX: usize = 36;

/// The result for a partition without an error.
#[derive(Clone, Copy, Debug)]
pub struct AppendedPartition {
    pub index: PartitionIndex,
    pub base_offset: Offset,
    pub log_append_time: Timestamp,
    pub log_start_offset: Offset,
}

/// A Produce response that is being written.
pub struct ProduceResponseWriter {
    out: Gather,
    version: i16,
    /// Starts with an [`AppendedPartition`] in this version, with zeros for the numbers.
    template: [u8; ELEMENT_SIZE_MAX],
    template_size: usize,
    partition_count: usize,
}

impl ProduceResponseWriter {
    /// The first version that has current leaders and their endpoints (KIP-951).
    pub const CURRENT_LEADER_VERSION_MIN: i16 = 10;

    /// Writes the header and the topics. `put_partition` is called for each partition of the
    /// request in order, and must put one result (assertion).
    pub fn new(
        header: &RequestHeader,
        topics: &[ProduceTopic],
        mut put_partition: impl FnMut(&mut ProduceResponseWriter) -> Result<(), EncodeError>,
    ) -> Result<ProduceResponseWriter, EncodeError> {
        let fail = |reason: String| EncodeError::new(Api::Produce, header.api_version, reason);
        let mut writer = ProduceResponseWriter::with_header(header, topics);
        writer.out.put_length(Some(topics.len())).map_err(fail)?;
        for topic in topics {
            let out = &mut writer.out;
            if header.api_version >= ProduceBody::TOPIC_ID_VERSION_MIN {
                out.buffer().put_slice(&topic.topic_id.0);
            } else {
                out.put_string(Some(&topic.name)).map_err(fail)?;
            }
            out.put_length(Some(topic.partitions.len())).map_err(fail)?;
            for _ in topic.partitions.clone() {
                put_partition(&mut writer)?;
            }
            assert_eq!(writer.partition_count, topic.partitions.end);
            writer.out.put_no_tags();
        }
        Ok(writer)
    }

    fn with_header(header: &RequestHeader, topics: &[ProduceTopic]) -> ProduceResponseWriter {
        let version = header.api_version;
        let size = |it: &ProduceTopic| it.name.len() + ELEMENT_SIZE_MAX * (1 + it.partitions.len());
        let topics_size: usize = topics.iter().map(size).sum();
        let mut frame = BytesMut::with_capacity(ELEMENT_SIZE_MAX + topics_size);
        put_response_header(&mut frame, Api::Produce, version, header.correlation_id);
        // After the numbers come an empty `record_errors`, a null `error_message` and no tags.
        let (template_size, end) = match version {
            ..=4 => (22, [0; 6]),
            5..=7 => (30, [0; 6]),
            8 => (36, [0, 0, 0, 0, 0xff, 0xff]),
            9.. => (33, [1, 0, 0, 0, 0, 0]),
        };
        let mut template = [0; ELEMENT_SIZE_MAX];
        template[30..].copy_from_slice(&end);
        ProduceResponseWriter {
            out: Gather::new(frame, Api::Produce.row().is_flexible(version)),
            version,
            template,
            template_size,
            partition_count: 0,
        }
    }

    #[inline]
    pub fn put_appended(&mut self, partition: AppendedPartition) {
        let mut bytes = self.template;
        bytes[..4].copy_from_slice(&partition.index.to_be_bytes());
        bytes[6..14].copy_from_slice(&partition.base_offset.to_be_bytes());
        bytes[14..22].copy_from_slice(&partition.log_append_time.to_be_bytes());
        bytes[22..30].copy_from_slice(&partition.log_start_offset.to_be_bytes());
        self.out
            .buffer()
            .extend_from_slice(&bytes[..self.template_size]);
        self.partition_count += 1;
    }

    pub fn put_failed(&mut self, partition: &PartitionProduceResponse) -> Result<(), EncodeError> {
        self.partition_count += 1;
        encode(partition, self.out.buffer(), self.version)
    }

    /// Returns the frame with its size prefix. Versions without endpoints omit them.
    pub fn finish(
        self,
        throttle_time_ms: i32,
        endpoints: &[NodeEndpoint],
    ) -> Result<Bytes, EncodeError> {
        let (mut out, version) = (self.out, self.version);
        out.buffer().put_i32(throttle_time_ms);
        if endpoints.is_empty() || version < ProduceResponseWriter::CURRENT_LEADER_VERSION_MIN {
            out.put_no_tags();
        } else {
            let mut field = BytesMut::from(&varint(endpoints.len() as u32 + 1)[..]);
            for endpoint in endpoints {
                encode(endpoint, &mut field, version)?;
            }
            // One tagged field, with tag 0.
            out.buffer().put_slice(&[1, 0]);
            out.put_varint(field.len() as u32);
            out.buffer().put_slice(&field);
        }
        let frame = out.finish_contiguous();
        frame.map_err(|reason| EncodeError::new(Api::Produce, version, reason))
    }
}

fn encode(value: &impl Encodable, out: &mut BytesMut, version: i16) -> Result<(), EncodeError> {
    let encoded = value.encode(out, version);
    encoded.map_err(|error| EncodeError::new(Api::Produce, version, error))
}
