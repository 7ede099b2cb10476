//! The gathering encoders against the crate's, over all versions and arbitrary contents.

use bytes::Bytes;
use kafka_protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult,
};
use kafka_protocol::messages::fetch_response::{
    AbortedTransaction, EpochEndOffset, FetchableTopicResponse, LeaderIdAndEpoch, NodeEndpoint,
    PartitionData, SnapshotId,
};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{DescribeConfigsResponse, FetchResponse, ProduceRequest};
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;

use crate::types::{KafkaErrorCode, TopicId};
use crate::{
    Api, FetchResponseBody, FrameChunk, PartitionTags, ProduceRequestParts, ProduceTopicParts,
    ProducedPartition, RequestHeader, ResponsePartition, ResponseTopic, StrBytes,
    encode_described_configs, encode_request, to_uuid,
};

pub(super) fn name() -> impl Strategy<Value = StrBytes> {
    prop_oneof!["[a-z.]{0,12}", "[a-z]{120,140}"].prop_map(StrBytes::from_string)
}

pub(super) fn topic_id() -> impl Strategy<Value = TopicId> {
    any::<[u8; 16]>().prop_map(TopicId)
}

fn chunks() -> impl Strategy<Value = Vec<Bytes>> {
    let chunk = prop_oneof![vec(any::<u8>(), 0..8), vec(any::<u8>(), 100..200)];
    vec(chunk.prop_map(Bytes::from), 0..4)
}

fn aborted() -> impl Strategy<Value = Option<Vec<AbortedTransaction>>> {
    let one = any::<(i64, i64)>().prop_map(|(producer_id, first_offset)| {
        AbortedTransaction::default()
            .with_producer_id(producer_id.into())
            .with_first_offset(first_offset)
    });
    option::of(vec(one, 0..3))
}

fn fetched_partition() -> impl Strategy<Value = ResponsePartition> {
    let numbers = any::<(i32, i16, i64, i64, i64, i32)>();
    let tags = any::<(Option<(i32, i64)>, Option<(i32, i32)>, Option<(i64, i32)>)>();
    (numbers, aborted(), tags, chunks()).prop_map(|(numbers, aborted, tags, records)| {
        let (index, error_code, high_watermark, stable, start, replica) = numbers;
        let mut all = PartitionTags::default();
        if let Some((epoch, end_offset)) = tags.0 {
            let diverging = EpochEndOffset::default().with_epoch(epoch);
            all.diverging_epoch = diverging.with_end_offset(end_offset);
        }
        if let Some((id, epoch)) = tags.1 {
            let leader = LeaderIdAndEpoch::default().with_leader_id(id.into());
            all.current_leader = leader.with_leader_epoch(epoch);
        }
        if let Some((end_offset, epoch)) = tags.2 {
            let snapshot = SnapshotId::default().with_end_offset(end_offset);
            all.snapshot_id = snapshot.with_epoch(epoch);
        }
        ResponsePartition {
            index,
            error_code,
            high_watermark,
            last_stable_offset: stable,
            log_start_offset: start,
            aborted,
            preferred_read_replica: replica,
            records,
            gap_size: 0,
            tags: (all != PartitionTags::default()).then(|| Box::new(all)),
        }
    })
}

fn node_endpoint() -> impl Strategy<Value = NodeEndpoint> {
    (any::<(i32, i32)>(), name(), option::of(name())).prop_map(|((id, port), host, rack)| {
        NodeEndpoint::default()
            .with_node_id(id.into())
            .with_host(host)
            .with_port(port)
            .with_rack(rack)
    })
}

fn fetch_response() -> impl Strategy<Value = FetchResponseBody> {
    let topic = (name(), topic_id(), vec(fetched_partition(), 0..4));
    let topic = topic.prop_map(|(topic, topic_id, partitions)| ResponseTopic {
        topic,
        topic_id,
        partitions,
    });
    (
        any::<(i32, i32)>(),
        vec(topic, 0..3),
        vec(node_endpoint(), 0..3),
    )
        .prop_map(|((throttle_time_ms, session_id), topics, node_endpoints)| {
            FetchResponseBody {
                throttle_time_ms,
                error: KafkaErrorCode::FETCH_SESSION_ID_NOT_FOUND,
                session_id,
                topics,
                node_endpoints,
            }
        })
}

/// Returns the equivalent input for the crate. Its encoder rejects fields that a version lacks,
/// while Ringlog's omits them, so they are omitted here.
fn crates_fetch_response(parts: &FetchResponseBody, version: i16) -> FetchResponse {
    let partition = |partition: &ResponsePartition| {
        let tags = partition.tags.clone().unwrap_or_default();
        let replica = match version {
            11.. => partition.preferred_read_replica,
            _ => -1,
        };
        PartitionData::default()
            .with_partition_index(partition.index)
            .with_error_code(partition.error_code)
            .with_high_watermark(partition.high_watermark)
            .with_last_stable_offset(partition.last_stable_offset)
            .with_log_start_offset(partition.log_start_offset)
            .with_aborted_transactions(partition.aborted.clone())
            .with_preferred_read_replica(replica.into())
            .with_records(Some(partition.records.concat().into()))
            .with_diverging_epoch(tags.diverging_epoch)
            .with_current_leader(tags.current_leader)
            .with_snapshot_id(tags.snapshot_id)
    };
    let topics = parts.topics.iter().map(|topic| {
        FetchableTopicResponse::default()
            .with_topic(topic.topic.clone().into())
            .with_topic_id(to_uuid(topic.topic_id))
            .with_partitions(topic.partitions.iter().map(partition).collect())
    });
    FetchResponse::default()
        .with_throttle_time_ms(parts.throttle_time_ms)
        .with_error_code(parts.error.code())
        .with_session_id(if version >= 7 { parts.session_id } else { 0 })
        .with_responses(topics.collect())
        .with_node_endpoints(parts.node_endpoints.clone())
}

fn produce_request() -> impl Strategy<Value = ProduceRequestParts> {
    let partition = (any::<i32>(), chunks());
    let partition =
        partition.prop_map(|(partition, records)| ProducedPartition { partition, records });
    let topic = (name(), topic_id(), vec(partition, 0..4));
    let topic = topic.prop_map(|(topic, topic_id, partitions)| ProduceTopicParts {
        topic,
        topic_id,
        partitions,
    });
    (any::<(i16, i32)>(), option::of(name()), vec(topic, 0..3)).prop_map(
        |((acks, timeout_ms), transactional_id, topics)| ProduceRequestParts {
            transactional_id,
            acks,
            timeout_ms,
            topics,
        },
    )
}

fn crates_produce_request(parts: &ProduceRequestParts) -> ProduceRequest {
    let partition = |partition: &ProducedPartition| {
        PartitionProduceData::default()
            .with_index(partition.partition)
            .with_records(Some(partition.records.concat().into()))
    };
    let topics = parts.topics.iter().map(|topic| {
        TopicProduceData::default()
            .with_name(topic.topic.clone().into())
            .with_topic_id(to_uuid(topic.topic_id))
            .with_partition_data(topic.partitions.iter().map(partition).collect())
    });
    ProduceRequest::default()
        .with_transactional_id(parts.transactional_id.clone().map(Into::into))
        .with_acks(parts.acks)
        .with_timeout_ms(parts.timeout_ms)
        .with_topic_data(topics.collect())
}

/// The non-empty buffers of records, by address: each must be in the frame as it was given.
fn addresses<'a>(chunks: impl Iterator<Item = &'a Bytes>) -> Vec<*const u8> {
    chunks
        .filter(|chunk| !chunk.is_empty())
        .map(|chunk| chunk.as_ptr())
        .collect()
}

fn holds_all(frame: &[Bytes], records: &[*const u8]) -> bool {
    let mut records = records.iter().peekable();
    for chunk in frame {
        records.next_if(|&&record| record == chunk.as_ptr());
    }
    records.peek().is_none() && frame.iter().all(|chunk| !chunk.is_empty())
}

/// The same response with a gap in place of all but the first `kept` buffers of each partition, and
/// the bytes for the gaps.
fn with_gaps(parts: &FetchResponseBody, kept: usize) -> (FetchResponseBody, Vec<Bytes>) {
    let mut parts = parts.clone();
    let mut left_out = Vec::new();
    for partition in parts.topics.iter_mut().flat_map(|t| &mut t.partitions) {
        let kept = kept.min(partition.records.len());
        let gap = partition.records.split_off(kept).concat();
        partition.gap_size = gap.len();
        if !gap.is_empty() {
            left_out.push(gap.into());
        }
    }
    (parts, left_out)
}

/// A frame with its gaps filled.
fn whole(frame: Vec<FrameChunk>, gaps: &mut dyn Iterator<Item = Bytes>) -> Vec<Bytes> {
    let filled = frame.into_iter().map(|chunk| match chunk {
        FrameChunk::Bytes(bytes) => bytes,
        FrameChunk::Gap { size } => {
            let gap = gaps.next().expect("something for each gap");
            assert_eq!(gap.len(), size);
            gap
        }
    });
    filled.collect()
}

proptest! {
    #[test]
    fn fetch_responses_are_the_crates_bytes(
        parts in fetch_response(),
        id in any::<i32>(),
        kept in 0..3usize,
    ) {
        for version in Api::Fetch.row().served.iter() {
            let header = RequestHeader {
                api_key: Api::Fetch,
                api_version: version,
                correlation_id: id,
                client_id: None,
            };
            let frame = whole(parts.encode(&header).expect("encodes"), &mut std::iter::empty());
            let oracle = header.encode_response(&crates_fetch_response(&parts, version));
            let oracle = oracle.expect("encodes");
            prop_assert_eq!(frame.concat(), oracle.clone(), "version {}", version);
            let (with_gaps, left_out) = with_gaps(&parts, kept);
            let gappy = with_gaps.encode(&header).expect("encodes");
            let filled = whole(gappy, &mut left_out.into_iter());
            prop_assert_eq!(filled.concat(), oracle, "version {} with gaps", version);
            let partitions = parts.topics.iter().flat_map(|topic| &topic.partitions);
            let records = addresses(partitions.flat_map(|partition| &partition.records));
            prop_assert!(holds_all(&frame, &records), "version {} copied records", version);
        }
    }

    #[test]
    fn produce_requests_are_the_crates_bytes(
        parts in produce_request(),
        id in any::<i32>(),
        client_id in option::of("[a-z]{0,9}"),
    ) {
        for version in Api::Produce.row().served.iter() {
            let client_id = client_id.as_deref();
            let frame = parts.encode(version, id, client_id).expect("encodes");
            let oracle = encode_request(version, id, client_id, &crates_produce_request(&parts));
            prop_assert_eq!(frame.concat(), oracle.expect("encodes"), "version {}", version);
            let partitions = parts.topics.iter().flat_map(|topic| &topic.partitions);
            let records = addresses(partitions.flat_map(|partition| &partition.records));
            prop_assert!(holds_all(&frame, &records), "version {} copied records", version);
        }
    }
}

#[test]
fn described_configs_are_the_crates_bytes_and_shared() {
    let configs = (0..200).map(|index| {
        DescribeConfigsResourceResult::default().with_name(StrBytes::from_string(index.to_string()))
    });
    let large = DescribeConfigsResult::default().with_configs(configs.collect());
    let failed = DescribeConfigsResult::default()
        .with_error_code(3)
        .with_error_message(Some(StrBytes::from_static_str("there is none")));
    for version in Api::DescribeConfigs.row().served.iter() {
        let header = RequestHeader {
            api_key: Api::DescribeConfigs,
            api_version: version,
            correlation_id: 7,
            client_id: None,
        };
        let [large_bytes, failed_bytes] =
            [&large, &failed].map(|result| encode_described_configs(version, result).unwrap());
        for count in [0, 1, 130] {
            let mut results = vec![large.clone(); count];
            let mut encoded = vec![large_bytes.clone(); count];
            results.push(failed.clone());
            encoded.push(failed_bytes.clone());
            let chunks = header.encode_describe_configs(&encoded).unwrap();
            let frame = whole(chunks, &mut std::iter::empty());
            let response = DescribeConfigsResponse::default().with_results(results);
            let oracle = header.encode_response(&response).unwrap();
            assert_eq!(frame.concat(), oracle, "version {version}, {count} times");
            let addresses = addresses(encoded.iter());
            assert!(holds_all(&frame, &addresses), "version {version} copied");
        }
    }
}
