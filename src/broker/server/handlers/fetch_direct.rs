//! Chooses the direct reads of a fetch, and reserves their memory before any of them starts.
//!
//! Partitions are chosen in the order of the request, as in Kafka. Only the first read may be
//! shortened, because a shorter read discards part of what was read ahead for it. The space that
//! these reads leave goes to batches that are only announced, and read while the response is sent.

use ringlog_base::types::TopicIdPartition;
use ringlog_storage::log::COLD_READ_SIZE;

use crate::server::node::Node;
use crate::server::response_memory::{Reservation, WINDOW_SIZE_MIN};

/// A response has one full read for each owner, but at least this many, to keep a disk busy.
const READ_COUNT_MIN: usize = 4;

/// Fewer bytes are not worth the read that announcing them needs.
const ANNOUNCED_SIZE_MIN: usize = 32 << 10;

/// The reads that were chosen for one round. Dropping it releases their memory.
pub(super) struct DirectPlan<'a> {
    node: &'a Node,
    is_follower: bool,
    /// Bytes that further reads may add to the response.
    size_left: usize,
    /// Bytes that further reads may hold in memory.
    held_left: usize,
    reservations: Vec<[Reservation; 2]>,
}

impl<'a> DirectPlan<'a> {
    pub(super) fn new(
        node: &'a Node,
        is_follower: bool,
        size_left: usize,
        owner_count: usize,
    ) -> DirectPlan<'a> {
        DirectPlan {
            node,
            is_follower,
            size_left,
            held_left: owner_count.max(READ_COUNT_MIN) * COLD_READ_SIZE,
            reservations: Vec::new(),
        }
    }

    /// Returns the bytes that a read of up to `size` may hold, or `None` if it must wait for a
    /// later fetch. The first read is always admitted.
    pub(super) fn admit(&mut self, partition: TopicIdPartition, size: usize) -> Option<usize> {
        let is_first = self.reservations.is_empty();
        if !is_first && size > self.size_left.min(self.held_left) {
            return None;
        }
        let memory = &self.node.response_memory;
        let wanted = memory.allowed(size.min(memory.batch_size_max()), self.is_follower);
        let pending = memory.begin_read(&self.node.shard, partition, wanted);
        let reserved = memory.reserve(pending.size());
        if reserved.size() < size {
            if !is_first {
                return None;
            }
            // Its disk may hang, so the memory of other reads must not wait with it.
            self.held_left = 0;
        }
        // The other half of the minimum window is for cached records.
        let granted = reserved.size().max(WINDOW_SIZE_MIN / 2).min(size);
        self.size_left = self.size_left.saturating_sub(granted);
        self.held_left = self.held_left.saturating_sub(size);
        self.reservations.push([pending, reserved]);
        Some(granted)
    }

    /// Returns how many of `size` bytes a partition may announce, once all reads are admitted.
    pub(super) fn announce(&mut self, size: usize) -> usize {
        let size = size.min(self.size_left);
        if size < ANNOUNCED_SIZE_MIN {
            return 0;
        }
        self.size_left -= size;
        size
    }
}
