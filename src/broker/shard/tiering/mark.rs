//! What a log expects of the store: a manifest that reaches its local start.
//!
//! A wrong, unmounted or partly copied store looks like that of a partition that is new to tiering.
//! So each replica marks its log once it knows of a manifest, and the leader of a marked log waits
//! for the right store. The mark goes when tiering is switched off, because the local start then
//! moves without the store.
//!
//! A leader also writes the fingerprint of the last released segment into the mark. It counts only
//! while that segment ends at the local start, so a follower or release 0.3.0 may leave it stale.

use std::rc::Rc;

use ringlog_protocol::types::Offset;
use ringlog_storage::remote::{Listing, Manifest, RemoteError, RemoteSegment, read_quarantine};

use super::rules::{Expectation, Origin, mark_of};
use super::session::{Failure, Leadership, Session};
use super::state::Tier;
use crate::shard::kernel::core::Core;
use crate::shard::kernel::replicas::replica::Replica;

/// Marks the log if the store has a manifest. A follower infers that from its local start, which
/// only a confirmed manifest lets the leader raise.
pub(super) fn start_if_due(core: &Core, replica: &Rc<Replica>) {
    let tier = Tier::of(replica);
    // Waiting for space would delay the deletion of segments.
    if !replica.has_history() || tier.is_marked.get() || replica.log().is_low_on_space() {
        return;
    }
    let has_manifest = if replica.is_leader() {
        let manifest = Session::of(replica).and_then(|it| it.confirmed());
        manifest.is_some_and(|it| it.end_offset() >= replica.local_start())
    } else {
        replica.local_start() > tier.first_start.get()
    };
    if !has_manifest {
        return;
    }
    tier.is_marked.set(true);
    let replica = Rc::clone(replica);
    let marking = async move {
        if let Err(error) = replica.log().mark_as_tiered(&[]).await {
            logging::debug!(%error, "failed to mark a log as tiered; retrying");
            Tier::of(&replica).is_marked.set(false);
        }
    };
    core.reactor().spawn(marking).detach();
}

/// Removes the mark.
pub(super) fn start_removal(core: &Core, replica: &Replica) {
    Tier::of(replica).is_marked.set(false);
    let log = replica.log().clone();
    let removing = async move {
        if let Err(error) = log.remove_tiered_mark().await
            && !log.is_closed()
        {
            logging::warn!(%error,
                "failed to remove the tiering mark; the log may wait for the store");
        }
    };
    core.reactor().spawn(removing).detach();
}

impl Leadership {
    /// Records the segment to whose end the local start is about to move.
    pub(super) async fn mark_released(&self, segment: &RemoteSegment) -> Result<(), Failure> {
        self.policy()?;
        // The release is what frees space.
        let log = self.replica.log();
        if log.is_low_on_space() {
            return Ok(());
        }
        match log.mark_as_tiered(mark_of(segment).as_bytes()).await {
            Err(error) if !error.is_no_space() => Err(error.into()),
            _ => Ok(()),
        }
    }

    /// Fails if the store lacks something that it had confirmed, unless that loss is settled.
    pub(super) async fn check_store(
        &self,
        listing: &Listing,
        stored: Option<&Manifest>,
    ) -> Result<(), Failure> {
        let (mark, local_start) = (
            self.replica.log().tiered_mark().await?,
            self.replica.local_start(),
        );
        let expectation = Expectation {
            mark: mark.as_deref(),
            local_start,
            restored_end: self.restored_end()?,
            may_have_been_off: self.policy()?.config.deletes_on_disable
                || listing.is_in_gap(local_start - 1),
        };
        let origin = match listing.newest() {
            None => Origin::Elsewhere,
            Some(_) if listing.lacks_claim() => Origin::Unclaimed,
            Some(_) => Origin::Claimed,
        };
        let Some((end, fault)) = expectation.fault(stored, origin) else {
            return Ok(());
        };
        let remedy = match listing.newest() {
            Some(name) if self.is_given_up(name).await? || self.was_overruled(end).await? => {
                start_removal(&self.core, &self.replica);
                return Ok(());
            }
            Some(name) => self.how_to_give_up(name),
            None => "switch remote.storage.enable off and on again".to_owned(),
        };
        let message = format!(
            "{} is behind this partition: {fault}. Finish copying the store, mount its directory, \
             or give every node the same URL. To give up the missing records instead, {remedy}",
            self.store.url()
        );
        Err(RemoteError::Conflict(message).into())
    }

    /// Returns whether another replica, elected uncleanly, has quarantined the offsets up to `end`.
    async fn was_overruled(&self, end: Offset) -> Result<bool, RemoteError> {
        let mut is_found = false;
        if self.core.is_cluster() {
            let visit = |it: Manifest| is_found |= it.end_offset() >= end;
            read_quarantine(&self.store, &self.session.keys, visit).await?;
        }
        Ok(is_found)
    }
}
