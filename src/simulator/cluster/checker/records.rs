//! Checks what producers and consumers observe: no committed record is lost, changed, duplicated or
//! reordered. A record is committed once it was acknowledged with `acks=all` or read.

use std::collections::BTreeMap;
use std::ops::Range;

use ringlog_protocol::types::{LeaderEpoch, Offset, ProducerId, Timestamp, TopicIdPartition};

/// The error describes a violated invariant.
pub(in crate::cluster) type Verdict = Result<(), String>;

/// Numbers the records of a partition in the order of their first transmission.
pub(in crate::cluster) type RecordId = u64;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::cluster) struct SentRecord {
    /// `None` for `acks=1` records, which are sent once and without idempotence.
    pub(in crate::cluster) producer: Option<ProducerId>,
    pub(in crate::cluster) key: u64,
    pub(in crate::cluster) is_tombstone: bool,
}

pub(in crate::cluster) type RecordChecker = BTreeMap<TopicIdPartition, PartitionRecords>;

#[derive(Default)]
pub(in crate::cluster) struct PartitionRecords {
    /// Everything below this offset is committed.
    pub(in crate::cluster) committed_end: Offset,
    /// Records below this offset may have been deleted.
    pub(in crate::cluster) deletable_end: Offset,
    /// The highest log start offset that DeleteRecords has confirmed.
    pub(in crate::cluster) deleted_end: Offset,
    /// Indexed by `RecordId`.
    sent: Vec<SentRecord>,
    committed: BTreeMap<Offset, RecordId>,
    offsets: BTreeMap<(Option<ProducerId>, RecordId), Offset>,
    by_epoch: BTreeMap<(LeaderEpoch, Offset), RecordId>,
    /// The timestamps of the committed records that consumers have read.
    pub(in crate::cluster) timestamps: BTreeMap<Offset, Timestamp>,
}

impl PartitionRecords {
    pub(in crate::cluster) fn send(&mut self, record: SentRecord) -> RecordId {
        self.sent.push(record);
        self.sent.len() as RecordId - 1
    }

    pub(in crate::cluster) fn sent(&self, id: RecordId) -> Option<SentRecord> {
        self.sent.get(id as usize).copied()
    }

    /// Log matching: a leader epoch and an offset identify one record, even after a loss.
    pub(in crate::cluster) fn written_in(
        &mut self,
        epoch: LeaderEpoch,
        offset: Offset,
        id: RecordId,
    ) -> Verdict {
        match *self.by_epoch.entry((epoch, offset)).or_insert(id) {
            known if known == id => Ok(()),
            known => Err(format!(
                "offset {offset} of leader epoch {epoch} holds both record {known} and record {id}"
            )),
        }
    }

    /// A record has an offset, but may not be committed.
    pub(in crate::cluster) fn appended(&mut self, offset: Offset, id: RecordId) -> Verdict {
        let key = (self.sent[id as usize].producer, id);
        // A replica that starts after a producer's last batch cannot recognize its retry.
        let is_kept = |other: Offset| other.min(offset) >= self.deletable_end;
        let known = *self.offsets.entry(key).or_insert(offset);
        if known != offset && is_kept(known) {
            return Err(format!(
                "record {id} is duplicated at offsets {known} and {offset}"
            ));
        }
        let before = self.offsets.range(..key).next_back();
        let after = self.offsets.range((key.0, id + 1)..).next();
        for (&(producer, other), &at) in before.into_iter().chain(after) {
            let is_reordered = other.cmp(&id) != at.cmp(&offset);
            if producer.is_some() && producer == key.0 && is_reordered && is_kept(at) {
                return Err(format!(
                    "record {id} at offset {offset} and record {other} at offset {at} are reordered"
                ));
            }
        }
        Ok(())
    }

    pub(in crate::cluster) fn commit(&mut self, offset: Offset, id: RecordId) -> Verdict {
        self.committed_end = self.committed_end.max(offset + 1);
        match *self.committed.entry(offset).or_insert(id) {
            known if known == id => self.appended(offset, id),
            known => Err(format!(
                "committed record {known} at offset {offset} was replaced by record {id}"
            )),
        }
    }

    /// A lookup by time returned `found`, or -1, in a log that now starts at `start`.
    pub(in crate::cluster) fn found_by_time(
        &self,
        wanted: Timestamp,
        found: Offset,
        start: Offset,
    ) -> Verdict {
        if let Some(time) = self.timestamps.get(&found).filter(|time| **time < wanted) {
            return Err(format!(
                "the lookup of timestamp {wanted} returned offset {found}, which has {time}"
            ));
        }
        let mut kept = self.timestamps.range(start..);
        match kept.find(|(_, time)| **time >= wanted) {
            Some((first, _)) if !(0..=*first).contains(&found) => Err(format!(
                "the lookup of timestamp {wanted} returned offset {found} instead of {first}"
            )),
            _ => Ok(()),
        }
    }

    /// A read of a compacted topic returned nothing for these offsets.
    pub(in crate::cluster) fn compacted(&self, offsets: Range<Offset>) -> Verdict {
        for (offset, &id) in self.committed.range(offsets) {
            let (record, later) = self.sent[id as usize..].split_first().expect("it was sent");
            if later.iter().all(|other| other.key != record.key) {
                return Err(format!(
                    "committed record {id} at offset {offset}, the latest of its key, is missing"
                ));
            }
        }
        Ok(())
    }
}
