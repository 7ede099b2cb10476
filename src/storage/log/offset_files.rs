//! Kafka's checkpoint files of a log directory, which list an offset for each partition.

pub(super) mod high_watermarks;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;

use ringlog_io::DiskFacts;
use ringlog_log_state::{VERIFICATION_FILE, decode_offsets, encode_offsets};
use ringlog_protocol::types::{Offset, TopicPartition};

use super::LogError;
use crate::log::directory_io::DirectoryIo;
use crate::log::flusher::flush_file::is_replaceable_flush_file;
use crate::log::names::SMALL_FILE_SIZE_MAX;
use high_watermarks::{HighWatermarkFile, REPLICATION_CHECKPOINT};

/// Kafka's checkpoint files of a log directory.
const RECOVERY_POINT_CHECKPOINT: &str = "recovery-point-offset-checkpoint";
const LOG_START_CHECKPOINT: &str = "log-start-offset-checkpoint";

/// Returns whether a file in a log directory is one that the broker writes again by itself.
pub fn is_rewritten_file(name: &str, facts: &DiskFacts) -> bool {
    is_replaceable_flush_file(name, facts)
        || [
            RECOVERY_POINT_CHECKPOINT,
            LOG_START_CHECKPOINT,
            VERIFICATION_FILE,
        ]
        .contains(&name)
}

/// One log's entry in the directory's checkpoint files.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CheckpointEntry {
    pub partition: TopicPartition,
    pub recovery_point: Offset,
    pub log_start_offset: Offset,
}

/// One shard's view of the files. It keeps the entries of the logs that it has stopped.
pub struct OffsetFiles {
    directory: Rc<DirectoryIo>,
    stopped: RefCell<Vec<CheckpointEntry>>,
    high_watermarks: HighWatermarkFile,
}

impl OffsetFiles {
    pub(super) fn new(directory: &Rc<DirectoryIo>) -> OffsetFiles {
        OffsetFiles {
            directory: Rc::clone(directory),
            stopped: RefCell::default(),
            high_watermarks: HighWatermarkFile::new(Rc::clone(directory)),
        }
    }

    pub fn high_watermarks(&self) -> &HighWatermarkFile {
        &self.high_watermarks
    }

    pub(super) async fn load_high_watermarks(&self) {
        let entries = self.read_offsets(REPLICATION_CHECKPOINT).await;
        self.high_watermarks.load(entries);
    }

    /// Keeps the entry of a stopped log.
    pub(super) fn keep(&self, entry: CheckpointEntry) {
        self.stopped.borrow_mut().push(entry);
    }

    pub(super) fn of_stopped_logs(&self) -> Vec<CheckpointEntry> {
        self.stopped.borrow().clone()
    }

    /// Forgets a stopped log, which is being opened again or has left the directory.
    pub(super) fn forget(&self, partition: &TopicPartition) {
        self.stopped
            .borrow_mut()
            .retain(|entry| entry.partition != *partition);
        self.high_watermarks.take(partition);
    }

    /// Writes `recovery-point-offset-checkpoint` and `log-start-offset-checkpoint`, if the
    /// directory is still there.
    pub async fn write_checkpoints(&self, entries: &[CheckpointEntry]) -> Result<(), LogError> {
        self.directory.current_space(self.directory.disk()).await?;
        let recovery_points = entries.iter().map(|e| (&e.partition, e.recovery_point));
        let log_starts = entries
            .iter()
            .filter(|entry| entry.log_start_offset > 0)
            .map(|entry| (&entry.partition, entry.log_start_offset))
            .collect::<Vec<_>>();
        for (name, text) in [
            (RECOVERY_POINT_CHECKPOINT, encode_offsets(recovery_points)),
            (LOG_START_CHECKPOINT, encode_offsets(log_starts.into_iter())),
        ] {
            self.directory.replace_file(name, text).await?;
        }
        Ok(())
    }

    /// Reads each log's start offset and recovery point from the checkpoint files. An unreadable
    /// file counts as empty.
    pub async fn read_checkpoints(&self) -> BTreeMap<TopicPartition, Range<Offset>> {
        let log_starts = self.read_offsets(LOG_START_CHECKPOINT).await;
        let recovery_points = self.read_offsets(RECOVERY_POINT_CHECKPOINT).await;
        let logs = recovery_points.into_iter().map(|(partition, end)| {
            let start = log_starts.get(&partition).copied().unwrap_or(0);
            (partition, start..end)
        });
        logs.collect()
    }

    async fn read_offsets(&self, name: &str) -> BTreeMap<TopicPartition, Offset> {
        let path = self.directory.path().join(name);
        let disk = self.directory.disk();
        let read = disk.read_file(&path, SMALL_FILE_SIZE_MAX).await;
        let text = read.unwrap_or_default();
        decode_offsets(&String::from_utf8_lossy(&text)).unwrap_or_default()
    }
}
