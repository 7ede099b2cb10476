//! Kafka's checkpoint files of a log directory, which list an offset for each partition.

use std::collections::BTreeMap;
use std::ops::Range;

use ringlog_base::types::{Offset, TopicPartition};
use ringlog_formats::log_state::{VERIFICATION_FILE, decode_offsets, encode_offsets};
use ringlog_runtime::io::DiskFacts;

use super::open::SMALL_FILE_SIZE_MAX;
use super::write::flush_file::is_replaceable_flush_file;
use super::{CheckpointEntry, LogDirectory, LogError};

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

impl LogDirectory {
    /// Writes `recovery-point-offset-checkpoint` and `log-start-offset-checkpoint`, if the
    /// directory is still there.
    pub async fn write_checkpoints(&self, entries: &[CheckpointEntry]) -> Result<(), LogError> {
        self.current_space(self.disk()).await?;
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
            self.replace_file(name, text).await?;
        }
        Ok(())
    }

    /// Replaces a small file of the directory; durable when it returns.
    pub async fn replace_file(&self, name: &str, text: String) -> Result<(), LogError> {
        let path = self.path().join(name);
        let written = self.disk().write_file(&path, text.into_bytes()).await;
        let written = written.map_err(|error| LogError::replacing(&path, error));
        written.inspect_err(|error| self.fail_if_flush(error))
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

    pub(super) async fn read_offsets(&self, name: &str) -> BTreeMap<TopicPartition, Offset> {
        let path = self.path().join(name);
        let read = self.disk().read_file(&path, SMALL_FILE_SIZE_MAX).await;
        let text = read.unwrap_or_default();
        decode_offsets(&String::from_utf8_lossy(&text)).unwrap_or_default()
    }
}
