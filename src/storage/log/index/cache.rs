//! The blocks of index files that one shard has read in one log directory.

use std::any::Any;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;

use super::entries::{BLOCK_LENGTH, Entry, SegmentIndex};

/// The memory of all blocks. It has the offset indexes of at least 4 GiB of records.
const SIZE_MAX: usize = 8 << 20;

/// The memory that a block takes in addition to its entries.
const BLOCK_OVERHEAD: usize = 160;

/// Cached information about a segment's index files. Resetting it to the default invalidates the
/// cached blocks.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub(in crate::log) struct FileFacts {
    /// Names these files in the cache, once it is not 0.
    pub(in crate::log) id: u64,
    /// The entries in each file of a sealed segment.
    pub(in crate::log) counts: [Option<u32>; 2],
    /// A rebuild has failed, because the segment is corrupt too.
    pub(in crate::log) is_beyond_repair: bool,
}

/// The increasing entries at the start of a block: all of them, unless it is corrupt.
pub(in crate::log) type Block<E> = Rc<Vec<E>>;

/// The files' ID, the kind of index, and the number of the block.
type Key = (u64, usize, usize);

struct Cached {
    block: Rc<dyn Any>,
    size: usize,
    was_used: Cell<bool>,
}

pub(in crate::log) struct IndexCache {
    blocks: RefCell<BTreeMap<Key, Cached>>,
    /// The next block to be evicted is the first, unless it was used since it was last queued.
    queue: RefCell<VecDeque<Key>>,
    size: Cell<usize>,
    /// The size of all caches of the shard.
    shard_size: Rc<Cell<usize>>,
    last_id: Cell<u64>,
}

impl Drop for IndexCache {
    fn drop(&mut self) {
        self.set_size(0);
    }
}

impl IndexCache {
    pub(in crate::log) fn new(shard_size: Rc<Cell<usize>>) -> IndexCache {
        IndexCache {
            blocks: RefCell::default(),
            queue: RefCell::default(),
            size: Cell::new(0),
            shard_size,
            last_id: Cell::new(0),
        }
    }

    fn set_size(&self, size: usize) {
        let before = self.size.replace(size);
        self.shard_size.update(|it| it - before + size);
    }

    /// Returns the facts about a segment's files, with an ID.
    pub(in crate::log) fn facts_of(&self, known: &Cell<FileFacts>) -> FileFacts {
        let mut facts = known.get();
        if facts.id == 0 {
            self.last_id.update(|it| it + 1);
            facts.id = self.last_id.get();
            known.set(facts);
        }
        facts
    }

    pub(in crate::log) fn get<E: Entry>(&self, id: u64, number: usize) -> Option<Block<E>> {
        let blocks = self.blocks.borrow();
        let cached = blocks.get(&(id, E::KIND, number))?;
        cached.was_used.set(true);
        Rc::clone(&cached.block).downcast().ok()
    }

    pub(in crate::log) fn insert<E: Entry>(&self, id: u64, number: usize, block: &Block<E>) {
        let (mut blocks, mut queue) = (self.blocks.borrow_mut(), self.queue.borrow_mut());
        let key = (id, E::KIND, number);
        if blocks.contains_key(&key) {
            return;
        }
        let size = block.capacity() * size_of::<E>() + BLOCK_OVERHEAD;
        self.set_size(self.size.get() + size);
        while self.size.get() > SIZE_MAX
            && let Some(oldest) = queue.pop_front()
        {
            if blocks[&oldest].was_used.take() {
                queue.push_back(oldest);
            } else {
                self.set_size(self.size.get() - blocks[&oldest].size);
                blocks.remove(&oldest);
            }
        }
        let cached = Cached {
            block: Rc::clone(block) as Rc<dyn Any>,
            size,
            was_used: Cell::new(false),
        };
        blocks.insert(key, cached);
        queue.push_back(key);
    }

    /// Replaces the information about a sealed segment's files by `index`, and caches at most the
    /// last `block_count_max` blocks of each.
    pub(in crate::log) fn adopt(
        &self,
        known: &Cell<FileFacts>,
        index: &SegmentIndex,
        block_count_max: usize,
    ) {
        known.set(FileFacts {
            counts: index.counts().map(|it| Some(it as u32)),
            ..FileFacts::default()
        });
        let id = self.facts_of(known).id;
        self.insert_last(id, index, &index.offsets, block_count_max);
        self.insert_last(id, index, &index.times, block_count_max);
    }

    fn insert_last<E: Entry>(&self, id: u64, index: &SegmentIndex, entries: &[E], count: usize) {
        let first = index.stored_counts[E::KIND] / BLOCK_LENGTH;
        for (at, block) in entries.chunks(BLOCK_LENGTH).enumerate().rev().take(count) {
            self.insert(id, first + at, &Rc::new(block.to_vec()));
        }
    }
}

#[cfg(test)]
mod tests {
    use ringlog_log_state::OffsetIndexEntry;

    use super::*;

    #[test]
    fn a_block_in_use_survives_a_scan_and_the_size_stays_within_the_limit() {
        let shard_size = Rc::default();
        let cache = IndexCache::new(Rc::clone(&shard_size));
        let block = Rc::new(vec![OffsetIndexEntry::decode(&[1; 8]); BLOCK_LENGTH]);
        cache.insert(1, 0, &block);
        for number in 0..5_000 {
            cache.insert(2, number, &block);
            assert!(cache.get::<OffsetIndexEntry>(1, 0).is_some());
            assert!(cache.size.get() <= SIZE_MAX);
        }
        assert!(cache.get::<OffsetIndexEntry>(2, 0).is_none());
        let count = SIZE_MAX / (8 * BLOCK_LENGTH + BLOCK_OVERHEAD);
        assert_eq!(cache.blocks.borrow().len(), count);
        assert_eq!(shard_size.get(), cache.size.get());
        drop(cache);
        assert_eq!(shard_size.get(), 0);
    }
}
