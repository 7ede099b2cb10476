//! The state of a transactional producer, shared by its handles and its sender.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

use ringlog_io::{Notify, Semaphore};
use ringlog_protocol::StrBytes;
use ringlog_protocol::types::{ProducerEpoch, ProducerId};

use super::accumulator::Partition;
use super::batch::Batch;
use super::transaction_error::{TransactionError, TransactionErrorKind};
use crate::coordinator::Coordinator;
use crate::error::ClientError;
use crate::routing::Client;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    Uninitialized,
    /// Between transactions.
    Ready,
    Open,
    /// A commit was requested, but EndTxn has not been sent or was rejected.
    Flushing,
    /// EndTxn may have reached the coordinator with a commit.
    Committing,
    Aborting,
}

pub(super) struct Transactions {
    pub(super) client: Client,
    /// `transactional.id`
    pub(super) id: StrBytes,
    /// `transaction.timeout.ms`
    pub(super) timeout: Duration,
    pub(super) coordinator: Coordinator,
    pub(super) group_coordinators: RefCell<BTreeMap<String, Coordinator>>,
    /// Whether brokers add partitions and bump the epoch themselves (KIP-890). Fixed by
    /// `init_transactions`; brokers select the protocol by each request's version.
    pub(super) is_v2: Cell<bool>,
    pub(super) producer: Cell<(ProducerId, ProducerEpoch)>,
    pub(super) phase: Cell<Phase>,
    /// Counts transactions from 1.
    pub(super) number: Cell<u64>,
    /// Whether a request was sent that may have started the transaction at the coordinator.
    pub(super) is_started: Cell<bool>,
    /// Protocol 1: whether the coordinator has confirmed the start.
    pub(super) is_confirmed: Cell<bool>,
    /// Protocol 1: whether a batch that has a sequence number failed under this epoch.
    pub(super) has_sequence_gap: Cell<bool>,
    /// Protocol 1: requests of this epoch without a response, which could still arrive late.
    pub(super) unresolved_count: Cell<u64>,
    /// Protocol 1: admits one AddPartitionsToTxn or AddOffsetsToTxn at a time.
    pub(super) registration: Semaphore,
    /// Protocol 1: whether the sender's AddPartitionsToTxn task is running.
    pub(super) is_adding: Cell<bool>,
    /// Calls of `send` that have not returned. Their records belong to the open transaction.
    pub(super) sending_count: Cell<usize>,
    /// Whether a transaction method is running.
    pub(super) is_busy: Cell<bool>,
    /// An abortable error lasts until the abort, and a fatal one forever.
    failure: RefCell<Option<TransactionError>>,
    /// The producer's `idle` and `work`.
    waiters: [Notify; 2],
}

impl Transactions {
    pub(super) fn new(client: &Client, id: &str, timeout: Duration, waiters: [Notify; 2]) -> Self {
        Transactions {
            client: client.clone(),
            id: StrBytes::from_string(id.to_owned()),
            timeout,
            coordinator: Coordinator::of_transaction(client, id),
            group_coordinators: RefCell::default(),
            is_v2: Cell::new(false),
            producer: Cell::new((-1, -1)),
            phase: Cell::new(Phase::Uninitialized),
            number: Cell::new(0),
            is_started: Cell::new(false),
            is_confirmed: Cell::new(false),
            has_sequence_gap: Cell::new(false),
            unresolved_count: Cell::new(0),
            registration: Semaphore::new(1),
            is_adding: Cell::new(false),
            sending_count: Cell::new(0),
            is_busy: Cell::new(false),
            failure: RefCell::default(),
            waiters,
        }
    }

    /// Wakes the sender and a waiting commit or abort.
    pub(super) fn notify(&self) {
        self.waiters.iter().for_each(Notify::notify_all);
    }

    /// Returns the error that prevents a commit, if there is one.
    pub(super) fn check(&self) -> Result<(), TransactionError> {
        self.failure.borrow().clone().map_or(Ok(()), Err)
    }

    pub(super) fn check_fatal(&self) -> Result<(), TransactionError> {
        match self.check() {
            Err(error) if error.is_fatal() => Err(error),
            _ => Ok(()),
        }
    }

    /// Prevents the transaction from committing. Keeps and returns the first error, or the first
    /// fatal one.
    pub(super) fn fail(&self, error: TransactionError) -> TransactionError {
        let kept = match self.failure.take() {
            Some(first) if first.is_fatal() || !error.is_fatal() => first,
            _ => error.or_kind(TransactionErrorKind::Abortable),
        };
        self.failure.replace(Some(kept.clone()));
        self.notify();
        kept
    }

    /// Makes the producer ready for the next transaction.
    pub(super) fn finish(&self) {
        self.failure.borrow_mut().take_if(|error| !error.is_fatal());
        self.is_started.set(false);
        self.is_confirmed.set(false);
        self.phase.set(Phase::Ready);
    }

    /// Returns the error for the batches that wait, if the transaction can no longer commit.
    pub(super) fn cancellation(&self) -> Option<ClientError> {
        let reason = match &*self.failure.borrow() {
            Some(error) => format!("the transaction has failed: {error}"),
            None if self.phase.get() == Phase::Aborting => "the transaction was aborted".to_owned(),
            None => return None,
        };
        Some(ClientError::Invalid(reason.into()))
    }

    /// Admits a record to the open transaction, which cannot end until the guard is dropped.
    pub(super) fn start_send(&self) -> Result<Sending<'_>, ClientError> {
        if let Some(error) = self.cancellation() {
            return Err(error);
        }
        if self.phase.get() != Phase::Open {
            let reason = "a producer with a transactional.id can send only in an open transaction";
            return Err(ClientError::Invalid(reason.into()));
        }
        self.sending_count.update(|count| count + 1);
        Ok(Sending(self))
    }

    pub(super) fn batch_failed(&self, batch: &Batch, error: &ClientError) {
        if batch.producer.is_some() {
            self.has_sequence_gap.set(true);
        }
        self.fail(TransactionError::from_client(error));
    }

    /// Returns whether a partition's batches may be sent without an AddPartitionsToTxn request.
    pub(super) fn includes(&self, partition: &Partition) -> bool {
        self.is_v2.get() || partition.transaction_number.get() == self.number.get()
    }
}

/// A call of `send` in progress.
pub(super) struct Sending<'a>(&'a Transactions);

impl Drop for Sending<'_> {
    fn drop(&mut self) {
        self.0.sending_count.update(|count| count - 1);
        if self.0.phase.get() != Phase::Open {
            self.0.notify();
        }
    }
}
