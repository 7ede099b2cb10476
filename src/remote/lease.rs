//! Tells a node from a copy of its log directories that runs at the same time.
//!
//! The two have the same IDs, and may have the same records. So a node keeps replacing an empty
//! object, `ringlog-leases/DIRECTORY_ID/LOCATION-LIFETIME_MS-RANDOM`. A process that finds one from
//! another location waits until that has stayed unchanged for its lifetime. No clocks are compared.

use std::time::Duration;

use super::store::{RemoteError, Store};
use crate::io::store::Lane;
use crate::types::{DirectoryId, Monotonic};

/// The first component of the keys. It is no topic's directory, which has a dot.
pub(crate) const LEASES: &str = "ringlog-leases/";

/// The holder is alive after this many changes. Fewer may be delayed requests of a dead process.
const LIVE_CHANGE_COUNT: u32 = 3;

const LIFETIME_MAX: Duration = Duration::from_mins(10);

/// One process's view of its node's lease.
pub(crate) struct Lease {
    store: Store,
    prefix: String,
    /// The beginning of this location's keys.
    own: String,
    /// The keys of the latest listing, and when they first appeared.
    seen: (Vec<String>, Monotonic),
    change_count: u32,
}

impl Lease {
    /// Two processes must never run with the same `location` at once.
    pub(crate) fn new(store: Store, id: DirectoryId, location: &str) -> Lease {
        let prefix = format!("{LEASES}{id}/");
        Lease {
            store,
            own: format!("{prefix}{location}-"),
            prefix,
            seen: Default::default(),
            change_count: 0,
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
        keys.retain(|key| lifetime_of(key).is_some());
        let now = self.store.reactor().now();
        if keys != self.seen.0 {
            (self.seen, self.change_count) = ((keys, now), self.change_count + 1);
        }
        let (keys, seen_at) = &self.seen;
        let lifetime = keys.iter().filter_map(|key| lifetime_of(key)).max();
        let lifetime = lifetime.unwrap_or_default();
        if keys.iter().any(|key| key.starts_with(&self.own)) || now.since(*seen_at) >= lifetime {
            self.change_count = 0;
            return Ok(());
        }
        Err(RemoteError::Leased(format!(
            "the log directories were copied or moved, or the machine has rebooted; this broker \
             only reads the store until {url} has been unchanged for {lifetime:?}"
        )))
    }

    /// Replaces the objects that a successful [`Lease::check`] has just found.
    pub(crate) async fn renew(&self, lifetime: Duration) -> Result<(), RemoteError> {
        let random = self.store.reactor().random();
        let key = format!("{}{}-{random:016x}", self.own, lifetime.as_millis());
        self.store.put(Lane::Metadata, key, Vec::new()).await?;
        self.store.delete(&self.seen.0).await
    }
}

fn lifetime_of(key: &str) -> Option<Duration> {
    let ms = key.rsplit('-').nth(1)?.parse().ok()?;
    Some(Duration::from_millis(ms).min(LIFETIME_MAX))
}
