//! Records which replicas this node has created, in `ringlog-partitions`.
//!
//! The metadata has a replica before its files exist, so it cannot distinguish files that were
//! removed from files that a crash kept from being created. The list can:
//! - A missing sole replica that was created stays offline. A new log would reuse its offsets.
//! - A replica that the previous process's sealed list does not have as created is *unused*: it has
//!   never held a record, so its missing files are no reason to warn.
//!
//! **Invariant:** while the file has this process's seal, no log takes a record unless the file
//! durably has it as created.
//!
//! # Non-obvious
//! - The seal covers the broker epoch and the directory's origin. It is therefore invalid in a copy
//!   of the directory, and after any other process has registered, including an older release.
//! - A snapshot that is rolled back in place keeps a valid seal. A single node then loses the
//!   partition's metadata too, and an election needs the same evidence from every replica. A
//!   cluster's sole replica has neither check, so it is unused only if the list has it as pending.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::rc::Rc;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use ringlog_io::OpenOptions;
use ringlog_protocol::types::{PartitionIndex, ShardId, TopicId, TopicIdPartition};
use ringlog_state::metadata::{CLUSTER_METADATA_TOPIC, MetadataDelta, MetadataImage};
use ringlog_storage::log::{LogDirectory, LogError};

use super::list_file::{FILE_SIZE_MAX, ListFile};
use super::replica_list::{self, Creation, ReplicaList};
use crate::shard::kernel::calls::{ShardMoves, command};
use crate::shard::kernel::core::Core;

/// In the first log directory.
const FILE: &str = "ringlog-partitions";

/// Shared by the shards of a node. Shard 0 writes the file.
#[derive(Clone, Default)]
pub(in crate::shard) struct CreatedReplicas(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    list: ReplicaList,
    file: ListFile,
    /// The replicas that had never held a record when this process started.
    unused: BTreeSet<TopicIdPartition>,
    /// Identifies this process in the seal.
    writer: String,
    /// The file has this process's seal.
    is_sealed: bool,
    /// Counts the changes.
    version: u64,
    /// The file has the new entries up to this version, or else is not sealed.
    settled_version: u64,
}

impl State {
    fn set(&mut self, of: TopicIdPartition, creation: Creation) {
        if self.list.insert(of, creation) != Some(creation) {
            self.file.record_change(of);
            self.version += 1;
        }
    }

    fn remove(&mut self, of: TopicIdPartition) {
        if self.list.remove(&of).is_some() {
            self.file.record_removal(of);
            self.version += 1;
        }
    }
}

impl CreatedReplicas {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(in crate::shard) fn contains(&self, of: TopicIdPartition) -> bool {
        self.state().list.get(&of) == Some(&Creation::Done)
    }

    /// Returns whether the replica had provably never held a record when this process started.
    pub(in crate::shard) fn was_unused(&self, of: TopicIdPartition) -> bool {
        self.state().unused.contains(&of)
    }

    pub(in crate::shard) fn insert(&self, of: TopicIdPartition) {
        self.state().set(of, Creation::Done);
    }

    pub(super) fn remove(&self, of: TopicIdPartition) {
        let state = &mut *self.state();
        state.unused.remove(&of);
        state.remove(of);
    }

    pub(super) fn remove_topic(&self, topic_id: TopicId) {
        let state = &mut *self.state();
        let of = |partition| TopicIdPartition {
            topic_id,
            partition,
        };
        while let Some((&first, _)) = state.list.range(of(0)..=of(PartitionIndex::MAX)).next() {
            state.remove(first);
        }
    }
}

impl Core {
    pub(in crate::shard) fn created_replicas(&self) -> &CreatedReplicas {
        &self.metadata.published.created_replicas
    }

    /// Reads the list at startup, and decides which of the `assigned` replicas are unused.
    /// `previous_epoch` is the broker epoch of the previous process. [`Core::is_cluster`] is not
    /// set yet. Returns whether there is a file.
    pub(in crate::shard) async fn load_created_replicas(
        &self,
        image: &MetadataImage,
        assigned: impl Iterator<Item = TopicIdPartition>,
        previous_epoch: Option<i64>,
        is_cluster: bool,
    ) -> bool {
        let file = read(self).await;
        let text = String::from_utf8_lossy(file.as_deref().unwrap_or_default());
        let is_sealed = match previous_epoch {
            Some(epoch) => replica_list::is_sealed_by(&text, &writer(self, epoch).await),
            None => false,
        };
        let (stored, directories) = (replica_list::decode(&text), self.online_directories());
        let is_journaled = |of| {
            let mut all = directories.iter();
            all.any(|(_, it)| self.journals.has_frames(it.path(), of))
        };
        let mut state = self.created_replicas().state();
        for of in assigned {
            let creation = match stored.get(&of) {
                Some(Creation::Done) => Creation::Done,
                Some(Creation::Unknown) => Creation::Unknown,
                _ if !is_sealed || is_journaled(of) => Creation::Unknown,
                None if is_cluster && lacks_witness(self, image, of) => Creation::Unknown,
                Some(Creation::Pending) | None => Creation::Pending,
            };
            state.list.insert(of, creation);
            if creation == Creation::Pending {
                state.unused.insert(of);
            }
        }
        if !state.unused.is_empty() {
            logging::info!(
                count = state.unused.len(),
                "completing the creation of replicas that have never held a record"
            );
        }
        file.is_some()
    }

    /// On shard 0, after the broker has registered: writes the loaded list with this process's
    /// seal.
    pub(in crate::shard) async fn seal_created_replicas(self: &Rc<Core>, image: &MetadataImage) {
        if let Some(broker) = image.broker(self.config.node_id) {
            let writer = writer(self, broker.broker_epoch).await;
            self.created_replicas().state().writer = writer;
            self.persist_created_replicas().await;
        }
    }

    /// On shard 0, before the shards apply a change: lists its new replicas that need a pending
    /// entry to count as unused.
    pub(super) async fn list_pending(
        self: &Rc<Core>,
        image: &MetadataImage,
        delta: &MetadataDelta,
    ) {
        let mut has_added = false;
        for &of in delta
            .partitions_changed
            .iter()
            .filter(|_| self.is_cluster())
        {
            let mut state = self.created_replicas().state();
            if lacks_witness(self, image, of) && !state.list.contains_key(&of) {
                state.set(of, Creation::Pending);
                has_added = true;
            }
        }
        if has_added {
            self.persist_created_replicas().await;
        }
    }

    /// Lists a replica whose log has just been opened. Returns whether it may take records.
    pub(super) async fn list_created(
        self: &Rc<Core>,
        of: TopicIdPartition,
        is_empty: bool,
    ) -> bool {
        let created = self.created_replicas();
        let is_listed = created.contains(of);
        if is_listed || !is_empty {
            created.state().unused.remove(&of);
        }
        if is_listed {
            return true;
        }
        created.insert(of);
        let version = created.state().version;
        let work = async move |core: Rc<Core>| settle(&core, version).await;
        let settled = self.ask(ShardId(0), command(ShardMoves::Continue, work));
        let is_settled = settled.await == Some(true);
        if !is_settled {
            // Another attempt to open the log must wait for the file again.
            created.state().list.insert(of, Creation::Unknown);
        }
        is_settled
    }

    /// On shard 0, periodically: persists the list, without the entries of removed replicas.
    pub(in crate::shard) async fn refresh_created_replicas(self: &Rc<Core>) {
        {
            let state = &mut *self.created_replicas().state();
            state.version += u64::from(state.file.replace_if_outdated());
        }
        self.persist_created_replicas().await;
    }

    /// On shard 0: writes the list if it has changed, or if the last write failed.
    pub(super) async fn persist_created_replicas(self: &Rc<Core>) {
        let version = {
            let state = &mut *self.created_replicas().state();
            state.version += u64::from(!state.is_sealed);
            // A node that is only a controller has no list.
            if state.writer.is_empty() || state.settled_version == state.version {
                return;
            }
            state.version
        };
        let core = Rc::clone(self);
        let settling = async move { settle(&core, version).await };
        self.unless_it_hangs(self.reactor.spawn(settling)).await;
    }
}

/// Returns whether this node has the only replica, apart from those being added.
fn lacks_witness(core: &Core, image: &MetadataImage, of: TopicIdPartition) -> bool {
    let adding = &image.partition_extra(of).adding;
    let replicas = image.partition(of).into_iter().flat_map(|it| &it.replicas);
    let original = replicas.filter(|id| !adding.contains(id));
    original.eq([&core.config.node_id])
}

/// Identifies a process and its first log directory. A restore may replace only the directory's
/// contents, so the creation time of the metadata log's directory counts too.
async fn writer(core: &Core, broker_epoch: i64) -> String {
    let (disk, directory) = (core.reactor.disk(), core.metadata_directory());
    let metadata_log = directory.path().join(format!("{CLUSTER_METADATA_TOPIC}-0"));
    let outer = disk.origin(directory.path()).await;
    let inner = disk.origin(&metadata_log).await;
    let origin = [outer.disk, outer.created, inner.created].map(Option::unwrap_or_default);
    format!("{broker_epoch} {}", origin.join(" "))
}

async fn read(core: &Core) -> Option<Vec<u8>> {
    let path = core.metadata_directory().path().join(FILE);
    let read = core.reactor.disk().read_file(&path, FILE_SIZE_MAX).await;
    if let Err(error) = &read
        && error.kind() != ErrorKind::NotFound
    {
        logging::warn!(path = %path.display(), %error, "rebuilding this unreadable file");
    }
    read.ok()
}

/// On shard 0: writes the changes up to `version`, or else breaks the file's seal. Returns whether
/// either has succeeded. One write serves all callers that wait for it.
async fn settle(core: &Core, version: u64) -> bool {
    let _permit = core.metadata.listing.acquire(1).await;
    let (created, directory) = (core.created_replicas(), core.metadata_directory());
    let (latest, was_sealed) = {
        let state = created.state();
        if state.settled_version >= version {
            return true;
        }
        (state.version, state.is_sealed)
    };
    let is_written = patch(created, &directory).await || replace(created, &directory).await;
    if directory.is_lost() {
        return false;
    }
    if !is_written
        && was_sealed
        && let Err(error) = break_seal(&directory).await
    {
        logging::error!(%error, "failed to mark the list of partitions as incomplete");
        return false;
    }
    let mut state = created.state();
    (state.settled_version, state.is_sealed) = (latest, is_written);
    if is_written {
        state.file.confirm();
    }
    true
}

/// Adds the new entries to a large file. Returns whether it now has them durably.
async fn patch(created: &CreatedReplicas, directory: &LogDirectory) -> bool {
    let patch = {
        let state = &mut *created.state();
        state.file.plan_patch(&state.list, &state.writer)
    };
    let Some(patch) = patch.filter(|_| !directory.has_failed()) else {
        return false;
    };
    let path = directory.path().join(FILE);
    let written = patch.write(directory.disk(), &path).await;
    match &written {
        Ok(()) => {}
        Err(error @ LogError::Flush { .. }) => directory.fail(error),
        Err(error) => {
            logging::warn!(%error, "failed to extend the list of partitions; replacing the file");
        }
    }
    written.is_ok()
}

/// Writes a new file. Returns whether it is durable.
async fn replace(created: &CreatedReplicas, directory: &LogDirectory) -> bool {
    let text = {
        let state = &mut *created.state();
        state.file.plan_replacement(&state.list, &state.writer)
    };
    if directory.has_failed() {
        return false;
    }
    let written = directory.replace_file(FILE, text).await;
    if let Err(error) = &written {
        logging::warn!(%error, "failed to persist the list of partitions; retrying later");
    }
    written.is_ok()
}

/// Removes the file's last byte, which needs no free space and keeps all entries.
async fn break_seal(directory: &LogDirectory) -> Result<(), LogError> {
    let path = directory.path().join(FILE);
    let failed = |error| LogError::Io {
        path: path.clone(),
        error: Rc::new(error),
    };
    let options = OpenOptions {
        write: true,
        ..OpenOptions::default()
    };
    let opened = directory.disk().open(&path, options).await;
    let file = opened.map_err(failed)?;
    let truncated = file.set_size(file.size().saturating_sub(1)).await;
    truncated.map_err(failed)?;
    let synced = file.sync_all().await.map_err(Rc::new);
    synced
        .map_err(|error| LogError::Flush { path, error })
        .inspect_err(|error| directory.fail(error))
}
