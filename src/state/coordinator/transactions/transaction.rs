//! The state of one transactional ID, and its transitions. A transition that fails changes nothing.

use ringlog_protocol::types::{KafkaErrorCode, ProducerEpoch, ProducerId, Timestamp};

use super::request::{Partitions, Producer};
use crate::coordinator::wire::own;

/// The highest epoch that a producer receives. The one above is left for its last marker.
pub(super) const EPOCH_MAX: ProducerEpoch = ProducerEpoch::MAX - 1;

/// Kafka's names of the states, by their number in a record. The last two are never stored.
pub const STATE_NAMES: [&str; 8] = [
    "Empty",
    "Ongoing",
    "PrepareCommit",
    "PrepareAbort",
    "CompleteCommit",
    "CompleteAbort",
    "Dead",
    "PrepareEpochFence",
];

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum State {
    Empty,
    Ongoing,
    Prepare { is_commit: bool },
    Complete { is_commit: bool },
}

impl State {
    pub(super) fn number(self) -> u8 {
        match self {
            State::Empty => 0,
            State::Ongoing => 1,
            State::Prepare { is_commit } => 3 - u8::from(is_commit),
            State::Complete { is_commit } => 5 - u8::from(is_commit),
        }
    }

    pub(super) fn from_number(number: u8) -> Option<State> {
        let is_commit = number.is_multiple_of(2);
        match number {
            0 => Some(State::Empty),
            1 => Some(State::Ongoing),
            2 | 3 => Some(State::Prepare { is_commit }),
            4 | 5 => Some(State::Complete { is_commit }),
            _ => None,
        }
    }

    pub(super) fn name(self) -> &'static str {
        STATE_NAMES[usize::from(self.number())]
    }
}

/// Why a transition did not happen.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Rejection {
    Error(KafkaErrorCode),
    NeedsProducerId,
}

impl From<KafkaErrorCode> for Rejection {
    fn from(error: KafkaErrorCode) -> Rejection {
        Rejection::Error(error)
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Transaction {
    pub(super) producer: Producer,
    /// The producer before the latest bump. Its requests are retries of the one that bumped it.
    pub(super) previous: Option<Producer>,
    /// In a Prepare state, the ID that replaces an ID whose epochs are used up.
    pub(super) next_producer_id: Option<ProducerId>,
    pub(super) timeout_ms: i32,
    pub(super) state: State,
    pub(super) partitions: Partitions,
    pub(super) started_at: Timestamp,
    pub(super) updated_at: Timestamp,
    /// Whether the latest add or end used `transaction.version=2`.
    pub(super) is_version_2: bool,
    /// Whether the coordinator itself aborted the latest transaction. Not stored.
    pub(super) was_fenced: bool,
}

impl Transaction {
    pub(super) fn new(id: ProducerId, timeout_ms: i32, now: Timestamp) -> Transaction {
        Transaction {
            producer: Producer { id, epoch: 0 },
            previous: None,
            next_producer_id: None,
            timeout_ms,
            state: State::Empty,
            partitions: Partitions::new(),
            started_at: -1,
            updated_at: now,
            is_version_2: false,
            was_fenced: false,
        }
    }

    /// Returns whether no transaction is open or waits for its markers.
    pub(super) fn is_idle(&self) -> bool {
        matches!(self.state, State::Empty | State::Complete { .. })
    }

    /// The ID and epoch that the producer uses after the current transition.
    pub(super) fn successor(&self) -> Producer {
        let replaced = self.next_producer_id.map(|id| Producer { id, epoch: 0 });
        replaced.unwrap_or(self.producer)
    }

    /// Checks that a request comes from the current producer, and that no end is in progress.
    pub(super) fn check(&self, producer: Producer) -> Result<(), KafkaErrorCode> {
        if producer.id != self.producer.id {
            Err(KafkaErrorCode::INVALID_PRODUCER_ID_MAPPING)
        } else if producer.epoch != self.producer.epoch {
            Err(KafkaErrorCode::PRODUCER_FENCED)
        } else if matches!(self.state, State::Prepare { .. }) {
            Err(KafkaErrorCode::CONCURRENT_TRANSACTIONS)
        } else {
            Ok(())
        }
    }

    /// Returns those of `partitions` that are not in the transaction.
    pub(super) fn missing(&self, mut partitions: Partitions) -> Partitions {
        partitions.retain(|topic, indexes| {
            if let Some(present) = self.partitions.get(topic) {
                indexes.retain(|index| !present.contains(index));
            }
            !indexes.is_empty()
        });
        partitions
    }

    /// Gives a producer its epoch. If a transaction is open, it is aborted instead, and the state
    /// is not Empty afterwards.
    pub(super) fn init(
        &mut self,
        now: Timestamp,
        timeout_ms: i32,
        current: Option<Producer>,
        spare_id: Option<ProducerId>,
    ) -> Result<(), Rejection> {
        let is_newest = current.is_none_or(|producer| producer == self.producer);
        if !is_newest && (current != self.previous || self.state == State::Ongoing) {
            return Err(KafkaErrorCode::PRODUCER_FENCED.into());
        }
        match self.state {
            State::Prepare { .. } => return Err(KafkaErrorCode::CONCURRENT_TRANSACTIONS.into()),
            State::Ongoing => {
                self.fence(now);
                return Ok(());
            }
            State::Empty | State::Complete { .. } => {}
        }
        let epoch = self.producer.epoch.saturating_add(is_newest.into());
        self.producer = if epoch > EPOCH_MAX {
            first_epoch(spare_id)?
        } else {
            Producer {
                epoch,
                ..self.producer
            }
        };
        (self.previous, self.was_fenced) = (current, false);
        (self.state, self.timeout_ms) = (State::Empty, timeout_ms);
        (self.started_at, self.updated_at) = (-1, now);
        Ok(())
    }

    /// Adds partitions for a producer that has passed [`Transaction::check`].
    pub(super) fn add(&mut self, now: Timestamp, partitions: Partitions, is_implicit: bool) {
        if self.state != State::Ongoing {
            (self.state, self.started_at) = (State::Ongoing, now);
        }
        for (topic, indexes) in partitions {
            match self.partitions.get_mut(&topic) {
                Some(present) => present.extend(indexes),
                None => drop(self.partitions.insert(own(&topic), indexes)),
            }
        }
        (self.updated_at, self.is_version_2) = (now, is_implicit);
    }

    /// Ends the transaction without a new epoch. Returns false for a retry, which changes nothing.
    pub(super) fn end_in_epoch(
        &mut self,
        now: Timestamp,
        producer: Producer,
        is_commit: bool,
    ) -> Result<bool, Rejection> {
        self.check(producer)?;
        if self.state == (State::Complete { is_commit }) {
            return Ok(false);
        } else if self.state != State::Ongoing {
            return Err(KafkaErrorCode::INVALID_TXN_STATE.into());
        }
        self.prepare(now, is_commit, false);
        Ok(true)
    }

    /// Ends the transaction and its epoch. Returns whether the state has changed.
    pub(super) fn end_with_bump(
        &mut self,
        now: Timestamp,
        producer: Producer,
        is_commit: bool,
        spare_id: Option<ProducerId>,
    ) -> Result<bool, Rejection> {
        if self.previous == Some(producer) {
            match self.state {
                State::Prepare { .. } => return Err(KafkaErrorCode::CONCURRENT_TRANSACTIONS.into()),
                State::Complete { .. } => return self.repeat_end(is_commit, spare_id),
                State::Empty | State::Ongoing => {}
            }
        }
        self.check(producer)?;
        if producer.epoch > EPOCH_MAX {
            return Err(KafkaErrorCode::PRODUCER_FENCED.into());
        } else if is_commit && self.state != State::Ongoing {
            return Err(KafkaErrorCode::INVALID_TXN_STATE.into());
        }
        if producer.epoch == EPOCH_MAX {
            self.next_producer_id = Some(first_epoch(spare_id)?.id);
        }
        if self.state != State::Ongoing {
            // A producer cannot know whether its failed writes began a transaction.
            self.started_at = now;
        }
        self.prepare(now, is_commit, true);
        Ok(true)
    }

    fn repeat_end(
        &mut self,
        is_commit: bool,
        spare: Option<ProducerId>,
    ) -> Result<bool, Rejection> {
        if self.state != (State::Complete { is_commit }) {
            // Applications recover from being fenced, but not from an invalid state (KAFKA-20785).
            return Err(if self.was_fenced {
                KafkaErrorCode::INVALID_PRODUCER_EPOCH.into()
            } else {
                KafkaErrorCode::INVALID_TXN_STATE.into()
            });
        }
        let is_exhausted = self.producer.epoch > EPOCH_MAX;
        if is_exhausted {
            self.producer = first_epoch(spare)?;
        }
        Ok(is_exhausted)
    }

    /// Aborts the open transaction on the coordinator's own initiative.
    pub(super) fn fence(&mut self, now: Timestamp) {
        self.prepare(now, false, self.producer.epoch <= EPOCH_MAX);
        self.was_fenced = true;
    }

    fn prepare(&mut self, now: Timestamp, is_commit: bool, bumps_epoch: bool) {
        self.previous = bumps_epoch.then_some(self.producer);
        self.producer.epoch += i16::from(bumps_epoch);
        (self.state, self.updated_at) = (State::Prepare { is_commit }, now);
        (self.is_version_2, self.was_fenced) = (bumps_epoch, false);
        if self.partitions.is_empty() {
            self.complete(now);
        }
    }

    /// Every partition has its marker.
    pub(super) fn complete(&mut self, now: Timestamp) {
        let State::Prepare { is_commit } = self.state else {
            panic!("markers are written only in a Prepare state");
        };
        (self.producer, self.next_producer_id) = (self.successor(), None);
        (self.state, self.updated_at) = (State::Complete { is_commit }, now);
        self.partitions.clear();
    }
}

fn first_epoch(spare_id: Option<ProducerId>) -> Result<Producer, Rejection> {
    let id = spare_id.ok_or(Rejection::NeedsProducerId)?;
    Ok(Producer { id, epoch: 0 })
}
