//! One request for each case of the transaction APIs, with transactional ID `x`.

use kafka_protocol::messages::add_partitions_to_txn_request::{
    AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
use kafka_protocol::messages::write_txn_markers_request::{
    WritableTxnMarker, WritableTxnMarkerTopic,
};
use kafka_protocol::messages::*;

use super::probes;
use crate::topics::{Topic, create, text, topic_name};
use crate::transactor::{LONG_TIMEOUT_MS, Protocol, Transactor, describe};
use crate::wire::Wire;

/// Gives `x` an open transaction that has only the topic `open`.
pub(super) fn prepare(wire: &mut Wire) {
    let producer = Transactor::init(wire, "x", Protocol::New, LONG_TIMEOUT_MS);
    probes::delete_if_present(wire, "open");
    let topic = create(wire, "open", 1, &[]);
    assert_eq!(producer.add(wire, &topic, 0), 0);
}

/// What a denied request must not change.
pub(super) fn state(wire: &mut Wire) -> String {
    format!("{} {:?}", probes::state(wire), describe(wire, "x"))
}

fn producer(wire: &mut Wire) -> Transactor {
    let described = describe(wire, "x");
    Transactor {
        id: "x".to_owned(),
        protocol: Protocol::New,
        producer_id: described.producer_id.0,
        epoch: described.producer_epoch,
        sequences: [0; 2],
    }
}

pub(super) fn produce(wire: &mut Wire, topic: &Topic) -> i32 {
    producer(wire).produce(wire, (topic, 0), "x").into()
}

pub(super) fn add_partition(wire: &mut Wire, topic: &Topic) -> i32 {
    producer(wire).add(wire, topic, 0).into()
}

pub(super) fn add_as_broker(wire: &mut Wire, _: &Topic) -> i32 {
    let producer = producer(wire);
    let topic = AddPartitionsToTxnTopic::default().with_name(topic_name("t"));
    let transaction = AddPartitionsToTxnTransaction::default()
        .with_transactional_id(text("x").into())
        .with_producer_id(producer.producer_id.into())
        .with_producer_epoch(producer.epoch)
        .with_topics(vec![topic.with_partitions(vec![0])]);
    let request = AddPartitionsToTxnRequest::default().with_transactions(vec![transaction]);
    wire.call(5, &request).error_code.into()
}

pub(super) fn add_group(wire: &mut Wire, _: &Topic) -> i32 {
    producer(wire).add_group(wire).into()
}

pub(super) fn commit_offset(wire: &mut Wire, _: &Topic) -> i32 {
    producer(wire).commit_offset(wire, 2).into()
}

pub(super) fn end(wire: &mut Wire, _: &Topic) -> i32 {
    producer(wire).end(wire, true).into()
}

pub(super) fn write_marker(wire: &mut Wire, _: &Topic) -> i32 {
    let producer = producer(wire);
    let topic = WritableTxnMarkerTopic::default().with_name(topic_name("t"));
    let marker = WritableTxnMarker::default()
        .with_producer_id(producer.producer_id.into())
        .with_producer_epoch(producer.epoch)
        .with_topics(vec![topic.with_partition_indexes(vec![0])]);
    let response = wire.call(
        1,
        &WriteTxnMarkersRequest::default().with_markers(vec![marker]),
    );
    response.markers[0].topics[0].partitions[0]
        .error_code
        .into()
}

pub(super) fn describe_id(wire: &mut Wire, _: &Topic) -> i32 {
    let request = DescribeTransactionsRequest::default();
    let request = request.with_transactional_ids(vec![text("x").into()]);
    wire.call(0, &request).transaction_states[0]
        .error_code
        .into()
}

pub(super) fn described_topic_count(wire: &mut Wire, _: &Topic) -> i32 {
    describe(wire, "x").topics.len() as i32
}

pub(super) fn listed_id_count(wire: &mut Wire, _: &Topic) -> i32 {
    let response = wire.call(2, &ListTransactionsRequest::default());
    response.transaction_states.len() as i32
}
