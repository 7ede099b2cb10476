//! A log directory's `replication-offset-checkpoint`: the high watermark of each replica.
//!
//! The file may lag, which only delays consumers after a restart until the ISR has fetched.

use std::cell::RefCell;
use std::collections::BTreeMap;

use crate::log::log::LogInner;
use crate::log::{Log, LogDirectory, LogError};
use crate::log_state::encode_offsets;
use crate::types::{Offset, TopicPartition};

pub(in crate::log) const REPLICATION_CHECKPOINT: &str = "replication-offset-checkpoint";

/// High watermarks by partition.
pub(crate) type ReplicationOffsets = BTreeMap<TopicPartition, Offset>;

/// What one shard knows about the file.
#[derive(Default)]
pub(in crate::log) struct HighWatermarkFile {
    /// As read at startup, for the logs that have not been opened since.
    found: RefCell<ReplicationOffsets>,
    /// Of this shard's stopped logs.
    stopped: RefCell<ReplicationOffsets>,
    /// What this shard last wrote.
    written: RefCell<ReplicationOffsets>,
}

impl HighWatermarkFile {
    pub(in crate::log) fn load(&self, found: ReplicationOffsets) {
        self.found.replace(found);
    }

    /// Gives a log that has just been opened its checkpointed high watermark.
    pub(in crate::log) fn opened(&self, log: &LogInner) {
        let (state, own) = (log.state.borrow(), &log.replication);
        let known = self.take(&log.partition);
        let known = known.map(|it| it.clamp(state.log_start_offset, state.log_end_offset));
        own.high_watermark.set(known);
        own.checkpointed_high_watermark.set(known.unwrap_or(0));
    }

    pub(in crate::log) fn stopped(&self, log: &LogInner) {
        if let Some(offset) = log.replication.high_watermark.get() {
            let mut stopped = self.stopped.borrow_mut();
            stopped.insert(log.partition.clone(), offset);
        }
    }

    /// Forgets and returns the high watermark of a partition whose log is not open.
    pub(in crate::log) fn take(&self, partition: &TopicPartition) -> Option<Offset> {
        let found = self.found.borrow_mut().remove(partition);
        self.stopped.borrow_mut().remove(partition).or(found)
    }
}

impl Log {
    /// Sets the high watermark for the next `replication-offset-checkpoint`.
    pub(crate) fn set_high_watermark(&self, offset: Offset) {
        self.inner.replication.high_watermark.set(Some(offset));
    }

    /// Returns the high watermark that was checkpointed when the log was opened, within the log's
    /// current range. That is the log start offset if none was.
    pub(crate) fn checkpointed_high_watermark(&self) -> Offset {
        let state = self.inner.state.borrow();
        let checkpointed = self.inner.replication.checkpointed_high_watermark.get();
        checkpointed.clamp(state.log_start_offset, state.log_end_offset)
    }
}

impl LogDirectory {
    /// Returns the high watermarks of this shard's open and stopped logs.
    pub(crate) fn high_watermarks(&self) -> ReplicationOffsets {
        let mut offsets = self.high_watermark_file().stopped.borrow().clone();
        for Log { inner: log } in self.logs() {
            let offset = log.replication.high_watermark.get();
            offsets.extend(offset.map(|offset| (log.partition.clone(), offset)));
        }
        offsets
    }

    /// Writes the file from the high watermarks of all shards, unless they are unchanged.
    pub(crate) async fn write_high_watermarks(
        &self,
        offsets: ReplicationOffsets,
    ) -> Result<(), LogError> {
        let file = self.high_watermark_file();
        if *file.written.borrow() == offsets {
            return Ok(());
        }
        self.current_space(self.disk()).await?;
        let text = encode_offsets(offsets.iter().map(|(name, &offset)| (name, offset)));
        self.replace_file(REPLICATION_CHECKPOINT, text).await?;
        file.written.replace(offsets);
        Ok(())
    }
}
