//! What the store expects of a log: the records of its manifest.
//!
//! A leader compares the two before it claims the partition. A log that lacks stored records, or
//! has others at their offsets, may be a backup or a new disk. Its leader serves what the two agree
//! on, and changes nothing until an operator chooses one of them.

use std::ops::Range;
use std::sync::Arc;

use ringlog_config::{Overrides, allows_unclean_election};
use ringlog_io::store::Lane;
use ringlog_protocol::batch::{BatchIter, CrcCheck, checksum};
use ringlog_protocol::types::Offset;
use ringlog_state::metadata::ConfigResource;
use ringlog_storage::log::LogError;
use ringlog_storage::remote::{
    Claim, Listing, Manifest, ManifestName, PartitionKeys, RemoteError, Term, read_manifest,
    read_newest, superseded,
};

use super::download::Extent;
use super::rules::{self, Inheritance, Rival, contradict};
use super::session::{Failure, Leadership};
use super::standing::require_no_copy;
use super::state::{Tier, Tiering};
use crate::shard::kernel::features::Feature;

impl Leadership {
    /// Reads the newest manifest. Fails if the store lags behind the log.
    pub(super) async fn inherit(&self, listing: &Listing) -> Result<Inheritance, Failure> {
        let newest = match listing.read_newest(&self.store, &self.session.keys).await {
            Err(error) if error.is_bad_object() && self.is_purging() => None,
            Err(error) if listing.newest().is_none() && error.is_bad_object() => {
                self.check_store(listing, None).await?;
                return Err(error.into());
            }
            Ok(None) if !self.is_purging() => self.borrowed_manifest().await?,
            newest => newest?,
        };
        let was_disabled = match &newest {
            Some((term, stored)) => self.was_disabled_since(*term, stored).await?,
            None => false,
        };
        if !self.is_purging() && !was_disabled {
            self.check_store(listing, newest.as_ref().map(|it| &it.1))
                .await?;
        }
        self.policy()?;
        let (term, stored) = newest.unwrap_or_default();
        let is_foreign = term.generation < self.session.descriptor.generation;
        let log = self.replica.log().state();
        Ok(Inheritance::new(stored, is_foreign, was_disabled, &log))
    }

    /// Returns the end of the partition's restored records, if it has any.
    pub(super) fn restored_end(&self) -> Result<Option<Offset>, Failure> {
        let index = self.replica.partition().partition;
        Ok(self.policy()?.config.restored_end(index))
    }

    /// Returns the manifest with which a topic that borrows its segments begins.
    async fn borrowed_manifest(&self) -> Result<Option<(Term, Manifest)>, Failure> {
        let descriptor = &self.session.descriptor;
        let lender =
            (descriptor.lenders.last()).filter(|it| it.generation == descriptor.generation);
        let Some((lender, end)) = lender.zip(self.restored_end()?) else {
            return Ok(None);
        };
        let keys = PartitionKeys::new(&lender.directory, self.replica.partition().partition);
        let newest = read_newest(&self.store, &keys).await?;
        Ok(newest.map(|(_, mut manifest)| {
            manifest.truncate(end);
            (Term::default(), manifest)
        }))
    }

    /// Returns the term that this leader's claim must follow. The store has a higher leader epoch
    /// if the leader has been deposed, or if the metadata is a backup. A backup's claim continues
    /// in the store's epoch.
    pub(super) fn preceding_term(&self, listing: &Listing) -> Result<Term, Failure> {
        let (session, generation) = (&self.session, self.session.descriptor.generation);
        let own = Term {
            generation,
            leader_epoch: session.leader_epoch,
            claim: 0,
        };
        let latest = listing.latest_term().unwrap_or(own);
        let rival = rules::rival(own, latest);
        if rival == Rival::Final || (rival == Rival::LaterEpoch && self.may_be_deposed(latest)) {
            return Err(superseded(&self.store, &session.keys, generation, latest).into());
        }
        // A store that was rolled back has forgotten this replica's claims.
        Ok(own.max(latest).max(Tier::of(&self.replica).claimed.get()))
    }

    /// Returns false once the metadata has been current long after the term `by` appeared.
    fn may_be_deposed(&self, by: Term) -> bool {
        let core = &self.core;
        let seen = self.session.later_term.get().filter(|it| it.0 == by);
        let seen_at = seen.map_or(core.reactor().now(), |it| it.1);
        self.session.later_term.set(Some((by, seen_at)));
        // A deposed controller may respond for a while.
        let certain_at = seen_at + core.cluster_config().session_timeout;
        core.is_cluster() && Tiering::of(core).node.standing.current_at() < certain_at
    }

    /// Fails unless the log continues the newest manifest, or may overrule it.
    pub(super) async fn check_log(
        &self,
        listing: &Listing,
        inheritance: &mut Inheritance,
    ) -> Result<(), Failure> {
        let (store, keys) = (&self.store, &self.session.keys);
        // A restore has chosen where an earlier generation ends.
        let generation = self.session.descriptor.generation;
        let Some(name) = listing
            .newest()
            .filter(|it| it.term.generation == generation)
        else {
            return Ok(());
        };
        let (is_same, unreadable) = match self.has_same_records(&inheritance.kept).await {
            Err(Failure::Remote(error)) if error.is_bad_object() => (false, Some(error)),
            is_same => (is_same?, None),
        };
        if !is_same {
            inheritance.kept.truncate(self.replica.local_start());
        }
        self.policy()?;
        let agrees = inheritance.is_agreed(listing.is_disputed, self.is_purging());
        if agrees || self.is_given_up(name).await? {
            return Ok(());
        }
        if unreadable.is_none() && self.may_be_unclean(name.term) {
            // An older backup of the cluster looks like the winner of an unclean election.
            return require_no_copy(&self.core).await;
        }
        let remedy = self.how_to_give_up(name);
        if let Some(error) = unreadable {
            return Err(Failure::Remote(RemoteError::Conflict(format!(
                "cannot compare the log with the store: {error}. Restore the object, or to upload \
                 the local segments again, {remedy}"
            ))));
        }
        if !listing.is_disputed {
            store
                .put(Lane::Metadata, keys.dispute(), Vec::new())
                .await?;
        }
        let (topic, url) = (&self.session.descriptor.name, store.url());
        Err(Failure::Remote(RemoteError::Conflict(format!(
            "the local log lacks records that the store has below offset {}, so it may be a backup \
             or a new disk, and the store is only read. To continue from the store, run `ringlog \
             topic restore {topic} --url {url} --as NEW_NAME`. To continue from the local log, \
             {remedy}",
            inheritance.stored.end_offset()
        ))))
    }

    /// Returns whether the topic accepts the losses of unclean elections, and may have had one
    /// since `term`.
    fn may_be_unclean(&self, term: Term) -> bool {
        let (image, none) = (self.core.image(), Overrides::new());
        let name = Arc::clone(&self.replica.log().partition().topic);
        let overrides = image.config(&ConfigResource::topic(name));
        let overrides = overrides.map_or(&none, |it| &**it);
        term.leader_epoch < self.session.leader_epoch
            && !self.replica.leader().followers().is_empty()
            && allows_unclean_election(self.core.dynamic().settings(), overrides)
    }

    /// Returns whether an operator has copied the manifest into quarantine. That consent ends with
    /// the next manifest, and keeps the segments.
    pub(super) async fn is_given_up(&self, name: ManifestName) -> Result<bool, RemoteError> {
        let keys = &self.session.keys;
        let listed = self.store.list_all(&keys.quarantine()).await?;
        Ok(listed.contains(&keys.quarantined(name)))
    }

    pub(super) fn how_to_give_up(&self, name: ManifestName) -> String {
        let (store, keys) = (&self.store, &self.session.keys);
        let [from, to] = [keys.manifest(name), keys.quarantine()].map(|it| store.url_of(&it));
        format!("copy {from} into {to}")
    }

    /// Compares the manifest's last chunk with the log, if that still has it. Leader epochs do not
    /// suffice, because a backup reaches the same ones as its original.
    async fn has_same_records(&self, manifest: &Manifest) -> Result<bool, Failure> {
        let local = manifest.segments_from(self.replica.local_start());
        let Some(&segment) = local.iter().rfind(|it| !it.is_placeholder()) else {
            return Ok(true);
        };
        let index = self.index(&segment).await?;
        let slots = index.chunks.len() - 1..index.chunks.len();
        let crc = index.chunks[slots.start].crc;
        let extent = Extent {
            segment,
            index,
            slots,
        };
        let memory = self.memory_for(&extent).await;
        let ours = self.read_local(extent.offsets(), extent.size()).await?;
        if checksum(&ours) == crc {
            return Ok(true);
        }
        let theirs = self.download(&extent, memory).await?;
        Ok(!contradict(&ours, &theirs.bytes))
    }

    /// Returns about `size` bytes of the local batches in `offsets`, up to the first corrupt one.
    async fn read_local(&self, offsets: Range<Offset>, size: usize) -> Result<Vec<u8>, Failure> {
        let (mut offset, mut all) = (offsets.start.max(self.replica.local_start()), Vec::new());
        while offset < offsets.end && all.len() < size {
            // The last batch may reach further in a log that differs.
            let end = self.replica.log().written_end();
            if offset >= end {
                return Err(Failure::Interrupted);
            }
            let (bytes, next_offset) = match self.read_chunk(offset..end).await {
                Err(Failure::Log(LogError::Corrupt { .. })) => break,
                read => read?,
            };
            let batches = BatchIter::new(&bytes, CrcCheck::Skip);
            for batch in batches.take_while(|it| it.base_offset < offsets.end) {
                all.extend_from_slice(batch.bytes());
            }
            offset = next_offset;
        }
        Ok(all)
    }

    /// Deletes the manifests of earlier leaders. One that arrived late, as in a copy of the store,
    /// may list the only copy of some records. It goes into quarantine.
    pub(super) async fn settle_strays(
        &self,
        claim: &Claim,
        current: &Manifest,
    ) -> Result<(), Failure> {
        let listing = claim.check().await?;
        for name in claim.strays(&listing) {
            let key = self.session.keys.manifest(name);
            let mut stray = read_manifest(&self.store, &key).await.map_err(|error| {
                Failure::Blocked(format!(
                    "no object is deleted until an earlier manifest is readable or removed: {error}"
                ))
            })?;
            if let Some(from) = self.first_unknown(claim, &listing, current, &stray).await? {
                stray.raise_start(from, &Default::default());
                let url = claim.quarantine(&Arc::new(stray.clone())).await?;
                logging::warn!(partition = %self.replica.log().partition(), from,
                    to = stray.end_offset(), quarantine = url,
                    "a manifest arrived late, and may list other records than the partition has. \
                     Their objects stay in the store until you delete the manifest in quarantine");
            }
            self.store.delete(&[key]).await?;
        }
        Ok(())
    }

    /// Returns the offset from which the records of `stray` are not known to be deleted or kept.
    async fn first_unknown(
        &self,
        claim: &Claim,
        listing: &Listing,
        current: &Manifest,
        stray: &Manifest,
    ) -> Result<Option<Offset>, Failure> {
        let mut unlisted = rules::unlisted(stray, current, |it| listing.is_in_gap(it)).peekable();
        if unlisted.peek().is_none() {
            return Ok(None);
        }
        let quarantined = claim.quarantined_segments().await?;
        let Some(first) = unlisted.find(|it| !quarantined.contains(&it.id)) else {
            return Ok(None);
        };
        let is_local = stray.clone().reconcile(&self.replica.log().state()) == 0;
        let is_same = is_local
            && matches!(self.has_same_records(stray).await, Ok(true))
            && first.id.base_offset >= self.replica.local_start();
        Ok((!is_same).then_some(first.id.base_offset))
    }
}
