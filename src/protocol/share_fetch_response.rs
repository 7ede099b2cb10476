//! Encodes ShareFetch responses with records by reference.

use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::protocol::Encodable;

use super::codec::{EncodeError, put_response_header};
use super::frame::RequestHeader;
use super::gather::{FrameChunk, Gather};
use super::messages::ShareFetchResponse;
use super::messages::share_fetch_response::PartitionData;

/// Bytes of a response with one partition, without its records.
const SIZE_HINT: usize = 128;

/// The record batches of one partition.
#[derive(Default)]
pub struct RecordChunks {
    pub chunks: Vec<Bytes>,
    /// Bytes of further batches, which the sender fills in.
    pub gap_size: usize,
}

/// Returns the frame of a response. `records` has an element for each partition, in order, which
/// replaces the partition's `records` field.
pub fn encode_share_fetch_response(
    header: &RequestHeader,
    response: &ShareFetchResponse,
    records: &[RecordChunks],
) -> Result<Vec<FrameChunk>, EncodeError> {
    let (key, version) = (header.api_key, header.api_version);
    let mut frame = BytesMut::with_capacity(SIZE_HINT * records.len().max(1));
    put_response_header(&mut frame, key, version, header.correlation_id);
    let mut out = Gather::new(frame, true);
    put_body(&mut out, version, response, records)
        .and_then(|()| out.finish())
        .map_err(|reason| EncodeError::new(key, version, reason))
}

fn put_body(
    out: &mut Gather,
    version: i16,
    response: &ShareFetchResponse,
    records: &[RecordChunks],
) -> Result<(), String> {
    out.buffer().put_i32(response.throttle_time_ms);
    out.buffer().put_i16(response.error_code);
    out.put_string(response.error_message.as_deref())?;
    out.buffer().put_i32(response.acquisition_lock_timeout_ms);
    out.put_length(Some(response.responses.len()))?;
    let mut records = records.iter();
    for topic in &response.responses {
        out.buffer().put_slice(topic.topic_id.as_bytes());
        out.put_length(Some(topic.partitions.len()))?;
        for partition in &topic.partitions {
            let records = records.next().expect("records for each partition");
            put_partition(out, version, partition, records)?;
        }
        out.put_no_tags();
    }
    put_structs(out, version, &response.node_endpoints)?;
    out.put_no_tags();
    Ok(())
}

fn put_partition(
    out: &mut Gather,
    version: i16,
    partition: &PartitionData,
    records: &RecordChunks,
) -> Result<(), String> {
    out.buffer().put_i32(partition.partition_index);
    out.buffer().put_i16(partition.error_code);
    out.put_string(partition.error_message.as_deref())?;
    out.buffer().put_i16(partition.acknowledge_error_code);
    out.put_string(partition.acknowledge_error_message.as_deref())?;
    put_struct(out, version, &partition.current_leader)?;
    out.put_records(&records.chunks, records.gap_size)?;
    put_structs(out, version, &partition.acquired_records)?;
    out.put_no_tags();
    Ok(())
}

fn put_structs(out: &mut Gather, version: i16, all: &[impl Encodable]) -> Result<(), String> {
    out.put_length(Some(all.len()))?;
    all.iter().try_for_each(|it| put_struct(out, version, it))
}

fn put_struct(out: &mut Gather, version: i16, value: &impl Encodable) -> Result<(), String> {
    let encoded = value.encode(out.buffer(), version);
    encoded.map_err(|error| error.to_string())
}
