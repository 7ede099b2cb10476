//! Keeps a role's credentials, and renews them halfway to their expiry.

use std::sync::Mutex;
use std::time::{Duration, Instant};

use rusty_s3::Credentials;

use crate::store::StoreError;
use crate::store::lanes::locked;

/// The bounds of the time between two renewals.
const INTERVAL_MIN: Duration = Duration::from_secs(2);
const INTERVAL_MAX: Duration = Duration::from_hours(1);

pub(super) struct Temporary {
    pub(super) credentials: Credentials,
    /// Zero if they have expired by this host's clock. The store may still accept them.
    pub(super) lifetime: Duration,
}

/// Shared by the threads of a store.
#[derive(Default)]
pub(super) struct Renewal {
    latest: Mutex<Option<Latest>>,
    /// Held by the thread that requests credentials.
    requesting: Mutex<()>,
}

#[derive(Clone)]
struct Latest {
    outcome: Result<Credentials, StoreError>,
    at: Instant,
    renew_at: Instant,
    expires_at: Instant,
}

impl Renewal {
    /// Returns the credentials, and calls `request` if a renewal is due. Until they expire, neither
    /// another thread's renewal nor a failed one keeps them from being used.
    pub(super) fn credentials(
        &self,
        now: impl Fn() -> Instant,
        request: impl FnOnce() -> Result<Temporary, StoreError>,
    ) -> Result<Credentials, StoreError> {
        let latest = || locked(&self.latest).clone();
        let valid = || latest().filter(|it| now() < it.expires_at);
        let _requesting = match (self.requesting.try_lock().ok(), valid()) {
            (Some(guard), _) => guard,
            (None, Some(valid)) => return valid.outcome,
            (None, None) => locked(&self.requesting),
        };
        if let Some(recent) = latest().filter(|it| now() < it.renew_at) {
            return recent.outcome;
        }
        let (requested, at) = (request(), now());
        let (outcome, expires_at) = match (requested, valid()) {
            (Ok(issued), _) => (Ok(issued.credentials), at + issued.lifetime),
            (Err(error), Some(valid)) => {
                logging::warn!(%error, "failed to renew the store's credentials");
                (valid.outcome, valid.expires_at)
            }
            (Err(error), None) => (Err(error), at),
        };
        let interval = (expires_at.duration_since(at) / 2).clamp(INTERVAL_MIN, INTERVAL_MAX);
        *locked(&self.latest) = Some(Latest {
            outcome: outcome.clone(),
            at,
            renew_at: at + interval,
            expires_at,
        });
        outcome
    }

    /// Renews as soon as allowed. The store has rejected a request, so they may have been revoked.
    pub(super) fn expedite(&self) {
        if let Some(latest) = &mut *locked(&self.latest) {
            latest.renew_at = latest.at + INTERVAL_MIN;
        }
    }
}
