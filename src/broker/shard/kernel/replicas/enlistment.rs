//! Passes transactional writes through a partition's [`TransactionGate`], and asks their
//! coordinators. Produce and TxnOffsetCommit share this path.

use std::rc::Rc;

use futures_lite::future;
use ringlog_log_state::TransactionStatus;
use ringlog_protocol::StrBytes;
use ringlog_protocol::types::{KafkaErrorCode, PartitionIndex, ProducerEpoch, ProducerId};
use ringlog_state::partition::{Admission, TransactionGate, Verdict};

use super::replica::Replica;
use crate::shard::kernel::core::{Core, Shard};

pub(super) type Gate = TransactionGate<Box<dyn TransactionalWrite>>;

/// The transaction that a request writes to.
#[derive(Debug)]
pub(crate) struct Transaction {
    pub(crate) transactional_id: StrBytes,
    /// The client adds partitions itself, as it does before `transaction.version=2`.
    pub(crate) verify_only: bool,
}

/// A partition's question before it accepts the first batch of a transaction.
#[derive(Clone, Debug)]
pub(crate) struct Enlistment {
    pub(crate) transactional_id: StrBytes,
    pub(crate) producer_id: ProducerId,
    pub(crate) producer_epoch: ProducerEpoch,
    pub(crate) topic: StrBytes,
    pub(crate) partition: PartitionIndex,
    /// In the old protocol, the producer has added the partition itself.
    pub(crate) verify_only: bool,
}

/// A write that may open a transaction on a partition. It is either appended or rejected.
pub(in crate::shard) trait TransactionalWrite {
    fn transaction(&self) -> &Transaction;

    fn producer(&self) -> (ProducerId, ProducerEpoch);

    /// Returns the producer's status where this write would be appended.
    fn status(&self, core: &Core) -> Result<TransactionStatus, KafkaErrorCode>;

    fn append(self: Box<Self>, core: &Core);

    fn reject(self: Box<Self>, core: &Core, error: KafkaErrorCode);
}

impl Core {
    /// Appends a write, now or after its partition is enlisted, or rejects it.
    pub(in crate::shard) fn write_in_transaction(
        self: &Rc<Core>,
        replica: &Rc<Replica>,
        write: Box<dyn TransactionalWrite>,
    ) {
        submit(self, replica, write, None);
    }
}

fn submit(
    core: &Rc<Core>,
    replica: &Rc<Replica>,
    write: Box<dyn TransactionalWrite>,
    verdict: Option<Verdict>,
) {
    let (producer, gate) = (write.producer(), &replica.transaction_gate);
    let admission = match write.status(core) {
        Ok(status) => gate.borrow().admit(producer, status, verdict),
        Err(error) => Admission::Reject(error),
    };
    match admission {
        Admission::Append => write.append(core),
        Admission::Reject(error) => write.reject(core, error),
        Admission::Wait if verdict.is_none() && is_trusted(core, write.transaction()) => {
            submit(core, replica, write, Some(Ok(())));
        }
        Admission::Wait => {
            let (transaction, partition) = (write.transaction(), replica.log().partition());
            let enlistment = Enlistment {
                transactional_id: transaction.transactional_id.clone(),
                producer_id: producer.0,
                producer_epoch: producer.1,
                topic: StrBytes::from_string(partition.topic.to_string()),
                partition: partition.partition,
                verify_only: transaction.verify_only,
            };
            let leader_epoch = replica.leader().leader_epoch();
            if gate.borrow_mut().wait(producer, leader_epoch, write) {
                let task = enlist(Rc::clone(core), Rc::clone(replica), enlistment);
                core.reactor.spawn(task).detach();
            }
        }
    }
}

/// Returns whether the client's word is enough that it has added the partition.
fn is_trusted(core: &Rc<Core>, transaction: &Transaction) -> bool {
    let shard = Shard { core: core.clone() };
    transaction.verify_only && !shard.broker_settings().verifies_transaction_partitions()
}

async fn enlist(core: Rc<Core>, replica: Rc<Replica>, enlistment: Enlistment) {
    let (shard, producer_id) = (Shard { core }, enlistment.producer_id);
    // An isolated leader would only time out, and its clients would then try it again.
    let redirected = async {
        while replica.is_leader() && !shard.core.redirects_clients(&replica.partition()) {
            replica.changed.notified().await;
        }
        Err(KafkaErrorCode::NOT_LEADER_OR_FOLLOWER)
    };
    let response = future::or(redirected, (shard.core.seams.enlist)(&shard, enlistment)).await;
    let leader_epoch = replica.is_leader().then(|| replica.leader().leader_epoch());
    let gate = &replica.transaction_gate;
    let writes = gate
        .borrow_mut()
        .finish(producer_id, leader_epoch, response);
    for (write, verdict) in writes {
        submit(&shard.core, &replica, write, verdict);
    }
}
