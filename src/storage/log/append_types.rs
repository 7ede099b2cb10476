//! The batches that are appended to a log, and the progress of their writes.

use bytes::Bytes;
use ringlog_protocol::batch::{HEAD_SIZE, ValidatedBatch};
use ringlog_protocol::types::{Offset, Timestamp};

use crate::log::LogError;

/// The facts that decide whether a batch fits into the segment, before it has offsets.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct AppendPlan {
    /// Bytes of the whole batch.
    pub size: usize,
    pub last_offset_delta: i32,
    pub max_timestamp: Timestamp,
}

/// A validated batch with its offsets. It borrows its memory, which other shards may share.
pub struct BatchToAppend<'a> {
    /// First bytes of the batch, with its base offset and leader epoch filled in.
    pub head: [u8; HEAD_SIZE],
    pub body: &'a [u8],
    /// Contains `body`. The log keeps a reference to it, unless it copies the body.
    pub buffer: &'a Bytes,
    pub base_offset: Offset,
    pub last_offset: Offset,
    pub max_timestamp: Timestamp,
}

impl BatchToAppend<'_> {
    pub fn size(&self) -> usize {
        HEAD_SIZE + self.body.len()
    }
}

/// A log's written and durable end offsets. It is reported whenever a field changes.
#[derive(Clone, Debug)]
pub struct LogProgress {
    /// Every record before it is in a journal or a segment: survives the death of this process.
    pub written_end: Offset,
    /// Every record before it was flushed: survives a power cut. At most `written_end`.
    pub durable_end: Offset,
    /// The log has failed permanently, so both ends are final.
    pub failed: Option<LogError>,
}

/// Called on the log's shard, from a task of its own: it may call back into the log.
pub type OnProgress = std::rc::Rc<dyn Fn(LogProgress)>;

impl AppendPlan {
    pub fn of(batch: &ValidatedBatch) -> AppendPlan {
        AppendPlan {
            size: batch.size_in_bytes(),
            last_offset_delta: batch.header().last_offset_delta,
            max_timestamp: batch.max_timestamp(),
        }
    }
}
