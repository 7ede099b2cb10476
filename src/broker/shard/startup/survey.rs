//! Scans the log directories at startup for partitions, leftovers of deletions and directories that
//! the metadata does not know.
//!
//! A partition is served from where its directory is found, whatever the metadata says, because an
//! operator may move it to another log directory while the broker is stopped.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use ringlog_io::{DirEntry, IoClass, OpenOptions, WRITE_UNIT};
use ringlog_log_state::encode_partition_metadata;
use ringlog_log_state::journal::ABSENT_FILE;
use ringlog_protocol::types::{
    DirectoryId, LeaderEpoch, PartitionIndex, TopicId, TopicIdPartition, TopicPartition,
};
use ringlog_state::metadata::{CLUSTER_METADATA_TOPIC, MetadataImage};
use ringlog_storage::log::{CHECKPOINT_FILE, LEADER_EPOCH_CHECKPOINT, PARTITION_METADATA};
use ringlog_storage::log::{
    CoveragePoint, FLUSH_FAILED_PREFIX, LogDirectory, LogError, extension, is_deleted_name,
    is_foreign_entry, is_future_name, move_by_entry, parse_moved_name, parse_segment_name,
};

use super::identity::{Identity, KnownTopics};
use super::interrupted_moves::MovedSource;
use super::offline::continue_without;
use crate::shard::kernel::core::Core;
use crate::shard::kernel::directories::storage;
use crate::shard::kernel::error::ShardError;
use crate::shard::kernel::metadata::partition_file::identify;
use crate::shard::kernel::metadata::partition_file::parse_partition;
use crate::shard::kernel::metadata::partition_file::read_metadata;

/// Kafka's suffix for a directory that belongs to no partition. The broker keeps such a directory,
/// and the operator may remove it.
const STRAY_SUFFIX: &str = "-stray";

/// Where the partitions of this node are.
#[derive(Default)]
pub(in crate::shard) struct Survey {
    found: BTreeMap<TopicIdPartition, (DirectoryId, PathBuf)>,
    /// Directories that have a partition's name, but an incorrect `partition.metadata`.
    unclear: Vec<(TopicIdPartition, (DirectoryId, PathBuf))>,
    /// Directories with records of partitions that the metadata does not know.
    unknown: Vec<PathBuf>,
    moved_sources: Vec<MovedSource>,
    /// The copies of interrupted moves, by log directory and name.
    futures: Vec<(LogDirectory, String)>,
    /// A log directory has an [`ABSENT_FILE`].
    pub(super) had_absent: bool,
    pub(super) is_cluster: bool,
}

/// An error that ends the scan of a directory.
enum Trouble {
    /// An I/O error.
    Disk(LogError),
    /// A problem that the operator must correct first.
    Mistake(ShardError),
}

impl Survey {
    /// Returns the partitions whose directory differs from the one in the metadata. Those that are
    /// neither found nor assigned to a directory go to `first`.
    pub(in crate::shard) fn moved(
        &self,
        image: &MetadataImage,
        node_id: i32,
        first: DirectoryId,
    ) -> Vec<(TopicIdPartition, DirectoryId)> {
        let mut moved = Vec::new();
        for (partition, recorded) in own_partitions(image, node_id) {
            let place = match self.found.get(&partition) {
                Some((found, _)) => *found,
                None if recorded == DirectoryId::UNASSIGNED => first,
                None => continue,
            };
            if place != recorded {
                moved.push((partition, place));
            }
        }
        moved
    }

    /// Every partition that was found, and its directory.
    pub(in crate::shard) fn places(&self) -> impl Iterator<Item = (TopicIdPartition, DirectoryId)> {
        self.found
            .iter()
            .map(|(partition, (id, _))| (*partition, *id))
    }

    /// The node's replicas that were found in another directory than the metadata's.
    pub(in crate::shard) fn relocated(
        &self,
        image: &MetadataImage,
        node_id: i32,
    ) -> Vec<(TopicIdPartition, DirectoryId)> {
        let relocated = own_partitions(image, node_id).filter_map(|(partition, recorded)| {
            let (found, _) = self.found.get(&partition)?;
            (*found != recorded).then_some((partition, *found))
        });
        relocated.collect()
    }

    /// The partitions that were found, but are now assigned to other brokers only.
    pub(in crate::shard) fn unassigned(
        &self,
        image: &MetadataImage,
        node_id: i32,
    ) -> impl Iterator<Item = (TopicIdPartition, DirectoryId)> {
        self.places().filter(move |(partition, _)| {
            let state = image.partition(*partition);
            state.is_some_and(|it| !it.replicas.contains(&node_id))
        })
    }

    pub(in crate::shard) fn forget(&mut self, partition: &TopicIdPartition) {
        self.found.remove(partition);
    }

    /// Forgets the partitions in the directories that have failed since their scan.
    pub(in crate::shard) fn forget_offline(&mut self, core: &Core) {
        self.found
            .retain(|_, (id, _)| core.log_directory(*id).is_some());
    }

    /// The partitions that were not found.
    pub(in crate::shard) fn missing(
        &self,
        image: &MetadataImage,
        node_id: i32,
    ) -> BTreeSet<TopicIdPartition> {
        own_partitions(image, node_id)
            .map(|(partition, _)| partition)
            .filter(|partition| !self.found.contains_key(partition))
            .collect()
    }
}

/// Returns whether another broker is known to have all committed records of a copy whose latest
/// leader epoch is `epoch`. The copy may be newer than restored metadata.
fn is_complete_elsewhere(
    image: &MetadataImage,
    of: TopicIdPartition,
    epoch: Option<LeaderEpoch>,
    node_id: i32,
) -> bool {
    let extra = image.partition_extra(of);
    let has_other = |ids: &[i32]| ids.iter().any(|&id| id != node_id);
    let is_in_sync = image.partition(of).is_some_and(|it| has_other(&it.isr));
    image.has_records_of(of, epoch) && (is_in_sync || has_other(&extra.elr))
}

async fn delete_replica(
    directory: &LogDirectory,
    (topic, index): (&str, PartitionIndex),
) -> Result<(), Trouble> {
    let partition = TopicPartition::new(topic, index);
    logging::info!(%partition, "deleting a replica of a deleted topic");
    let deleted = directory.partitions().delete_unopened(&partition).await;
    deleted.map_err(Trouble::Disk)
}

/// Returns the partitions that have a replica on a node, each with its directory in the metadata.
pub(super) fn own_partitions(
    image: &MetadataImage,
    node_id: i32,
) -> impl Iterator<Item = (TopicIdPartition, DirectoryId)> {
    image.topics().flat_map(move |topic| {
        let partitions = topic.partitions.iter().zip(0..);
        let own = partitions.filter(move |(partition, _)| partition.replicas.contains(&node_id));
        own.map(move |(partition, index)| {
            let of = TopicIdPartition {
                topic_id: topic.topic_id,
                partition: index,
            };
            (of, partition.directory_of(node_id))
        })
    })
}

/// On shard 0, before any log is opened: removes the directories marked as deleted, renames strays
/// so that a new topic can reuse their names, and locates the other partitions. A log directory
/// that cannot be scanned goes offline.
pub(in crate::shard) async fn survey_directories(
    core: &Rc<Core>,
    known: &KnownTopics<'_>,
) -> Result<Survey, ShardError> {
    let mut survey = Survey {
        is_cluster: known.is_cluster,
        ..Survey::default()
    };
    let metadata_path = core.metadata_directory().path().to_owned();
    for (directory_id, directory) in core.online_directories() {
        let surveyed = survey_directory(core, directory_id, &directory, known, &mut survey).await;
        match surveyed {
            Ok(()) => {}
            Err(Trouble::Mistake(error)) => return Err(error),
            Err(Trouble::Disk(error)) => {
                directory.fail(&error);
                if directory.path() == metadata_path {
                    return Err(storage(error));
                }
                survey.found.retain(|_, (found, _)| *found != directory_id);
                survey
                    .moved_sources
                    .retain(|it| it.directory_id != directory_id);
                survey.unclear.retain(|(_, (at, _))| *at != directory_id);
                let path = directory.path();
                survey.unknown.retain(|below| !below.starts_with(path));
            }
        }
    }
    if let [first, others @ ..] = &survey.unknown[..] {
        return Err(is_unknown(first, others.len()));
    }
    // A directory with the name of a partition that is found nowhere else counts as that partition.
    // Opening its log reports the problem, and no new log replaces it.
    for (partition, place) in std::mem::take(&mut survey.unclear) {
        survey.found.entry(partition).or_insert(place);
    }
    for source in std::mem::take(&mut survey.moved_sources) {
        let found_in = survey.found.get(&source.partition).map(|(id, _)| *id);
        let settled = source.settle(core, known, found_in).await;
        let fail = |error| continue_without(core, &source.directory, error).map(|()| None);
        if let Some(name) = settled.or_else(fail)? {
            let path = source.directory.path().join(name.to_string());
            survey
                .found
                .insert(source.partition, (source.directory_id, path));
        }
    }
    for (directory, name) in &survey.futures {
        settle_future(core, directory, name, known, &survey).await;
    }
    survey.forget_offline(core);
    for (partition, _) in survey.relocated(known.image, core.config().node_id) {
        core.journals().relocated(partition);
    }
    Ok(survey)
}

/// Deletes the copy of an interrupted move, unless it may be the only one with some records.
async fn settle_future(
    core: &Core,
    directory: &LogDirectory,
    name: &str,
    known: &KnownTopics<'_>,
    survey: &Survey,
) {
    if core.misses_directories() {
        return;
    }
    let path = directory.path().join(name);
    let source = name.rsplit_once('.').map_or(name, |(source, _)| source);
    let partition = identify(&core.reactor().disk(), &path, source)
        .await
        .unwrap_or_default();
    let (image, node_id) = (known.image, core.config().node_id);
    let epoch = directory.partitions().peek_latest_epoch(&path).await;
    let is_elsewhere = |of| is_complete_elsewhere(image, of, epoch, node_id);
    let is_unassigned = |of| {
        let state = image.partition(of);
        state.is_some_and(|it| !it.replicas.contains(&node_id))
    };
    let is_obsolete = match partition.map(|of| (of, survey.found.get(&of))) {
        Some((of, Some((_, source)))) => {
            is_elsewhere(of)
                || matches!(
                    directory.partitions().is_redundant(&path, source).await,
                    Ok(true)
                )
        }
        Some((of, None)) => {
            known.deleted.contains(&of.topic_id) || (is_unassigned(of) && is_elsewhere(of))
        }
        None => false,
    };
    if is_obsolete || matches!(has_records(core, &path).await, Ok(false)) {
        // The rename spares later scans the comparison. A full disk may reject it.
        if directory.partitions().discard(name).await.is_err() {
            directory.removals().remove_leftover(path);
        }
        return;
    }
    match directory.partitions().mark_stray(name).await {
        Ok(path) => logging::warn!(path = %path.display(),
            "keeping the copy of an interrupted move, because its source is missing, older or \
             corrupt; compare the two with `ringlog log verify`"),
        // An earlier scan of this startup is already removing it.
        Err(error) if error.is_not_found() => {}
        Err(error) => directory.fail(&error),
    }
}

async fn survey_directory(
    core: &Rc<Core>,
    directory_id: DirectoryId,
    directory: &LogDirectory,
    known: &KnownTopics<'_>,
    survey: &mut Survey,
) -> Result<(), Trouble> {
    let path = directory.path();
    let fail = |error: std::io::Error| failed(path, error);
    let (disk, mut renamed) = (directory.disk(), false);
    let is_deleted = |it: &TopicIdPartition| known.deleted.contains(&it.topic_id);
    let old_journals = directory.journaling().old();
    old_journals.release_batches_where(is_deleted).await;
    let released = directory.quarantines().release_where(is_deleted).await;
    released.map_err(Trouble::Disk)?;
    for entry in disk.list_dir(path).await.map_err(fail)? {
        let below = path.join(&entry.name);
        survey.had_absent |= entry.name == ABSENT_FILE;
        if is_old_marker(&entry, directory) {
            disk.remove_file(&below).await.map_err(fail)?;
        }
        if !entry.is_dir || is_unused(core, (directory_id, directory), &entry.name, survey) {
            continue;
        }
        let Some(name) = parse_partition(&entry.name) else {
            continue;
        };
        let text = match read_metadata(&core.reactor().disk(), &below).await {
            Ok(Some(text)) => text,
            Ok(None) => continue,
            Err(error) if is_unreadable_foreign(&entry, &error) => continue,
            Err(error) => return Err(fail(error)),
        };
        let topic_id = match known.identify(name, &text) {
            None => continue,
            Some(Identity::Unclear(partition)) => {
                survey.unclear.push((partition, (directory_id, below)));
                continue;
            }
            Some(Identity::Known(partition)) => {
                add_found(core, survey, known, partition, (directory_id, below)).await?;
                continue;
            }
            Some(Identity::Flipped(partition)) => {
                mend_metadata(core, directory, &entry.name, partition.topic_id).await?;
                add_found(core, survey, known, partition, (directory_id, below)).await?;
                continue;
            }
            Some(Identity::Unknown(id)) if is_in_use(core, &below, id, name.1).await? => {
                survey.unknown.push(below);
                continue;
            }
            Some(Identity::Stray(id)) if is_obsolete(core, known, &below, id, &text).await => {
                delete_replica(directory, name).await?;
                continue;
            }
            Some(Identity::Stray(topic_id) | Identity::Unknown(topic_id)) => topic_id,
        };
        let set_aside = put_aside(core, directory, &entry.name, topic_id, known);
        renamed |= set_aside.await?;
    }
    if renamed {
        let synced = disk.sync_dir(path).await.map_err(Rc::new);
        let path = path.to_owned();
        synced.map_err(|error| Trouble::Disk(LogError::Flush { path, error }))?;
    }
    Ok(())
}

/// Records where a partition is. A broker in a cluster has a second copy if the replica was
/// reassigned away and back while its directory was stalled or offline; that becomes a stray.
async fn add_found(
    core: &Core,
    survey: &mut Survey,
    known: &KnownTopics<'_>,
    partition: TopicIdPartition,
    mut place: (DirectoryId, PathBuf),
) -> Result<(), Trouble> {
    let Some(kept) = survey.found.get_mut(&partition) else {
        survey.found.insert(partition, place);
        return Ok(());
    };
    let twice = Trouble::Mistake(is_twice(&place.1, &kept.1));
    let state = known
        .image
        .partition(partition)
        .filter(|_| known.is_cluster);
    match state.map(|it| it.directory_of(core.config().node_id)) {
        Some(assigned) if assigned == place.0 => std::mem::swap(kept, &mut place),
        Some(assigned) if assigned == kept.0 || assigned == DirectoryId::UNASSIGNED => {}
        _ => return Err(twice),
    }
    let (Some(directory), Some(name)) = (core.log_directory(place.0), place.1.file_name()) else {
        // The outdated copy's directory has failed.
        return Ok(());
    };
    let aside = directory
        .partitions()
        .path_aside(&name.to_string_lossy(), STRAY_SUFFIX);
    logging::warn!(kept = %kept.1.display(), aside = %aside.display(),
        "marking an outdated second copy of a replica as stray; delete it to free its space");
    let renamed = core.reactor().disk().rename(&place.1, &aside).await;
    renamed.map_err(Rc::new).or_else(|error| {
        let error = LogError::Io {
            path: place.1,
            error,
        };
        continue_without(core, &directory, error).map_err(Trouble::Mistake)
    })
}

/// Returns whether `text` names exactly a deleted topic, and startup deletes the replica in `path`.
/// A broker in a cluster misses every deletion while it is down. A single node keeps records,
/// because an operator may have restored them.
async fn is_obsolete(
    core: &Core,
    known: &KnownTopics<'_>,
    path: &Path,
    topic_id: TopicId,
    text: &[u8],
) -> bool {
    known.deleted.contains(&topic_id)
        && text == encode_partition_metadata(topic_id).as_bytes()
        && (known.is_cluster || matches!(is_empty_log(core, path).await, Ok(true)))
}

/// Returns whether a directory has only the files of a log that ends at offset 0.
async fn is_empty_log(core: &Core, path: &Path) -> std::io::Result<bool> {
    use extension::{INDEX, LOG, SNAPSHOT, TIME_INDEX};
    let is_expected = |entry: &DirEntry| {
        let name = entry.name.strip_suffix(".tmp").unwrap_or(&entry.name);
        let parsed = parse_segment_name(&entry.name);
        [PARTITION_METADATA, CHECKPOINT_FILE, LEADER_EPOCH_CHECKPOINT].contains(&name)
            || matches!(parsed, Some((0, LOG | INDEX | TIME_INDEX | SNAPSHOT)))
    };
    let entries = core.reactor().disk().list_dir(path).await?;
    Ok(entries.iter().all(is_expected) && !has_records(core, path).await?)
}

/// Returns whether a directory's name marks it as out of use, and removes it if it is obsolete.
fn is_unused(
    core: &Core,
    (directory_id, directory): (DirectoryId, &LogDirectory),
    name: &str,
    survey: &mut Survey,
) -> bool {
    if is_deleted_name(name) {
        core.coverage()
            .reached(CoveragePoint::DeletionFinishedAtStart);
        directory
            .removals()
            .remove_leftover(directory.path().join(name));
    } else if is_future_name(name) {
        logging::warn!(
            directory = name,
            "a restart interrupted this move between log directories; request it again"
        );
        survey.futures.push((directory.clone(), name.to_owned()));
    } else if let Some(partition) = parse_moved_name(name) {
        survey.moved_sources.push(MovedSource {
            partition,
            directory_id,
            directory: directory.clone(),
            name: name.to_owned(),
        });
    } else {
        return name.ends_with(STRAY_SUFFIX);
    }
    true
}

/// Renames a directory that does not hold the partition it is named after. Returns whether the
/// name is free now.
async fn put_aside(
    core: &Core,
    directory: &LogDirectory,
    name: &str,
    topic_id: TopicId,
    known: &KnownTopics<'_>,
) -> Result<bool, Trouble> {
    let aside = directory.partitions().path_aside(name, STRAY_SUFFIX);
    match known.image.topic(topic_id) {
        Some(topic) => logging::warn!(
            directory = %name, aside = %aside.display(), topic = %topic.name,
            "marking this directory as stray: it was copied or renamed, and holds a partition \
             of a different topic than its name says. If that topic is missing records, stop \
             the broker and replace the partition's directory with this one"
        ),
        None if known.deleted.contains(&topic_id) => logging::warn!(
            directory = %name, aside = %aside.display(), %topic_id,
            "marking this directory as stray: its topic was deleted; delete it to free its space"
        ),
        None => logging::warn!(
            directory = %name, aside = %aside.display(), %topic_id,
            "marking this directory as stray: its partition is not in the metadata log"
        ),
    }
    core.coverage().reached(CoveragePoint::StrayDirectory);
    let below = directory.path().join(name);
    let disk = directory.disk();
    match disk.rename(&below, &aside).await {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == ErrorKind::CrossesDevices => {
            let moved = move_by_entry(disk, &below, &aside).await;
            moved.map(|()| true).map_err(Trouble::Disk)
        }
        // A mount point. Nothing is created in it, because it is on another file system.
        Err(error) if error.kind() == ErrorKind::ResourceBusy => {
            let path = below.display();
            logging::warn!(%path, "this mount point no longer holds a partition; unmount it");
            Ok(false)
        }
        Err(error) => Err(failed(&below, error)),
    }
}

async fn segments(core: &Core, directory: &Path) -> std::io::Result<Vec<PathBuf>> {
    let entries = core.reactor().disk().list_dir(directory).await?;
    let names = entries.into_iter().map(|entry| entry.name);
    let segments =
        names.filter(|name| matches!(parse_segment_name(name), Some((_, extension::LOG))));
    Ok(segments.map(|name| directory.join(name)).collect())
}

/// On shard 0, if the metadata log is empty: checks that there are no partitions, as at a first
/// startup. Otherwise all of them would be treated as strays.
pub(in crate::shard) async fn check_is_first_start(core: &Core) -> Result<(), ShardError> {
    for (_, directory) in core.online_directories() {
        let path = directory.path();
        let entries = core.reactor().disk().list_dir(path).await;
        let entries = entries.map_err(|error| ShardError::directory(path, error))?;
        for entry in entries.iter().filter(|entry| entry.is_dir) {
            let below = path.join(&entry.name);
            if parse_partition(&entry.name).is_none()
                || !matches!(
                    read_metadata(&core.reactor().disk(), &below).await,
                    Ok(Some(_))
                )
            {
                continue;
            }
            let metadata = core.metadata_directory();
            return Err(ShardError::directory(
                metadata.path(),
                format!(
                    "the metadata log {CLUSTER_METADATA_TOPIC}-0 is missing or empty, but \
                     partitions exist ({}); restore it from a backup, or move all partitions \
                     away to start without topics",
                    below.display()
                ),
            ));
        }
    }
    Ok(())
}

/// Returns whether the partition in `below` has records, in its segments or in a journal.
async fn is_in_use(
    core: &Core,
    below: &Path,
    topic_id: TopicId,
    partition: PartitionIndex,
) -> Result<bool, Trouble> {
    let directory = below.parent().unwrap_or(below);
    let is_journaled = core.journals().has_frames(
        directory,
        TopicIdPartition {
            topic_id,
            partition,
        },
    );
    let has_records = has_records(core, below).await;
    Ok(has_records.map_err(|error| failed(directory, error))? || is_journaled)
}

/// Returns whether any segment begins with nonzero bytes.
async fn has_records(core: &Core, directory: &Path) -> std::io::Result<bool> {
    let disk = core.reactor().disk();
    for segment in segments(core, directory).await? {
        let file = disk.open(&segment, OpenOptions::default()).await?;
        let head = file.read_at(0, WRITE_UNIT, IoClass::Background).await?;
        if head.iter().any(|&byte| byte != 0) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Rewrites a `partition.metadata` that has flipped bits.
async fn mend_metadata(
    core: &Core,
    directory: &LogDirectory,
    partition: &str,
    topic_id: TopicId,
) -> Result<(), Trouble> {
    let name = format!("{partition}/{PARTITION_METADATA}");
    logging::warn!(path = %directory.path().join(&name).display(), %topic_id,
        "rewriting this file to correct flipped bits");
    core.coverage().reached(CoveragePoint::TopicIdMended);
    let text = encode_partition_metadata(topic_id);
    let written = directory.replace_file(&name, text).await;
    written.map_err(Trouble::Disk)
}

fn failed(path: &Path, error: std::io::Error) -> Trouble {
    Trouble::Disk(LogError::Io {
        path: path.to_owned(),
        error: Rc::new(error),
    })
}

/// Returns whether `error` comes from another user's directory that only looks like a partition,
/// such as `.Trash-1000`.
fn is_unreadable_foreign(entry: &DirEntry, error: &std::io::Error) -> bool {
    error.kind() == ErrorKind::PermissionDenied && is_foreign_entry(&entry.name)
}

/// Returns whether an entry is a failed-flush marker from an earlier boot. It is obsolete, because
/// the directory has been opened despite it.
fn is_old_marker(entry: &DirEntry, directory: &LogDirectory) -> bool {
    let boot_id = entry.name.strip_prefix(FLUSH_FAILED_PREFIX);
    // A topic may have the same prefix, but its partitions are directories.
    !entry.is_dir && boot_id.is_some_and(|boot_id| boot_id != directory.facts().boot_id)
}

/// Startup fails, because if the directory became a stray, the next client to use the topic would
/// recreate it without the records.
fn is_unknown(directory: &Path, other_count: usize) -> ShardError {
    let others = match other_count {
        0 => String::new(),
        count => format!(" (and {count} more)"),
    };
    let directory = directory.display();
    ShardError::Directory(format!(
        "{directory}{others} has records of a partition that is not in \
         {CLUSTER_METADATA_TOPIC}-0; if the metadata log is corrupt or an old copy, restore a \
         newer one. To start without the partition, rename it to {directory}{STRAY_SUFFIX}; \
         docs/operations.md explains how to recover its records"
    ))
}

/// Only the operator knows which copy is newer. Kafka rejects this too.
fn is_twice(one: &Path, other: &Path) -> ShardError {
    ShardError::Directory(format!(
        "{} and {} hold the same partition; move the outdated copy out of the log directories",
        other.display(),
        one.display()
    ))
}
