//! Decides which transactional writes and markers a partition accepts (KIP-890).
//!
//! A batch may open a transaction only if the coordinator will send a marker for it. The leader
//! therefore *enlists* the partition first: it asks the coordinator to add the partition to the
//! transaction, or to verify that the client has added it. Meanwhile the producer's writes wait.
//!
//! **Invariant:** a write opens a transaction only if the coordinator confirmed its epoch, and
//! neither a marker that could end that transaction nor a new leader epoch came after the leader
//! asked.

use std::collections::{BTreeMap, VecDeque};

use ringlog_log_state::TransactionStatus;
use ringlog_protocol::batch::TransactionMarker;
use ringlog_protocol::types::{KafkaErrorCode, LeaderEpoch, ProducerEpoch, ProducerId};

/// The writes of one producer that may wait on one partition. Clients have at most five in flight.
const WAITING_WRITES_MAX: usize = 64;

/// The outcome of an enlistment.
pub type Verdict = Result<(), KafkaErrorCode>;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Admission {
    Append,
    Reject(KafkaErrorCode),
    /// The write must be passed to [`TransactionGate::wait`].
    Wait,
}

/// An enlistment in progress.
struct Pending<W> {
    producer_epoch: ProducerEpoch,
    leader_epoch: LeaderEpoch,
    /// A marker has arrived that may have ended the transaction.
    is_overtaken: bool,
    writes: VecDeque<(ProducerEpoch, W)>,
}

/// The enlistments of one partition, with the writes `W` that wait for them.
pub struct TransactionGate<W> {
    pending: BTreeMap<ProducerId, Pending<W>>,
}

impl<W> Default for TransactionGate<W> {
    fn default() -> Self {
        TransactionGate {
            pending: BTreeMap::new(),
        }
    }
}

impl<W> TransactionGate<W> {
    pub fn is_empty(&self) -> bool {
        self.pending.is_empty()
    }

    /// Decides about a write. `verdict` is the one that [`TransactionGate::finish`] gave it.
    pub fn admit(
        &self,
        (producer_id, producer_epoch): (ProducerId, ProducerEpoch),
        status: TransactionStatus,
        verdict: Option<Verdict>,
    ) -> Admission {
        if producer_epoch < status.producer_epoch {
            return Admission::Reject(KafkaErrorCode::INVALID_PRODUCER_EPOCH);
        }
        if let Some(pending) = self.pending.get(&producer_id) {
            return if pending.writes.len() < WAITING_WRITES_MAX {
                Admission::Wait
            } else {
                Admission::Reject(KafkaErrorCode::COORDINATOR_LOAD_IN_PROGRESS)
            };
        }
        match verdict {
            _ if status.is_open && producer_epoch == status.producer_epoch => Admission::Append,
            None => Admission::Wait,
            Some(Err(error)) => Admission::Reject(error),
            // The write would share the outcome of an earlier epoch's transaction.
            Some(Ok(())) if status.is_open => {
                Admission::Reject(KafkaErrorCode::CONCURRENT_TRANSACTIONS)
            }
            Some(Ok(())) => Admission::Append,
        }
    }

    /// Queues a write. Returns whether it is the producer's first; the caller must then enlist the
    /// partition and call [`TransactionGate::finish`].
    pub fn wait(
        &mut self,
        (producer_id, producer_epoch): (ProducerId, ProducerEpoch),
        leader_epoch: LeaderEpoch,
        write: W,
    ) -> bool {
        let pending = self.pending.entry(producer_id).or_insert_with(|| Pending {
            producer_epoch,
            leader_epoch,
            is_overtaken: false,
            writes: VecDeque::new(),
        });
        pending.writes.push_back((producer_epoch, write));
        pending.writes.len() == 1
    }

    /// Ends an enlistment. Returns the writes that waited, which the caller must pass to
    /// [`TransactionGate::admit`] again, in order and without an await. A write without a verdict
    /// needs its own enlistment. `leader_epoch` is `None` if this replica no longer leads.
    pub fn finish(
        &mut self,
        producer_id: ProducerId,
        leader_epoch: Option<LeaderEpoch>,
        response: Verdict,
    ) -> impl Iterator<Item = (W, Option<Verdict>)> + use<W> {
        let pending = self.pending.remove(&producer_id);
        let pending = pending.expect("an enlistment ends once");
        let verdict = match response {
            // Another leader may have appended the marker.
            _ if leader_epoch != Some(pending.leader_epoch) => {
                Err(KafkaErrorCode::NOT_LEADER_OR_FOLLOWER)
            }
            Ok(()) if pending.is_overtaken => Err(KafkaErrorCode::CONCURRENT_TRANSACTIONS),
            response => response,
        };
        // A final error may not hold for later writes: they can belong to the next transaction.
        let is_shared = verdict.err().is_none_or(KafkaErrorCode::is_retriable);
        let enlisted_epoch = pending.producer_epoch;
        let writes = pending.writes.into_iter().enumerate();
        writes.map(move |(index, (epoch, write))| {
            let applies = index == 0 || (is_shared && epoch == enlisted_epoch);
            (write, applies.then_some(verdict))
        })
    }

    /// Returns whether a marker must be appended. If not, it repeats a committed marker, and would
    /// end the producer's next transaction (KAFKA-19446).
    pub fn admit_marker(
        &mut self,
        marker: &TransactionMarker,
        status: TransactionStatus,
    ) -> Result<bool, KafkaErrorCode> {
        if marker.producer_epoch < status.producer_epoch {
            return Err(KafkaErrorCode::INVALID_PRODUCER_EPOCH);
        }
        if marker.coordinator_epoch < status.coordinator_epoch {
            return Err(KafkaErrorCode::TRANSACTION_COORDINATOR_FENCED);
        }
        let can_end = |epoch: ProducerEpoch| {
            if marker.is_epoch_bumped {
                epoch < marker.producer_epoch
            } else {
                epoch <= marker.producer_epoch
            }
        };
        if status.is_open && !can_end(status.producer_epoch) {
            return Ok(false);
        }
        if let Some(pending) = self.pending.get_mut(&marker.producer_id) {
            pending.is_overtaken |= can_end(pending.producer_epoch);
        }
        Ok(true)
    }
}

#[cfg(test)]
mod tests;
