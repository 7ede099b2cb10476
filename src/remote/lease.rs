//! Tells a node from a copy of its log directories that runs at the same time.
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
//! object `copied` beside it, which holds back deletions until an operator removes it.

use std::time::Duration;

use super::store::{RemoteError, Store};
use crate::io::store::Lane;
use crate::types::{DirectoryId, Monotonic, Timestamp};

/// The first component of the keys. It is no topic's directory, which has a dot.
pub(crate) const LEASES: &str = "ringlog-leases/";

/// The holder is alive after this many changes. Fewer may be delayed requests of a dead process.
const LIVE_CHANGE_COUNT: u32 = 3;

const LIFETIME_MAX: Duration = Duration::from_mins(10);

/// Renewals that are remembered, since a failed request may still arrive.
const KNOWN_COUNT_MAX: usize = 64;

/// Begins the persisted line with [`Lease::mismatch_at`].
const MISMATCH: &str = "mismatch ";

/// One process's view of its node's lease.
pub(crate) struct Lease {
    store: Store,
    prefix: String,
    /// The beginning of this location's keys.
    own: String,
    /// The keys of the latest listing, and when they first appeared.
    seen: (Vec<String>, Monotonic),
    change_count: u32,
    /// The `RANDOM` of the latest renewals, oldest first.
    known: Vec<String>,
    has_prepared: bool,
    mismatch_at: Option<Timestamp>,
    is_copied: bool,
}

impl Lease {
    /// Two processes must never run with the same `location` at once. `known` is the last result
    /// of [`Lease::prepare`] in these log directories.
    pub(crate) fn new(store: Store, id: DirectoryId, location: &str, known: &str) -> Lease {
        let prefix = format!("{LEASES}{id}/");
        Lease {
            store,
            own: format!("{prefix}{location}-"),
            prefix,
            seen: Default::default(),
            change_count: 0,
            known: known
                .lines()
                .filter(|it| !it.starts_with(MISMATCH))
                .map(str::to_owned)
                .collect(),
            has_prepared: false,
            is_copied: false,
            mismatch_at: known
                .lines()
                .find_map(|it| it.strip_prefix(MISMATCH)?.parse().ok()),
        }
    }

    /// Fails with [`RemoteError::Leased`] if another process holds the lease. Once that has proved
    /// to be alive the failure is final, so that a copy does not take over during its restart.
    pub(crate) async fn check(&mut self) -> Result<(), RemoteError> {
        let url = self.store.url_of(&self.prefix);
        if self.change_count > LIVE_CHANGE_COUNT {
            return Err(RemoteError::Leased(format!(
                "another broker runs on a copy of these log directories and renews {url}, so this \
                 one only reads the store. If this one is the original, stop the other and \
                 restart this one"
            )));
        }
        let mut keys = self.store.list_all(&self.prefix).await?;
        let copied = self.copied_key();
        self.is_copied = keys.contains(&copied);
        keys.retain(|key| *key != copied && lifetime_of(key).is_some());
        let now = self.store.reactor().now();
        if keys != self.seen.0 {
            (self.seen, self.change_count) = ((keys, now), self.change_count + 1);
        }
        let (keys, seen_at) = &self.seen;
        let lifetime = keys.iter().filter_map(|key| lifetime_of(key)).max();
        let lifetime = lifetime.unwrap_or_default();
        if keys.iter().any(|key| key.starts_with(&self.own)) || now.since(*seen_at) >= lifetime {
            self.change_count = 0;
            return self.record_copy().await;
        }
        Err(RemoteError::Leased(format!(
            "the log directories were copied or moved, or the machine has rebooted; this broker \
             only reads the store until {url} has been unchanged for {lifetime:?}"
        )))
    }

    fn copied_key(&self) -> String {
        format!("{}copied", self.prefix)
    }

    /// Records in the store that the expired lease was another directory's, if it was.
    async fn record_copy(&mut self) -> Result<(), RemoteError> {
        let is_own = |key: &String| {
            let location = key.rsplitn(3, '-').nth(2).unwrap_or_default();
            is_same_directory(location, self.own.trim_end_matches('-'))
        };
        if self.is_copied || self.seen.0.is_empty() || self.seen.0.iter().any(is_own) {
            return Ok(());
        }
        let key = self.copied_key();
        self.store.put(Lane::Metadata, key, Vec::new()).await?;
        self.is_copied = true;
        tracing::warn!(
            reason = self.copy_hold(),
            "deleting a topic or stopping its tiering will keep its objects"
        );
        Ok(())
    }

    /// Returns why deletions must wait, and the remedy, while the node may have a stopped twin.
    pub(crate) fn copy_hold(&self) -> Option<String> {
        self.is_copied.then(|| {
            format!(
                "the log directories were copied or moved, and the other copy may need the \
                 objects. If it will not run again, delete {}",
                self.store.url_of(&self.copied_key())
            )
        })
    }

    /// Returns whether [`Lease::check`] has found a renewal that these log directories do not know.
    pub(crate) fn has_unknown_renewal(&self) -> bool {
        let is_known = |key: &String| self.known.iter().any(|it| it == random_of(key));
        !self.seen.0.iter().all(is_known)
    }

    /// Returns when the node last found its lease unknown, or missing at startup. Objects from
    /// before then may be another broker's, and may still be arriving.
    pub(crate) fn mismatch_at(&self) -> Option<Timestamp> {
        self.mismatch_at
    }

    /// Accepts the renewals that were found, and draws the next. Returns the text to persist.
    pub(crate) fn prepare(&mut self) -> String {
        let is_missing = !self.has_prepared && !self.known.is_empty() && self.seen.0.is_empty();
        if is_missing || self.has_unknown_renewal() {
            self.mismatch_at = Some(self.store.reactor().wall_clock());
        }
        self.has_prepared = true;
        let seen = Vec::from_iter(self.seen.0.iter().map(|key| random_of(key).to_owned()));
        self.known.retain(|it| !seen.contains(it));
        let excess = self.known.len().saturating_sub(KNOWN_COUNT_MAX);
        self.known.drain(..excess);
        self.known.extend(seen);
        let random = self.store.reactor().random();
        self.known.push(format!("{random:016x}"));
        let mismatch = self.mismatch_at.map(|time| format!("{MISMATCH}{time}\n"));
        mismatch.unwrap_or_default() + &self.known.join("\n")
    }

    /// Writes the prepared renewal.
    pub(crate) async fn renew(&self, lifetime: Duration) -> Result<(), RemoteError> {
        let random = self.known.last().expect("the renewal is prepared");
        let key = format!("{}{}-{random}", self.own, lifetime.as_millis());
        self.store.put(Lane::Metadata, key, Vec::new()).await
    }

    /// Deletes the objects that [`Lease::check`] found before a successful renewal.
    pub(crate) async fn delete_previous(&self) -> Result<(), RemoteError> {
        self.store.delete(&self.seen.0).await
    }
}

/// Compares two locations of the form `BOOT-DEVICE-INODE`. A reboot may renumber the devices.
pub(super) fn is_same_directory(one: &str, other: &str) -> bool {
    let [one, other] = [one, other].map(|it| Vec::from_iter(it.rsplitn(3, '-')));
    one == other || (one.first() == other.first() && one.last() != other.last())
}

fn random_of(key: &str) -> &str {
    key.rsplit_once('-').map_or(key, |it| it.1)
}

fn lifetime_of(key: &str) -> Option<Duration> {
    let ms = key.rsplit('-').nth(1)?.parse().ok()?;
    Some(Duration::from_millis(ms).min(LIFETIME_MAX))
}
