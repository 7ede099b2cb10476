//! The transactions that hold back a partition's last stable offset.
//!
//! A transaction is unstable from its first batch until the high watermark passes its marker
//! (KAFKA-9807). Before that, a new leader may not have the marker.

use std::collections::{BTreeMap, VecDeque};

use ringlog_protocol::types::{Monotonic, Offset, ProducerId};

use super::{AbortSummary, AbortedTransaction};

/// Ended transactions that are tracked separately. Beyond this the two oldest are merged, which
/// holds the last stable offset back until the later of their markers.
const ENDED_COUNT_MAX: usize = 4096;

/// A transaction whose marker the high watermark may not have passed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Ended {
    pub(super) first_offset: Offset,
    pub(super) marker_offset: Offset,
}

#[derive(Clone, Debug, Default)]
pub struct Transactions {
    /// The open transactions by first offset, and since when this process has known each.
    open: BTreeMap<(Offset, ProducerId), Option<Monotonic>>,
    /// Both offsets increase. A transaction that lies inside another one is omitted.
    pub(super) ended: VecDeque<Ended>,
    /// No transactional batch or marker is at or after this offset. It is 0 in a log that has had
    /// none since its creation, or since an import by Ringlog 0.1.0.
    pub end_offset: Offset,
    /// Only in a checkpoint: the segments that have abort markers. An open log keeps each summary
    /// with its segment.
    pub summaries: Vec<AbortSummary>,
}

impl Transactions {
    pub(super) fn begin(&mut self, producer_id: ProducerId, first_offset: Offset) {
        self.open.entry((first_offset, producer_id)).or_default();
    }

    pub(super) fn forget(&mut self, producer_id: ProducerId, first_offset: Offset) {
        self.open.remove(&(first_offset, producer_id));
    }

    /// Records the marker of a transaction that is no longer open. Returns its index entry, which
    /// applies if the marker is an abort.
    pub(super) fn end(&mut self, producer_id: ProducerId, ended: Ended) -> AbortedTransaction {
        let is_inside = |last: &mut Ended| last.first_offset >= ended.first_offset;
        while self.ended.pop_back_if(is_inside).is_some() {}
        self.ended.push_back(ended);
        if self.ended.len() > ENDED_COUNT_MAX
            && let Some(oldest) = self.ended.pop_front()
        {
            self.ended[0].first_offset = oldest.first_offset;
        }
        AbortedTransaction {
            producer_id,
            first_offset: ended.first_offset,
            last_offset: ended.marker_offset,
            last_stable_offset: self.first_open().unwrap_or(ended.marker_offset + 1),
        }
    }

    pub fn open_count(&self) -> usize {
        self.open.len()
    }

    pub fn open_producer_ids(&self) -> impl Iterator<Item = ProducerId> {
        self.open.keys().map(|(_, producer_id)| *producer_id)
    }

    fn first_open(&self) -> Option<Offset> {
        self.open.first_key_value().map(|((offset, _), _)| *offset)
    }

    /// Returns the first offset of the oldest transaction that is unstable at `high_watermark`.
    pub(super) fn first_unstable(&self, high_watermark: Offset) -> Option<Offset> {
        let stable_count = (self.ended).partition_point(|it| it.marker_offset < high_watermark);
        let ended = self.ended.get(stable_count).map(|it| it.first_offset);
        ended.into_iter().chain(self.first_open()).min()
    }

    /// Forgets the ended transactions that `high_watermark` has passed.
    pub fn stabilize(&mut self, high_watermark: Offset) {
        let is_stable = |first: &mut Ended| first.marker_offset < high_watermark;
        while self.ended.pop_front_if(is_stable).is_some() {}
    }

    /// Takes the ended transactions of `later`, the same log's state before it was truncated at
    /// `end`.
    pub fn rewind_from(&mut self, later: &Transactions, end: Offset) {
        let begun = later.ended.iter().filter(|it| it.first_offset < end);
        // An entry whose marker is truncated may stand for others whose markers are not.
        let cut = begun.map(|it| Ended {
            marker_offset: it.marker_offset.min(end - 1),
            ..*it
        });
        self.ended = cut.collect();
        self.end_offset = later.end_offset.min(end);
    }

    /// Starts the age of the open transactions that have none yet, which are the newest ones.
    pub fn start_ages(&mut self, now: Monotonic) {
        for since in self.open.values_mut().rev().take_while(|it| it.is_none()) {
            *since = Some(now);
        }
    }

    /// Returns since when the oldest open transaction has been known.
    pub fn open_since(&self) -> Option<Monotonic> {
        self.open.values().next().copied().flatten()
    }

    /// Starts the age of every open transaction that has none, after recovery or a truncation.
    pub fn start_all_ages(&mut self, now: Monotonic) {
        for since in self.open.values_mut() {
            since.get_or_insert(now);
        }
    }
}

impl PartialEq for Transactions {
    /// Compares only what a producer snapshot holds.
    fn eq(&self, other: &Transactions) -> bool {
        self.open.keys().eq(other.open.keys())
    }
}

impl Eq for Transactions {}

#[cfg(test)]
mod tests;
