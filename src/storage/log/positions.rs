//! Predicts where a large batch will lie in its segment, before it is received.
//!
//! A batch whose address equals its file position modulo the write unit is written without a copy.
//! A prediction reserves nothing. If it is wrong, the batch is copied, and its append corrects the
//! later predictions.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use ringlog_io::{Reactor, ReceiveBuffer};
use ringlog_protocol::types::TopicIdPartition;

/// For a smaller batch, a read of its own costs about as much as the copy.
pub const PREDICTED_SIZE_MIN: usize = 48 << 10;

/// Partitions that share a slot spoil only each other's predictions.
const SLOT_COUNT: usize = 1024;

/// The buffers of one slot between the socket and the log. Older ones are forgotten.
const EXPECTED_COUNT_MAX: usize = 32;

/// The predictions of a node. Clones share them.
#[derive(Clone)]
pub struct Positions(Arc<[Mutex<Slot>]>);

#[derive(Default)]
struct Slot {
    /// The segment's size after the last append.
    end: u64,
    /// The addresses of the batches that will probably follow, in order.
    expected: VecDeque<Range<usize>>,
}

impl Slot {
    fn next_position(&self) -> u64 {
        self.end + self.expected.iter().map(|it| it.len() as u64).sum::<u64>()
    }

    fn expect(&mut self, addresses: Range<usize>) {
        if self.expected.len() == EXPECTED_COUNT_MAX {
            self.expected.pop_front();
        }
        self.expected.push_back(addresses);
    }

    /// The batches that this one has overtaken count as rejected.
    fn appended(&mut self, end_address: usize, end: u64) {
        self.end = end;
        let has_it = |it: &Range<usize>| it.start < end_address && end_address <= it.end;
        if let Some(index) = self.expected.iter().rposition(has_it) {
            self.expected.drain(..index);
            self.expected[0].start = end_address;
        }
    }
}

impl Default for Positions {
    fn default() -> Positions {
        Positions((0..SLOT_COUNT).map(|_| Mutex::default()).collect())
    }
}

impl Positions {
    fn slot(&self, of: TopicIdPartition) -> MutexGuard<'_, Slot> {
        // Topic IDs are random.
        let first = u128::from_be_bytes(of.topic_id.0) as usize;
        let slot = &self.0[first.wrapping_add(of.partition as usize) % SLOT_COUNT];
        slot.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns a buffer for a partition's next `size` bytes of batches, and `extra_size` others.
    pub fn buffer(
        &self,
        reactor: &Reactor,
        partition: TopicIdPartition,
        size: usize,
        extra_size: usize,
    ) -> ReceiveBuffer {
        let position = self.slot(partition).next_position();
        let buffer = reactor.receive_buffer(size + extra_size, position);
        let start = buffer.as_ref().as_ptr().addr();
        self.slot(partition).expect(start..start + size);
        buffer
    }

    /// Notes that `batch` ends at the position `end` of its segment.
    pub(super) fn appended(&self, partition: TopicIdPartition, batch: &[u8], end: u64) {
        self.slot(partition)
            .appended(batch.as_ptr_range().end.addr(), end);
    }
}

#[cfg(test)]
mod tests {
    use ringlog_io::sim::Random;

    use super::*;

    #[test]
    fn predictions_recover_from_any_surprise_while_the_pipeline_stays_full() {
        let mut random = Random::stream(1, "positions", 0);
        for depth in [1, 2, 5, 20] {
            let mut slot = Slot::default();
            let mut queue = VecDeque::new();
            let mut end = 0;
            for number in 0..6000 {
                // Addresses are reused, but not while their batch can be waiting.
                let start = (number % (depth + 12)) << 20;
                let addresses = start..start + random.between(100, 200_000) as usize;
                queue.push_back((slot.next_position(), addresses.clone()));
                slot.expect(addresses);
                if queue.len() < depth {
                    continue;
                }
                match (number % 100, random.below(4)) {
                    (10.., _) => {}
                    (_, 0) => end = 0,
                    (_, 1) => end += 78,
                    (_, 2) => queue.swap(0, depth.min(2) - 1),
                    _ => {
                        queue.pop_front();
                        continue;
                    }
                }
                let (predicted, addresses) = queue.pop_front().unwrap();
                assert!(
                    number % 100 < 12 + depth || predicted == end,
                    "{depth}: {number}"
                );
                // A follower's buffer has several batches.
                slot.appended(addresses.start + 70, end + 70);
                end += addresses.len() as u64;
                slot.appended(addresses.end, end);
            }
        }
    }
}
