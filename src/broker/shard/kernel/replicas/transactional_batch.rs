//! A transactional batch of a Produce request, on the shard that owns its partition.

use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use ringlog_log_state::TransactionStatus;
use ringlog_protocol::types::{KafkaErrorCode, ProducerEpoch, ProducerId};

use super::append::{Completion, Origin};
use super::enlistment::{Transaction, TransactionalWrite};
use super::produce::{OWN_DISK_TIME_MIN, ProduceCall};
use super::produce_entry::ProduceBatch;
use super::replica::{ProduceResult, Replica};
use crate::shard::kernel::core::Core;

pub(super) struct TransactionalBatch {
    pub(super) transaction: Arc<Transaction>,
    pub(super) replica: Rc<Replica>,
    pub(super) call: Rc<ProduceCall>,
    pub(super) slot: usize,
    pub(super) origin: Origin,
    pub(super) batch: ProduceBatch,
    pub(super) frame: Bytes,
}

impl TransactionalBatch {
    /// With `transaction.version=2`, every transaction starts at sequence 0, so that a lost first
    /// batch is detected even if the partition does not know the producer.
    fn skips_first_batch(&self) -> bool {
        let (header, state) = (&self.batch.header, self.replica.log().state());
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
        let header = &self.batch.header;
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
            return self.call.complete(core, self.slot, outcome);
        }
        // The enlistment may have used up the request's timeout.
        if let Origin::Client { deadline, .. } = &mut self.origin {
            *deadline = (*deadline).max(core.reactor.now() + OWN_DISK_TIME_MIN);
        }
        let batch = self.batch.within(&self.frame);
        self.call
            .append(core, &self.replica, batch, self.origin, self.slot);
    }

    fn reject(self: Box<Self>, core: &Core, error: KafkaErrorCode) {
        let (replica, producer) = (&self.replica, self.batch.header.producer());
        // Remembers the batch, so that its successors cannot be appended before it.
        replica
            .state
            .rejected_producers
            .has_gap(producer, &replica.log().state().producers, true);
        self.call.reject(core, self.slot, error);
    }
}
