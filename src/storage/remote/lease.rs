//! Distinguishes a node from a copy of its log directories that runs at the same time.
//!
//! The two have the same IDs, and may have the same records. So a node keeps replacing an empty
//! object, `ringlog-leases/DIRECTORY_ID/LOCATION-LIFETIME_MS-RANDOM`. A process that finds one from
//! another location waits until that has stayed unchanged for its lifetime. No clocks are compared.
//!
//! The node persists each `RANDOM` before it uses it. A lease with an unknown one therefore shows
//! that the log directories are a backup, whose original ran after it was taken. The node also
//! renews before it uploads newer records, so a backup that knows the lease has all that it stored.
//!
//! A copy of a stopped node looks like a node that was moved. It takes the lease, but leaves the
//! object `ringlog-leases/CLUSTER_ID/copied`, which holds back deletions until an operator removes
//! it. That applies to the whole cluster, because a copy may be joined by nodes with new disks.

use std::time::Duration;

use futures_lite::future;
use ringlog_io::store::Lane;
use ringlog_protocol::types::{DirectoryId, Timestamp};

use super::location::Location;
use super::renewals::{Renewals, Standing};
use super::store::{RemoteError, Store};

/// The first component of the keys. It is no topic's directory, which has a dot.
pub const LEASES: &str = "ringlog-leases/";

/// Begins the persisted line with [`Lease::mismatch_at`].
const MISMATCH: &str = "mismatch ";

/// The name of the object that holds back a cluster's deletions.
const COPIED: &str = "copied";

/// Characters of a cluster ID in a key. Clusters that share them only share their holds.
const CLUSTER_NAME_SIZE_MAX: usize = 100;

/// One process's view of its node's lease.
pub struct Lease {
    store: Store,
    prefix: String,
    cluster_prefix: String,
    renewals: Renewals,
    has_prepared: bool,
    mismatch_at: Option<Timestamp>,
    is_copied: bool,
}

impl Lease {
    /// `known` is the last result of [`Lease::prepare`] in these log directories.
    pub fn new(
        store: Store,
        cluster_id: &str,
        id: DirectoryId,
        location: Location,
        known: &str,
    ) -> Lease {
        let location = location.of_this_process(|| store.reactor().random());
        Lease {
            store,
            prefix: format!("{LEASES}{id}/"),
            cluster_prefix: cluster_prefix(cluster_id),
            renewals: Renewals::new(
                location,
                known.lines().filter(|it| !it.starts_with(MISMATCH)),
            ),
            has_prepared: false,
            is_copied: false,
            mismatch_at: known
                .lines()
                .find_map(|it| it.strip_prefix(MISMATCH)?.parse().ok()),
        }
    }

    /// Fails with [`RemoteError::Leased`] if another process holds the lease. Once that has proved
    /// to be alive the failure is final, so that a copy does not take over during its restart.
    pub async fn check(&mut self) -> Result<(), RemoteError> {
        let url = self.store.url_of(&self.prefix);
        if self.renewals.has_live_rival() {
            return Err(RemoteError::Leased(format!(
                "another broker runs on a copy of these log directories and renews {url}, so this \
                 one only reads the store. If this one is the original, stop the other and \
                 restart this one"
            )));
        }
        let (keys, holds) = future::zip(
            self.store.list_all(&self.prefix),
            self.store.list_all(&self.cluster_prefix),
        )
        .await;
        let is_copied = holds?.contains(&self.copied_key());
        self.set_copied(is_copied);
        match self.renewals.observe(keys?, self.store.reactor().now()) {
            Standing::Original => Ok(()),
            Standing::Copy => self.record_copy().await,
            Standing::Waiting(lifetime) => Err(RemoteError::Leased(format!(
                "the log directories were copied or moved, or the machine has rebooted; this \
                 broker only reads the store until {url} has been unchanged for {lifetime:?}"
            ))),
        }
    }

    fn copied_key(&self) -> String {
        format!("{}{COPIED}", self.cluster_prefix)
    }

    /// Records in the store that the expired lease was another directory's.
    async fn record_copy(&mut self) -> Result<(), RemoteError> {
        if !self.is_copied {
            let key = self.copied_key();
            self.store.put(Lane::Metadata, key, Vec::new()).await?;
            self.set_copied(true);
        }
        Ok(())
    }

    fn set_copied(&mut self, is_copied: bool) {
        if std::mem::replace(&mut self.is_copied, is_copied) == is_copied {
            return;
        }
        match self.copy_hold() {
            Some(reason) => logging::warn!("deletions in the store are on hold: {reason}"),
            None => logging::info!("deletions in the store resume"),
        }
    }

    /// Returns why deletions must wait, and the remedy, while the cluster may have a stopped copy.
    pub fn copy_hold(&self) -> Option<String> {
        self.is_copied.then(|| {
            format!(
                "the log directories were copied or moved, and the other copy may need the \
                 objects. If it will not run again, run `ringlog cluster lift-hold`, or delete {}",
                self.store.url_of(&self.copied_key())
            )
        })
    }

    /// Removes a cluster's hold. Each node notices that at its next [`Lease::check`].
    pub async fn lift_copy_hold(store: &Store, cluster_id: &str) -> Result<(), RemoteError> {
        store.delete(&[cluster_prefix(cluster_id) + COPIED]).await
    }

    /// Returns whether [`Lease::check`] has found a renewal that these log directories do not know.
    pub fn has_unknown_renewal(&self) -> bool {
        self.renewals.has_unknown()
    }

    /// Returns whether [`Lease::check`] has found no renewal at all.
    pub fn is_missing(&self) -> bool {
        self.renewals.seen.is_empty()
    }

    /// Returns when the node last found its lease unknown, or missing at startup. Objects from
    /// before then may be another broker's, and may still be arriving.
    pub fn mismatch_at(&self) -> Option<Timestamp> {
        self.mismatch_at
    }

    /// Accepts the renewals that were found, and draws the next. Returns the text to persist.
    pub fn prepare(&mut self) -> String {
        let is_missing = !self.has_prepared && !self.renewals.known.is_empty() && self.is_missing();
        if is_missing || self.has_unknown_renewal() {
            self.mismatch_at = Some(self.store.reactor().wall_clock());
        }
        self.has_prepared = true;
        self.renewals.draw(self.store.reactor().random());
        let mismatch = self.mismatch_at.map(|time| format!("{MISMATCH}{time}\n"));
        mismatch.unwrap_or_default() + &self.renewals.known.join("\n")
    }

    /// Writes the prepared renewal.
    pub async fn renew(&self, lifetime: Duration) -> Result<(), RemoteError> {
        let random = self.renewals.known.last().expect("the renewal is prepared");
        let key = format!(
            "{}{}-{}-{random}",
            self.prefix,
            self.renewals.location,
            lifetime.as_millis()
        );
        self.store.put(Lane::Metadata, key, Vec::new()).await
    }

    /// Deletes the objects that [`Lease::check`] found before a successful renewal.
    pub async fn delete_previous(&self) -> Result<(), RemoteError> {
        self.store.delete(&self.renewals.seen).await
    }
}

fn cluster_prefix(cluster_id: &str) -> String {
    let mut cluster = cluster_id.replace(|it: char| !it.is_ascii_alphanumeric() && it != '-', "_");
    cluster.truncate(CLUSTER_NAME_SIZE_MAX);
    format!("{LEASES}{cluster}/")
}
