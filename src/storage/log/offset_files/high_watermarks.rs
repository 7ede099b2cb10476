//! A log directory's `replication-offset-checkpoint`: the high watermark of each replica.
//!
//! The file may lag, which only delays consumers after a restart until the ISR has fetched. It may
//! also outlive a topic, so each entry names its topic as `NAME:ID`: otherwise a recreated topic
//! would take the deleted one's high watermark.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use ringlog_log_state::encode_offsets;
use ringlog_protocol::types::{Offset, TopicId, TopicPartition};

use crate::log::LogError;
use crate::log::directory_io::DirectoryIo;

pub(super) const REPLICATION_CHECKPOINT: &str = "replication-offset-checkpoint";

/// No topic name contains it.
const ID_SEPARATOR: char = ':';

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct HighWatermark {
    /// Kafka and release 0.2.0 record none.
    topic_id: Option<TopicId>,
    offset: Offset,
}

impl HighWatermark {
    pub(in crate::log) fn new(topic_id: TopicId, offset: Offset) -> HighWatermark {
        HighWatermark {
            topic_id: Some(topic_id),
            offset,
        }
    }
}

/// High watermarks by partition.
pub type ReplicationOffsets = BTreeMap<TopicPartition, HighWatermark>;

/// One shard's view of the file.
pub struct HighWatermarkFile {
    directory: Rc<DirectoryIo>,
    /// As read at startup, for the logs that have not been opened since.
    found: RefCell<ReplicationOffsets>,
    /// The high watermarks of this shard's stopped logs.
    stopped: RefCell<ReplicationOffsets>,
    /// The high watermarks that this shard last wrote.
    written: RefCell<ReplicationOffsets>,
    has_changed: Arc<AtomicBool>,
}

impl HighWatermarkFile {
    pub(super) fn new(directory: Rc<DirectoryIo>) -> HighWatermarkFile {
        HighWatermarkFile {
            directory,
            found: RefCell::default(),
            stopped: RefCell::default(),
            written: RefCell::default(),
            has_changed: Arc::default(),
        }
    }

    /// Must be called whenever a high watermark changes, or a log opens or closes.
    pub(in crate::log) fn mark_changed(&self) {
        self.has_changed.store(true, Relaxed);
    }

    pub(super) fn load(&self, entries: BTreeMap<TopicPartition, Offset>) {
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

    /// Forgets and returns the checkpointed high watermark of a log that has just been opened.
    pub(in crate::log) fn opened(
        &self,
        partition: &TopicPartition,
        topic_id: TopicId,
    ) -> Option<Offset> {
        let known = self.take(partition)?;
        known
            .topic_id
            .is_none_or(|id| id == topic_id)
            .then_some(known.offset)
    }

    /// Keeps the entry of a stopped log, if it has one.
    pub(in crate::log) fn keep(&self, entry: Option<(TopicPartition, HighWatermark)>) {
        self.mark_changed();
        self.stopped.borrow_mut().extend(entry);
    }

    pub(in crate::log) fn of_stopped_logs(&self) -> ReplicationOffsets {
        self.stopped.borrow().clone()
    }

    /// Forgets and returns the high watermark of a partition whose log is not open.
    pub(super) fn take(&self, partition: &TopicPartition) -> Option<HighWatermark> {
        self.mark_changed();
        let found = self.found.borrow_mut().remove(partition);
        self.stopped.borrow_mut().remove(partition).or(found)
    }

    /// Clears and returns the flag that the next change of this shard's high watermarks sets.
    pub fn watch(&self) -> Arc<AtomicBool> {
        let flag = &self.has_changed;
        flag.store(false, Relaxed);
        Arc::clone(flag)
    }

    /// Writes the file from the high watermarks of all shards, unless they are unchanged.
    pub async fn write(&self, offsets: ReplicationOffsets) -> Result<(), LogError> {
        if *self.written.borrow() == offsets {
            return Ok(());
        }
        self.directory.current_space(self.directory.disk()).await?;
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
        self.directory
            .replace_file(REPLICATION_CHECKPOINT, text)
            .await?;
        self.written.replace(offsets);
        Ok(())
    }
}
