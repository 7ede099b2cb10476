//! The partitions of a Produce request, on their way to their owners and back.
//!
//! An owner gets one vector of entries and one reference to the frame. It replaces each batch with
//! its result and returns the vector, so the shard that allocated the vector also frees it.

use std::ops::Range;

use bytes::Bytes;
use ringlog_protocol::batch::{BatchHeader, ValidatedBatch};
use ringlog_protocol::types::{KafkaErrorCode, TopicIdPartition};

use super::append::BatchRef;
use super::replica::ProduceResult;

/// The partitions of a request, in its order.
pub(crate) struct ProduceEntries {
    pub(crate) entries: Vec<ProduceEntry>,
    pub(crate) frame: Bytes,
    /// The memory that a batch keeps allocated unless it has its own buffer.
    pub(crate) frame_size: usize,
}

impl ProduceEntries {
    pub(in crate::shard) fn of_batch(
        partition: TopicIdPartition,
        batch: &ValidatedBatch,
        frame_size: usize,
    ) -> ProduceEntries {
        let batch = ProduceBatch {
            header: *batch.header(),
            location: BatchLocation::Slice(batch.bytes().clone()),
        };
        ProduceEntries {
            entries: vec![ProduceEntry::new(partition, EntryState::Valid(batch))],
            frame: Bytes::new(),
            frame_size,
        }
    }
}

/// One partition of a request.
pub(crate) struct ProduceEntry {
    pub(crate) partition: TopicIdPartition,
    /// In the vector of one of several owners: the entry's index in the request.
    pub(super) request_index: u32,
    /// Those of a valid batch from an idempotent producer.
    pub(crate) sequences: Option<Sequences>,
    pub(crate) state: EntryState,
}

/// The sequences of a batch's first and last record.
#[derive(Clone, Copy)]
pub(crate) struct Sequences {
    pub(crate) first: i32,
    pub(crate) last: i32,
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
        let sequences = match &state {
            EntryState::Valid(ProduceBatch { header, .. }) => {
                header.producer().map(|producer| Sequences {
                    first: producer.base_sequence,
                    last: header.last_sequence(),
                })
            }
            _ => None,
        };
        ProduceEntry {
            partition,
            request_index: 0,
            sequences,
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
    pub(crate) location: BatchLocation,
}

/// Where the records of a request's partition are. Methods need the frame of that request.
#[derive(Clone)]
pub(crate) enum BatchLocation {
    Frame(Range<usize>),
    /// A part of a frame that only the caller of `Shard::produce` has.
    Slice(Bytes),
    Own(Bytes),
}

impl BatchLocation {
    pub(crate) fn bytes<'a>(&'a self, frame: &'a Bytes) -> &'a [u8] {
        match self {
            BatchLocation::Frame(range) => &frame[range.clone()],
            BatchLocation::Slice(buffer) | BatchLocation::Own(buffer) => buffer,
        }
    }

    fn buffer<'a>(&'a self, frame: &'a Bytes) -> &'a Bytes {
        match self {
            BatchLocation::Frame(_) => frame,
            BatchLocation::Slice(buffer) | BatchLocation::Own(buffer) => buffer,
        }
    }

    /// Returns the records with a reference of their own.
    pub(crate) fn slice(&self, frame: &Bytes) -> Bytes {
        self.buffer(frame).slice_ref(self.bytes(frame))
    }
}

impl ProduceBatch {
    /// Takes the result of validating the records at `sent`, which may be a rewritten copy.
    pub(crate) fn of(batch: &ValidatedBatch, sent: &BatchLocation, frame: &Bytes) -> ProduceBatch {
        let location = if batch.bytes().as_ptr() == sent.bytes(frame).as_ptr() {
            sent.clone()
        } else {
            BatchLocation::Own(batch.bytes().clone())
        };
        ProduceBatch {
            header: *batch.header(),
            location,
        }
    }

    pub(super) fn within<'a>(&'a self, frame: &'a Bytes) -> BatchRef<'a> {
        BatchRef {
            header: &self.header,
            bytes: self.location.bytes(frame),
            buffer: self.location.buffer(frame),
        }
    }

    pub(super) fn size_in_frame(&self) -> usize {
        match &self.location {
            BatchLocation::Frame(range) => range.len(),
            BatchLocation::Slice(slice) => slice.len(),
            BatchLocation::Own(_) => 0,
        }
    }

    /// Copies the batch, so that it does not keep the frame in memory.
    pub(super) fn detach(&mut self, frame: &Bytes) {
        self.location = BatchLocation::Own(Bytes::copy_from_slice(self.location.bytes(frame)));
    }
}
