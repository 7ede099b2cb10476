//! Reads `partition.metadata`, which identifies the topic of a partition's directory.

use std::path::Path;

use ringlog_io::Disk;
use ringlog_log_state::decode_partition_metadata;
use ringlog_protocol::types::{PartitionIndex, TopicId, TopicIdPartition};
use ringlog_state::metadata::CLUSTER_METADATA_TOPIC;
use ringlog_storage::log::PARTITION_METADATA;

const PARTITION_METADATA_SIZE_MAX: usize = 4096;

/// Returns whether a partition's directory is missing or belongs to another partition.
pub(in crate::shard) async fn is_of_another(
    disk: &Disk,
    path: &Path,
    partition: TopicIdPartition,
) -> bool {
    let Some(name) = path.file_name().and_then(|name| name.to_str()) else {
        return true;
    };
    if disk.list_dir(path).await.is_err() {
        return true;
    }
    // An unreadable file proves nothing.
    let found = identify(disk, path, name).await.unwrap_or_default();
    found.is_some_and(|found| found != partition)
}

/// Returns the partition that a directory identifies itself as, if any.
pub(in crate::shard) async fn identify(
    disk: &Disk,
    directory: &Path,
    name: &str,
) -> std::io::Result<Option<TopicIdPartition>> {
    let Some((_, partition)) = parse_partition(name) else {
        return Ok(None);
    };
    let text = read_metadata(disk, directory).await?.unwrap_or_default();
    let topic_id: Option<TopicId> = decode_partition_metadata(&String::from_utf8_lossy(&text)).ok();
    Ok(topic_id.map(|topic_id| TopicIdPartition {
        topic_id,
        partition,
    }))
}

/// Reads a directory's `partition.metadata`. Returns `None` if it is missing: a process may have
/// crashed before writing it, in which case the log is empty.
pub(in crate::shard) async fn read_metadata(
    disk: &Disk,
    directory: &Path,
) -> std::io::Result<Option<Vec<u8>>> {
    let path = directory.join(PARTITION_METADATA);
    match disk.read_file(&path, PARTITION_METADATA_SIZE_MAX).await {
        Ok(text) => Ok(Some(text)),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// Parses a directory name into topic and partition index. Returns `None` for the metadata log.
pub(in crate::shard) fn parse_partition(name: &str) -> Option<(&str, PartitionIndex)> {
    let (topic, partition) = name.rsplit_once('-')?;
    let partition = partition.parse().ok()?;
    (topic != CLUSTER_METADATA_TOPIC).then_some((topic, partition))
}
