//! Released items that mention [`ErrorCode`]. Each adapts a successor that uses `KafkaErrorCode`.

use ringlog_base::types::ErrorCode;

use super::producer_entry::BatchMetadata;
use super::producer_state::{ProducerBatch, ProducerState, SequenceVerdict};

/// The result of [`ProducerState::check`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SequenceCheck {
    /// Next in its producer's sequence: append it.
    New,
    /// A retry of a batch that is in the log: respond with the original's offsets.
    Duplicate(BatchMetadata),
    /// Reject it: [`ErrorCode::InvalidProducerEpoch`] or [`ErrorCode::OutOfOrderSequenceNumber`].
    Refused(ErrorCode),
}

impl ProducerState {
    /// Returns whether a client's batch comes next, is a retry, or must be rejected. An unknown
    /// producer may start with any sequence.
    pub fn check(&self, batch: &ProducerBatch) -> SequenceCheck {
        match self.check_sequence(batch) {
            SequenceVerdict::New => SequenceCheck::New,
            SequenceVerdict::Duplicate(batch) => SequenceCheck::Duplicate(batch),
            SequenceVerdict::Refused(error) => SequenceCheck::Refused(error.into()),
        }
    }
}
