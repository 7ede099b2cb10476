//! Checks, before any log is opened, that the log directories belong to this broker, are not in use
//! and are consistent with each other.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use ringlog_config::BrokerConfig;
use ringlog_io::{Caveat, Disk, DiskFacts, FileLock, Reactor, WriteCache};
use ringlog_log_state::{FirstQuorum, MetaProperties};
use ringlog_protocol::types::{DirectoryId, Release, TopicId};
use ringlog_storage::log::{LogDirectory, is_foreign_entry};

use super::directory_format::{self, META_PROPERTIES, Origin, read_meta_properties};
pub(in crate::shard) use super::membership::raise_to_cluster_format;
use super::membership::{self, Membership};
use super::takeover::{self, TakeOverError};
use super::{room, unmounted};
use crate::shard::kernel::directories::{METADATA_DIRECTORY, PreparedDirectory};
use crate::shard::kernel::error::ShardError;

const LOCK_FILE: &str = ".lock";

/// Written last in a clean shutdown, and removed first at startup. The name is Kafka's.
const CLEAN_SHUTDOWN_MARKER: &str = ".kafka_cleanshutdown";

/// How long startup waits for a lock that another process holds, and how often it retries.
const LOCK_WAIT_MAX: Duration = Duration::from_secs(2);
const LOCK_RETRY_PAUSE: Duration = Duration::from_millis(20);

/// The name of the metadata log's directory.
const METADATA_LOG: &str = "__cluster_metadata-0";

/// The locks of the log directories. All shards hold them until their pending I/O has ended, so
/// that a delayed rename cannot affect the files of the next broker process.
#[derive(Clone, Default)]
pub(in crate::shard) struct DirectoryLocks(Arc<Mutex<Vec<FileLock>>>);

impl DirectoryLocks {
    fn hold(&self, lock: FileLock) {
        let mut locks = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        locks.push(lock);
    }
}

/// The prepared entries of `log.dirs`, in order.
pub(in crate::shard) struct Prepared {
    pub(in crate::shard) cluster_id: String,
    pub(in crate::shard) directories: Vec<PreparedDirectory>,
    /// Whether each directory had been formatted before.
    pub(in crate::shard) were_formatted: Vec<bool>,
    /// Whether the node runs in cluster mode.
    pub(in crate::shard) is_cluster: bool,
    /// Whether the first directory is already a cluster member's. If not, a node in cluster mode
    /// has a single node's directory to convert.
    pub(in crate::shard) has_cluster_format: bool,
    pub(in crate::shard) first_quorum: FirstQuorum,
    /// The release that the node was formatted for. Only new metadata starts with its levels.
    pub(in crate::shard) first_release: Release,
}

/// Why a directory cannot be used.
pub(super) enum Trouble {
    /// An I/O error. The broker can run without the directory, unless it holds the metadata log.
    Disk(ShardError),
    /// A problem that the operator must correct first.
    Mistake(ShardError),
}

impl Trouble {
    /// Returns the reason why the directory is offline, or an error if startup must fail.
    fn survived(self, index: usize) -> Result<String, ShardError> {
        match self {
            Trouble::Disk(error) if index != METADATA_DIRECTORY => Ok(error.to_string()),
            Trouble::Disk(error) | Trouble::Mistake(error) => Err(error),
        }
    }
}

/// Why the directories are claimed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::shard) enum Purpose<'a> {
    /// Startup, which imports a Kafka directory.
    Start,
    Format,
    /// Formats a new node as a cluster member, even if its configuration names no other node.
    FormatMember(&'a FirstQuorum),
}

/// Checks, locks and if need be formats the broker's log directories.
pub(in crate::shard) async fn prepare(
    reactor: &Reactor,
    config: &BrokerConfig,
    locks: &DirectoryLocks,
) -> Result<Prepared, ShardError> {
    let mut prepared = claim(reactor, config, Purpose::Start, locks).await?;
    let disk = reactor.disk();
    for (index, directory) in prepared.directories.iter_mut().enumerate() {
        if directory.refused.is_some() {
            continue;
        }
        match take_marker(&disk, &directory.path).await {
            Ok(was_there) => directory.was_stopped_cleanly = was_there,
            Err(error) => directory.refused = Some(Trouble::Disk(error).survived(index)?),
        }
    }
    Ok(prepared)
}

/// Locks the directories, and assigns unformatted ones to this broker. The readable ones must be
/// consistent, as in Kafka's `MetaPropertiesEnsemble`. Startup formats only the directories of a
/// new broker, and then all or none. An empty directory of an established broker may be the mount
/// point of an unmounted disk, and mounting the disk would hide everything written there.
pub(in crate::shard) async fn claim(
    reactor: &Reactor,
    config: &BrokerConfig,
    purpose: Purpose<'_>,
    locks: &DirectoryLocks,
) -> Result<Prepared, ShardError> {
    let disk = reactor.disk();
    membership::check_bootstrap_server(reactor, config, purpose).await?;
    membership::check_before_claim(&disk, config, purpose).await?;
    unmounted::check(&disk, config, purpose).await?;
    let mut directories = examine_all(&disk, config).await?;
    check_names(&directories)?;
    let identities = take_all(reactor, config, purpose, &mut directories, locks).await?;
    let cluster_id = check_identities(config, &directories, &identities)?;
    let has_run = has_metadata(&disk, &directories[METADATA_DIRECTORY].path).await?;
    let membership = membership::decide(&disk, config, purpose, &identities).await?;
    // A cluster's node is formatted beforehand, and only a voter has a metadata directory.
    let is_established = has_run || membership.is_cluster;
    if is_established && purpose == Purpose::Start {
        check_formatted(&directories, &identities)?;
    }
    let cluster_id = cluster_id.or_else(|| config.cluster_id.clone());
    let cluster_id = cluster_id.unwrap_or_else(|| TopicId(random_id(reactor)).to_string());
    for (index, directory) in directories.iter_mut().enumerate() {
        if directory.refused.is_some() {
            continue;
        }
        let makes_room = purpose == Purpose::Start && identities[index].is_some();
        if let Err(trouble) = check_place(&disk, config, index, directory, makes_room).await {
            directory.refused = Some(trouble.survived(index)?);
            continue;
        }
        directory.directory_id = match &identities[index] {
            Some(identity) => Some(identity.directory_id),
            None => {
                let listed = membership.first_quorum.listed_voter(config.node_id);
                let listed = listed.filter(|_| index == METADATA_DIRECTORY);
                let random = || DirectoryId(random_id(reactor));
                let properties = MetaProperties {
                    cluster_id: cluster_id.clone(),
                    node_id: config.node_id,
                    directory_id: listed.map_or_else(random, |voter| voter.directory_id),
                };
                match format_directory(&disk, &directory.path, &properties, &membership).await {
                    Ok(()) => Some(properties.directory_id),
                    Err(trouble) => {
                        directory.refused = Some(trouble.survived(index)?);
                        None
                    }
                }
            }
        };
    }
    if let Some(reason) = directories.iter().find_map(|of| of.refused.as_ref())
        && !is_established
    {
        // A new broker has no clients to keep serving, and the next startup would reject the
        // unformatted directory.
        return Err(ShardError::Directory(reason.clone()));
    }
    Ok(Prepared {
        cluster_id,
        directories,
        were_formatted: identities.iter().map(Option::is_some).collect(),
        is_cluster: membership.is_cluster,
        has_cluster_format: membership.has_cluster_format,
        first_quorum: membership.first_quorum,
        first_release: membership.first_release,
    })
}

async fn examine_all(
    disk: &Disk,
    config: &BrokerConfig,
) -> Result<Vec<PreparedDirectory>, ShardError> {
    let mut directories = Vec::new();
    for (index, path) in config.log_dirs.iter().enumerate() {
        let (facts, refused) = match examine(disk, path).await {
            Ok(facts) => (Some(facts), None),
            Err(trouble) => (None, Some(trouble.survived(index)?)),
        };
        directories.push(PreparedDirectory {
            path: path.clone(),
            directory_id: None,
            facts,
            refused,
            was_stopped_cleanly: false,
        });
    }
    Ok(directories)
}

/// Creates the directory if it is missing, and inspects its disk.
async fn examine(disk: &Disk, path: &Path) -> Result<DiskFacts, Trouble> {
    let fail = |what: String| Trouble::Disk(ShardError::directory(path, what));
    disk.create_dir_all(path).await.map_err(|error| {
        fail(format!(
            "cannot be created: {error}; check its parent directory, or change log.dirs"
        ))
    })?;
    let facts = disk.facts(path).await;
    facts.map_err(|error| fail(format!("cannot inspect its file system: {error}")))
}

/// Rejects a directory that is listed under two names, because it would be treated as two.
fn check_names(directories: &[PreparedDirectory]) -> Result<(), ShardError> {
    for (index, directory) in directories.iter().enumerate() {
        let same = |other: &&PreparedDirectory| {
            let number = |of: &PreparedDirectory| of.facts.as_ref().map(|facts| facts.directory);
            other.path == directory.path
                || (number(directory).is_some() && number(other) == number(directory))
        };
        if let Some(other) = directories[..index].iter().find(same) {
            let what = format!(
                "is the same directory as {} in log.dirs; list each directory once",
                other.path.display()
            );
            return Err(ShardError::directory(&directory.path, what));
        }
    }
    Ok(())
}

/// Locks the usable directories and returns their identities.
async fn take_all(
    reactor: &Reactor,
    config: &BrokerConfig,
    purpose: Purpose<'_>,
    directories: &mut [PreparedDirectory],
    locks: &DirectoryLocks,
) -> Result<Vec<Option<MetaProperties>>, ShardError> {
    let mut identities = Vec::new();
    for (index, directory) in directories.iter_mut().enumerate() {
        let mut identity = None;
        if directory.refused.is_none() {
            match take(reactor, config, purpose, &directory.path, locks).await {
                Ok(found) => identity = found,
                Err(trouble) => directory.refused = Some(trouble.survived(index)?),
            }
        }
        identities.push(identity);
    }
    Ok(identities)
}

/// Locks a directory and reads its identity.
async fn take(
    reactor: &Reactor,
    config: &BrokerConfig,
    purpose: Purpose<'_>,
    path: &Path,
    locks: &DirectoryLocks,
) -> Result<Option<MetaProperties>, Trouble> {
    let disk = &reactor.disk();
    let fail = |what: String| ShardError::directory(path, what);
    let lock = lock(reactor, disk, &path.join(LOCK_FILE)).await;
    let lock = lock.map_err(|error| match error.kind() {
        ErrorKind::WouldBlock => Trouble::Mistake(fail(
            "is in use by another process; stop that process, or change log.dirs".to_owned(),
        )),
        _ => Trouble::Disk(fail(format!("cannot be locked: {error}"))),
    })?;
    locks.hold(lock);
    let origin = directory_format::origin(disk, path).await;
    let origin =
        origin.map_err(|error| Trouble::Disk(fail(format!("{META_PROPERTIES}: {error}"))))?;
    let taken_over = match (origin, purpose) {
        (Origin::Ours, _) => Ok(()),
        (Origin::Refused(rejection), _) => return Err(Trouble::Mistake(rejection)),
        (Origin::Kafkas(file), Purpose::Format | Purpose::FormatMember(_)) => {
            let what = format!(
                "was written by Apache Kafka (it contains {file}); run `ringlog start` to import \
                 it, or change log.dirs"
            );
            return Err(Trouble::Mistake(fail(what)));
        }
        (Origin::Kafkas(_), Purpose::Start) => {
            let room = room::find(disk, path, false).await;
            room.map_err(Trouble::Disk)?;
            takeover::take_over(reactor, config, path).await
        }
        (Origin::TakeOverUnderWay, _) => takeover::finish(reactor, path).await,
    };
    match taken_over {
        Ok(()) => read_identity(disk, path).await,
        Err(TakeOverError::Refused(what)) => {
            Err(Trouble::Mistake(takeover::rejection(path, &what)))
        }
        Err(TakeOverError::Disk(what) | TakeOverError::Flush(what)) => {
            let what = format!("cannot be imported from Kafka: {what}");
            Err(Trouble::Disk(fail(what)))
        }
    }
}

/// Takes the directory's lock. Waits briefly, because the lock of a killed process can outlive it,
/// and an immediate restart should succeed.
async fn lock(reactor: &Reactor, disk: &Disk, path: &Path) -> std::io::Result<FileLock> {
    let deadline = reactor.now() + LOCK_WAIT_MAX;
    loop {
        match disk.lock_file(path).await {
            Err(error) if error.kind() == ErrorKind::WouldBlock && reactor.now() < deadline => {
                reactor.sleep(LOCK_RETRY_PAUSE).await;
            }
            taken => return taken,
        }
    }
}

pub(super) async fn read_identity(
    disk: &Disk,
    path: &Path,
) -> Result<Option<MetaProperties>, Trouble> {
    let fail = |what: String| ShardError::directory(path, what);
    match read_meta_properties(disk, path).await {
        Ok(text) => {
            let properties = MetaProperties::decode(&text);
            let properties =
                properties.map_err(|error| fail(format!("{META_PROPERTIES}: {error}")));
            properties.map(Some).map_err(Trouble::Mistake)
        }
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(Trouble::Disk(fail(format!("{META_PROPERTIES}: {error}")))),
    }
}

/// Checks that a directory has the configured cluster ID and node ID.
pub(super) fn check_owner(
    config: &BrokerConfig,
    path: &Path,
    properties: &MetaProperties,
) -> Result<(), ShardError> {
    let fail = |what: String| Err(ShardError::directory(path, what));
    if let Some(wanted) = &config.cluster_id
        && *wanted != properties.cluster_id
    {
        return fail(format!(
            "belongs to cluster {}, but cluster.id is {wanted}; correct cluster.id or \
             log.dirs",
            properties.cluster_id
        ));
    }
    if properties.node_id != config.node_id {
        return fail(format!(
            "belongs to node {}, but node.id is {}; correct node.id or log.dirs",
            properties.node_id, config.node_id
        ));
    }
    Ok(())
}

/// Checks that the directories belong to this broker and to one cluster, and returns the cluster
/// ID.
fn check_identities(
    config: &BrokerConfig,
    directories: &[PreparedDirectory],
    identities: &[Option<MetaProperties>],
) -> Result<Option<String>, ShardError> {
    let known = directories.iter().zip(identities);
    let known = known.filter_map(|(directory, found)| Some((&directory.path, found.as_ref()?)));
    let known: Vec<(&PathBuf, &MetaProperties)> = known.collect();
    for (index, (path, properties)) in known.iter().enumerate() {
        let fail = |what: String| Err(ShardError::directory(path, what));
        check_owner(config, path, properties)?;
        for (other_path, other) in &known[..index] {
            if other.cluster_id != properties.cluster_id {
                return fail(format!(
                    "belongs to cluster {}, but {} belongs to cluster {}; list only directories \
                     of one cluster in log.dirs",
                    properties.cluster_id,
                    other_path.display(),
                    other.cluster_id
                ));
            }
            if other.directory_id == properties.directory_id {
                return fail(format!(
                    "has the same directory.id ({}) as {}, so one is a copy of the other; remove \
                     one from log.dirs",
                    properties.directory_id,
                    other_path.display()
                ));
            }
        }
    }
    if let (None, Some((formatted, _))) = (&identities[METADATA_DIRECTORY], known.first()) {
        let what = format!(
            "has no {META_PROPERTIES}, but {} is formatted; is its disk mounted? The first entry \
             of log.dirs must be the directory that contains {METADATA_LOG}",
            formatted.display()
        );
        return Err(ShardError::directory(
            &directories[METADATA_DIRECTORY].path,
            what,
        ));
    }
    Ok(known.first().map(|(_, first)| first.cluster_id.clone()))
}

/// Returns whether a directory has the metadata log. That is created after all directories are
/// formatted, so a broker without it has no partitions, and an interrupted first startup can
/// resume.
pub(super) async fn has_metadata(disk: &Disk, path: &Path) -> Result<bool, ShardError> {
    match disk.list_dir(&path.join(METADATA_LOG)).await {
        Ok(_) => Ok(true),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
        Err(error) => Err(ShardError::directory(path, error)),
    }
}

/// Rejects an unformatted directory of a broker that has run.
fn check_formatted(
    directories: &[PreparedDirectory],
    identities: &[Option<MetaProperties>],
) -> Result<(), ShardError> {
    let mut both = directories.iter().zip(identities);
    let unformatted = both.find(|(of, identity)| of.refused.is_none() && identity.is_none());
    let Some((directory, _)) = unformatted else {
        return Ok(());
    };
    let what = format!(
        "has no {META_PROPERTIES}, but {} is formatted; is its disk mounted? To add a new, empty \
         directory, first run `ringlog format` with the same configuration",
        directories[METADATA_DIRECTORY].path.display()
    );
    Err(ShardError::directory(&directory.path, what))
}

/// Checks that a directory has enough free space for startup, and that only the first one holds the
/// metadata log. A broker that started with another one first would know no topics.
async fn check_place(
    disk: &Disk,
    config: &BrokerConfig,
    index: usize,
    directory: &mut PreparedDirectory,
    makes_room: bool,
) -> Result<(), Trouble> {
    let path = &directory.path;
    let facts = room::find(disk, path, makes_room).await;
    directory.facts = Some(facts.map_err(Trouble::Disk)?);
    if index == METADATA_DIRECTORY {
        return Ok(());
    }
    if has_metadata(disk, path).await.map_err(Trouble::Disk)? {
        let what = format!(
            "contains the metadata log ({METADATA_LOG}), but log.dirs starts with {}; list \
                 the directory with the metadata log first",
            config.log_dirs[METADATA_DIRECTORY].display()
        );
        Err(Trouble::Mistake(ShardError::directory(path, what)))
    } else {
        Ok(())
    }
}

fn random_id(reactor: &Reactor) -> [u8; 16] {
    let mut bytes = [0; 16];
    bytes[..8].copy_from_slice(&reactor.random().to_be_bytes());
    bytes[8..].copy_from_slice(&reactor.random().to_be_bytes());
    bytes
}

/// Formats an empty directory for this broker.
async fn format_directory(
    disk: &Disk,
    path: &Path,
    properties: &MetaProperties,
    membership: &Membership,
) -> Result<(), Trouble> {
    let fail = |what: String| Trouble::Disk(ShardError::directory(path, what));
    let entries = disk.list_dir(path).await;
    let entries = entries.map_err(|error| fail(error.to_string()))?;
    // An interrupted format leaves the lock file and `meta.*`. The marker is hidden, but shows that
    // a broker has used the directory.
    let is_ignored = |name: &str| {
        let is_foreign = is_foreign_entry(name) && name != CLEAN_SHUTDOWN_MARKER;
        is_foreign || name == LOCK_FILE || name.starts_with("meta.")
    };
    if let Some(other) = entries.iter().find(|entry| !is_ignored(&entry.name)) {
        let what = format!(
            "has no {META_PROPERTIES} and is not empty (it contains {}); set log.dirs to an empty \
             directory",
            other.name
        );
        return Err(Trouble::Mistake(ShardError::directory(path, what)));
    }
    sync_ancestors(disk, path).await.map_err(Trouble::Disk)?;
    let text = if membership.has_cluster_format {
        properties.encode_for_cluster(&membership.first_quorum)
    } else {
        properties.encode()
    };
    let written = (disk.write_file(&path.join(META_PROPERTIES), text.into_bytes())).await;
    written.map_err(|error| fail(format!("cannot write {META_PROPERTIES}: {error}")))?;
    let (directory, cluster_id) = (path.display(), &properties.cluster_id);
    logging::info!(%directory, cluster_id, "formatted an empty log directory");
    Ok(())
}

/// Makes the entries of the directory and its ancestors durable, because any of them may be new. A
/// power loss could otherwise remove the directory with all its contents.
async fn sync_ancestors(disk: &Disk, path: &Path) -> Result<(), ShardError> {
    for ancestor in path.ancestors().skip(1) {
        // The last ancestor of a relative path is empty.
        let ancestor = if ancestor.as_os_str().is_empty() {
            Path::new(".")
        } else {
            ancestor
        };
        match disk.sync_dir(ancestor).await {
            Ok(()) => {}
            // This process cannot have created a directory that it may not open.
            Err(error) if error.kind() == ErrorKind::PermissionDenied => {}
            Err(error) => {
                let ancestor = ancestor.display();
                let cause = format!("cannot sync its parent directory {ancestor}: {error}");
                return Err(ShardError::directory(path, cause));
            }
        }
    }
    Ok(())
}

/// Durably removes the clean shutdown marker before the first append. Returns whether it existed.
async fn take_marker(disk: &Disk, path: &Path) -> Result<bool, ShardError> {
    let fail = |error: std::io::Error| ShardError::directory(path, error);
    match disk.remove_file(&path.join(CLEAN_SHUTDOWN_MARKER)).await {
        Ok(()) => {
            disk.sync_dir(path).await.map_err(fail)?;
            Ok(true)
        }
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
        Err(error) => Err(fail(error)),
    }
}

/// Writes the marker, as the last step of a clean shutdown.
pub(in crate::shard) async fn write_marker(disk: &Disk, path: &Path) -> Result<(), ShardError> {
    let text = b"{\"version\":0,\"brokerEpoch\":-1}".to_vec();
    disk.write_file(&path.join(CLEAN_SHUTDOWN_MARKER), text)
        .await
        .map_err(|error| ShardError::directory(path, error))
}

/// Logs the caveats of the `opened` directories, and returns the banner's lines about all disks.
pub(in crate::shard) fn report_disks(
    directories: &[PreparedDirectory],
    opened: &[(usize, LogDirectory)],
) -> Vec<String> {
    let mut lines = Vec::new();
    for (index, directory) in directories.iter().enumerate() {
        let opened = opened.iter().find(|(other, _)| *other == index);
        let caveats = opened
            .map(|(_, it)| it.flusher().caveats())
            .unwrap_or_default();
        for caveat in caveats {
            logging::warn!(directory = %directory.path.display(), "{caveat}");
        }
        lines.extend(describe(directory, caveats, directories.len() > 1));
    }
    lines
}

/// Describes a directory's disk for the operator, one line per entry. The directory is named if
/// there are several.
fn describe(directory: &PreparedDirectory, caveats: &[Caveat], is_named: bool) -> Vec<String> {
    let Some(facts) = &directory.facts else {
        return Vec::new();
    };
    let journal = match facts.journal {
        Some(true) => "with a journal",
        Some(false) => "without a journal",
        None => "journal unknown",
    };
    let cache = match facts.write_cache {
        WriteCache::WriteBack => "write back (flushed by the broker)",
        WriteCache::WriteThrough => "write through",
        WriteCache::Unknown => "unknown",
    };
    let mut lines = vec![format!(
        "file system {:?} {journal}, write cache {cache}, {:.1} of {:.1} GB free",
        facts.file_system,
        facts.free_bytes as f64 / 1e9,
        facts.total_bytes as f64 / 1e9
    )];
    lines.extend(caveats.iter().map(Caveat::to_string));
    if is_named {
        lines
            .into_iter()
            .map(|line| format!("{}: {line}", directory.path.display()))
            .collect()
    } else {
        lines
    }
}

#[cfg(test)]
mod tests;
