//! The broker's Produce parser and response writer against kafka-protocol, in all versions.

use std::collections::BTreeMap;

use bytes::Bytes;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::produce_response::{
    BatchIndexAndErrorMessage, NodeEndpoint, PartitionProduceResponse, TopicProduceResponse,
};
use kafka_protocol::messages::{ProduceRequest, ProduceResponse, TopicName, TransactionalId};
use proptest::collection::{btree_map, vec};
use proptest::option;
use proptest::prelude::*;
use proptest::sample::Index;

use super::encoded;
use super::gather::{name, topic_id};
use crate::{
    Api, AppendedPartition, CheckedBody, ProduceResponseWriter, ProduceTopic, RequestHeader,
    from_uuid, to_uuid,
};

fn versions() -> impl Iterator<Item = i16> {
    (0..100).filter(|it| Api::Produce.row().served.contains(*it))
}

fn filler() -> impl Strategy<Value = Bytes> {
    (any::<u8>(), 0..150usize).prop_map(|(byte, size)| Bytes::from(vec![byte; size]))
}

fn tags() -> impl Strategy<Value = BTreeMap<i32, Bytes>> {
    btree_map(0..200i32, filler(), 0..2)
}

fn request() -> impl Strategy<Value = ProduceRequest> {
    let partition = (any::<i32>(), option::of(filler()), tags()).prop_map(|it| {
        PartitionProduceData::default()
            .with_index(it.0)
            .with_records(it.1)
            .with_unknown_tagged_fields(it.2)
    });
    let topic = (name(), topic_id(), vec(partition, 0..4), tags()).prop_map(|it| {
        TopicProduceData::default()
            .with_name(TopicName(it.0))
            .with_topic_id(to_uuid(it.1))
            .with_partition_data(it.2)
            .with_unknown_tagged_fields(it.3)
    });
    (
        option::of(name()),
        any::<i16>(),
        any::<i32>(),
        vec(topic, 0..4),
    )
        .prop_map(|it| {
            ProduceRequest::default()
                .with_transactional_id(it.0.map(TransactionalId))
                .with_acks(it.1)
                .with_timeout_ms(it.2)
                .with_topic_data(it.3)
        })
}

fn assert_parsed_as_decoded(body: CheckedBody) {
    let expected: ProduceRequest = body.clone().decode_request().unwrap();
    let parsed = body.parse_produce().unwrap();
    assert_eq!(
        parsed.transactional_id.map(TransactionalId),
        expected.transactional_id
    );
    assert_eq!(
        (parsed.acks, parsed.timeout_ms),
        (expected.acks, expected.timeout_ms)
    );
    assert_eq!(parsed.topics.len(), expected.topic_data.len());
    for (topic, expected) in parsed.topics.into_iter().zip(expected.topic_data) {
        assert_eq!(topic.name, expected.name.0);
        assert_eq!(to_uuid(topic.topic_id), expected.topic_id);
        let partitions = &parsed.partitions[topic.partitions];
        assert_eq!(partitions.len(), expected.partition_data.len());
        for (partition, expected) in partitions.iter().zip(expected.partition_data) {
            assert_eq!(partition.index, expected.index);
            let records = parsed.bytes.slice(partition.records.clone());
            assert_eq!(records, expected.records.unwrap_or_default());
        }
    }
}

fn partition_response() -> impl Strategy<Value = PartitionProduceResponse> {
    let error = option::of((1..100i16, option::of(name()), 0..3usize, -1..2i32));
    (any::<(i32, i64, i64, i64)>(), error).prop_map(|(numbers, error)| {
        let mut partition = PartitionProduceResponse::default()
            .with_index(numbers.0)
            .with_base_offset(numbers.1)
            .with_log_append_time_ms(numbers.2)
            .with_log_start_offset(numbers.3)
            .with_error_message(None);
        if let Some((code, message, record_count, leader)) = error {
            partition.error_code = code;
            partition.error_message = message;
            partition.record_errors = vec![BatchIndexAndErrorMessage::default(); record_count];
            partition.current_leader.leader_id = leader.into();
        }
        partition
    })
}

fn response() -> impl Strategy<Value = ProduceResponse> {
    // More than 126 partitions need a second byte for their count.
    let many = partition_response().prop_map(|it| vec![it; 127]);
    let partitions = prop_oneof![20 => vec(partition_response(), 0..5), 1 => many];
    let topic = (name(), topic_id(), partitions).prop_map(|it| {
        TopicProduceResponse::default()
            .with_name(TopicName(it.0))
            .with_topic_id(to_uuid(it.1))
            .with_partition_responses(it.2)
    });
    let endpoint = (name(), option::of(name()))
        .prop_map(|(host, rack)| NodeEndpoint::default().with_host(host).with_rack(rack));
    (vec(topic, 0..4), any::<i32>(), vec(endpoint, 0..3)).prop_map(|it| {
        ProduceResponse::default()
            .with_responses(it.0)
            .with_throttle_time_ms(it.1)
            .with_node_endpoints(it.2)
    })
}

fn written(header: &RequestHeader, response: &ProduceResponse) -> Bytes {
    let (mut topics, mut results) = (Vec::new(), Vec::<&PartitionProduceResponse>::new());
    for topic in &response.responses {
        let start = results.len();
        results.extend(&topic.partition_responses);
        topics.push(ProduceTopic {
            name: topic.name.0.clone(),
            topic_id: from_uuid(topic.topic_id),
            partitions: start..results.len(),
        });
    }
    let mut results = results.into_iter();
    let writer = ProduceResponseWriter::new(header, &topics, |writer| {
        let result = results.next().unwrap();
        if result.error_code != 0 {
            return writer.put_failed(result);
        }
        writer.put_appended(AppendedPartition {
            index: result.index,
            base_offset: result.base_offset,
            log_append_time: result.log_append_time_ms,
            log_start_offset: result.log_start_offset,
        });
        Ok(())
    });
    writer
        .unwrap()
        .finish(response.throttle_time_ms, &response.node_endpoints)
        .unwrap()
}

proptest! {
    /// The changed byte also produces invalid UTF-8, other lengths and trailing bytes.
    #[test]
    fn parser_agrees_with_the_decoder(request in request(), change in any::<(Index, u8)>()) {
        for version in versions() {
            let body = encoded(&request, version);
            let mut changed = body.to_vec();
            changed[change.0.index(body.len())] = change.1;
            assert_parsed_as_decoded(Api::Produce.check_request(version, body).unwrap());
            if let Ok(body) = Api::Produce.check_request(version, changed.into()) {
                assert_parsed_as_decoded(body);
            }
        }
    }

    #[test]
    fn writer_agrees_with_the_encoder(response in response(), correlation_id in any::<i32>()) {
        for api_version in versions() {
            let api_key = Api::Produce;
            let header = RequestHeader { api_key, api_version, correlation_id, client_id: None };
            let expected = header.encode_response(&response).unwrap();
            prop_assert_eq!(written(&header, &response), expected, "version {}", api_version);
        }
    }
}
