//! Allocates IDs for new idempotent producers. Each shard gets a block of them from the controller.
//!
//! # Non-obvious
//! - A response future is not polled while its client leaves earlier responses unread. A separate
//!   task therefore fetches each block, and a waiting request holds nothing that others need.

use std::cell::RefCell;
use std::ops::Range;

use ringlog_controller::{ControllerRequest, ControllerResponse};
use ringlog_io::{OneshotSender, oneshot};
use ringlog_protocol::types::{KafkaErrorCode, ProducerId};

use crate::shard::kernel::core::Shard;

/// A shard's remaining IDs, and the requests that wait for more.
///
/// **Invariant:** while a request waits, no IDs are left and exactly one task is fetching a block.
#[derive(Default)]
pub(in crate::shard) struct ProducerIds {
    left: RefCell<Range<ProducerId>>,
    /// Bounded by the requests that were admitted.
    waiting: RefCell<Vec<OneshotSender<Result<ProducerId, KafkaErrorCode>>>>,
}

impl Shard {
    /// Returns an ID that no producer has had.
    pub(crate) async fn allocate_producer_id(&self) -> Result<ProducerId, KafkaErrorCode> {
        let ids = &self.core.metadata.producer_ids;
        if let Some(id) = ids.left.borrow_mut().next() {
            return Ok(id);
        }
        let (waiter, given) = oneshot();
        ids.waiting.borrow_mut().push(waiter);
        if ids.waiting.borrow().len() == 1 {
            let fetching = self.clone().fetch_producer_ids();
            self.core.reactor.spawn(fetching).detach();
        }
        given
            .await
            .unwrap_or(Err(KafkaErrorCode::KAFKA_STORAGE_ERROR))
    }

    /// Fetches blocks until no request waits. Each block costs a flush, so requests that arrive
    /// meanwhile share the block or its error.
    async fn fetch_producer_ids(self) {
        let ids = &self.core.metadata.producer_ids;
        while !ids.waiting.borrow().is_empty() {
            let fetched = self.producer_id_block().await;
            let waiting = ids.waiting.take();
            match fetched {
                Ok(block) => *ids.left.borrow_mut() = block,
                Err(error) => {
                    waiting.into_iter().for_each(|one| one.send(Err(error)));
                    return;
                }
            }
            for waiter in waiting {
                let id = ids.left.borrow_mut().next();
                match id {
                    Some(id) => waiter.send(Ok(id)),
                    None => ids.waiting.borrow_mut().push(waiter),
                }
            }
        }
    }

    async fn producer_id_block(&self) -> Result<Range<ProducerId>, KafkaErrorCode> {
        let now = self.core.reactor.wall_clock();
        let request = ControllerRequest::AllocateProducerIds(now);
        let reply = self.control(request).await;
        // With COORDINATOR_NOT_AVAILABLE, Kafka's producer would look for a transaction coordinator
        // although it has no transactional ID.
        match reply.ok_or(KafkaErrorCode::KAFKA_STORAGE_ERROR)?? {
            ControllerResponse::AllocateProducerIds(block) => {
                block.map(|block| block.first..block.first + block.count)
            }
            other => panic!("AllocateProducerIds was answered with {other:?}"),
        }
    }
}
