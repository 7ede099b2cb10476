//! Decides whether a Kafka directory can be imported completely, and plans the import. It changes
//! nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use ringlog_config::{BrokerConfig, TopicConfig, is_tiered};
use ringlog_controller::bootstrap_records;
use ringlog_io::{DirEntry, Disk, IoClass, OpenOptions, Reactor};
use ringlog_log_state::{MetaProperties, RecoveryCheckpoint, decode_offsets};
use ringlog_protocol::types::{Offset, Release, TopicPartition};
use ringlog_state::metadata::kraft::{KraftError, KraftImage, translate};
use ringlog_state::metadata::{ConfigResource, MetadataImage, MetadataRecord};
use ringlog_storage::log::{KafkasLog, examine, extension, is_foreign_entry, parse_segment_name};

use super::TakeOverError;
use super::steps::{KAFKAS_META_PROPERTIES, KAFKAS_METADATA_LOG, METADATA_LOG};

pub(super) const META_PROPERTIES: &str = "meta.properties";
const CLEAN_SHUTDOWN_MARKER: &str = ".kafka_cleanshutdown";
const RECOVERY_POINTS: &str = "recovery-point-offset-checkpoint";
const LOG_STARTS: &str = "log-start-offset-checkpoint";

/// `<end offset>-<epoch>.checkpoint`: a snapshot of Kafka's metadata.
const SNAPSHOT_EXTENSION: &str = ".checkpoint";

/// The file in Kafka's metadata log that holds the quorum's election state.
const QUORUM_STATE: &str = "quorum-state";

/// The suffix of a deleted partition's directory.
const DELETED_SUFFIX: &str = "-delete";

/// The size limit of text files, such as a checkpoint with one line per partition.
const TEXT_SIZE_MAX: usize = 64 << 20;

/// The size of one read of Kafka's metadata, whose batches are at most 8 MiB
/// (`MAX_BATCH_SIZE_BYTES`).
const READ_SIZE: usize = 16 << 20;

/// The most records in one batch of Ringlog's metadata log. A topic's partitions may exceed it.
const GROUP_SIZE_MAX: usize = 1000;

/// The changes that an import makes.
pub(super) struct Plan {
    /// The records of Ringlog's metadata log, grouped by batch.
    pub(super) groups: Vec<Vec<MetadataRecord>>,
    /// The partitions' directories, and the checkpoints that they get.
    pub(super) logs: Vec<(PathBuf, RecoveryCheckpoint)>,
    pub(super) topic_count: usize,
}

fn reject<T>(what: impl Into<String>) -> Result<T, TakeOverError> {
    Err(TakeOverError::Refused(what.into()))
}

/// Scans the whole directory and plans its import.
pub(super) async fn make(
    reactor: &Reactor,
    config: &BrokerConfig,
    path: &Path,
) -> Result<Plan, TakeOverError> {
    let disk = reactor.disk();
    if config.log_dirs.len() > 1 {
        return reject(
            "log.dirs lists several directories, but an import requires exactly one; list only \
             this directory, and add the others after the import",
        );
    }
    let properties = read_identity(&disk, &path.join(META_PROPERTIES)).await?;
    check_identity(config, &properties)?;
    let entries = list(&disk, path).await?;
    check_entries(&entries)?;
    check_places(&disk, path, &entries).await?;
    let kraft = read_kraft(&disk, &path.join(METADATA_LOG)).await?;
    let image = translate(&kraft, config.node_id, properties.directory_id)?;
    check_configs(config, &image)?;
    if image.acls().count() > 0 && config.authorizer().is_none() {
        return reject(
            "it has ACLs, which this broker would not enforce; set authorizer.class.name=\
             org.apache.kafka.metadata.authorizer.StandardAuthorizer, or remove them with \
             kafka-acls, shut Kafka down cleanly and retry",
        );
    }
    check_directories(&entries, &image)?;
    let logs = examine_logs(reactor, path, &entries, &image).await?;
    let mut records = bootstrap_records(Release::CURRENT);
    records.extend(image.snapshot());
    Ok(Plan {
        groups: grouped(records),
        logs,
        topic_count: image.topic_count(),
    })
}

pub(super) async fn read_identity(
    disk: &Disk,
    path: &Path,
) -> Result<MetaProperties, TakeOverError> {
    let text = read_text(disk, path).await?;
    let properties = MetaProperties::decode(&text);
    properties.map_err(|error| {
        TakeOverError::Refused(format!(
            "{META_PROPERTIES}: {error}; start Kafka 3.7 or later on this directory to write the \
             complete file"
        ))
    })
}

fn check_identity(config: &BrokerConfig, of: &MetaProperties) -> Result<(), TakeOverError> {
    if of.node_id != config.node_id {
        return reject(format!(
            "it belongs to node {}, but node.id is {}; correct node.id",
            of.node_id, config.node_id
        ));
    }
    match &config.cluster_id {
        Some(wanted) if *wanted != of.cluster_id => reject(format!(
            "it belongs to cluster {}, but cluster.id is {wanted}; correct cluster.id",
            of.cluster_id
        )),
        _ => Ok(()),
    }
}

/// Checks that the entries are those of a cleanly stopped Kafka broker.
fn check_entries(entries: &[DirEntry]) -> Result<(), TakeOverError> {
    let has = |name: &str| entries.iter().any(|entry| entry.name == name);
    if !has(CLEAN_SHUTDOWN_MARKER) {
        return reject(format!(
            "Kafka was not shut down cleanly ({CLEAN_SHUTDOWN_MARKER} is missing); start Kafka on \
             this directory and shut it down cleanly"
        ));
    }
    if !has(METADATA_LOG) {
        return reject(format!(
            "it has no metadata log ({METADATA_LOG}); only a Kafka node in combined broker and \
             controller mode, without metadata.log.dir, can be imported"
        ));
    }
    for name in [KAFKAS_METADATA_LOG, KAFKAS_META_PROPERTIES] {
        if has(name) {
            return reject(format!(
                "{name} is left over from an earlier import; move it out of the log directory"
            ));
        }
    }
    Ok(())
}

/// Rejects subdirectories on another file system. Such a partition would be offline after the
/// import, because flushes would not reach it, and a metadata log that is a mount point cannot be
/// renamed.
async fn check_places(disk: &Disk, path: &Path, entries: &[DirEntry]) -> Result<(), TakeOverError> {
    let device_of = async |place: &Path| {
        let space = disk.space(place).await;
        let device = space.map(|space| space.directory.0);
        device.map_err(|error| TakeOverError::io(place, error))
    };
    let own = device_of(path).await?;
    for DirEntry { name, is_dir, .. } in entries {
        if is_foreign_entry(name) {
            continue;
        }
        // A symbolic link does not count as a directory here, and a partition must not be one.
        if (*is_dir || name == METADATA_LOG) && device_of(&path.join(name)).await? != own {
            return reject(format!(
                "{name} is on another file system; move it into the log directory itself"
            ));
        }
    }
    Ok(())
}

/// Every directory of a partition must be in the metadata.
fn check_directories(entries: &[DirEntry], image: &MetadataImage) -> Result<(), TakeOverError> {
    let known: BTreeSet<String> = partitions(image)
        .map(|(name, ..)| name.to_string())
        .collect();
    for entry in entries.iter().filter(|entry| entry.is_dir) {
        let name = &entry.name;
        let is_expected = name == METADATA_LOG || is_foreign_entry(name) || known.contains(name);
        if is_expected || name.ends_with(DELETED_SUFFIX) {
            continue;
        }
        return reject(format!(
            "the directory {name} is not in its metadata, or is part of an unfinished move between \
             log directories; if it is not needed, move it out of the log directory"
        ));
    }
    Ok(())
}

/// All partitions with their topics' ids.
fn partitions(
    image: &MetadataImage,
) -> impl Iterator<Item = (TopicPartition, ringlog_protocol::types::TopicId)> {
    image.topics().flat_map(|topic| {
        let indexes = (0..).take(topic.partitions.len());
        indexes.map(|index| {
            (
                TopicPartition::new(topic.name.clone(), index),
                topic.topic_id,
            )
        })
    })
}

/// Checks that all topic settings are known and have supported values.
fn check_configs(config: &BrokerConfig, image: &MetadataImage) -> Result<(), TakeOverError> {
    for topic in image.topics() {
        let Some(values) = image.config(&ConfigResource::topic(topic.name.clone())) else {
            continue;
        };
        if is_tiered(values) {
            return reject(format!(
                "topic {} has remote.storage.enable=true, and Ringlog cannot read the remote data \
                 of Kafka's plugins; copy the topic with a client, or give up its remote data by \
                 setting remote.storage.enable=false and remote.log.delete.on.disable=true with \
                 kafka-configs, then shut Kafka down cleanly and retry",
                topic.name
            ));
        }
        if let Err(error) = TopicConfig::resolve(&config.settings, values) {
            return reject(format!(
                "topic {} has a setting that cannot be imported: {error}; change or remove it with \
                 kafka-configs, shut Kafka down cleanly and retry",
                topic.name
            ));
        }
    }
    Ok(())
}

async fn examine_logs(
    reactor: &Reactor,
    path: &Path,
    entries: &[DirEntry],
    image: &MetadataImage,
) -> Result<Vec<(PathBuf, RecoveryCheckpoint)>, TakeOverError> {
    let disk = reactor.disk();
    let recovery_points = read_offsets(&disk, &path.join(RECOVERY_POINTS)).await?;
    let log_starts = read_offsets(&disk, &path.join(LOG_STARTS)).await?;
    let mut logs = Vec::new();
    for (partition, topic_id) in partitions(image) {
        let name = partition.to_string();
        if !entries
            .iter()
            .any(|entry| entry.is_dir && entry.name == name)
        {
            return reject(format!(
                "partition {name} is in its metadata but not in this directory; if Kafka had \
                 several log.dirs, move all partitions into this one with kafka-reassign-partitions"
            ));
        }
        let Some(&recovery_point) = recovery_points.get(&partition) else {
            return reject(format!(
                "partition {name} is not in {RECOVERY_POINTS}; start Kafka on this directory and \
                 shut it down cleanly"
            ));
        };
        let log = KafkasLog {
            path: path.join(&name),
            topic_id,
            recovery_point,
            log_start_offset: log_starts.get(&partition).copied().unwrap_or(0),
        };
        let examined = examine(reactor, &log).await;
        let checkpoint = examined.map_err(|error| TakeOverError::of_log(&name, error))?;
        logs.push((log.path, checkpoint));
    }
    Ok(logs)
}

async fn read_offsets(
    disk: &Disk,
    path: &Path,
) -> Result<BTreeMap<TopicPartition, Offset>, TakeOverError> {
    let offsets = decode_offsets(&read_text(disk, path).await?);
    offsets.map_err(|error| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        TakeOverError::Refused(format!(
            "{name}: {error}; start Kafka on this directory and shut it down cleanly"
        ))
    })
}

async fn read_text(disk: &Disk, path: &Path) -> Result<String, TakeOverError> {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let bytes = disk.read_file(path, TEXT_SIZE_MAX).await;
    let bytes = bytes.map_err(|error| match error.kind() {
        ErrorKind::NotFound => TakeOverError::Refused(format!(
            "{name} is missing; start Kafka on this directory and shut it down cleanly"
        )),
        _ => TakeOverError::io(path, error),
    })?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

async fn list(disk: &Disk, path: &Path) -> Result<Vec<DirEntry>, TakeOverError> {
    let entries = disk.list_dir(path).await;
    entries.map_err(|error| TakeOverError::io(path, error))
}

/// Reads Kafka's metadata: the newest snapshot, and the log after it.
async fn read_kraft(disk: &Disk, path: &Path) -> Result<KraftImage, TakeOverError> {
    let entries = list(disk, path).await?;
    let mut kraft = KraftImage::default();
    let snapshots = entries.iter().filter_map(|entry| {
        let (offset, epoch) = entry
            .name
            .strip_suffix(SNAPSHOT_EXTENSION)?
            .split_once('-')?;
        let (offset, epoch) = (offset.parse::<Offset>().ok()?, epoch.parse::<i32>().ok()?);
        Some((offset, epoch, &entry.name))
    });
    if let Some((end_offset, _, name)) = snapshots.max() {
        let snapshot = path.join(name);
        replay(disk, &snapshot, |bytes| kraft.replay_snapshot(bytes)).await?;
        kraft.end_snapshot(end_offset);
    }
    let segments = entries.iter().filter(|entry| {
        let parsed = parse_segment_name(&entry.name);
        parsed.is_some_and(|(_, extension)| extension == extension::LOG)
    });
    // The names are sorted, and have 20 digits each.
    for segment in segments {
        let segment = path.join(&segment.name);
        replay(disk, &segment, |bytes| kraft.replay_log(bytes)).await?;
    }
    if entries.iter().any(|entry| entry.name == QUORUM_STATE) {
        let text = read_text(disk, &path.join(QUORUM_STATE)).await?;
        let replayed = kraft.replay_quorum_state(&text);
        replayed.map_err(|error| TakeOverError::Refused(format!("{QUORUM_STATE}: {error}")))?;
    }
    Ok(kraft)
}

/// Passes all batches of a file to `take`, which returns the bytes that it has consumed.
async fn replay(
    disk: &Disk,
    path: &Path,
    mut take: impl FnMut(&[u8]) -> Result<usize, KraftError>,
) -> Result<(), TakeOverError> {
    let refused = |fault: &str| {
        TakeOverError::Refused(format!(
            "cannot read its metadata from {}: {fault}",
            path.display()
        ))
    };
    let file = disk.open(path, OpenOptions::default()).await;
    let file = file.map_err(|error| TakeOverError::io(path, error))?;
    let mut position = 0;
    while position < file.size() {
        let read = file.read_at(position, READ_SIZE, IoClass::Background).await;
        let bytes = read.map_err(|error| TakeOverError::io(path, error))?;
        match take(&bytes).map_err(|error| refused(&error.to_string()))? {
            0 => return Err(refused(&format!("incomplete batch at byte {position}"))),
            size => position += size as u64,
        }
    }
    Ok(())
}

/// Groups records into batches for Ringlog's log. A topic and its partitions share a batch.
fn grouped(records: Vec<MetadataRecord>) -> Vec<Vec<MetadataRecord>> {
    let mut groups: Vec<Vec<MetadataRecord>> = Vec::new();
    for record in records {
        match groups.last_mut() {
            Some(group)
                if group.len() < GROUP_SIZE_MAX
                    || matches!(record, MetadataRecord::Partition(_)) =>
            {
                group.push(record);
            }
            _ => groups.push(vec![record]),
        }
    }
    groups
}
