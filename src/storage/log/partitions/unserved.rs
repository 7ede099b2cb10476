//! Saves the records in a partition's directory that are not part of its log, and that a copy of
//! the log therefore lacks: segments beyond a gap, segments that returned below the log start
//! offset, batches that recovery has truncated, and a directory that was restored into the
//! partition's own.

use std::io::ErrorKind;
use std::path::Path;

use ringlog_protocol::types::TopicPartition;

use super::PartitionDirectories;
use crate::log::names::STRAY_SUFFIX;
use crate::log::{LogError, extension, parse_segment_name, parse_truncated_name};

impl PartitionDirectories {
    /// Durably moves them into a new `-stray` directory. The log may be open.
    pub async fn save_unserved(&self, name: &TopicPartition) -> Result<(), LogError> {
        let (from, disk) = (
            self.directory.path().join(name.to_string()),
            self.directory.disk(),
        );
        let unserved = self.find_unserved(&from).await?;
        if unserved.is_empty() {
            return Ok(());
        }
        let to = self.path_aside(&name.to_string(), "-stray");
        let created = self.space.wait().retry(|| disk.create_dir(&to)).await;
        created.map_err(|error| LogError::io(&to, error))?;
        self.sync_names().await?;
        for entry in &unserved {
            self.move_directory(&from.join(entry), &to.join(entry))
                .await?;
        }
        for path in [&to, &from] {
            let synced = disk.sync_dir(path).await;
            let synced = synced.map_err(|error| LogError::flush(path, error));
            synced.inspect_err(|error| self.directory.fail_if_flush(error))?;
        }
        logging::warn!(partition = %name, path = %to.display(),
            "keeping segments that are not part of the log; delete them if you do not need them");
        Ok(())
    }

    async fn find_unserved(&self, log: &Path) -> Result<Vec<String>, LogError> {
        let entries = match self.directory.disk().list_dir(log).await {
            Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
            listed => listed.map_err(|error| LogError::io(log, error))?,
        };
        let (mut unserved, mut segments, mut missing_end) = (Vec::new(), Vec::new(), 0);
        for entry in entries {
            match parse_segment_name(&entry.name) {
                Some((offset, extension::LOG)) => segments.push((offset, entry.name)),
                Some((offset, extension::MISSING)) => missing_end = missing_end.max(offset),
                _ if entry.name.ends_with(STRAY_SUFFIX)
                    || parse_truncated_name(&entry.name).is_some()
                    || log.ends_with(&entry.name) =>
                {
                    unserved.push(entry.name);
                }
                _ => {}
            }
        }
        if missing_end > 0
            && let Some((state, _)) = self.peek_checkpoint(log).await
        {
            segments.sort_unstable();
            let returned = segments
                .windows(2)
                .filter(|pair| pair[0].0 < missing_end && pair[1].0 <= state.log_start_offset);
            unserved.extend(returned.map(|pair| pair[0].1.clone()));
        }
        Ok(unserved)
    }
}
