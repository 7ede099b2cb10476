//! A partition's producers in the order of their IDs, densely packed.
//!
//! IDs arrive in nearly ascending order, which would leave the nodes of a `BTreeMap` half empty.

use ringlog_protocol::types::{ProducerEpoch, ProducerId};

use super::producer_entry::ProducerEntry;

/// Bounds the entries that one insertion moves.
const CHUNK_LEN_MAX: usize = 128;

/// A chunk grows by at most this many entries, which bounds its unused memory.
const GROWTH_MAX: usize = 8;

#[derive(Clone, Debug, Default)]
pub(super) struct ProducerTable {
    /// **Invariant:** no chunk is empty, and IDs ascend within and across chunks.
    chunks: Vec<Vec<ProducerEntry>>,
    len: usize,
    /// The sum of [`ProducerEntry::memory_size`].
    memory_size: usize,
}

impl ProducerTable {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn memory_size(&self) -> usize {
        self.memory_size
    }

    pub(super) fn iter(&self) -> impl DoubleEndedIterator<Item = &ProducerEntry> + Clone {
        self.chunks.iter().flatten()
    }

    /// Returns the chunk for `id`, and the index that it has or would get in that chunk.
    fn locate(&self, id: ProducerId) -> (usize, Result<usize, usize>) {
        let Some((_, later)) = self.chunks.split_first() else {
            return (0, Err(0));
        };
        let chunk = later.partition_point(|it| it[0].producer_id <= id);
        (
            chunk,
            self.chunks[chunk].binary_search_by_key(&id, |it| it.producer_id),
        )
    }

    pub(super) fn get(&self, id: ProducerId) -> Option<&ProducerEntry> {
        let (chunk, index) = self.locate(id);
        index.ok().map(|index| &self.chunks[chunk][index])
    }

    /// Changes a producer, which is added with `epoch` if it is unknown.
    pub(super) fn update<T>(
        &mut self,
        id: ProducerId,
        epoch: ProducerEpoch,
        change: impl FnOnce(&mut ProducerEntry) -> T,
    ) -> T {
        let (chunk, index) = match self.locate(id) {
            (chunk, Ok(index)) => (chunk, index),
            (chunk, Err(index)) => self.insert_at(chunk, index, ProducerEntry::new(id, epoch)),
        };
        let entry = &mut self.chunks[chunk][index];
        self.memory_size -= entry.memory_size();
        let result = change(entry);
        debug_assert_eq!(entry.producer_id, id);
        self.memory_size += entry.memory_size();
        result
    }

    /// Returns the entry's chunk and index, which a split may have changed.
    fn insert_at(&mut self, chunk: usize, index: usize, entry: ProducerEntry) -> (usize, usize) {
        self.len += 1;
        self.memory_size += entry.memory_size();
        let Some(entries) = self.chunks.get_mut(chunk) else {
            self.chunks = vec![vec![entry]];
            return (0, 0);
        };
        if entries.len() == entries.capacity() {
            entries.reserve_exact(entries.len().min(GROWTH_MAX));
        }
        entries.insert(index, entry);
        if entries.len() < CHUNK_LEN_MAX {
            return (chunk, index);
        }
        let upper = entries.split_off(CHUNK_LEN_MAX / 2);
        entries.shrink_to_fit();
        self.chunks.insert(chunk + 1, upper);
        index
            .checked_sub(CHUNK_LEN_MAX / 2)
            .map_or((chunk, index), |index| (chunk + 1, index))
    }

    pub(super) fn remove(&mut self, id: ProducerId) -> Option<ProducerEntry> {
        let (chunk, index) = self.locate(id);
        let index = index.ok()?;
        let entry = self.chunks[chunk].remove(index);
        if self.chunks[chunk].is_empty() {
            self.chunks.remove(chunk);
        }
        self.len -= 1;
        self.memory_size -= entry.memory_size();
        Some(entry)
    }

    /// Lets `keep` change each producer. Returns how many it has removed.
    pub(super) fn retain(&mut self, mut keep: impl FnMut(&mut ProducerEntry) -> bool) -> usize {
        let (mut len, mut memory_size) = (0, 0);
        self.chunks.retain_mut(|chunk| {
            chunk.retain_mut(&mut keep);
            chunk.shrink_to_fit();
            len += chunk.len();
            memory_size += chunk.iter().map(ProducerEntry::memory_size).sum::<usize>();
            !chunk.is_empty()
        });
        self.chunks.shrink_to_fit();
        self.memory_size = memory_size;
        std::mem::replace(&mut self.len, len) - len
    }
}

impl PartialEq for ProducerTable {
    fn eq(&self, other: &ProducerTable) -> bool {
        self.iter().eq(other.iter())
    }
}

impl Eq for ProducerTable {}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::BatchMetadata;

    /// Ascending, descending, nearly ascending, and scattered with repetitions.
    const ORDERS: [fn(i64) -> i64; 4] = [|it| it, |it| -it, |it| it ^ 21, |it| it * it % 1_009];

    #[test]
    fn it_behaves_like_a_map_in_every_order() {
        for order in ORDERS {
            let (mut table, mut model) = (ProducerTable::default(), BTreeMap::new());
            assert_eq!(table.remove(0), None);
            for step in 0..3_000 {
                let (id, earlier) = (order(step), order(step / 2));
                let batch = BatchMetadata {
                    last_offset: step,
                    ..BatchMetadata::default()
                };
                table.update(id, 0, |it| it.push(batch));
                model
                    .entry(id)
                    .or_insert_with(|| ProducerEntry::new(id, 0))
                    .push(batch);
                assert_eq!(table.get(earlier), model.get(&earlier));
                if step % 1_000 < 400 {
                    assert_eq!(table.remove(earlier), model.remove(&earlier));
                } else if step % 700 == 0 {
                    let removed = model.extract_if(.., |id, _| id % 500 > 200).count();
                    assert_eq!(table.retain(|it| it.producer_id % 500 <= 200), removed);
                }
            }
            assert!(table.iter().eq(model.values()));
            let size: usize = model.values().map(ProducerEntry::memory_size).sum();
            assert_eq!((table.len(), table.memory_size()), (model.len(), size));
        }
    }

    #[test]
    fn a_producer_with_one_batch_takes_less_than_100_bytes() {
        for order in &ORDERS[..3] {
            let mut table = ProducerTable::default();
            for step in 0..5_000 {
                table.update(order(step), 0, |it| it.push(BatchMetadata::default()));
            }
            let unused: usize = table.chunks.iter().map(|it| it.capacity() - it.len()).sum();
            assert!(table.memory_size() + unused * size_of::<ProducerEntry>() < 5_000 * 100);
        }
    }
}
