//! Reads `partition.metadata`, which says whose partition a directory holds.

use std::path::Path;

use ringlog_base::types::{PartitionIndex, TopicId, TopicIdPartition};
use ringlog_formats::log_state::decode_partition_metadata;
use ringlog_machines::metadata::CLUSTER_METADATA_TOPIC;
use ringlog_runtime::io::Disk;
use ringlog_storage::log::PARTITION_METADATA;

const PARTITION_METADATA_SIZE_MAX: usize = 4096;

/// Whether a partition's directory is not there, or says that it holds another one.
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
    // What cannot be read says nothing.
    let found = identify(disk, path, name).await.unwrap_or_default();
    found.is_some_and(|found| found != partition)
}

/// The partition that a directory says it holds; `None` when it says none.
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

/// The text in which a directory says which topic it is of; `None` when there is none: a dead
/// process may not have come to it, and then there is nothing in the log.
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

/// Topic and number of the partition that a directory is named after; not the metadata's own.
pub(in crate::shard) fn parse_partition(name: &str) -> Option<(&str, PartitionIndex)> {
    let (topic, partition) = name.rsplit_once('-')?;
    let partition = partition.parse().ok()?;
    (topic != CLUSTER_METADATA_TOPIC).then_some((topic, partition))
}
