//! Tells a wrong or emptied store from a partition that is new to tiering.
//!
//! Both have no manifest. A leader that began a new one in the wrong store, such as an unmounted
//! directory or one that the nodes do not share, would hide the partition's history and split its
//! segments between two stores. So each replica marks its log once it knows of a manifest, and the
//! leader of a marked log waits for the right store.

use std::rc::Rc;

use super::session::{Failure, Leadership};
use crate::io::store::{StoreError, StoreErrorKind};
use crate::remote::RemoteError;
use crate::shard::core::Core;
use crate::shard::replicas::replica::Replica;

/// Marks the log if the store has a manifest. A follower infers that from its local start, which
/// only a confirmed manifest lets the leader raise.
pub(super) fn start_if_due(core: &Core, replica: &Rc<Replica>) {
    let tier = &replica.tier;
    // Waiting for space would delay the deletion of segments.
    if !tier.is_enabled() || tier.is_marked.get() || replica.log().is_low_on_space() {
        return;
    }
    let has_manifest = if replica.is_leader() {
        replica.session().is_some_and(|it| it.confirmed().is_some())
    } else {
        replica.local_start() > tier.first_start.get()
    };
    if !has_manifest {
        return;
    }
    tier.is_marked.set(true);
    let replica = Rc::clone(replica);
    let marking = async move {
        if let Err(error) = replica.log().mark_as_tiered().await {
            tracing::debug!(%error, "failed to mark a log as tiered; retrying");
            replica.tier.is_marked.set(false);
        }
    };
    core.reactor.spawn(marking).detach();
}

impl Leadership {
    /// Fails if the store lacks a manifest that the partition is known to have.
    pub(super) async fn check_store(&self, has_manifest: bool) -> Result<(), Failure> {
        if has_manifest || self.is_purging() || !self.replica.log().is_marked_as_tiered().await? {
            return Ok(());
        }
        let message = format!(
            "{} has no manifest of this partition, but it had one; check that every node has the \
             same store, and that a directory is mounted. To give up the remote records, switch \
             remote.storage.enable off and on again",
            self.store.url()
        );
        Err(RemoteError::from(StoreError::new(StoreErrorKind::Corrupt, message)).into())
    }
}
