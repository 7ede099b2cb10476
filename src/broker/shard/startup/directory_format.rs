//! Checks that this release can read a log directory's format, before anything in it is changed.

use std::io::ErrorKind;
use std::path::Path;

use ringlog_io::Disk;
use ringlog_log_state::{FORMAT_VERSION, format_version};
use ringlog_state::metadata::CLUSTER_METADATA_TOPIC;

use super::takeover::KAFKAS_META_PROPERTIES;
use crate::shard::kernel::error::ShardError;

pub(super) const META_PROPERTIES: &str = "meta.properties";

/// The size limit of a small text file.
const TEXT_SIZE_MAX: usize = 64 << 10;

/// Files in Kafka's log directory that Ringlog never wrote before `meta.properties` named its
/// format.
const KAFKAS_FILES: [&str; 3] = [
    "bootstrap.checkpoint",
    "replication-offset-checkpoint",
    "cleaner-offset-checkpoint",
];

/// Files that only Kafka has in its metadata log. In Kafka 4.4, a controller and a node that has
/// never started have none of [`KAFKAS_FILES`].
const KAFKAS_METADATA_FILES: [&str; 2] =
    ["00000000000000000000-0000000000.checkpoint", "quorum-state"];

/// The software that wrote a log directory.
pub(in crate::shard) enum Origin {
    /// The directory is in a Ringlog format that this release reads, or unformatted.
    Ours,
    /// The directory is Kafka's. The value names a file that only Kafka writes.
    Kafkas(String),
    /// An earlier startup began to import the directory from Kafka, and did not finish.
    TakeOverUnderWay,
    /// The format is that of a newer release, or cannot be determined.
    Refused(ShardError),
}

/// Determines a directory's origin without changing it. Only I/O failures are errors. The caller
/// holds the directory's lock.
pub(in crate::shard) async fn origin(disk: &Disk, path: &Path) -> std::io::Result<Origin> {
    let reject = |what: String| Ok(Origin::Refused(ShardError::directory(path, what)));
    let text = match read_meta_properties(disk, path).await {
        Ok(text) => text,
        Err(error) if error.kind() == ErrorKind::NotFound => {
            let is_under_way = has(disk, path, &[KAFKAS_META_PROPERTIES]).await?.is_some();
            return Ok(if is_under_way {
                Origin::TakeOverUnderWay
            } else {
                Origin::Ours
            });
        }
        Err(error) => return Err(error),
    };
    match format_version(&text) {
        Err(error) => reject(format!("{META_PROPERTIES}: {error}")),
        Ok(Some(version)) if version > FORMAT_VERSION => reject(format!(
            "has format version {version} from a newer release, and this release reads versions up \
             to {FORMAT_VERSION}; run the newer release, or set log.dirs to another directory"
        )),
        Ok(Some(_)) => Ok(Origin::Ours),
        Ok(None) => {
            if let Some(file) = has(disk, path, &KAFKAS_FILES).await? {
                return Ok(Origin::Kafkas(file));
            }
            let metadata = path.join(format!("{CLUSTER_METADATA_TOPIC}-0"));
            match has(disk, &metadata, &KAFKAS_METADATA_FILES).await {
                Err(error) if error.kind() == ErrorKind::NotFound => Ok(Origin::Ours),
                found => Ok(found?.map_or(Origin::Ours, Origin::Kafkas)),
            }
        }
    }
}

/// Reads the `meta.properties` of a log directory.
pub(super) async fn read_meta_properties(disk: &Disk, path: &Path) -> std::io::Result<String> {
    let bytes = (disk.read_file(&path.join(META_PROPERTIES), TEXT_SIZE_MAX)).await?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// Returns the first of the `wanted` files that exists.
async fn has(disk: &Disk, path: &Path, wanted: &[&str]) -> std::io::Result<Option<String>> {
    let entries = disk.list_dir(path).await?.into_iter();
    let mut names = entries.map(|entry| entry.name);
    Ok(names.find(|name| wanted.contains(&name.as_str())))
}
