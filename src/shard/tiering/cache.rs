//! The memory of a shard's remote reads: blocks of downloaded batches, and segment indexes.
//!
//! Downloads wait in order for their memory. A block that its reader has finished gives way at
//! once; any other does so only after it has been idle for a while, or readers would evict each
//! other's blocks before using them.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;

use crate::io::{Notify, Permit, Semaphore};
use crate::log_state::AbortedTransaction;
use crate::remote::{SegmentId, SegmentIndex};
use crate::types::{KafkaErrorCode, Monotonic, Offset};

/// Indexes get one part in this many of the memory.
const INDEX_SHARE: usize = 8;

/// How long an idle block stays while downloads wait for memory: after a use, and before its first.
const CONTENDED_IDLE_MAX: Duration = Duration::from_secs(1);
const CONTENDED_UNUSED_MAX: Duration = Duration::from_secs(3);

/// How long an idle block or index stays otherwise.
const IDLE_MAX: Duration = Duration::from_secs(30);

/// How long a failure is remembered before a read tries again.
const FAILURE_TIME: Duration = Duration::from_secs(1);

/// A session's ID, and the first offset of a block.
pub(super) type Key = (u64, Offset);

/// A session's ID, and a segment's.
type IndexKey = (u64, SegmentId);

/// Verified whole batches.
pub(super) struct Downloaded {
    pub(super) bytes: Bytes,
    /// For each chunk, the offset and the byte position that follow it.
    pub(super) ends: Vec<(Offset, usize)>,
    /// The aborted transactions that overlap the batches.
    pub(super) aborted: Vec<AbortedTransaction>,
    pub(super) _memory: Permit,
}

#[derive(Clone)]
pub(super) enum Content {
    Loading,
    Ready(Rc<Downloaded>),
    /// Without an error for the client, the read just returns no records.
    Failed(Option<KafkaErrorCode>),
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Usage {
    Unused,
    Used,
    /// A read has returned its last batch.
    Finished,
}

#[derive(Clone)]
pub(super) struct Block {
    pub(super) end_offset: Offset,
    pub(super) content: Content,
    /// It was requested before a reader needed it.
    pub(super) is_ahead: bool,
    usage: Usage,
    touched_at: Monotonic,
}

/// Owned by a shard.
///
/// **Invariant:** the blocks of a session do not overlap.
pub(super) struct ReadCache {
    pub(super) memory: Semaphore,
    /// Notified when a block has been loaded or has failed.
    pub(super) changed: Notify,
    blocks: RefCell<BTreeMap<Key, Block>>,
    indexes: RefCell<BTreeMap<IndexKey, (Rc<SegmentIndex>, Monotonic)>>,
    index_size: Cell<usize>,
    index_size_max: usize,
    next_owner: Cell<u64>,
}

impl ReadCache {
    pub(super) fn new(size: usize) -> ReadCache {
        ReadCache {
            memory: Semaphore::new(size - size / INDEX_SHARE),
            changed: Notify::new(),
            blocks: RefCell::default(),
            indexes: RefCell::default(),
            index_size: Cell::new(0),
            index_size_max: size / INDEX_SHARE,
            next_owner: Cell::new(0),
        }
    }

    pub(super) fn new_owner(&self) -> u64 {
        self.next_owner.replace(self.next_owner.get() + 1)
    }

    pub(super) fn memory_size(&self) -> usize {
        self.memory.capacity() - self.memory.available() + self.index_size.get()
    }

    /// Returns the block that holds an offset, and its key.
    pub(super) fn find(&self, (owner, offset): Key) -> Option<(Key, Block)> {
        let blocks = self.blocks.borrow();
        let (&key, block) = blocks.range((owner, 0)..=(owner, offset)).next_back()?;
        (offset < block.end_offset).then(|| (key, block.clone()))
    }

    /// Returns the first offset of the session's next block.
    pub(super) fn next_start(&self, (owner, offset): Key) -> Option<Offset> {
        let blocks = self.blocks.borrow();
        let mut later = blocks.range((owner, offset)..=(owner, Offset::MAX));
        later.next().map(|(key, _)| key.1)
    }

    /// Returns how many sessions have blocks.
    pub(super) fn reader_count(&self) -> usize {
        let mut last = None;
        let blocks = self.blocks.borrow();
        let firsts = (blocks.keys()).filter(|key| last.replace(key.0) != Some(key.0));
        firsts.count()
    }

    /// Removes the failed blocks up to `end_offset`. Returns whether no other block is left there.
    pub(super) fn clear_failures(&self, (owner, offset): Key, end_offset: Offset) -> bool {
        let is_failed = |_: &Key, it: &mut Block| matches!(it.content, Content::Failed(_));
        let range = (owner, offset)..(owner, end_offset);
        (self.blocks.borrow_mut().extract_if(range, is_failed)).for_each(drop);
        self.is_free((owner, offset), end_offset)
    }

    fn is_free(&self, key: Key, end_offset: Offset) -> bool {
        self.find(key).is_none() && self.next_start(key).is_none_or(|it| it >= end_offset)
    }

    /// Adds a block that is being loaded.
    pub(super) fn reserve(&self, key: Key, end_offset: Offset, is_ahead: bool) {
        assert!(self.is_free(key, end_offset), "blocks do not overlap");
        let block = Block {
            end_offset,
            content: Content::Loading,
            is_ahead,
            usage: Usage::Unused,
            touched_at: Monotonic(0),
        };
        self.blocks.borrow_mut().insert(key, block);
    }

    pub(super) fn complete(&self, key: Key, content: Content, now: Monotonic) {
        let mut blocks = self.blocks.borrow_mut();
        let block = blocks.get_mut(&key).expect("a loading block stays");
        (block.content, block.touched_at) = (content, now);
    }

    pub(super) fn remove(&self, key: Key) {
        self.blocks.borrow_mut().remove(&key);
    }

    pub(super) fn used(&self, key: Key, usage: Usage, now: Monotonic) {
        if let Some(block) = self.blocks.borrow_mut().get_mut(&key) {
            (block.usage, block.touched_at) = (usage, now);
        }
        if usage == Usage::Finished && self.memory.waiter_count() > 0 {
            self.remove(key);
        }
    }

    /// Frees finished blocks, oldest first, until `size` bytes are available.
    pub(super) fn make_room(&self, size: usize) {
        while self.memory.available() < size {
            let blocks = self.blocks.borrow();
            let finished = blocks.iter().filter(|(_, it)| it.usage == Usage::Finished);
            let oldest = finished.min_by_key(|(_, it)| it.touched_at);
            let Some(key) = oldest.map(|(&key, _)| key) else {
                return;
            };
            drop(blocks);
            self.remove(key);
        }
    }

    /// Frees what has been idle for too long, and forgets old failures.
    pub(super) fn expire(&self, now: Monotonic) {
        let is_contended = self.memory.waiter_count() > 0;
        self.blocks.borrow_mut().retain(|_, block| {
            let idle_max = match (&block.content, block.usage) {
                (Content::Loading, _) => return true,
                (Content::Failed(_), _) => FAILURE_TIME,
                (_, Usage::Finished) => CONTENDED_IDLE_MAX,
                _ if !is_contended => IDLE_MAX,
                (_, Usage::Used) => CONTENDED_IDLE_MAX,
                (_, Usage::Unused) => CONTENDED_UNUSED_MAX,
            };
            now.since(block.touched_at) < idle_max
        });
        self.indexes.borrow_mut().retain(|_, (index, used_at)| {
            let is_kept = now.since(*used_at) < IDLE_MAX;
            if !is_kept {
                self.index_size.update(|it| it - index.memory_size());
            }
            is_kept
        });
    }

    pub(super) fn index(&self, key: IndexKey, now: Monotonic) -> Option<Rc<SegmentIndex>> {
        let mut indexes = self.indexes.borrow_mut();
        let (index, used_at) = indexes.get_mut(&key)?;
        *used_at = now;
        Some(Rc::clone(index))
    }

    /// Keeps an index, in place of the least recently used ones if necessary.
    pub(super) fn keep_index(&self, key: IndexKey, index: &Rc<SegmentIndex>, now: Monotonic) {
        let mut indexes = self.indexes.borrow_mut();
        let mut evicted = Some(key);
        while let Some(key) = evicted {
            let freed = indexes.remove(&key).map_or(0, |(it, _)| it.memory_size());
            self.index_size.update(|it| it - freed);
            let is_full = self.index_size.get() + index.memory_size() > self.index_size_max;
            let entries = indexes.iter().filter(|_| is_full);
            evicted = entries.min_by_key(|(_, it)| it.1).map(|(&key, _)| key);
        }
        self.index_size.update(|it| it + index.memory_size());
        indexes.insert(key, (Rc::clone(index), now));
    }
}
