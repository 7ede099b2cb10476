//! When a client may ask the KDC again after a failure.

use std::collections::BTreeMap;

use super::error::KerberosError;
use super::keytab::Fingerprint;
use crate::security::sasl::outcome::LoginError;

/// The wait after a first failure, which doubles with each further one.
pub(super) const BACKOFF_MIN_MS: i64 = 1000;
const BACKOFF_MAX_MS: i64 = 8000;

/// A KDC locks an account after a few wrong keys. Active Directory forgets them after a pause,
/// commonly of 30 minutes or less.
const REJECTED_KEY_WAIT_MS: i64 = 3_600_000;

/// The most failures or keys that are remembered.
const ENTRY_COUNT_MAX: usize = 4096;

/// Inserts an entry, and drops another if the map is full.
fn insert_bounded<K: Ord, V>(map: &mut BTreeMap<K, V>, key: K, value: V) {
    if map.len() >= ENTRY_COUNT_MAX && !map.contains_key(&key) {
        map.pop_last();
    }
    map.insert(key, value);
}

/// The latest failures of one login, by host. Those under `None` concern all hosts.
#[derive(Default)]
pub(super) struct Failures(BTreeMap<Option<String>, Failure>);

struct Failure {
    error: LoginError,
    at_ms: i64,
    backoff_ms: i64,
    /// Counts all failures of the login.
    number: u64,
}

impl Failures {
    /// Returns the error to report without asking the KDC. `known_count` is the number of failures
    /// when the caller began to wait, so that it shares the result of a slow request.
    pub(super) fn pending(&self, host: &str, now_ms: i64, known_count: u64) -> Option<&LoginError> {
        let scopes = [None, Some(host.to_owned())];
        let mut failures = scopes.iter().filter_map(|scope| self.0.get(scope));
        let is_pending =
            |it: &&Failure| it.number > known_count || (now_ms - it.at_ms).abs() < it.backoff_ms;
        failures.find(is_pending).map(|it| &it.error)
    }

    pub(super) fn record(
        &mut self,
        host: Option<&str>,
        error: LoginError,
        at_ms: i64,
        number: u64,
    ) {
        let scope = host.map(str::to_owned);
        let doubled_ms = self.0.get(&scope).map(|it| it.backoff_ms * 2);
        let failure = Failure {
            error,
            at_ms,
            backoff_ms: doubled_ms.unwrap_or(BACKOFF_MIN_MS).min(BACKOFF_MAX_MS),
            number,
        };
        insert_bounded(&mut self.0, scope, failure);
    }

    /// Records that `host` has got a ticket.
    pub(super) fn clear(&mut self, host: &str) {
        self.0.remove(&None);
        self.0.remove(&Some(host.to_owned()));
    }
}

/// The keys that a KDC has rejected, each with the time and the error.
pub(super) struct RejectedKeys(BTreeMap<Fingerprint, (i64, KerberosError)>);

impl RejectedKeys {
    pub(super) const fn new() -> RejectedKeys {
        RejectedKeys(BTreeMap::new())
    }

    /// Fails if these keys must not be sent yet.
    pub(super) fn check(&mut self, keys: &Fingerprint, now_ms: i64) -> Result<(), KerberosError> {
        (self.0).retain(|_, (at_ms, _)| (now_ms - *at_ms).abs() < REJECTED_KEY_WAIT_MS);
        self.0.get(keys).map_or(Ok(()), |it| Err(it.1.clone()))
    }

    /// Records a failed login with these keys, and returns the error to report.
    pub(super) fn record(
        &mut self,
        keys: Fingerprint,
        mut error: KerberosError,
        now_ms: i64,
    ) -> KerberosError {
        if error.is_wrong_key() {
            error.text += " (to avoid a lockout, this process waits for another key, or an hour)";
            insert_bounded(&mut self.0, keys, (now_ms, error.clone()));
        }
        error
    }
}

#[cfg(test)]
mod tests;
