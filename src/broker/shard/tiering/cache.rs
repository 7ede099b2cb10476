//! The memory of remote reads: blocks of downloaded batches, and segment indexes. All shards draw
//! on one budget for blocks, but each can evict only its own.
//!
//! Downloads wait in order for their memory. A block that its reader has finished gives way at
//! once; any other does so only after it has been idle for a while, or readers would evict each
//! other's blocks before using them.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use ringlog_io::{Notify, SharedPermit, SharedSemaphore};
use ringlog_log_state::AbortedTransaction;
use ringlog_protocol::types::{KafkaErrorCode, Monotonic, Offset};
use ringlog_storage::remote::{SegmentId, SegmentIndex};

/// Indexes get one part in this many of the memory.
const INDEX_SHARE: usize = 8;

/// How long an idle block stays while downloads wait for memory: after a use, and before its first.
const CONTENDED_IDLE_MAX: Duration = Duration::from_secs(1);
const CONTENDED_UNUSED_MAX: Duration = Duration::from_secs(3);

/// How long an idle block or index stays otherwise.
const IDLE_MAX: Duration = Duration::from_secs(30);

/// How long a failure is remembered before a read tries again.
const FAILURE_TIME: Duration = Duration::from_secs(1);

/// The bounds of a partition's read-ahead window, in blocks.
const WINDOW_MIN: usize = 4;
const WINDOW_MAX: usize = 256;

/// Segments whose indexes are requested ahead of the window, at most.
pub(super) const PREFETCHED_COUNT_MAX: usize = 8;

/// A longer download is limited by bandwidth, which a wider window would only divide further.
const WIDENING_TIME_MAX: Duration = Duration::from_secs(2);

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
    pub(super) _memory: SharedPermit,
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
    /// A reader needed it before it was loaded.
    pub(super) is_awaited: bool,
    usage: Usage,
    touched_at: Monotonic,
}

/// Shared by the shards of a node.
#[derive(Clone)]
pub(super) struct ReadMemory {
    blocks: SharedSemaphore,
    index_size_max: usize,
    /// Sessions that have blocks.
    reader_count: Arc<AtomicUsize>,
    /// How often read-ahead has found too little memory.
    shortage_count: Arc<AtomicUsize>,
}

impl ReadMemory {
    pub(super) fn new(size: usize) -> ReadMemory {
        ReadMemory {
            blocks: SharedSemaphore::new(size - size / INDEX_SHARE),
            index_size_max: size / INDEX_SHARE,
            reader_count: Arc::default(),
            shortage_count: Arc::default(),
        }
    }

    /// Returns the bytes of all shards' blocks.
    pub(super) fn used_size(&self) -> usize {
        self.blocks.capacity() - self.blocks.available()
    }
}

/// The read-ahead of a session that has blocks.
struct Reader {
    /// In blocks. It doubles when the reader has to wait for a block that was requested ahead.
    window: usize,
    /// The latest segments whose indexes were requested ahead, newest first.
    prefetched: VecDeque<SegmentId>,
}

/// Owned by a shard.
///
/// **Invariant:** the blocks of a session do not overlap.
pub(super) struct ReadCache {
    node: ReadMemory,
    /// The node's count at the previous expiry.
    shortage_count: Cell<usize>,
    /// By session ID.
    readers: RefCell<BTreeMap<u64, Reader>>,
    /// Notified when a block has been loaded or has failed.
    pub(super) changed: Notify,
    /// Notified when the shard's periodic work may be due sooner.
    pub(super) rescheduled: Notify,
    blocks: RefCell<BTreeMap<Key, Block>>,
    indexes: RefCell<BTreeMap<IndexKey, (Rc<SegmentIndex>, Monotonic)>>,
    index_size: Cell<usize>,
    index_size_max: usize,
    next_owner: Cell<u64>,
}

impl ReadCache {
    pub(super) fn new(node: ReadMemory, shard_count: usize) -> ReadCache {
        ReadCache {
            shortage_count: Cell::new(0),
            readers: RefCell::default(),
            changed: Notify::new(),
            rescheduled: Notify::new(),
            blocks: RefCell::default(),
            indexes: RefCell::default(),
            index_size: Cell::new(0),
            index_size_max: node.index_size_max / shard_count,
            node,
            next_owner: Cell::new(0),
        }
    }

    pub(super) fn new_owner(&self) -> u64 {
        self.next_owner.replace(self.next_owner.get() + 1)
    }

    pub(super) fn memory(&self) -> &SharedSemaphore {
        &self.node.blocks
    }

    pub(super) fn index_size(&self) -> usize {
        self.index_size.get()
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

    /// Returns the bytes that one session may read ahead.
    pub(super) fn share(&self) -> usize {
        self.memory().capacity() / 4 * 3 / self.node.reader_count.load(Relaxed).max(1)
    }

    pub(super) fn window(&self, owner: u64) -> usize {
        self.readers
            .borrow()
            .get(&owner)
            .map_or(WINDOW_MIN, |it| it.window)
    }

    /// Returns whether `size` bytes may be read `distance` blocks ahead. Some memory stays free for
    /// waiting readers, and a widened window also leaves some for the first blocks of others.
    pub(super) fn admits_ahead(&self, distance: usize, size: usize) -> bool {
        let memory = self.memory();
        let needed = size + memory.capacity() / if distance < WINDOW_MIN { 8 } else { 4 };
        self.make_room(needed);
        let is_admitted = !memory.has_waiters() && memory.available() >= needed;
        if !is_admitted {
            self.node.shortage_count.fetch_add(1, Relaxed);
        }
        is_admitted
    }

    /// Returns whether an index is to be requested ahead, and records that it is.
    pub(super) fn begin_prefetch(&self, (owner, id): IndexKey) -> bool {
        let mut readers = self.readers.borrow_mut();
        let reader = readers.get_mut(&owner).filter(|it| it.window > WINDOW_MIN);
        let Some(reader) = reader.filter(|it| !it.prefetched.contains(&id)) else {
            return false;
        };
        reader.prefetched.truncate(PREFETCHED_COUNT_MAX - 1);
        reader.prefetched.push_front(id);
        true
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
    pub(super) fn reserve(&self, key: Key, end_offset: Offset, is_ahead: bool, now: Monotonic) {
        assert!(self.is_free(key, end_offset), "blocks do not overlap");
        let block = Block {
            end_offset,
            content: Content::Loading,
            is_ahead,
            is_awaited: false,
            usage: Usage::Unused,
            touched_at: now,
        };
        self.blocks.borrow_mut().insert(key, block);
        self.rescheduled.notify_all();
        self.readers.borrow_mut().entry(key.0).or_insert_with(|| {
            self.node.reader_count.fetch_add(1, Relaxed);
            Reader {
                window: WINDOW_MIN,
                prefetched: VecDeque::new(),
            }
        });
    }

    /// Records that a reader waits for a block.
    pub(super) fn awaited(&self, key: Key) {
        if let Some(block) = self.blocks.borrow_mut().get_mut(&key) {
            block.is_awaited = true;
        }
    }

    pub(super) fn complete(&self, key: Key, content: Content, now: Monotonic) {
        let mut blocks = self.blocks.borrow_mut();
        let block = blocks.get_mut(&key).expect("a loading block stays");
        if block.is_ahead
            && block.is_awaited
            && matches!(content, Content::Ready(_))
            && now.since(block.touched_at) < WIDENING_TIME_MAX
            && let Some(reader) = self.readers.borrow_mut().get_mut(&key.0)
        {
            reader.window = WINDOW_MAX.min(2 * reader.window);
        }
        (block.content, block.touched_at) = (content, now);
    }

    pub(super) fn remove(&self, key: Key) {
        self.blocks.borrow_mut().remove(&key);
    }

    pub(super) fn used(&self, key: Key, usage: Usage, now: Monotonic) {
        if let Some(block) = self.blocks.borrow_mut().get_mut(&key) {
            (block.usage, block.touched_at) = (usage, now);
        }
        if usage == Usage::Finished && self.memory().has_waiters() {
            self.remove(key);
        } else if usage == Usage::Finished {
            // Other shards cannot evict finished blocks, so those stay only in plentiful memory.
            self.make_room(self.memory().capacity() / 2);
        }
    }

    /// Frees finished blocks, oldest first, until `size` bytes are available.
    pub(super) fn make_room(&self, size: usize) {
        while self.memory().available() < size {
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

    /// Returns whether the shard holds none of the memory for which other shards may wait.
    pub(super) fn is_idle(&self) -> bool {
        self.blocks.borrow().is_empty() && self.readers.borrow().is_empty()
    }

    /// Frees what has been idle for too long, and forgets old failures.
    pub(super) fn expire(&self, now: Monotonic) {
        let is_contended = self.memory().has_waiters();
        let shortage_count = self.node.shortage_count.load(Relaxed);
        let is_short = self.shortage_count.replace(shortage_count) != shortage_count;
        let mut slowed = Vec::new();
        self.blocks.borrow_mut().retain(|&(owner, _), block| {
            let gives_way = is_contended || (is_short && self.window(owner) > WINDOW_MIN);
            let idle_max = match (&block.content, block.usage) {
                (Content::Loading, _) => return true,
                (Content::Failed(_), _) => FAILURE_TIME,
                (_, Usage::Finished) if is_contended => Duration::ZERO,
                (_, Usage::Finished) => CONTENDED_IDLE_MAX,
                _ if !gives_way => IDLE_MAX,
                (_, Usage::Used) => CONTENDED_IDLE_MAX,
                (_, Usage::Unused) => CONTENDED_UNUSED_MAX,
            };
            let is_kept = now.since(block.touched_at) < idle_max;
            if !is_kept && block.usage == Usage::Unused {
                slowed.push(owner);
            }
            is_kept
        });
        self.readers.borrow_mut().retain(|owner, reader| {
            if slowed.contains(owner) {
                reader.window = WINDOW_MIN.max(reader.window / 2);
            }
            let has_blocks = self.next_start((*owner, 0)).is_some();
            self.node
                .reader_count
                .fetch_sub(usize::from(!has_blocks), Relaxed);
            has_blocks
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

#[cfg(test)]
mod tests;
