//! One idempotent producer, as one partition knows it.
//!
//! # Non-obvious
//! A leader appends all five requests that a producer has in flight. After a leader change, the
//! producer can send any number of batches to the new leader before it retries those five. The last
//! five batches of each leader epoch therefore remain known as *earlier batches*.

use std::time::Duration;

use ringlog_protocol::types::{Monotonic, Offset, ProducerEpoch, ProducerId, Timestamp};

/// How many batches of a producer are kept to recognise a retry. A producer has at most as many
/// requests in flight (Kafka's `ProducerStateEntry.NUM_BATCHES_TO_RETAIN`).
pub(super) const BATCHES_RETAINED: usize = 5;

/// The earlier batches that a producer keeps: those of four leader changes.
const EARLIER_BATCHES_MAX: usize = 4 * BATCHES_RETAINED;

/// How long they are kept at least. Clients retry for two to five minutes by default.
const EARLIER_BATCHES_TIME: Duration = Duration::from_mins(15);

/// `sequence` of a producer that has none yet.
pub(super) const NO_SEQUENCE: i32 = -1;

/// The position of a producer's batch, in its sequence and in the log.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct BatchMetadata {
    pub last_sequence: i32,
    pub last_offset: Offset,
    /// Last offset less base offset.
    pub offset_delta: i32,
    /// The batch's largest timestamp.
    pub timestamp: Timestamp,
}

impl BatchMetadata {
    pub fn base_offset(&self) -> Offset {
        self.last_offset - i64::from(self.offset_delta)
    }

    /// Sequence of the first record; before 0 comes `i32::MAX`.
    pub fn base_sequence(&self) -> i32 {
        self.last_sequence.wrapping_sub(self.offset_delta) & i32::MAX
    }
}

/// One producer: its epoch, its last batches, its open transaction.
#[derive(Clone, Debug)]
pub struct ProducerEntry {
    pub producer_id: ProducerId,
    pub producer_epoch: ProducerEpoch,
    /// The coordinator epoch of the last transaction marker; -1 before the first.
    pub coordinator_epoch: i32,
    /// Timestamp of the last batch or marker; expiry counts from it.
    pub last_timestamp: Timestamp,
    /// First offset of the open transaction.
    pub current_txn_first_offset: Option<Offset>,
    /// The first check for expiry or eviction since its last batch or marker, or since the log was
    /// opened; [`Monotonic::MAX`] before that. In memory only.
    pub(super) silent_since: Monotonic,
    batches: Batches,
    earlier: Option<Box<EarlierBatches>>,
}

/// A producer's last batches. Most short-lived producers send only one to a partition.
#[derive(Clone, Debug)]
enum Batches {
    None,
    One(BatchMetadata),
    Several(Box<[BatchMetadata; BATCHES_RETAINED]>, usize),
}

#[derive(Clone, Debug, Default)]
struct EarlierBatches {
    /// In offset order, and older than the producer's last batches.
    batches: Vec<BatchMetadata>,
    /// The first expiry check since the last one was added. In memory only.
    unchanged_since: Option<Monotonic>,
}

impl ProducerEntry {
    pub fn new(producer_id: ProducerId, producer_epoch: ProducerEpoch) -> ProducerEntry {
        ProducerEntry {
            producer_id,
            producer_epoch,
            coordinator_epoch: -1,
            last_timestamp: -1,
            current_txn_first_offset: None,
            silent_since: Monotonic::MAX,
            batches: Batches::None,
            earlier: None,
        }
    }

    /// The batches kept, oldest first.
    pub fn batches(&self) -> &[BatchMetadata] {
        match &self.batches {
            Batches::None => &[],
            Batches::One(batch) => std::slice::from_ref(batch),
            Batches::Several(batches, count) => &batches[..*count],
        }
    }

    /// Returns the bytes that the entry and its batches take.
    pub(super) fn memory_size(&self) -> usize {
        let is_boxed = matches!(self.batches, Batches::Several(..));
        let batch_count = usize::from(is_boxed) * BATCHES_RETAINED + self.earlier_batches().len();
        size_of::<ProducerEntry>() + batch_count * size_of::<BatchMetadata>()
    }

    /// Returns how long the producer is known to have been silent, and starts that clock.
    pub(super) fn silence(&mut self, now: Monotonic) -> Duration {
        self.silent_since = self.silent_since.min(now);
        now.since(self.silent_since)
    }

    fn earlier_batches(&self) -> &[BatchMetadata] {
        self.earlier.as_ref().map_or(&[], |it| &it.batches)
    }

    /// Returns the batches for a checkpoint. Its reader takes the last five to be consecutive, so
    /// earlier batches can only precede a full five.
    pub(super) fn checkpointed_batches(&self) -> impl Iterator<Item = &BatchMetadata> {
        let is_full = self.batches().len() == BATCHES_RETAINED;
        let earlier = if is_full { self.earlier_batches() } else { &[] };
        earlier.iter().chain(self.batches())
    }

    /// Sequence of the last record in this epoch, -1 if there is none.
    pub fn last_sequence(&self) -> i32 {
        self.batches()
            .last()
            .map_or(NO_SEQUENCE, |batch| batch.last_sequence)
    }

    /// Returns the retained batch with exactly these sequences, which a retry would duplicate.
    pub(super) fn find_duplicate(
        &self,
        base_sequence: i32,
        last_sequence: i32,
    ) -> Option<BatchMetadata> {
        let is_same = |batch: &&BatchMetadata| {
            batch.base_sequence() == base_sequence && batch.last_sequence == last_sequence
        };
        if let Some(found) = self.batches().iter().find(is_same) {
            return Some(*found);
        }
        // Sequences wrap around, so those of a distant batch may belong to a new one by now.
        let (earlier, last) = (self.earlier.as_ref()?, self.batches().last()?);
        if base_sequence == last.last_sequence.wrapping_add(1) & i32::MAX {
            return None;
        }
        let found = earlier.batches.iter().rfind(is_same).copied();
        found.filter(|it| last.last_offset - it.last_offset < i64::from(i32::MAX / 2))
    }

    /// A newer epoch restarts its sequences.
    pub(super) fn enter_epoch(&mut self, producer_epoch: ProducerEpoch) {
        if self.producer_epoch != producer_epoch {
            self.producer_epoch = producer_epoch;
            self.batches = Batches::None;
            self.earlier = None;
        }
    }

    /// Returns whether the producer has written a transaction, whose state its batches do not show.
    pub(super) fn is_transactional(&self) -> bool {
        self.coordinator_epoch >= 0 || self.current_txn_first_offset.is_some()
    }

    /// Returns whether the first batch that is kept is the first of its epoch.
    pub(super) fn has_first_batch(&self) -> bool {
        self.batches()
            .first()
            .is_some_and(|it| it.base_sequence() == 0)
    }

    /// Drops the batches that end at or after `offset`. Returns whether there were any.
    pub(super) fn truncate_to(&mut self, offset: Offset) -> bool {
        let count = self.batches().partition_point(|it| it.last_offset < offset);
        if count == self.batches().len() {
            return false;
        }
        match &mut self.batches {
            Batches::Several(_, kept) => *kept = count,
            single => *single = Batches::None,
        }
        self.last_timestamp = self.batches().last().map_or(-1, |last| last.timestamp);
        true
    }

    /// Adds the batches that `other`, the same producer at another offset, has before these.
    pub(super) fn extend_history(&mut self, other: &ProducerEntry) {
        let first = self.batches().first().map(|first| first.last_offset);
        let is_first = |batch: &BatchMetadata| Some(batch.last_offset) == first;
        let Some(count) = other.batches().iter().position(is_first) else {
            return;
        };
        let all = [&other.batches()[..count], self.batches()].concat();
        self.batches = Batches::None;
        all.into_iter().for_each(|batch| self.push(batch));
    }

    /// Adds the earlier batches of `other`, the same producer at another offset, that precede
    /// these batches.
    pub(super) fn merge_earlier_batches(&mut self, other: &ProducerEntry) {
        if other.earlier.is_none() || other.producer_epoch != self.producer_epoch {
            return;
        }
        let end = self.batches().first().map_or(0, |it| it.last_offset);
        let mut all = [self.earlier_batches(), other.earlier_batches()].concat();
        all.retain(|it| it.last_offset < end);
        all.sort_unstable_by_key(|it| it.last_offset);
        all.dedup_by_key(|it| it.last_offset);
        self.earlier = None;
        all.into_iter().for_each(|batch| self.push_earlier(batch));
    }

    pub(super) fn expire_earlier_batches(&mut self, now: Monotonic) {
        self.earlier.take_if(|it| {
            now.since(*it.unchanged_since.get_or_insert(now)) >= EARLIER_BATCHES_TIME
        });
    }

    #[cold]
    fn push_earlier(&mut self, batch: BatchMetadata) {
        let earlier = self.earlier.get_or_insert_default();
        if earlier.batches.len() == EARLIER_BATCHES_MAX {
            earlier.batches.remove(0);
        }
        earlier.batches.push(batch);
        earlier.unchanged_since = None;
    }

    /// Adds a batch of the leader epoch that starts at `epoch_start`. If it displaces a batch from
    /// before that offset, that one is among the last five of its own leader epoch.
    pub(super) fn push_in_epoch(&mut self, batch: BatchMetadata, epoch_start: Offset) {
        if self.batches().len() == BATCHES_RETAINED && self.batches()[0].last_offset < epoch_start {
            self.push_earlier(self.batches()[0]);
        }
        self.push(batch);
    }

    pub(super) fn push(&mut self, batch: BatchMetadata) {
        match &mut self.batches {
            Batches::None => self.batches = Batches::One(batch),
            Batches::One(first) => {
                let mut batches = Box::new([batch; BATCHES_RETAINED]);
                batches[0] = *first;
                self.batches = Batches::Several(batches, 2);
            }
            Batches::Several(batches, count) => {
                if *count == BATCHES_RETAINED {
                    batches.copy_within(1.., 0);
                } else {
                    *count += 1;
                }
                batches[*count - 1] = batch;
            }
        }
    }
}

impl PartialEq for ProducerEntry {
    /// Ignores unused slots, and the state that depends on this process's clock, which includes
    /// the earlier batches.
    fn eq(&self, other: &ProducerEntry) -> bool {
        let own = |entry: &ProducerEntry| {
            (
                entry.producer_id,
                entry.producer_epoch,
                entry.coordinator_epoch,
                entry.last_timestamp,
                entry.current_txn_first_offset,
            )
        };
        own(self) == own(other) && self.batches() == other.batches()
    }
}

impl Eq for ProducerEntry {}
