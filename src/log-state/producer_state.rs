//! The idempotent producers of a partition (KIP-98): detects duplicates and sequence gaps, with the
//! semantics of Kafka's `ProducerStateManager` and `ProducerAppendInfo`.

use std::time::Duration;

use ringlog_protocol::types::{
    KafkaErrorCode, Monotonic, Offset, ProducerEpoch, ProducerId, Timestamp,
};

use super::producer_entry::{BATCHES_RETAINED, BatchMetadata, NO_SEQUENCE, ProducerEntry};
use super::producer_table::ProducerTable;
use super::transactions::{Ended, Transactions};
use super::{AbortedTransaction, FormatError};

const SNAPSHOT_VERSION: i16 = 1;
const SNAPSHOT_HEADER_SIZE: usize = 10;
const SNAPSHOT_ENTRY_SIZE: usize = 46;
/// The CRC covers what follows it.
const SNAPSHOT_CRC_END: usize = 6;

/// Brokers assign IDs from 0 upwards and never reach this.
const GIVEN_IDS_END: ProducerId = 1 << 62;

/// The producers that one partition remembers, unless more have open transactions.
const PRODUCERS_MAX: usize = 100_000;

/// How many producers are evicted together, because choosing them reads all entries.
const EVICTION_COUNT: usize = PRODUCERS_MAX / 10;

/// The largest `.snapshot` file: one with as many producers as its count field allows.
pub const SNAPSHOT_SIZE_MAX: usize = SNAPSHOT_HEADER_SIZE + i32::MAX as usize * SNAPSHOT_ENTRY_SIZE;

/// The producer fields of a batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ProducerBatch {
    pub producer_id: ProducerId,
    pub producer_epoch: ProducerEpoch,
    pub base_sequence: i32,
    pub last_offset_delta: i32,
    pub is_transactional: bool,
}

impl ProducerBatch {
    /// Sequence of the last record; after `i32::MAX` comes 0.
    pub fn last_sequence(&self) -> i32 {
        self.base_sequence.wrapping_add(self.last_offset_delta) & i32::MAX
    }
}

/// The result of [`ProducerState::check_sequence`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SequenceVerdict {
    /// Next in its producer's sequence: append it.
    New,
    /// A retry of a batch that is in the log: respond with the original's offsets.
    Duplicate(BatchMetadata),
    /// Reject it with INVALID_PRODUCER_EPOCH or OUT_OF_ORDER_SEQUENCE_NUMBER.
    Refused(KafkaErrorCode),
}

/// The producers that have written to a partition, by id.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ProducerState {
    entries: ProducerTable,
    pub transactions: Transactions,
}

impl ProducerState {
    /// Whether a client's batch comes next, is a retry, or must be rejected. Changes nothing.
    ///
    /// An unknown producer may start with any sequence: its earlier batches may have been deleted
    /// by retention.
    pub fn check_sequence(&self, batch: &ProducerBatch) -> SequenceVerdict {
        let Some(entry) = self.entries.get(batch.producer_id) else {
            return SequenceVerdict::New;
        };
        if batch.producer_epoch < entry.producer_epoch {
            return SequenceVerdict::Refused(KafkaErrorCode::INVALID_PRODUCER_EPOCH);
        }
        let expected = if batch.producer_epoch > entry.producer_epoch {
            0
        } else {
            let last_sequence = batch.last_sequence();
            if let Some(found) = entry.find_duplicate(batch.base_sequence, last_sequence) {
                return SequenceVerdict::Duplicate(found);
            }
            next_sequence(entry.last_sequence())
        };
        if batch.base_sequence == expected {
            SequenceVerdict::New
        } else {
            SequenceVerdict::Refused(KafkaErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER)
        }
    }

    /// Applies a batch that was appended at `base_offset`. Recovery also uses it for the batches in
    /// the log, which are never rejected. The producer's last batches from before `epoch_start`,
    /// the first offset of the batch's leader epoch, are still recognized afterwards.
    pub fn apply(
        &mut self,
        batch: &ProducerBatch,
        base_offset: Offset,
        timestamp: Timestamp,
        epoch_start: Offset,
    ) {
        let last_offset = base_offset + i64::from(batch.last_offset_delta);
        let metadata = BatchMetadata {
            last_sequence: batch.last_sequence(),
            last_offset,
            offset_delta: batch.last_offset_delta,
            timestamp,
        };
        let opened = self.update(
            batch.producer_id,
            batch.producer_epoch,
            timestamp,
            |entry| {
                // A coordinator's transactional batches may have no sequence.
                if batch.base_sequence >= 0 || !batch.is_transactional {
                    entry.push_in_epoch(metadata, epoch_start);
                }
                let first_offset = &mut entry.current_txn_first_offset;
                batch
                    .is_transactional
                    .then(|| *first_offset.get_or_insert(base_offset))
            },
        );
        if let Some(first_offset) = opened {
            self.transactions.begin(batch.producer_id, first_offset);
            self.transactions.end_offset = last_offset.saturating_add(1);
        }
    }

    /// Applies the marker at `offset`. Returns the transaction that it ends, if one is open, as an
    /// entry for the index of aborted ones.
    pub fn end_transaction(
        &mut self,
        (producer_id, producer_epoch): (ProducerId, ProducerEpoch),
        coordinator_epoch: i32,
        offset: Offset,
        timestamp: Timestamp,
    ) -> Option<AbortedTransaction> {
        let first_offset = self
            .get(producer_id)
            .and_then(|it| it.current_txn_first_offset);
        self.apply_marker(producer_id, producer_epoch, coordinator_epoch, timestamp);
        self.transactions.end_offset = offset.saturating_add(1);
        let ended = Ended {
            first_offset: first_offset?,
            marker_offset: offset,
        };
        Some(self.transactions.end(producer_id, ended))
    }

    /// Updates a producer for the marker that ends its transaction. A higher epoch, which the
    /// markers of transaction version 2 have, resets its sequence.
    pub fn apply_marker(
        &mut self,
        producer_id: ProducerId,
        producer_epoch: ProducerEpoch,
        coordinator_epoch: i32,
        timestamp: Timestamp,
    ) {
        let ended = self.update(producer_id, producer_epoch, timestamp, |entry| {
            entry.coordinator_epoch = coordinator_epoch;
            entry.current_txn_first_offset.take()
        });
        if let Some(first_offset) = ended {
            self.transactions.forget(producer_id, first_offset);
        }
    }

    /// Removes producers without an open transaction that have been idle for `expiration`
    /// (`producer.id.expiration.ms`), and returns their number. Both clocks must agree: the wall
    /// clock since the largest timestamp of their last batch, as in Kafka's
    /// `ProducerStateManager.isProducerExpired`, and the monotonic clock since the first check
    /// after that batch. Call it periodically, with a `now` that never decreases.
    pub fn expire(&mut self, now: Monotonic, wall_clock: Timestamp, expiration: Duration) -> usize {
        let expiration_ms = i64::try_from(expiration.as_millis()).unwrap_or(i64::MAX);
        self.entries.retain(|entry| {
            entry.expire_earlier_batches(now);
            let is_young = wall_clock.saturating_sub(entry.last_timestamp) < expiration_ms;
            let was_heard = entry.silence(now) < expiration;
            entry.current_txn_first_offset.is_some() || is_young || was_heard
        })
    }

    /// Like [`ProducerState::expire`], but ignores timestamps, which clients choose.
    pub fn evict_idle(&mut self, now: Monotonic, idle_time: Duration) -> usize {
        self.entries
            .retain(|it| it.silence(now) < idle_time || it.current_txn_first_offset.is_some())
    }

    /// Returns the bytes that the producers take in memory. A checkpoint needs fewer.
    pub fn memory_size(&self) -> usize {
        self.entries.memory_size()
    }

    /// Forgets all producers without an open transaction.
    pub fn reset(&mut self) {
        self.entries
            .retain(|it| it.current_txn_first_offset.is_some());
    }

    /// Drops the batches that end at or after `offset`. Returns the producers whose state before
    /// that offset must be read from the log and passed to [`ProducerState::restore`].
    pub fn truncate_to(&mut self, offset: Offset) -> Vec<ProducerId> {
        let (mut ids, cuts_transactions) = (Vec::new(), self.may_have_transactions_from(offset));
        self.entries.retain(|entry| {
            let is_whole = entry.producer_epoch == 0 && entry.has_first_batch();
            let is_cut = entry.truncate_to(offset);
            let is_affected = if entry.is_transactional() {
                is_cut || cuts_transactions
            } else {
                is_cut && !is_whole
            };
            if is_affected {
                ids.push(entry.producer_id);
            }
            entry.is_transactional() || !is_cut || !entry.batches().is_empty()
        });
        ids
    }

    /// Returns whether a transactional batch or a marker may be at or after `offset`.
    pub fn may_have_transactions_from(&self, offset: Offset) -> bool {
        match self.transactions.end_offset {
            0 => self.entries.iter().any(ProducerEntry::is_transactional),
            end => offset < end,
        }
    }

    /// Takes the producers `ids` from `replayed`, the result of a replay that ended at the
    /// truncation point.
    pub fn restore(&mut self, ids: &[ProducerId], replayed: &ProducerState) {
        for id in ids {
            let kept = self.entries.remove(*id);
            if let Some(first_offset) = kept.as_ref().and_then(|it| it.current_txn_first_offset) {
                self.transactions.forget(*id, first_offset);
            }
            let mut found = replayed.get(*id).cloned();
            if let Some((found, kept)) = found.as_mut().zip(kept.as_ref()) {
                found.extend_history(kept);
            }
            let entry = found.or(kept.filter(|kept| !kept.is_transactional()));
            entry.into_iter().for_each(|entry| self.insert(entry));
        }
        // A producer may have expired after a marker that is now truncated.
        for entry in replayed.iter() {
            if entry.current_txn_first_offset.is_some() && self.get(entry.producer_id).is_none() {
                self.insert(entry.clone());
            }
        }
    }

    /// Adds the older batches that `other`, the state at another offset, has of these producers.
    pub fn extend_history(&mut self, other: &ProducerState) {
        self.entries.retain(|entry| {
            if let Some(other) = other.get(entry.producer_id) {
                entry.extend_history(other);
                entry.merge_earlier_batches(other);
            }
            true
        });
    }

    /// Returns whether a producer's last five batches are known, or all of its epoch.
    pub fn has_recent_batches(&self, id: ProducerId) -> bool {
        let entry = self.entries.get(id);
        entry.is_some_and(|it| it.batches().len() == BATCHES_RETAINED || it.has_first_batch())
    }

    pub fn is_transactional(&self, id: ProducerId) -> bool {
        self.get(id).is_some_and(ProducerEntry::is_transactional)
    }

    pub fn get(&self, producer_id: ProducerId) -> Option<&ProducerEntry> {
        self.entries.get(producer_id)
    }

    /// The lowest id above those of all producers. One that a client has made up near the largest
    /// does not count: it would leave no ids to others.
    pub fn next_id(&self) -> ProducerId {
        let last = self
            .entries
            .iter()
            .rfind(|it| it.producer_id < GIVEN_IDS_END);
        last.map_or(0, |it| (it.producer_id + 1).max(0))
    }

    /// The producers, by id.
    pub fn iter(&self) -> impl Iterator<Item = &ProducerEntry> {
        self.entries.iter()
    }

    pub fn len(&self) -> usize {
        self.entries.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub(super) fn insert(&mut self, entry: ProducerEntry) {
        let (id, first_offset) = (entry.producer_id, entry.current_txn_first_offset);
        let replaced = self
            .entries
            .update(id, 0, |it| std::mem::replace(it, entry));
        if let Some(first_offset) = replaced.current_txn_first_offset {
            self.transactions.forget(id, first_offset);
        }
        if let Some(first_offset) = first_offset {
            self.transactions.begin(id, first_offset);
        }
    }

    /// Returns whether producers have been evicted before their expiry, or soon will be.
    pub fn is_near_limit(&self) -> bool {
        self.len() > PRODUCERS_MAX - EVICTION_COUNT
    }

    /// Forgets the producers without an open transaction that have been silent for longest.
    #[cold]
    fn evict(&mut self) {
        let idle = self
            .iter()
            .filter(|it| it.current_txn_first_offset.is_none());
        // Clients choose timestamps, so those only order the producers that have no batch.
        let ranks = idle.map(|it| {
            let last_offset = it.batches().last().map_or(Offset::MAX, |it| it.last_offset);
            (
                it.silent_since,
                last_offset,
                it.last_timestamp,
                it.producer_id,
            )
        });
        let mut ranks: Vec<_> = ranks.collect();
        let count = self.len() + EVICTION_COUNT - PRODUCERS_MAX;
        if count < ranks.len() {
            ranks.select_nth_unstable(count);
            ranks.truncate(count);
        }
        for (.., id) in ranks {
            self.entries.remove(id);
        }
    }

    /// Changes a producer that has written a batch or a marker with this epoch and timestamp.
    fn update<T>(
        &mut self,
        id: ProducerId,
        epoch: ProducerEpoch,
        timestamp: Timestamp,
        change: impl FnOnce(&mut ProducerEntry) -> T,
    ) -> T {
        let count = self.len();
        if count >= PRODUCERS_MAX && count.is_multiple_of(EVICTION_COUNT) && self.get(id).is_none()
        {
            self.evict();
        }
        self.entries.update(id, epoch, |entry| {
            entry.enter_epoch(epoch);
            entry.last_timestamp = timestamp;
            entry.silent_since = Monotonic::MAX;
            change(entry)
        })
    }

    /// The bytes of Kafka's `.snapshot` file. It keeps only the last batch of each producer.
    pub fn encode_snapshot(&self) -> Vec<u8> {
        self.encode_batches(1)
    }

    /// Like [`ProducerState::encode_snapshot`], with an entry for each of a producer's last
    /// batches. A reader that expects one entry for each producer keeps the last.
    pub fn encode_snapshot_with_history(&self) -> Vec<u8> {
        self.encode_batches(BATCHES_RETAINED)
    }

    fn encode_batches(&self, count_max: usize) -> Vec<u8> {
        let rows = self.entries.iter().flat_map(|entry| {
            let count = entry.batches().len().max(1);
            (count.saturating_sub(count_max)..count)
                .map(move |index| (entry, index, index + 1 == count))
        });
        let row_count = rows.clone().count();
        let mut bytes = Vec::with_capacity(SNAPSHOT_HEADER_SIZE + row_count * SNAPSHOT_ENTRY_SIZE);
        bytes.extend_from_slice(&SNAPSHOT_VERSION.to_be_bytes());
        bytes.extend_from_slice(&[0; 4]);
        bytes.extend_from_slice(&(row_count as i32).to_be_bytes());
        for (entry, index, is_last) in rows {
            let batch = entry
                .batches()
                .get(index)
                .copied()
                .unwrap_or(BatchMetadata {
                    last_sequence: NO_SEQUENCE,
                    last_offset: -1,
                    offset_delta: 0,
                    timestamp: -1,
                });
            bytes.extend_from_slice(&entry.producer_id.to_be_bytes());
            bytes.extend_from_slice(&entry.producer_epoch.to_be_bytes());
            bytes.extend_from_slice(&batch.last_sequence.to_be_bytes());
            bytes.extend_from_slice(&batch.last_offset.to_be_bytes());
            bytes.extend_from_slice(&batch.offset_delta.to_be_bytes());
            let timestamp = if is_last {
                entry.last_timestamp
            } else {
                batch.timestamp
            };
            bytes.extend_from_slice(&timestamp.to_be_bytes());
            bytes.extend_from_slice(&entry.coordinator_epoch.to_be_bytes());
            let txn_first_offset = entry.current_txn_first_offset.unwrap_or(-1);
            bytes.extend_from_slice(&txn_first_offset.to_be_bytes());
        }
        let crc = crc32c::crc32c(&bytes[SNAPSHOT_CRC_END..]);
        bytes[2..SNAPSHOT_CRC_END].copy_from_slice(&crc.to_be_bytes());
        bytes
    }

    /// Reads the bytes of a `.snapshot` file.
    pub fn decode_snapshot(bytes: &[u8]) -> Result<ProducerState, FormatError> {
        let header = bytes
            .first_chunk::<SNAPSHOT_HEADER_SIZE>()
            .ok_or(FormatError::Truncated("the header"))?;
        let version = i16::from_be_bytes([header[0], header[1]]);
        if version != SNAPSHOT_VERSION {
            return Err(FormatError::Version(i64::from(version)));
        }
        let stored = u32::from_be_bytes([header[2], header[3], header[4], header[5]]);
        let computed = crc32c::crc32c(&bytes[SNAPSHOT_CRC_END..]);
        if stored != computed {
            return Err(FormatError::Crc { stored, computed });
        }
        let count = i32::from_be_bytes([header[6], header[7], header[8], header[9]]);
        let entries = &bytes[SNAPSHOT_HEADER_SIZE..];
        if usize::try_from(count).ok() != Some(entries.len() / SNAPSHOT_ENTRY_SIZE)
            || !entries.len().is_multiple_of(SNAPSHOT_ENTRY_SIZE)
        {
            return Err(FormatError::Truncated("the producers"));
        }
        let mut state = ProducerState::default();
        for entry in entries.as_chunks::<SNAPSHOT_ENTRY_SIZE>().0 {
            state.insert(decode_entry(entry, &state));
        }
        Ok(state)
    }
}

/// Continues the batches of the same producer and epoch in `before`.
fn decode_entry(bytes: &[u8], before: &ProducerState) -> ProducerEntry {
    let field_i64 = |at: usize| {
        i64::from_be_bytes(bytes[at..at + 8].try_into().expect("an entry has 46 bytes"))
    };
    let field_i32 = |at: usize| {
        i32::from_be_bytes(bytes[at..at + 4].try_into().expect("an entry has 46 bytes"))
    };
    let mut entry = ProducerEntry::new(field_i64(0), i16::from_be_bytes([bytes[8], bytes[9]]));
    let last_offset = field_i64(14);
    entry.last_timestamp = field_i64(26);
    entry.coordinator_epoch = field_i32(34);
    entry.current_txn_first_offset = Some(field_i64(38)).filter(|&offset| offset >= 0);
    if last_offset >= 0 {
        let same = before
            .get(entry.producer_id)
            .filter(|it| it.producer_epoch == entry.producer_epoch);
        for batch in same
            .iter()
            .flat_map(|it| it.batches())
            .filter(|it| it.last_offset < last_offset)
        {
            entry.push(*batch);
        }
        entry.push(BatchMetadata {
            last_sequence: field_i32(10),
            last_offset,
            offset_delta: field_i32(22),
            timestamp: entry.last_timestamp,
        });
    }
    entry
}

/// The sequence after `last`; `i32::MAX` is followed by 0.
fn next_sequence(last: i32) -> i32 {
    if last == i32::MAX { 0 } else { last + 1 }
}

#[cfg(test)]
mod tests;
