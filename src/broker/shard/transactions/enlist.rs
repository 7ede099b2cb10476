//! Adds partitions to a transaction, or verifies that they are in it, at its coordinator.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::Future;
use std::time::Duration;

use ringlog_io::{OneshotSender, oneshot};
use ringlog_protocol::StrBytes;
use ringlog_protocol::messages::add_partitions_to_txn_request::{
    AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
use ringlog_protocol::messages::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnTopicResult,
};
use ringlog_protocol::messages::{AddPartitionsToTxnRequest, AddPartitionsToTxnResponse};
use ringlog_protocol::types::{KafkaErrorCode, PartitionIndex};
use ringlog_state::coordinator::transactions::{
    Partitions, Producer, TransactionCall, TransactionResponse,
};
use ringlog_state::metadata::TRANSACTION_STATE_TOPIC;

use super::coordinators::Transactions;
use crate::shard::kernel::core::Shard;
use crate::shard::kernel::features::Feature;
use crate::shard::kernel::links::PeerCall;
use crate::shard::kernel::replicas::enlistment::Enlistment;

/// How long a partition waits for the coordinator.
const ENLIST_TIMEOUT: Duration = Duration::from_secs(10);

/// The transactional ID, the producer and `verify_only`.
type Key = (StrBytes, Producer, bool);

type Waiters = BTreeMap<StrBytes, Vec<(PartitionIndex, OneshotSender<Option<KafkaErrorCode>>)>>;

/// The enlistments of this iteration of the shard. Those of one transaction share a call, because
/// each call makes the coordinator write all of the transaction's partitions.
#[derive(Default)]
pub(super) struct PendingEnlistments(RefCell<BTreeMap<Key, Waiters>>);

type Results = Vec<AddPartitionsToTxnTopicResult>;

impl PeerCall for AddPartitionsToTxnTransaction {
    type Request = AddPartitionsToTxnRequest;
    type Outcome = Results;
    const VERSION: i16 = 5;
    const TIMEOUT: Duration = ENLIST_TIMEOUT;

    fn request(calls: Vec<Self>) -> AddPartitionsToTxnRequest {
        AddPartitionsToTxnRequest::default().with_transactions(calls)
    }

    fn outcomes(response: AddPartitionsToTxnResponse) -> Vec<Results> {
        let results = response.results_by_transaction.into_iter();
        results.map(|result| result.topic_results).collect()
    }
}

impl Shard {
    /// Asks a transaction's coordinator, on whichever node it is, to add or verify a partition.
    pub(crate) fn enlist(
        &self,
        enlistment: Enlistment,
    ) -> impl Future<Output = Result<(), KafkaErrorCode>> + use<> {
        let shard = self.clone();
        async move {
            let (sender, outcome) = oneshot();
            shard.queue_enlistment(enlistment, sender);
            let outcome = shard.core.reactor().timeout(ENLIST_TIMEOUT, outcome).await;
            match outcome.flatten().ok_or(KafkaErrorCode::NETWORK_EXCEPTION)? {
                None => Ok(()),
                Some(KafkaErrorCode::PRODUCER_FENCED) => {
                    Err(KafkaErrorCode::INVALID_PRODUCER_EPOCH)
                }
                // The coordinator's metadata lags behind this node's.
                Some(
                    KafkaErrorCode::UNKNOWN_TOPIC_OR_PARTITION
                    | KafkaErrorCode::OPERATION_NOT_ATTEMPTED,
                ) => Err(KafkaErrorCode::COORDINATOR_NOT_AVAILABLE),
                Some(error) => Err(error),
            }
        }
    }

    fn queue_enlistment(&self, it: Enlistment, sender: OneshotSender<Option<KafkaErrorCode>>) {
        let producer = Producer {
            id: it.producer_id,
            epoch: it.producer_epoch,
        };
        let key = (it.transactional_id, producer, it.verify_only);
        let mut pending = Transactions::of(&self.core).pending.0.borrow_mut();
        let waiters = pending.entry(key.clone()).or_default();
        let is_first = waiters.is_empty();
        let of_topic = waiters.entry(it.topic).or_default();
        of_topic.push((it.partition, sender));
        drop(pending);
        if is_first {
            let sending = self.clone().send_enlistments(key);
            self.core.reactor().spawn(sending).detach();
        }
    }

    async fn send_enlistments(self, key: Key) {
        let state = Transactions::of(&self.core);
        let waiters = state.pending.0.borrow_mut().remove(&key);
        let (waiters, (id, producer, verify_only)) = (waiters.unwrap_or_default(), key);
        let topics = waiters.iter().map(|(name, waiters)| {
            AddPartitionsToTxnTopic::default()
                .with_name(name.clone().into())
                .with_partitions(waiters.iter().map(|(index, _)| *index).collect())
        });
        let partition = self.partition_of_key(TRANSACTION_STATE_TOPIC, &id);
        let call = AddPartitionsToTxnTransaction::default()
            .with_transactional_id(id.into())
            .with_producer_id(producer.id.into())
            .with_producer_epoch(producer.epoch)
            .with_verify_only(verify_only)
            .with_topics(topics.collect());
        let results = match partition.and_then(|it| self.leader_of(it)) {
            Some((node, _)) if node == self.core.config().node_id => {
                self.add_partitions(call, true, &|_| None).await
            }
            Some((node @ 0.., _)) if self.is_cluster() => {
                let called = state.to_coordinators.call(&self.core, node, call);
                called.await.unwrap_or_default()
            }
            _ => results(&call.topics, |_, _| {
                Some(KafkaErrorCode::COORDINATOR_NOT_AVAILABLE)
            }),
        };
        let results = results.into_iter().flat_map(|it| it.results_by_partition);
        for ((_, waiter), result) in waiters.into_values().flatten().zip(results) {
            waiter.send(KafkaErrorCode::error_of(result.partition_error_code));
        }
    }

    /// Carries out one transaction of an AddPartitionsToTxn request on this node, and returns a
    /// result for each of its partitions, in order. If `denial` rejects a topic or a partition is
    /// unknown, none is added.
    pub(crate) fn add_partitions(
        &self,
        call: AddPartitionsToTxnTransaction,
        is_from_broker: bool,
        denial: &dyn Fn(&str) -> Option<KafkaErrorCode>,
    ) -> impl Future<Output = Results> + use<> {
        // Every shard has applied this image. So if the coordinator's own image lacks one of these
        // topics when it writes markers, the topic has been deleted.
        let image = self.image();
        let fault = |name: &StrBytes, index: i32| {
            let topic = image.topic_by_name(name);
            let exists = topic.is_some_and(|it| it.partitions.get(index as usize).is_some());
            denial(name).or((!exists).then_some(KafkaErrorCode::UNKNOWN_TOPIC_OR_PARTITION))
        };
        let (mut partitions, mut is_valid) = (Partitions::new(), true);
        for AddPartitionsToTxnTopic {
            name,
            partitions: indexes,
            ..
        } in &call.topics
        {
            for &index in indexes {
                is_valid &= fault(name, index).is_none();
                partitions.entry(name.0.clone()).or_default().insert(index);
            }
        }
        let producer = Producer {
            id: call.producer_id.0,
            epoch: call.producer_epoch,
        };
        let question = if call.verify_only {
            TransactionCall::Verify {
                producer,
                partitions,
            }
        } else {
            TransactionCall::Add {
                producer,
                partitions,
                is_implicit: is_from_broker,
            }
        };
        let asked = if is_valid {
            Ok(self.ask_transaction_coordinator(call.transactional_id.0, question))
        } else {
            Err(results(&call.topics, |name, index| {
                fault(name, index).or(Some(KafkaErrorCode::OPERATION_NOT_ATTEMPTED))
            }))
        };
        let topics = call.topics;
        async move {
            match asked {
                Ok(asked) => results_of(&topics, asked.await),
                Err(rejected) => rejected,
            }
        }
    }
}

fn results_of(
    topics: &[AddPartitionsToTxnTopic],
    outcome: Result<TransactionResponse, KafkaErrorCode>,
) -> Results {
    results(topics, |name, index| match &outcome {
        Ok(TransactionResponse::Missing(missing)) => {
            let is_missing = missing.get(name).is_some_and(|it| it.contains(&index));
            is_missing.then_some(KafkaErrorCode::TRANSACTION_ABORTABLE)
        }
        Ok(_) => None,
        Err(error) => Some(*error),
    })
}

fn results(
    topics: &[AddPartitionsToTxnTopic],
    error: impl Fn(&StrBytes, PartitionIndex) -> Option<KafkaErrorCode>,
) -> Results {
    let of_topic = |topic: &AddPartitionsToTxnTopic| {
        let partitions = topic.partitions.iter().map(|&index| {
            AddPartitionsToTxnPartitionResult::default()
                .with_partition_index(index)
                .with_partition_error_code(error(&topic.name, index).map_or(0, |it| it.code()))
        });
        AddPartitionsToTxnTopicResult::default()
            .with_name(topic.name.clone())
            .with_results_by_partition(partitions.collect())
    };
    topics.iter().map(of_topic).collect()
}
