//! The transaction methods of [`Producer`].

use ringlog_protocol::types::{KafkaErrorCode, Monotonic};

use super::producer_handle::{Flush, Producer};
use super::transaction_error::{TransactionError, TransactionErrorKind as Kind};
use super::transaction_state::{Phase, Transactions};
use crate::consumer::{GroupMetadata, Offsets};

/// Transactions require [`transactional_id`](super::ProducerBuilder::transactional_id). Only one of
/// these methods can run at a time, and each waits at most `max.block.ms`. Dropping a method's
/// future has the same effect as its timeout.
///
/// ```no_run
/// # use ringlog_client as ringlog;
/// use ringlog::client::{Client, Producer, ProducerOptions, ProducerRecord};
///
/// async fn transfer(client: &Client) -> anyhow::Result<()> {
///     let builder = Producer::builder(ProducerOptions::default());
///     let producer = builder.transactional_id("transfers-1").build(client)?;
///     producer.init_transactions().await?;
///     producer.begin_transaction()?;
///     for topic in ["debits", "credits"] {
///         let value = Some("100".as_bytes());
///         let record = ProducerRecord { value, ..ProducerRecord::default() };
///         producer.topic(topic).await?.send(&record).await?;
///     }
///     Ok(producer.commit_transaction().await?)
/// }
/// ```
impl Producer {
    /// Returns the `transactional.id`, if the producer has one.
    pub fn transactional_id(&self) -> Option<&str> {
        Some(self.shared().transactions.as_ref()?.id.as_str())
    }

    /// Returns the transaction protocol that [`Producer::init_transactions`] selected: 2 if the
    /// cluster has finalized `transaction.version=2` (KIP-890), otherwise 1.
    pub fn transaction_protocol(&self) -> Option<i16> {
        let state = self.shared().transactions.as_ref()?;
        let version = if state.is_v2.get() { 2 } else { 1 };
        (state.phase.get() != Phase::Uninitialized).then_some(version)
    }

    /// Fences all earlier producers with this `transactional.id`, and completes or aborts their
    /// last transaction. Call this once, before reading the offsets to resume from.
    pub async fn init_transactions(&self) -> Result<(), TransactionError> {
        let Call(state) = &self.enter(&[Phase::Uninitialized])?;
        let initialized = state.initialize(state.deadline()).await;
        initialized.map_err(|error| fatal_unless_retriable(state, error))?;
        state.finish();
        Ok(())
    }

    /// Begins a transaction. Sends no request.
    pub fn begin_transaction(&self) -> Result<(), TransactionError> {
        let Call(state) = &self.enter(&[Phase::Ready])?;
        state.number.update(|number| number + 1);
        state.phase.set(Phase::Open);
        Ok(())
    }

    /// Adds a consumer group's offsets to the transaction. Pass the consumer's
    /// [`positions`](crate::client::Consumer::positions) and its current
    /// [`group_metadata`](crate::client::Consumer::group_metadata), so that the group coordinator
    /// rejects the offsets if the consumer has lost its partitions.
    ///
    /// After any failure, including a timeout, the transaction cannot commit.
    pub async fn send_offsets_to_transaction(
        &self,
        offsets: &Offsets,
        group: &GroupMetadata,
    ) -> Result<(), TransactionError> {
        let Call(state) = &self.enter(&[Phase::Open])?;
        state.check()?;
        if let Some((partition, _)) = offsets.iter().find(|(_, it)| it.offset < 0) {
            let cause = format!("cannot commit a negative offset for {partition}");
            return Err(state.fail(TransactionError::new(Kind::Abortable, cause)));
        }
        if offsets.is_empty() {
            return Ok(());
        }
        let mut unfinished = UnfinishedOffsets(Some(state));
        let added = state.add_offsets(offsets, group).await;
        unfinished.0 = None;
        added.map_err(|error| state.fail(error))
    }

    /// Sends the transaction's remaining records without lingering, waits for their
    /// acknowledgements, and commits. Fails if any record or offset of the transaction has failed,
    /// so there is no need to wait for each [`Delivery`](super::Delivery).
    pub async fn commit_transaction(&self) -> Result<(), TransactionError> {
        let Call(state) = &self.enter(&[Phase::Open, Phase::Flushing, Phase::Committing])?;
        let deadline = state.deadline();
        if state.phase.get() != Phase::Committing {
            state.phase.set(Phase::Flushing);
            let _flush = Flush::start(self.shared());
            self.drain(state, deadline, Transactions::check).await?;
        }
        if state.is_started.get() {
            state.phase.set(Phase::Committing);
            let ended = state.end(true, deadline).await;
            ended.map_err(|error| commit_failure(state, error))?;
        }
        state.finish();
        Ok(())
    }

    /// Fails the records that have not been sent, waits for the requests in flight, and aborts the
    /// transaction. Consumers keep their positions, so seek them back to their committed offsets.
    pub async fn abort_transaction(&self) -> Result<(), TransactionError> {
        let Call(state) = &self.enter(&[Phase::Open, Phase::Flushing, Phase::Aborting])?;
        let deadline = state.deadline();
        state.phase.set(Phase::Aborting);
        state.notify();
        let check = Transactions::check_fatal;
        self.drain(state, deadline, check).await?;
        if state.is_started.get() {
            // Protocol 1 rejects an abort if the coordinator has not started the transaction.
            let may_be_unknown = !state.is_v2.get() && !state.is_confirmed.get();
            match state.end(false, deadline).await {
                Err(error)
                    if may_be_unknown && error.has_code(KafkaErrorCode::INVALID_TXN_STATE) => {}
                ended => ended.map_err(|error| fatal_unless_retriable(state, error))?,
            }
        }
        state.finish();
        Ok(())
    }

    /// Waits until no record of the transaction is outstanding, or until `check` fails.
    async fn drain(
        &self,
        state: &Transactions,
        deadline: Monotonic,
        check: fn(&Transactions) -> Result<(), TransactionError>,
    ) -> Result<(), TransactionError> {
        let shared = self.shared();
        loop {
            let changed = shared.idle.notified();
            check(state)?;
            let pending_count = shared.outstanding_count.get() + state.sending_count.get();
            if pending_count == 0 && !state.is_adding.get() {
                return Ok(());
            }
            let remaining = deadline.since(shared.reactor.now());
            if shared.reactor.timeout(remaining, changed).await.is_none() {
                let ms = shared.client.options().api_timeout.as_millis();
                let cause = format!(
                    "the transaction's records were not acknowledged within max.block.ms ({ms} ms)"
                );
                return Err(TransactionError::new(Kind::Retriable, cause));
            }
        }
    }

    /// Starts a method that is allowed in these phases.
    fn enter(&self, allowed: &[Phase]) -> Result<Call<'_>, TransactionError> {
        let Some(state) = &self.shared().transactions else {
            let cause = "transactions require a producer with a transactional.id";
            return Err(TransactionError::invalid_state(cause));
        };
        state.check_fatal()?;
        let cause = match state.phase.get() {
            _ if state.is_busy.get() => "another transaction method of this producer is running",
            phase if allowed.contains(&phase) => {
                state.is_busy.set(true);
                return Ok(Call(state));
            }
            Phase::Uninitialized => "call init_transactions first",
            Phase::Ready if allowed == [Phase::Uninitialized] => "the producer is initialized",
            Phase::Ready => "no transaction is open; call begin_transaction first",
            Phase::Open | Phase::Flushing => "a transaction is open; commit or abort it first",
            Phase::Committing => "the outcome of the last commit is unknown; commit again",
            Phase::Aborting => "the last abort has not completed; abort again",
        };
        Err(TransactionError::invalid_state(cause))
    }
}

fn fatal_unless_retriable(state: &Transactions, error: TransactionError) -> TransactionError {
    match error.kind() {
        Kind::Retriable => error,
        // Old request versions report fencing with this code.
        _ if error.has_code(KafkaErrorCode::INVALID_PRODUCER_EPOCH) => {
            state.fail(error.or_kind(Kind::Fenced))
        }
        _ => state.fail(error.or_kind(Kind::Fatal)),
    }
}

fn commit_failure(state: &Transactions, error: TransactionError) -> TransactionError {
    // After aborting on a timeout, Kafka 4.1 responds with INVALID_TXN_STATE, and Ringlog with
    // INVALID_PRODUCER_EPOCH (KAFKA-20785).
    let is_rejected = error.has_code(KafkaErrorCode::TRANSACTION_ABORTABLE)
        || error.has_code(KafkaErrorCode::INVALID_TXN_STATE)
        || (state.is_v2.get() && error.has_code(KafkaErrorCode::INVALID_PRODUCER_EPOCH));
    if is_rejected {
        state.phase.set(Phase::Flushing);
        return state.fail(error);
    }
    fatal_unless_retriable(state, error).or_kind(Kind::OutcomeUnknown)
}

/// A transaction method in progress.
struct Call<'a>(&'a Transactions);

impl Drop for Call<'_> {
    fn drop(&mut self) {
        self.0.is_busy.set(false);
    }
}

/// Fails the transaction if the future that sends its offsets is dropped.
struct UnfinishedOffsets<'a>(Option<&'a Transactions>);

impl Drop for UnfinishedOffsets<'_> {
    fn drop(&mut self) {
        if let Some(state) = self.0 {
            let cause = "send_offsets_to_transaction was cancelled";
            state.fail(TransactionError::new(Kind::Abortable, cause));
        }
    }
}
