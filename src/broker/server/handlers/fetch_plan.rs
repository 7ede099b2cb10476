//! Divides a response's space among the partitions that are on disk, and reserves the memory of
//! direct reads before any of them starts.
//!
//! Each partition first gets one chunk, in the order of the request, as in Kafka. The rest is then
//! divided equally, so that one large backlog cannot starve the others. Only the first direct read
//! may be shortened, because a shorter read discards part of what was read ahead for it.

use ringlog_protocol::types::TopicIdPartition;
use ringlog_storage::log::COLD_READ_SIZE;

use crate::server::node::Node;
use crate::server::response_memory::{Reservation, WINDOW_SIZE_MIN};
use crate::shard::PendingRead;

/// A response may hold one full read for each owner, but at least this many, to keep a disk busy.
const READ_COUNT_MIN: usize = 4;

/// Returns the bytes of direct reads that one response may hold. It gets more than its first reads
/// only while memory is plentiful, and only what its connection has shown to take in time.
pub(super) fn held_size_max(node: &Node, owner_count: usize, proven_size: usize) -> usize {
    let first_size = owner_count.max(READ_COUNT_MIN) * COLD_READ_SIZE;
    first_size.max(proven_size.min(node.response_memory.spare_for_reads()))
}

/// The reads of one round. Dropping it releases their memory.
pub(super) struct DiskPlan<'a> {
    pub(super) node: &'a Node,
    pub(super) is_follower: bool,
    /// Bytes that further reads may add to the response.
    pub(super) size_left: usize,
    /// Bytes that further reads may hold in memory.
    pub(super) held_left: usize,
    /// The next read is admitted even without space or memory, so that the reader makes progress.
    pub(super) must_admit: bool,
    pub(super) reservations: Vec<[Reservation; 2]>,
}

impl DiskPlan<'_> {
    /// Returns the bytes for each read, or `None` if it must wait for a later round or fetch.
    pub(super) fn divide(
        &mut self,
        reads: &[(TopicIdPartition, PendingRead)],
    ) -> Vec<Option<usize>> {
        let mut grants = Vec::from_iter(reads.iter().map(|it| self.admit(it.0, it.1)));
        let mut wants = Vec::from_iter(grants.iter().enumerate().filter_map(|(index, granted)| {
            let wanted = reads[index].1.estimate.size.checked_sub((*granted)?)?;
            (wanted > 0).then_some((wanted, index))
        }));
        // What a small backlog leaves of its share goes to the larger ones.
        wants.sort_unstable();
        for (position, &(wanted, index)) in wants.iter().enumerate() {
            let (partition, read) = reads[index];
            let count = wants.len() - position;
            let mut more = wanted.min(self.size_left / count);
            if read.is_direct() {
                more = self.reserve(partition, more.min(self.held_left / count));
            }
            self.size_left -= more;
            grants[index] = grants[index].map(|it| it + more);
        }
        grants
    }

    /// Returns the bytes for the first chunk of a read.
    fn admit(&mut self, partition: TopicIdPartition, read: PendingRead) -> Option<usize> {
        let must_admit = std::mem::take(&mut self.must_admit);
        let mut size = read.estimate.first_size;
        let fits = if read.is_direct() {
            size <= self.size_left.min(self.held_left)
        } else {
            self.size_left > 0
        };
        if !fits && !must_admit {
            return None;
        }
        if read.is_direct() {
            let batch_size_max = self.node.response_memory.batch_size_max();
            let reserved = self.reserve(partition, size.min(batch_size_max));
            if reserved < size {
                if !must_admit {
                    self.held_left += reserved;
                    self.reservations.pop();
                    return None;
                }
                // Its disk may hang, so the memory of other reads must not wait with it.
                self.held_left = 0;
            }
            // The other half of the minimum window is for cached records.
            size = size.min(reserved.max(WINDOW_SIZE_MIN / 2));
        } else {
            size = size.min(self.size_left);
        }
        self.size_left = self.size_left.saturating_sub(size);
        Some(size)
    }

    /// Reserves as much of `size` as possible for a direct read, and returns how much.
    fn reserve(&mut self, partition: TopicIdPartition, size: usize) -> usize {
        let memory = &self.node.response_memory;
        let wanted = memory.allowed(size, self.is_follower);
        let pending = memory.begin_read(&self.node.shard, partition, wanted);
        let reserved = memory.reserve(pending.size());
        let size = reserved.size();
        self.held_left = self.held_left.saturating_sub(size);
        self.reservations.push([pending, reserved]);
        size
    }
}
