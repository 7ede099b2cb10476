//! The partitions of a Produce request, on their way to their owners and back.
//!
//! An owner gets one vector of entries and one reference to the frame. It replaces each batch with
//! its result and returns the vector, so the shard that allocated the vector also frees it.

use std::ops::Range;

use bytes::Bytes;

use super::append::BatchRef;
use super::replica::ProduceResult;
use crate::batch::{BatchHeader, ValidatedBatch};
use crate::shard::kernel::items::ProduceItem;
use crate::types::{KafkaErrorCode, TopicIdPartition};

/// The partitions of a request, in its order.
pub(crate) struct ProduceEntries {
    pub(crate) entries: Vec<ProduceEntry>,
    pub(crate) frame: Bytes,
    /// The memory that a slice of the request keeps allocated.
    pub(crate) request_size: usize,
}

impl ProduceEntries {
    pub(in crate::shard) fn of_items(items: Vec<ProduceItem>, request_size: usize) -> Self {
        let entries = items
            .into_iter()
            .map(|it| ProduceEntry::new(it.partition, EntryState::Valid(it.batch.into())));
        ProduceEntries {
            entries: entries.collect(),
            frame: Bytes::new(),
            request_size,
        }
    }
}

/// One partition of a request.
pub(crate) struct ProduceEntry {
    pub(crate) partition: TopicIdPartition,
    /// In the vector of one of several owners: the entry's index in the request.
    pub(super) request_index: u32,
    pub(crate) state: EntryState,
}

pub(crate) enum EntryState {
    Valid(ProduceBatch),
    /// The owner has taken the batch.
    Waiting,
    Complete(ProduceResult),
    /// The batch was not admitted to its transaction. The code in the response depends on the
    /// request's version.
    NotEnlisted(KafkaErrorCode),
}

impl ProduceEntry {
    pub(crate) fn new(partition: TopicIdPartition, state: EntryState) -> ProduceEntry {
        ProduceEntry {
            partition,
            request_index: 0,
            state,
        }
    }

    pub(crate) fn batch(&self) -> Option<&ProduceBatch> {
        match &self.state {
            EntryState::Valid(batch) => Some(batch),
            _ => None,
        }
    }

    /// Takes the batch, which must be there, and leaves the entry waiting.
    pub(super) fn take_batch(&mut self) -> ProduceBatch {
        match std::mem::replace(&mut self.state, EntryState::Waiting) {
            EntryState::Valid(batch) => batch,
            _ => unreachable!("a batch is taken once"),
        }
    }

    pub(super) fn complete(&mut self, state: EntryState) {
        let before = std::mem::replace(&mut self.state, state);
        assert!(
            matches!(before, EntryState::Waiting),
            "a batch has one result"
        );
    }

    /// Returns the result if the batch is acknowledged.
    pub(crate) fn success(&self) -> Option<&ProduceResult> {
        match &self.state {
            EntryState::Complete(result) if !result.error.is_error() => Some(result),
            _ => None,
        }
    }

    /// Returns the result, which must be there.
    pub(crate) fn result(&self) -> ProduceResult {
        match &self.state {
            EntryState::Complete(result) => result.clone(),
            EntryState::NotEnlisted(error) => ProduceResult::failed(*error, None),
            EntryState::Valid(_) | EntryState::Waiting => unreachable!("all owners have replied"),
        }
    }
}

/// A validated batch of a request.
pub(crate) struct ProduceBatch {
    pub(crate) header: BatchHeader,
    location: Location,
}

enum Location {
    Frame(Range<usize>),
    Buffer(Bytes),
}

impl From<ValidatedBatch> for ProduceBatch {
    fn from(batch: ValidatedBatch) -> ProduceBatch {
        ProduceBatch {
            header: *batch.header(),
            location: Location::Buffer(batch.bytes().clone()),
        }
    }
}

impl ProduceBatch {
    pub(crate) fn in_frame(header: BatchHeader, range: Range<usize>) -> ProduceBatch {
        ProduceBatch {
            header,
            location: Location::Frame(range),
        }
    }

    /// Borrows the batch. `frame` must be that of its request.
    pub(super) fn within<'a>(&'a self, frame: &'a Bytes) -> BatchRef<'a> {
        let (buffer, bytes) = match &self.location {
            Location::Frame(range) => (frame, &frame[range.clone()]),
            Location::Buffer(buffer) => (buffer, &buffer[..]),
        };
        BatchRef {
            header: &self.header,
            bytes,
            buffer,
        }
    }

    /// Copies the batch, so that it does not keep the frame in memory.
    pub(super) fn detach(&mut self, frame: &Bytes) {
        self.location = Location::Buffer(Bytes::copy_from_slice(self.within(frame).bytes));
    }
}
