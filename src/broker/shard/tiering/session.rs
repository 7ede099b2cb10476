//! One leadership of a tiered partition: its claim in the store, and its manifest.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use ringlog_config::{DISABLE_COUNT, RESTORED_FROM};
use ringlog_io::store::Lane;
use ringlog_io::{Notify, Semaphore};
use ringlog_log_state::AbortedTransaction;
use ringlog_protocol::metrics::Counter;
use ringlog_protocol::types::{LeaderEpoch, Monotonic, Offset};
use ringlog_state::metadata::ConfigResource;
use ringlog_storage::log::LogError;
use ringlog_storage::remote::catalog::Descriptor;
use ringlog_storage::remote::{
    Claim, Listing, Manifest, PartitionKeys, RemoteError, Store, Term, TopicDescription,
};

use super::rounds::Schedule;
use super::rules::{Inheritance, Trust};
use super::standing::{require_lease, require_no_copy};
use super::state::{Policy, Tier, Tiering};
use crate::shard::kernel::core::Core;
use crate::shard::kernel::features::Feature;
use crate::shard::kernel::replicas::replica::Replica;

#[derive(Clone, Debug, thiserror::Error)]
pub(super) enum Failure {
    #[error(transparent)]
    Remote(#[from] RemoteError),
    #[error(transparent)]
    Log(#[from] LogError),
    /// An operator must act. The message says how.
    #[error("{0}")]
    Blocked(String),
    /// See [`ringlog_storage::remote::Lease::copy_hold`].
    #[error("cannot give up records: {0}")]
    Held(String),
    /// The leadership has ended or is changing shards, or the records were deleted. It is no fault.
    #[error("the partition has changed")]
    Interrupted,
}

/// Owned by the leading replica, for one leader epoch.
pub(super) struct Session {
    /// Unique on the shard.
    pub(super) id: u64,
    pub(super) leader_epoch: LeaderEpoch,
    pub(super) began_at: Monotonic,
    pub(super) descriptor: Descriptor,
    pub(super) keys: PartitionKeys,
    pub(super) schedule: Schedule,
    /// Notified when the manifest changes or a round ends.
    pub(super) changed: Notify,
    /// Notified when a move to another shard begins.
    pub(super) leaving: Notify,
    /// A term in the store with a higher leader epoch, and when this session first saw it.
    pub(super) later_term: Cell<Option<(Term, Monotonic)>>,
    /// The transactions that a restore left unfinished, for each earlier generation that has been
    /// read.
    pub(super) unfinished: RefCell<BTreeMap<u64, Rc<[AbortedTransaction]>>>,
    /// The records below this offset were durable before a renewal of the lease.
    pub(super) leased_end: Cell<Offset>,
    /// The count that this session's manifests record; see [`super::purge`].
    pub(super) disable_count: Cell<u64>,
    claim: RefCell<Option<Rc<Claim>>>,
    pub(super) manifest: RefCell<Option<Arc<Manifest>>>,
    /// This session has confirmed `manifest`. Until then it serves only for reading.
    is_confirmed: Cell<bool>,
    /// The store may have a later manifest, from a commit that failed.
    is_uncertain: Cell<bool>,
    pub(super) committing: Semaphore,
}

impl Session {
    /// Returns the session of the current leadership, if it has begun.
    pub(super) fn of(replica: &Replica) -> Option<Rc<Session>> {
        let session = replica
            .history_session
            .borrow()
            .clone()?
            .downcast::<Session>();
        let session = session.expect("no other feature keeps a history");
        let is_current = replica.is_leader()
            && replica
                .leader()
                .check_leadership(session.leader_epoch)
                .is_ok();
        is_current.then_some(session)
    }

    pub(super) fn manifest(&self) -> Option<Arc<Manifest>> {
        self.manifest.borrow().clone()
    }

    /// Returns the manifest if it justifies deleting local records.
    pub(super) fn confirmed(&self) -> Option<Arc<Manifest>> {
        self.manifest().filter(|_| self.is_confirmed.get())
    }

    /// Returns the claim, once a manifest has been confirmed under it.
    pub(super) fn claim(&self) -> Option<Rc<Claim>> {
        self.claim.borrow().clone()
    }

    /// Gives up the claim, so that the next round compares the log with the store again.
    pub(super) fn close(&self) {
        self.claim.take();
        self.is_confirmed.set(false);
    }

    /// Closes the session if `failure` shows that its claim no longer holds.
    pub(super) fn close_if_fenced(&self, failure: &Failure) {
        if matches!(failure, Failure::Remote(error) if error.kind().is_none()) {
            self.close();
        }
    }

    pub(super) fn is_uncertain(&self) -> bool {
        self.is_uncertain.get()
    }

    pub(super) fn is_failing(&self) -> bool {
        self.schedule.failure.borrow().is_some()
    }
}

/// A session with everything that its tasks need.
#[derive(Clone)]
pub(super) struct Leadership {
    pub(super) core: Rc<Core>,
    pub(super) store: Store,
    pub(super) replica: Rc<Replica>,
    pub(super) session: Rc<Session>,
}

impl Leadership {
    /// Returns the replica's leadership, and begins its session if necessary. `None` unless the
    /// replica leads, has a policy, and the broker has a store.
    pub(super) fn of(core: &Rc<Core>, replica: &Rc<Replica>) -> Option<Leadership> {
        let (store, policy) = (
            Tiering::of(core).store.clone()?,
            Tier::of(replica).policy()?,
        );
        let session = Session::of(replica);
        let is_new = session.is_none();
        if is_new && (!replica.is_leader() || replica.leader().check_leadership(-1).is_err()) {
            replica.history_session.take();
            return None;
        }
        let leadership = Leadership {
            session: session.unwrap_or_else(|| begin(core, replica, &policy)),
            core: Rc::clone(core),
            replica: Rc::clone(replica),
            store,
        };
        if is_new {
            leadership.start_round();
        }
        Some(leadership)
    }

    /// Returns the topic's policy, or fails if this leadership has ended.
    pub(super) fn policy(&self) -> Result<Arc<Policy>, Failure> {
        let (replica, session) = (&self.replica, Session::of(&self.replica));
        let open = self.core.replica(&replica.partition());
        let is_current = session.is_some_and(|it| Rc::ptr_eq(&it, &self.session))
            && open.is_some_and(|it| Rc::ptr_eq(&it, replica))
            && !replica.log().is_closed();
        let policy = Tier::of(replica).policy().filter(|_| is_current);
        policy.ok_or(Failure::Interrupted)
    }

    /// Claims the partition, and confirms a manifest that fits this leader's log. If it cannot
    /// claim, what the store and the log agree on still serves for reading. Returns whether
    /// earlier manifests are to be deleted, also those in quarantine.
    pub(super) async fn open(&self) -> Result<bool, Failure> {
        let _permit = self.session.committing.acquire(1).await;
        let listing = Listing::read(&self.store, &self.session.keys);
        let listing = self.unless_leaving(listing).await??;
        let mut inheritance = self.inherit(&listing).await?;
        let claimed = self.acquire(listing, &mut inheritance).await;
        self.policy()?;
        inheritance.apply_switch(self.is_purging(), &self.replica.log().state());
        self.publish(Arc::new(inheritance.kept.clone()), false);
        let claim = claimed?;
        let forgets_history = !self.keep_if_held(&claim, &inheritance).await? && self.is_purging();
        self.confirm(claim, inheritance).await?;
        Ok(forgets_history)
    }

    async fn acquire(
        &self,
        mut listing: Listing,
        inheritance: &mut Inheritance,
    ) -> Result<Claim, Failure> {
        let (session, store) = (&self.session, &self.store);
        let after = self.preceding_term(&listing)?;
        self.check_log(&listing, inheritance).await?;
        self.unless_leaving(require_lease(&self.core)).await??;
        self.check_copy_hold(inheritance).await?;
        self.policy()?;
        let topic_id = self.replica.partition().topic_id;
        let describing = session.descriptor.ensure(store, topic_id);
        Tiering::of(&self.core)
            .descriptors
            .run(topic_id, describing)
            .await?;
        self.policy()?;
        let compared = listing.newest();
        let claim = Claim::acquire(store, &session.keys, after, &mut listing).await?;
        (Tier::of(&self.replica).claimed).update(|it| it.max(claim.term()));
        if listing.newest() != compared {
            *inheritance = self.inherit(&listing).await?;
            self.check_log(&listing, inheritance).await?;
            self.check_copy_hold(inheritance).await?;
        }
        let local_start = self.replica.local_start();
        match inheritance.trust_in_start(!listing.holds.is_empty(), local_start) {
            Trust::Full => {}
            Trust::IfMarked if self.replica.log().tiered_mark().await?.is_some() => {}
            Trust::IfMarked | Trust::None => inheritance.start_again(local_start),
        }
        Ok(claim)
    }

    /// Fails if a copy of the cluster may need records that the first manifest would skip.
    async fn check_copy_hold(&self, inheritance: &Inheritance) -> Result<(), Failure> {
        if inheritance.skips_records(self.is_purging(), self.replica.local_start()) {
            require_no_copy(&self.core).await?;
        }
        Ok(())
    }

    async fn confirm(&self, claim: Claim, inheritance: Inheritance) -> Result<(), Failure> {
        let needs_quarantine = inheritance.needs_quarantine(self.is_purging());
        let (session, manifest, stored) = (&self.session, inheritance.kept, inheritance.stored);
        let (partition, local_start) = (self.replica.log().partition(), self.replica.local_start());
        let (from, to) = (manifest.end_offset(), stored.end_offset());
        if needs_quarantine {
            // Also without segments: it shows other replicas why the store ends earlier.
            let has_records = !stored.segments().is_empty();
            let url = claim.quarantine(&Arc::new(stored)).await?;
            if has_records && inheritance.is_redundant {
                logging::warn!(%partition, from, quarantine = url,
                    "uploading the log again, because a copy of it stored only its later records. \
                     To free those objects, delete the manifest in quarantine");
            } else if has_records {
                logging::error!(%partition, from, to, quarantine = url,
                    "committed records are lost: the leader's log contradicts these remote \
                     offsets. Their objects stay in the store until you delete the manifests in \
                     quarantine");
            }
        }
        if to < local_start && !self.is_purging() {
            // A log that has lost its mark looks like one that is new to tiering.
            let key = session.keys.gap(to..local_start);
            self.store.put(Lane::Metadata, key, Vec::new()).await?;
            logging::info!(%partition, from = to, to = local_start,
                "the store lacks offsets before the local log; it keeps them if they arrive later");
        }
        if manifest.end_offset() < local_start && !manifest.segments().is_empty() {
            logging::error!(%partition, from = manifest.end_offset(), to = local_start,
                "these offsets are neither in the store nor in the local log; consumers skip them");
        }
        self.write(&claim, manifest).await?;
        self.policy()?;
        session.claim.replace(Some(Rc::new(claim)));
        Tier::of(&self.replica).purged_in.take();
        session.changed.notify_all();
        Ok(())
    }

    /// Changes the manifest, and returns when the store has confirmed that.
    ///
    /// **Invariant:** the caller awaits it to its end.
    pub(super) async fn commit(&self, change: impl FnOnce(&mut Manifest)) -> Result<(), Failure> {
        let session = &self.session;
        let _permit = session.committing.acquire(1).await;
        let (claim, current) =
            (session.claim().zip(session.manifest())).ok_or(Failure::Interrupted)?;
        let mut manifest = Manifest::clone(&current);
        change(&mut manifest);
        if manifest.start_offset() > current.start_offset() {
            require_no_copy(&self.core).await?;
        }
        let written = self.write(&claim, manifest).await;
        written.inspect_err(|failure| session.close_if_fenced(failure))
    }

    async fn write(&self, claim: &Claim, mut manifest: Manifest) -> Result<(), Failure> {
        require_lease(&self.core).await?;
        self.policy()?;
        manifest.topic = self.topic_description().ok_or(Failure::Interrupted)?;
        manifest.written_at = self.core.reactor().wall_clock();
        let manifest = Arc::new(manifest);
        self.session.is_uncertain.set(true);
        claim.commit(&manifest).await?;
        self.session.is_uncertain.set(false);
        self.publish(manifest, true);
        Ok(())
    }

    fn publish(&self, manifest: Arc<Manifest>, is_confirmed: bool) {
        let before = self.session.manifest.replace(Some(manifest));
        self.session.is_confirmed.set(is_confirmed);
        self.session.changed.notify_all();
        if before.is_none() {
            self.records_arrived();
        } else {
            // The log start offset may have moved.
            self.core.wake_watchers(&self.replica);
        }
    }

    /// Wakes the readers that wait for the store.
    pub(super) fn records_arrived(&self) {
        self.core.wake_watchers(&self.replica);
        Tiering::of(&self.core).cache.changed.notify_all();
    }

    /// Moves the partition's start to `offset` in the manifest. The local start and the objects
    /// follow in a later round.
    pub(super) async fn raise_start(&self, offset: Offset) -> Result<(), Failure> {
        let mut expired_count = 0;
        let raise = |manifest: &mut Manifest| {
            let count = manifest.segments().len();
            manifest.raise_start(offset, &self.replica.log().state().epochs);
            expired_count = count - manifest.segments().len();
        };
        self.commit(raise).await?;
        let metrics = self.core.metrics();
        metrics.count(Counter::RemoteExpiredSegments, expired_count as u64);
        (self.session.schedule.has_expired).update(|has| has || expired_count > 0);
        Ok(())
    }

    /// Returns whether the manifest describes the topic as it is now.
    pub(super) fn describes_topic(&self, manifest: &Manifest) -> bool {
        (self.topic_description()).is_none_or(|topic| topic == manifest.topic)
    }

    fn topic_description(&self) -> Option<TopicDescription> {
        let image = self.core.image();
        let topic = image.topic(self.replica.partition().topic_id)?;
        let overrides = image.config(&ConfigResource::topic(Arc::clone(&topic.name)));
        let configs = overrides.into_iter().flat_map(|it| it.iter());
        // It is long, and a later restore sets its own.
        let configs = configs.filter(|(key, _)| *key != RESTORED_FROM);
        let mut configs = BTreeMap::from_iter(configs.map(|(k, v)| (k.clone(), v.clone())));
        // The image may already have a switch that ends this session.
        match self.session.disable_count.get() {
            0 => configs.remove(DISABLE_COUNT),
            count => configs.insert(DISABLE_COUNT.to_owned(), count.to_string()),
        };
        Some(TopicDescription {
            partition_count: u32::try_from(topic.partitions.len()).ok()?,
            configs,
        })
    }
}

pub(super) fn begin(core: &Core, replica: &Replica, policy: &Policy) -> Rc<Session> {
    let descriptor = policy.descriptor(replica);
    let session = Rc::new(Session {
        id: Tiering::of(core).cache.new_owner(),
        leader_epoch: replica.leader().leader_epoch(),
        began_at: core.reactor().now(),
        keys: PartitionKeys::borrowing(
            &descriptor.directory,
            replica.partition().partition,
            &descriptor.lenders,
        ),
        descriptor,
        schedule: Schedule::new(core),
        changed: Notify::new(),
        leaving: Notify::new(),
        later_term: Cell::new(None),
        unfinished: RefCell::default(),
        leased_end: Cell::new(0),
        disable_count: Cell::new(policy.config.disable_count),
        claim: RefCell::default(),
        manifest: RefCell::default(),
        is_confirmed: Cell::new(false),
        is_uncertain: Cell::new(false),
        committing: Semaphore::new(1),
    });
    replica.history_session.replace(Some(session.clone()));
    session
}
