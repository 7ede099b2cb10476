//! Passes transactional writes through a partition's [`TransactionGate`], and asks their
//! coordinators. Produce and TxnOffsetCommit share this path.

use kafka_protocol::ResponseError;

use crate::log_state::TransactionStatus;
use crate::partition::TransactionGate;
use crate::protocol::StrBytes;
use crate::shard::core::Core;
use crate::types::{ProducerEpoch, ProducerId};

pub(super) type Gate = TransactionGate<Box<dyn TransactionalWrite>>;

/// The transaction that a request writes to.
#[derive(Debug)]
pub(crate) struct Transaction {
    pub(crate) transactional_id: StrBytes,
    /// The client adds partitions itself, as it does before `transaction.version=2`.
    pub(crate) verify_only: bool,
}

/// A write that may open a transaction on a partition. It is either appended or rejected.
pub(in crate::shard) trait TransactionalWrite {
    fn transaction(&self) -> &Transaction;

    fn producer(&self) -> (ProducerId, ProducerEpoch);

    /// Returns the producer's status where this write would be appended.
    fn status(&self, core: &Core) -> Result<TransactionStatus, ResponseError>;

    fn append(self: Box<Self>, core: &Core);

    fn reject(self: Box<Self>, core: &Core, error: ResponseError);
}
