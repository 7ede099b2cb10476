//! A transactional batch of a Produce request, on the shard that owns its partition.

use std::rc::Rc;
use std::sync::Arc;

use super::append::{Append, Origin};
use super::enlistment::{Transaction, TransactionalWrite};
use super::produce::{OWN_DISK_TIME_MIN, ProduceCall};
use super::replica::{ProduceResult, Replica};
use crate::log_state::TransactionStatus;
use crate::shard::kernel::core::Core;
use crate::types::{KafkaErrorCode, ProducerEpoch, ProducerId};

pub(super) struct TransactionalBatch {
    pub(super) transaction: Arc<Transaction>,
    pub(super) replica: Rc<Replica>,
    pub(super) call: Rc<ProduceCall>,
    pub(super) append: Append,
}

impl TransactionalBatch {
    /// With `transaction.version=2`, every transaction starts at sequence 0, so that a lost first
    /// batch is detected even if the partition does not know the producer.
    fn skips_first_batch(&self) -> bool {
        let (header, state) = (self.append.batch.header(), self.replica.log().state());
        !self.transaction.verify_only
            && header.base_sequence != 0
            && state.producers.get(header.producer_id).is_none()
    }
}

impl TransactionalWrite for TransactionalBatch {
    fn transaction(&self) -> &Transaction {
        &self.transaction
    }

    fn producer(&self) -> (ProducerId, ProducerEpoch) {
        let header = self.append.batch.header();
        (header.producer_id, header.producer_epoch)
    }

    fn status(&self, _core: &Core) -> Result<TransactionStatus, KafkaErrorCode> {
        self.replica.transaction_status(self.producer().0)
    }

    fn append(mut self: Box<Self>, core: &Core) {
        if self.skips_first_batch() {
            let message = "The first batch of a transaction must have sequence number 0.".into();
            let outcome = ProduceResult {
                log_start_offset: self.replica.readable_start().unwrap_or(-1),
                ..ProduceResult::failed(KafkaErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER, Some(message))
            };
            let completion = &self.append.completion;
            return completion.complete(core, self.append.slot, outcome);
        }
        // The enlistment may have used up the request's timeout.
        if let Origin::Client { deadline, .. } = &mut self.append.origin {
            *deadline = (*deadline).max(core.reactor.now() + OWN_DISK_TIME_MIN);
        }
        self.call.append(core, &self.replica, self.append);
    }

    fn reject(self: Box<Self>, core: &Core, error: KafkaErrorCode) {
        let (replica, producer) = (&self.replica, self.append.batch.producer());
        // Remembers the batch, so that its successors cannot be appended before it.
        replica
            .state
            .refused_producers
            .has_gap(producer, &replica.log().state().producers, true);
        self.call.reject(core, self.append.slot, error);
    }
}
