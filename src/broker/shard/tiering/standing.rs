//! Whether this node may change the store. Shard 0 keeps the node's [`Lease`], and all shards read
//! the result.

use std::rc::Rc;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use ringlog_config::is_tiered;
use ringlog_protocol::types::{DirectoryId, Monotonic, Offset, Timestamp, TopicId};
use ringlog_state::metadata::{ConfigResource, MetadataImage};
use ringlog_storage::remote::{Lease, Location, RemoteError, Store, deletion};

use super::admission::Admission;
use super::rounds::backoff;
use super::session::{Failure, Leadership};
use super::state::Tiering;
use crate::shard::kernel::core::{Core, Shard};
use crate::shard::kernel::features::Feature;

/// The lease is renewed after this many task intervals, within the limits below.
const RENEWAL_INTERVALS: u32 = 8;
const RENEWAL_PAUSE_MIN: Duration = Duration::from_secs(1);
const RENEWAL_PAUSE_MAX: Duration = Duration::from_secs(60);

/// It outlasts this many pauses between renewals.
const LIFETIME_PAUSES: u32 = 3;

const POLL_INTERVAL_MAX: Duration = Duration::from_millis(100);

/// How often an upload that waits for a renewal first looks at it.
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(5);

/// The known renewals, in the log directory that names the lease. Losing it only holds back
/// deletions.
const LEASE_FILE: &str = "ringlog-lease";
const LEASE_FILE_SIZE_MAX: usize = 1 << 20;

/// Shared by the shards of a node.
#[derive(Clone, Default)]
pub(super) struct Standing(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    /// Set before any log directory is online.
    cluster_id: String,
    /// A shard has asked for the lease.
    is_wanted: bool,
    /// `None` until the first attempt has ended, and during [`hold_deletions`].
    lease: Option<Result<(), RemoteError>>,
    /// The node has applied all metadata that the controller had at this time.
    current_at: Monotonic,
    /// See [`Lease::mismatch_at`].
    mismatch_at: Option<Timestamp>,
    /// See [`Lease::copy_hold`].
    copy_hold: Option<String>,
    /// Receives the outcome of the next renewal to begin, if an upload waits for one.
    requested: Option<Arc<OnceLock<Result<(), RemoteError>>>>,
}

impl Standing {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn holds_lease(&self) -> bool {
        self.state().lease == Some(Ok(()))
    }

    pub(super) fn mismatch_at(&self) -> Option<Timestamp> {
        self.state().mismatch_at
    }

    pub(super) fn copy_hold(&self) -> Option<String> {
        self.state().copy_hold.clone()
    }

    pub(super) fn set_current_at(&self, time: Monotonic) {
        self.state().current_at = time;
    }

    pub(super) fn current_at(&self) -> Monotonic {
        self.state().current_at
    }
}

/// Names the cluster whose hold on deletions applies to this node.
pub(in crate::shard) fn set_lease_cluster(core: &Core, cluster_id: &str) {
    cluster_id.clone_into(&mut Tiering::of(core).node.standing.state().cluster_id);
}

/// Fails while a copy of the cluster may need the records that the caller is about to give up.
pub(super) async fn require_no_copy(core: &Core) -> Result<(), Failure> {
    require_lease(core).await?;
    let hold = Tiering::of(core).node.standing.copy_hold();
    hold.map_or(Ok(()), |reason| Err(Failure::Held(reason)))
}

/// Fails unless the node holds its lease. Only the first attempt to get it is awaited.
pub(super) async fn require_lease(core: &Core) -> Result<(), RemoteError> {
    let standing = &Tiering::of(core).node.standing;
    standing.state().is_wanted = true;
    loop {
        let lease = standing.state().lease.clone();
        match lease {
            Some(result) => return result,
            None => core.reactor().sleep(poll_interval(core)).await,
        }
    }
}

impl Shard {
    pub(crate) fn has_copy_hold(&self) -> bool {
        Tiering::of(&self.core)
            .node
            .standing
            .state()
            .copy_hold
            .is_some()
    }

    /// Removes the cluster's copy hold, if this node has seen one. It fails without the lease,
    /// because the other copy may then be running.
    pub(crate) async fn lift_copy_hold(&self) -> Result<(), RemoteError> {
        let tiering = Tiering::of(&self.core);
        let Some(store) = tiering.store.as_ref().filter(|_| self.has_copy_hold()) else {
            return Ok(());
        };
        require_lease(&self.core).await?;
        let cluster_id = tiering.node.standing.state().cluster_id.clone();
        Lease::lift_copy_hold(store, &cluster_id).await?;
        // An early renewal finds the hold gone.
        tiering
            .node
            .standing
            .state()
            .requested
            .get_or_insert_default();
        Ok(())
    }
}

impl Leadership {
    /// Waits for a renewal that began after the records below `end` were durable. A backup that
    /// lacks them then finds the lease unknown. One renewal covers a whole backlog, and all
    /// partitions that wait.
    pub(super) async fn renew_lease_for(&self, end: Offset) -> Result<(), RemoteError> {
        if end <= self.session.leased_end.get() {
            return Ok(());
        }
        let (core, durable_end) = (&self.core, self.replica.log().durable_end());
        let standing = &Tiering::of(core).node.standing;
        let renewal = Arc::clone(standing.state().requested.get_or_insert_default());
        let mut pause = POLL_INTERVAL_MIN;
        loop {
            if let Some(outcome) = renewal.get().cloned() {
                return outcome.map(|()| self.session.leased_end.set(durable_end));
            }
            core.reactor().sleep(pause).await;
            pause = (pause * 2).min(poll_interval(core));
        }
    }
}

fn poll_interval(core: &Core) -> Duration {
    (Tiering::of(core).settings.get().task_interval).min(POLL_INTERVAL_MAX)
}

pub(super) fn tiered_topics(image: &MetadataImage) -> impl Iterator<Item = TopicId> {
    let tiered = image.topics().filter(|topic| {
        let overrides = image.config(&ConfigResource::topic(Arc::clone(&topic.name)));
        overrides.is_some_and(|it| is_tiered(it))
    });
    tiered.map(|topic| topic.topic_id)
}

/// Waits for an image that has all topics.
pub(super) async fn complete_image(core: &Core) -> Arc<MetadataImage> {
    let standing = &Tiering::of(core).node.standing;
    while core.image().brokers().next().is_none()
        || (core.is_cluster() && standing.current_at() == Monotonic::default())
    {
        core.reactor().sleep(poll_interval(core)).await;
    }
    core.image()
}

/// Waits until the cluster uses the store. A node that leads nothing needs the lease too, because
/// its copy might lead.
async fn new_lease(core: &Core, store: Store) -> (Lease, DirectoryId) {
    let (standing, mut seen) = (&Tiering::of(core).node.standing, Arc::default());
    loop {
        if !Arc::ptr_eq(&seen, &core.image()) {
            seen = core.image();
            standing.state().is_wanted |= tiered_topics(&seen).next().is_some();
        }
        let is_wanted = standing.state().is_wanted;
        if is_wanted && let Some((id, directory)) = core.online_directories().first() {
            // The directory's lock admits one process for each boot and inode. A simulated machine
            // reboots more often than a lease expires.
            let facts = directory.facts();
            let boot_id = if core.reactor().is_simulated() {
                "0"
            } else {
                &facts.boot_id
            };
            let origin = core.reactor().disk().origin(directory.path()).await;
            let location = Location::new(boot_id, facts.directory, origin);
            let path = directory.path().join(LEASE_FILE);
            let read = core
                .reactor()
                .disk()
                .read_file(&path, LEASE_FILE_SIZE_MAX)
                .await;
            let known = String::from_utf8(read.unwrap_or_default()).unwrap_or_default();
            let cluster_id = standing.state().cluster_id.clone();
            return (Lease::new(store, &cluster_id, *id, location, &known), *id);
        }
        core.reactor().sleep(poll_interval(core)).await;
    }
}

/// Protects the cluster's topics from a node that may be a backup. A topic may be deleted before
/// its leader has compared its log with the store, and then no log is left to compare.
async fn hold_deletions(core: &Core, store: &Store) -> Result<(), RemoteError> {
    Tiering::of(core).node.standing.state().lease = None;
    let image = complete_image(core).await;
    let deleted = image.deleted_topics();
    deletion::hold_topics(store, |id| {
        image.topic(id).is_some() || deleted.contains(&id)
    })
    .await
}

/// Runs on shard 0.
pub(super) async fn keep_lease(core: Rc<Core>, store: Store) {
    let (mut lease, directory_id) = new_lease(&core, store.clone()).await;
    let mut admission = Admission::new(store.clone(), directory_id);
    let (standing, mut failure_count) = (&Tiering::of(&core).node.standing, 0_u32);
    while !Tiering::of(&core).is_draining.get() {
        let settings = Tiering::of(&core).settings.get();
        let pause = settings.task_interval.saturating_mul(RENEWAL_INTERVALS);
        let mut pause = pause.clamp(RENEWAL_PAUSE_MIN, RENEWAL_PAUSE_MAX);
        let requested = standing.state().requested.take();
        // In this order, a new node sees the hold of the copied node that has admitted it.
        let mut outcome = admission.check(&core).await;
        if outcome.is_ok() {
            outcome = lease.check().await;
        }
        standing.state().copy_hold = lease.copy_hold();
        if outcome.is_ok() && lease.has_unknown_renewal() {
            outcome = hold_deletions(&core, &store).await;
        }
        if Tiering::of(&core).is_draining.get() && outcome.is_ok() {
            return;
        }
        // The first renewal precedes all uploads, so that an earlier backup finds it unknown.
        if outcome.is_ok() {
            if lease.is_missing() || lease.has_unknown_renewal() {
                admission.invalidate();
            }
            let known = lease.prepare();
            standing.state().mismatch_at = lease.mismatch_at();
            if let Some(directory) = core.log_directory(directory_id)
                && let Err(error) = directory.replace_file(LEASE_FILE, known).await
            {
                logging::debug!(%error, "failed to persist the lease; the next renewal will retry");
            }
            outcome = lease.renew(pause * LIFETIME_PAUSES).await;
        }
        if outcome.is_ok() {
            outcome = admission.update(&core).await;
        }
        // An outage ends no lease: claims protect the objects if a copy takes over meanwhile.
        if !(matches!(outcome, Err(RemoteError::Store(_))) && standing.holds_lease()) {
            standing.state().lease = Some(outcome.clone());
        }
        if let Some(requested) = requested {
            requested.get_or_init(|| outcome.clone());
        }
        if outcome.is_ok() {
            outcome = lease.delete_previous().await;
        }
        if let Err(RemoteError::Store(error)) = &outcome {
            logging::debug!(%error, "failed to renew the lease; retrying");
            failure_count = failure_count.saturating_add(1);
            pause = pause.min(backoff(&core, settings, failure_count));
        } else {
            failure_count = 0;
        }
        let due_at = core.reactor().now() + pause;
        while core.reactor().now() < due_at {
            core.reactor().sleep(poll_interval(&core).min(pause)).await;
            let is_requested = standing.state().requested.is_some();
            if outcome.is_ok() && (is_requested || admission.has_new_broker(&core)) {
                break;
            }
        }
    }
}
