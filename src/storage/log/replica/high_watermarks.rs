//! A log directory's `replication-offset-checkpoint`: the high watermark of each replica.
//!
//! The file may lag, which only delays consumers after a restart until the ISR has fetched. It may
//! also outlive a topic, so each entry names its topic as `NAME:ID`: otherwise a recreated topic
//! would take the deleted one's high watermark.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use ringlog_base::types::{Offset, TopicId, TopicPartition};
use ringlog_formats::log_state::encode_offsets;

use crate::log::log::LogInner;
use crate::log::{Log, LogDirectory, LogError};

pub(in crate::log) const REPLICATION_CHECKPOINT: &str = "replication-offset-checkpoint";

/// No topic name contains it.
const ID_SEPARATOR: char = ':';

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct HighWatermark {
    /// Kafka and release 0.2.0 record none.
    topic_id: Option<TopicId>,
    offset: Offset,
}

impl HighWatermark {
    fn of(log: &LogInner) -> Option<(TopicPartition, HighWatermark)> {
        let (topic_id, offset) = (Some(log.topic_id), log.replication.high_watermark.get()?);
        Some((log.partition.clone(), HighWatermark { topic_id, offset }))
    }
}

/// High watermarks by partition.
pub type ReplicationOffsets = BTreeMap<TopicPartition, HighWatermark>;

/// One shard's view of the file.
#[derive(Default)]
pub(in crate::log) struct HighWatermarkFile {
    /// As read at startup, for the logs that have not been opened since.
    found: RefCell<ReplicationOffsets>,
    /// The high watermarks of this shard's stopped logs.
    stopped: RefCell<ReplicationOffsets>,
    /// The high watermarks that this shard last wrote.
    written: RefCell<ReplicationOffsets>,
    has_changed: Arc<AtomicBool>,
}

impl HighWatermarkFile {
    /// Must be called whenever [`LogDirectory::high_watermarks`] would have another result.
    pub(in crate::log) fn mark_changed(&self) {
        self.has_changed.store(true, Relaxed);
    }

    pub(in crate::log) fn load(&self, entries: BTreeMap<TopicPartition, Offset>) {
        let found = entries.into_iter().filter_map(|(entry, offset)| {
            let (topic, topic_id) = match entry.topic.split_once(ID_SEPARATOR) {
                Some((topic, id)) => (topic, Some(TopicId::parse(id)?)),
                None => (&*entry.topic, None),
            };
            let partition = TopicPartition::new(topic, entry.partition);
            Some((partition, HighWatermark { topic_id, offset }))
        });
        self.found.replace(found.collect());
    }

    /// Gives a log that has just been opened its checkpointed high watermark.
    pub(in crate::log) fn opened(&self, log: &LogInner) {
        let (state, own) = (log.state.borrow(), &log.replication);
        let known = self.take(&log.partition);
        let known = known.filter(|it| it.topic_id.is_none_or(|id| id == log.topic_id));
        let known = known.map(|it| {
            it.offset
                .clamp(state.log_start_offset, state.log_end_offset)
        });
        own.high_watermark.set(known);
        own.checkpointed_high_watermark.set(known.unwrap_or(0));
    }

    pub(in crate::log) fn stopped(&self, log: &LogInner) {
        self.mark_changed();
        self.stopped.borrow_mut().extend(HighWatermark::of(log));
    }

    /// Forgets and returns the high watermark of a partition whose log is not open.
    pub(in crate::log) fn take(&self, partition: &TopicPartition) -> Option<HighWatermark> {
        self.mark_changed();
        let found = self.found.borrow_mut().remove(partition);
        self.stopped.borrow_mut().remove(partition).or(found)
    }
}

impl Log {
    /// Sets the high watermark for the next `replication-offset-checkpoint`.
    pub fn set_high_watermark(&self, offset: Offset) {
        if self.inner.replication.high_watermark.replace(Some(offset)) != Some(offset) {
            self.inner.directory.high_watermark_file().mark_changed();
        }
    }

    /// Returns the high watermark that was checkpointed when the log was opened, within the log's
    /// current range. That is the log start offset if none was.
    pub fn checkpointed_high_watermark(&self) -> Offset {
        let state = self.inner.state.borrow();
        let checkpointed = self.inner.replication.checkpointed_high_watermark.get();
        checkpointed.clamp(state.log_start_offset, state.log_end_offset)
    }
}

impl LogDirectory {
    /// Clears and returns the flag that the next change of this shard's high watermarks sets.
    pub fn watch_high_watermarks(&self) -> Arc<AtomicBool> {
        let flag = &self.high_watermark_file().has_changed;
        flag.store(false, Relaxed);
        Arc::clone(flag)
    }

    /// Returns the high watermarks of this shard's open and stopped logs.
    pub fn high_watermarks(&self) -> ReplicationOffsets {
        let mut offsets = self.high_watermark_file().stopped.borrow().clone();
        let logs = self.logs();
        offsets.extend(logs.iter().filter_map(|log| HighWatermark::of(&log.inner)));
        offsets
    }

    /// Writes the file from the high watermarks of all shards, unless they are unchanged.
    pub async fn write_high_watermarks(&self, offsets: ReplicationOffsets) -> Result<(), LogError> {
        let file = self.high_watermark_file();
        if *file.written.borrow() == offsets {
            return Ok(());
        }
        self.current_space(self.disk()).await?;
        let entries = offsets.iter().map(|(partition, known)| {
            let topic = match known.topic_id {
                Some(id) => format!("{}{ID_SEPARATOR}{id}", partition.topic).into(),
                None => partition.topic.clone(),
            };
            (
                TopicPartition::new(topic, partition.partition),
                known.offset,
            )
        });
        let entries: Vec<_> = entries.collect();
        let text = encode_offsets(entries.iter().map(|(name, offset)| (name, *offset)));
        self.replace_file(REPLICATION_CHECKPOINT, text).await?;
        file.written.replace(offsets);
        Ok(())
    }
}
