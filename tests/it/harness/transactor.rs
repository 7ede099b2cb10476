//! A transactional producer and a read_committed reader that use the wire protocol directly.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::describe_transactions_response::TransactionState;
use kafka_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use kafka_protocol::messages::*;
use ringlog_protocol::batch::{BatchIter, BatchOptions, CrcCheck, Producer};

use crate::cluster_harness::wait_for;
use crate::groups::coordinator::group;
use crate::records::{fetched, of_values};
use crate::topics::{
    ACKS_ALL, FETCH_VERSION, FetchOptions, Topic, fetch_request, init_producer_id, partitions_of,
    produce_request, text, topic_name,
};
use crate::wire::Wire;

/// Longer than any test.
pub(crate) const LONG_TIMEOUT_MS: i32 = 900_000;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Protocol {
    /// The client adds partitions, and the epoch lasts for many transactions.
    Old,
    /// `transaction.version=2`: leaders add partitions, and each transaction has its own epoch.
    New,
}

pub(crate) const PROTOCOLS: [Protocol; 2] = [Protocol::Old, Protocol::New];

/// Its methods return error codes. A clone keeps the identity that the producer had then.
#[derive(Clone, Debug)]
pub(crate) struct Transactor {
    pub(crate) id: String,
    pub(crate) protocol: Protocol,
    pub(crate) producer_id: i64,
    pub(crate) epoch: i16,
    /// The next sequence of partitions 0 and 1.
    pub(crate) sequences: [i32; 2],
}

/// Returns the coordinator of a transactional ID. The first call creates `__transaction_state`.
pub(crate) fn coordinator_of(wire: &mut Wire, id: &str) -> Option<i32> {
    let request = FindCoordinatorRequest::default().with_key_type(1);
    let found = wire.call(3, &request.with_key(text(id)));
    (found.error_code == 0).then_some(found.node_id.0)
}

/// Describes an ID after this broker has loaded it as its coordinator.
pub(crate) fn describe(wire: &mut Wire, id: &str) -> TransactionState {
    let request = DescribeTransactionsRequest::default();
    let request = request.with_transactional_ids(vec![text(id).into()]);
    wait_for("the coordinator", || {
        coordinator_of(wire, id)?;
        let state = wire.call(0, &request).transaction_states.remove(0);
        let is_pending = matches!(
            ResponseError::try_from_code(state.error_code),
            Some(ResponseError::NotCoordinator | ResponseError::CoordinatorLoadInProgress)
        );
        (!is_pending).then_some(state)
    })
}

pub(crate) fn wait_for_state(wire: &mut Wire, id: &str, state: &str) {
    wait_for(state, || {
        (*describe(wire, id).transaction_state == *state).then_some(())
    });
}

impl Transactor {
    /// Initializes a producer, after any transaction of its predecessor has been aborted.
    pub(crate) fn init(wire: &mut Wire, id: &str, protocol: Protocol, timeout_ms: i32) -> Self {
        describe(wire, id);
        let request = init_producer_id(timeout_ms).with_transactional_id(Some(text(id).into()));
        let response = wait_for("a producer ID", || {
            let response = wire.call(5, &request);
            let is_pending = matches!(
                ResponseError::try_from_code(response.error_code),
                Some(
                    ResponseError::ConcurrentTransactions
                        | ResponseError::CoordinatorLoadInProgress
                        | ResponseError::CoordinatorNotAvailable
                )
            );
            (!is_pending).then_some(response)
        });
        assert_eq!(response.error_code, 0);
        Transactor {
            id: id.to_owned(),
            protocol,
            producer_id: response.producer_id.0,
            epoch: response.producer_epoch,
            sequences: [0; 2],
        }
    }

    fn transactional_id(&self) -> TransactionalId {
        text(&self.id).into()
    }

    /// Returns the version that begins the new protocol, or the one before it.
    fn version(&self, first_new: i16) -> i16 {
        first_new - i16::from(self.protocol == Protocol::Old)
    }

    pub(crate) fn add(&self, wire: &mut Wire, topic: &Topic, partition: i32) -> i16 {
        let added = AddPartitionsToTxnTopic::default()
            .with_name(topic_name(&topic.name))
            .with_partitions(vec![partition]);
        let request = AddPartitionsToTxnRequest::default()
            .with_v3_and_below_transactional_id(self.transactional_id())
            .with_v3_and_below_producer_id(self.producer_id.into())
            .with_v3_and_below_producer_epoch(self.epoch)
            .with_v3_and_below_topics(vec![added]);
        let topics = wire.call(3, &request).results_by_topic_v3_and_below;
        topics[0].results_by_partition[0].partition_error_code
    }

    pub(crate) fn produce(
        &mut self,
        wire: &mut Wire,
        (topic, partition): (&Topic, i32),
        value: &str,
    ) -> i16 {
        let options = BatchOptions {
            producer: Some(Producer {
                id: self.producer_id,
                epoch: self.epoch,
                base_sequence: self.sequences[partition as usize],
            }),
            is_transactional: true,
            ..BatchOptions::default()
        };
        let (version, records) = (self.version(12), of_values(options, &[value]));
        let request = produce_request(version, ACKS_ALL, topic, partition, Some(records));
        let request = request.with_transactional_id(Some(self.transactional_id()));
        let code = wire.call(version, &request).responses[0].partition_responses[0].error_code;
        self.sequences[partition as usize] += i32::from(code == 0);
        code
    }

    /// Adds a record to the transaction on a single node, as a client does.
    pub(crate) fn write(
        &mut self,
        wire: &mut Wire,
        (topic, partition): (&Topic, i32),
        value: &str,
    ) {
        if self.protocol == Protocol::Old {
            assert_eq!(self.add(wire, topic, partition), 0);
        }
        assert_eq!(self.produce(wire, (topic, partition), value), 0);
    }

    /// Adds group `g` to the transaction.
    pub(crate) fn add_group(&self, wire: &mut Wire) -> i16 {
        let request = AddOffsetsToTxnRequest::default()
            .with_transactional_id(self.transactional_id())
            .with_producer_id(self.producer_id.into())
            .with_producer_epoch(self.epoch)
            .with_group_id(group("g"));
        wire.call(4, &request).error_code
    }

    /// Sends an offset of partition 0 of `t` for group `g`.
    pub(crate) fn commit_offset(&self, wire: &mut Wire, offset: i64) -> i16 {
        let partition = TxnOffsetCommitRequestPartition::default().with_committed_offset(offset);
        let topic = TxnOffsetCommitRequestTopic::default().with_name(topic_name("t"));
        let request = TxnOffsetCommitRequest::default()
            .with_transactional_id(self.transactional_id())
            .with_producer_id(self.producer_id.into())
            .with_producer_epoch(self.epoch)
            .with_group_id(group("g"))
            .with_topics(vec![topic.with_partitions(vec![partition])]);
        wire.call(self.version(5), &request).topics[0].partitions[0].error_code
    }

    /// Sends EndTxn. The markers may be written after this returns.
    pub(crate) fn end(&mut self, wire: &mut Wire, is_commit: bool) -> i16 {
        let request = EndTxnRequest::default()
            .with_transactional_id(self.transactional_id())
            .with_producer_id(self.producer_id.into())
            .with_producer_epoch(self.epoch)
            .with_committed(is_commit);
        let response = wire.call(self.version(5), &request);
        if response.error_code == 0 && self.protocol == Protocol::New {
            (self.producer_id, self.epoch) = (response.producer_id.0, response.producer_epoch);
            self.sequences = [0; 2];
        }
        response.error_code
    }

    /// Ends the transaction and waits for its markers.
    pub(crate) fn complete(&mut self, wire: &mut Wire, is_commit: bool) {
        assert_eq!(self.end(wire, is_commit), 0);
        let state = if is_commit {
            "CompleteCommit"
        } else {
            "CompleteAbort"
        };
        wait_for_state(wire, &self.id, state);
    }
}

/// Returns the values that a read_committed consumer gets from a partition.
pub(crate) fn committed_values(wire: &mut Wire, topic: &Topic, partition: i32) -> Vec<String> {
    let (mut values, mut offset) = (Vec::new(), 0);
    loop {
        let wanted = [(partition, offset)];
        let request = fetch_request(FETCH_VERSION, topic, &wanted, FetchOptions::default());
        let data =
            partitions_of(wire.call(FETCH_VERSION, &request.with_isolation_level(1))).remove(0);
        assert_eq!(data.error_code, 0);
        let records = data.records.unwrap_or_default();
        if records.is_empty() {
            return values;
        }
        let mut aborted = data.aborted_transactions.unwrap_or_default();
        for batch in BatchIter::new(&records, CrcCheck::Verify) {
            let header = batch.header();
            offset = header.next_offset();
            let is_aborted = |it: &fetch_response::AbortedTransaction| {
                it.producer_id.0 == header.producer_id && it.first_offset <= header.last_offset()
            };
            if header.is_control() {
                aborted.retain(|it| !is_aborted(it));
            } else if !aborted.iter().any(is_aborted) {
                let records = fetched(&records.slice_ref(batch.bytes()));
                values.extend(records.into_iter().map(|it| it.value));
            }
        }
    }
}
