//! Keeps batches from disk that responses send in chunks, so that each is read once.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use ringlog_protocol::types::{Offset, TopicIdPartition};
use ringlog_storage::log::{COLD_READ_SIZE, ReadBatches, ReadSource};

use super::query::DeferredRange;
use crate::shard::kernel::core::Core;

/// A shard keeps this many bytes, or one larger batch. Further batches are read for each chunk.
const SIZE_MAX: usize = 16 << 20;

/// A batch is dropped after a whole interval without a read.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct BatchKey {
    pub(super) partition: TopicIdPartition,
    /// A generation in which the log had the batch.
    pub(super) generation: u64,
    pub(super) offset: Offset,
}

impl BatchKey {
    pub(super) fn first_of(range: &DeferredRange) -> Option<BatchKey> {
        Some(BatchKey {
            partition: range.partition,
            generation: range.generation?,
            offset: range.offset,
        })
    }
}

struct Entry {
    key: BatchKey,
    batch: ReadBatches,
    was_used: bool,
}

/// Lives on the shard that owns the partitions.
#[derive(Default)]
pub(super) struct SplitBatches {
    entries: RefCell<Vec<Entry>>,
    is_expiring: Cell<bool>,
}

impl SplitBatches {
    pub(super) fn take(&self, key: BatchKey) -> Option<ReadBatches> {
        let mut entries = self.entries.borrow_mut();
        let index = entries.iter().position(|it| it.key == key)?;
        Some(entries.swap_remove(index).batch)
    }
}

/// Keeps a single batch for the next chunk, if there is space.
pub(super) fn keep(core: &Rc<Core>, key: BatchKey, batch: &ReadBatches) {
    let batches = &core.fetches.split_batches;
    let mut entries = batches.entries.borrow_mut();
    // A batch keeps the whole buffer of its read in memory.
    let charge = |batch: &ReadBatches| batch.size.max(COLD_READ_SIZE);
    let used: usize = entries.iter().map(|it| charge(&it.batch)).sum();
    let is_full = used > 0 && used + charge(batch) > SIZE_MAX;
    if is_full || batch.source != ReadSource::Disk || entries.iter().any(|it| it.key == key) {
        return;
    }
    entries.push(Entry {
        key,
        batch: batch.clone(),
        was_used: true,
    });
    drop(entries);
    if !batches.is_expiring.replace(true) {
        core.reactor.spawn(expire(Rc::clone(core))).detach();
    }
}

async fn expire(core: Rc<Core>) {
    let batches = &core.fetches.split_batches;
    while batches.is_expiring.get() {
        core.reactor.sleep(EXPIRY_INTERVAL).await;
        let mut entries = batches.entries.borrow_mut();
        entries.retain_mut(|it| std::mem::take(&mut it.was_used));
        batches.is_expiring.set(!entries.is_empty());
    }
}
