//! Gives up the remote history of a topic whose tiering was switched off.
//!
//! The controller counts those switches, and each manifest records the count. A leader therefore
//! notices one that was reverted before any leader could reach the store.

use std::rc::Rc;
use std::sync::Arc;

use ringlog_config::disable_count;
use ringlog_storage::remote::deletion::Borrowers;
use ringlog_storage::remote::{Claim, Manifest, Term};

use super::rules::Inheritance;
use super::session::{Failure, Leadership};
use super::standing::require_lease;
use super::state::{Tier, Tiering};
use crate::shard::kernel::features::Feature;

impl Leadership {
    /// Returns whether the remote segments are to be given up, because tiering is or was off.
    pub(super) fn is_purging(&self) -> bool {
        let tier = Tier::of(&self.replica);
        !self.replica.has_history() || tier.purged_in.get() == Some(self.session.leader_epoch)
    }

    /// Returns whether tiering was switched off after the leader of `term` wrote `stored`.
    pub(super) async fn was_disabled_since(
        &self,
        term: Term,
        stored: &Manifest,
    ) -> Result<bool, Failure> {
        let is_own = term.generation == self.session.descriptor.generation;
        let count = if is_own {
            disable_count(&stored.topic.configs)
        } else {
            0
        };
        // Older metadata must not lower the count, or newer metadata would see another switch.
        self.session.disable_count.update(|it| it.max(count));
        // A switch removes the mark. A log that has one may expect a later manifest.
        Ok(count < self.policy()?.config.disable_count
            && self.replica.log().tiered_mark().await?.is_none())
    }

    /// Returns why the partition's objects must outlive its history, and the remedy.
    async fn hold(&self) -> Result<Option<String>, Failure> {
        require_lease(&self.core).await?;
        let tiering = Tiering::of(&self.core);
        let reading = async { Borrowers::read(&self.store).await.map(Rc::new) };
        let borrowers = tiering.borrowers.run((), reading).await?;
        let borrowed = borrowers.hold_on(&self.session.descriptor.directory);
        Ok(borrowed.or(tiering.node.standing.copy_hold()))
    }

    /// Quarantines a history that is being given up, if others need it. Returns whether they do.
    pub(super) async fn keep_if_held(
        &self,
        claim: &Claim,
        inheritance: &Inheritance,
    ) -> Result<bool, Failure> {
        if !self.is_purging() && !inheritance.was_disabled {
            return Ok(false);
        }
        let Some(reason) = self.hold().await? else {
            return Ok(false);
        };
        if !inheritance.stored.segments().is_empty() {
            let url = claim
                .quarantine(&Arc::new(inheritance.stored.clone()))
                .await?;
            logging::warn!(partition = %self.replica.log().partition(), quarantine = url,
                "keeping the objects from before tiering was stopped: {reason}. Then delete the \
                 manifest in quarantine");
        }
        Ok(true)
    }

    /// Deletes the remote segments of a topic whose tiering is off.
    pub(super) async fn purge(&self) -> Result<(), Failure> {
        let (schedule, now) = (&self.session.schedule, self.core.reactor().now());
        if now < schedule.purge_at.get() {
            return Ok(());
        }
        let partition = self.replica.log().partition();
        let page = self.store.list(&self.session.keys.segments(), None).await?;
        // A restored topic may list segments of another directory.
        let may_borrow = self.restored_end()?.is_some() && self.session.claim().is_none();
        if !page.keys.is_empty() || may_borrow {
            if let Some(reason) = self.hold().await? {
                logging::warn!(%partition, "keeping the objects although tiering is off: {reason}");
            } else {
                self.open_and_suspect().await?;
                self.collect().await?;
                logging::info!(%partition, "deleted the remote segments, because tiering is off");
            }
        }
        let interval = Tiering::of(&self.core).settings.get().orphan_scan_interval;
        schedule.purge_at.set(now + interval);
        Ok(())
    }
}
