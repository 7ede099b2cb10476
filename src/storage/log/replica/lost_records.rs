//! Saves the end of a log before a truncation removes committed records.
//!
//! The copy is a directory of segment files, `TOPIC-PARTITION.TOPIC_ID.LEADER_EPOCH-stray`. The
//! broker never reads or deletes it. A replica makes at most one for each leader epoch.

use std::path::PathBuf;

use ringlog_protocol::batch::BatchHeader;
use ringlog_protocol::types::{LeaderEpoch, Offset, TopicId};

use crate::log::names::identified_name;
use crate::log::read::reader::read_cold;
use crate::log::{Log, LogError, ReadRequest, extension, segment_path};

/// The size of one file, unless a single batch is larger.
const FILE_SIZE_MAX: usize = 4 << 20;

impl Log {
    /// Stops the log and leaves its whole directory to the operator. An empty log is deleted.
    pub async fn stop_and_keep(&self) -> Result<(), LogError> {
        let directory = &self.inner.directory;
        let is_empty = self.state().log_end_offset == 0;
        if is_empty
            && directory
                .partitions()
                .save_unserved(self.partition())
                .await
                .is_ok()
        {
            return self.delete().await;
        }
        self.stop().await?;
        directory
            .partitions()
            .keep_unassigned(self.partition())
            .await
    }

    /// Durably copies the batches from the one that contains `start` up to the log's end or its
    /// first corrupt batch. Returns the directory of the copy.
    pub async fn save_records(
        &self,
        start: Offset,
        topic_id: TopicId,
        leader_epoch: LeaderEpoch,
    ) -> Result<PathBuf, LogError> {
        let directory = &self.inner.directory;
        directory.check_works()?;
        let name = identified_name(
            self.partition(),
            topic_id,
            &format!(".{leader_epoch}-stray"),
        );
        let (copy, disk) = (directory.path().join(name), directory.disk());
        disk.create_dir(&copy)
            .await
            .map_err(|error| LogError::io(&copy, error))?;
        directory.partitions().sync_names().await?;
        let mut request = ReadRequest {
            offset: start.max(self.state().log_start_offset),
            size_max: FILE_SIZE_MAX,
            end_bound: self.written_end(),
        };
        while request.offset < request.end_bound {
            let read = match read_cold(&self.inner, request).await {
                Err(error @ LogError::Corrupt { .. }) => {
                    logging::error!(%error, "cannot save the records after a corrupt batch");
                    break;
                }
                read => read?,
            };
            let bytes = read.chunks.concat();
            // Compaction may have left no batch.
            let Ok(first) = BatchHeader::parse(&bytes) else {
                break;
            };
            let path = segment_path(&copy, first.base_offset, extension::LOG);
            let written = directory.space().wait().write_file(&path, &bytes).await;
            written.inspect_err(|error| directory.fail_if_flush(error))?;
            request.offset = read.next_offset;
        }
        Ok(copy)
    }
}
