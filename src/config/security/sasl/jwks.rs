//! The identity provider's public keys (RFC 7517) and their refresh.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError, RwLock};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::Value;

use super::endpoint::{EndpointError, Location};
use super::jwk::{Key, UnusableKey, is_for_signatures};
use super::jwt::{Jwt, Object, TokenError};
use super::mechanism::Settings;
use super::outcome::excerpt;
use crate::security::SecurityError;

const URL_KEY: &str = "sasl.oauthbearer.jwks.endpoint.url";

/// The most keys that are tried for one token. It bounds the CPU time of a token without a key ID.
const CANDIDATES_MAX: usize = 4;

/// The least time between the requests that unknown keys or failures cause.
const HTTP_RETRY_INTERVAL_MS: u64 = 10_000;

/// A file is cheap to read, so it is read at least this often.
const FILE_INTERVAL_MS: u64 = 1000;

/// The most unusable keys of one key set that are logged and remembered.
const UNUSABLE_COUNT_MAX: usize = 16;

/// Why the provider's keys cannot be loaded.
#[derive(Debug, thiserror::Error)]
pub(super) enum KeySetError {
    #[error(transparent)]
    Unavailable(#[from] EndpointError),
    #[error("expected a JSON Web Key Set: a JSON object with a `keys` array")]
    Malformed,
    #[error(
        "the key set has no usable signing key; it needs an RSA key of 2048 to 8192 bits, or a \
         P-256, P-384, P-521 or Ed25519 key"
    )]
    NoKeys,
}

#[derive(Default)]
pub(super) struct KeySet {
    usable: Vec<Key>,
    unusable: Vec<UnusableKey>,
}

impl KeySet {
    /// Parses a JWKS document. Unsupported keys are skipped, as RFC 7517 requires.
    pub(super) fn parse(document: &[u8]) -> Result<KeySet, KeySetError> {
        let document: Option<Object> = serde_json::from_slice(document).ok();
        let keys = document.as_ref().and_then(|it| it.get("keys")?.as_array());
        let keys = keys.ok_or(KeySetError::Malformed)?.iter();
        let mut set = KeySet::default();
        for jwk in keys
            .filter_map(Value::as_object)
            .filter(|it| is_for_signatures(it))
        {
            match Key::parse(jwk) {
                Ok(key) => set.usable.push(key),
                Err(key) => set.unusable.push(key),
            }
        }
        set.unusable.truncate(UNUSABLE_COUNT_MAX);
        Ok(set)
    }

    /// Explains why no key fits a token.
    fn missing_key(&self, token: &Jwt<'_>) -> TokenError {
        let key_id = excerpt(token.key_id.as_deref().unwrap_or_default());
        match self.unusable.iter().find(|key| key.id == key_id) {
            Some(key) => TokenError::UnusableKey(key.clone()),
            None => TokenError::UnknownKey {
                algorithm: token.algorithm,
                key_id,
            },
        }
    }

    /// Verifies a token's signature.
    pub(super) fn verify(&self, token: &Jwt<'_>) -> Result<(), TokenError> {
        let candidates = self.usable.iter().filter(|key| {
            let has_id = token.key_id.is_none() || token.key_id == key.id;
            has_id && key.algorithms.contains(&token.algorithm)
        });
        let mut candidates = candidates.take(CANDIDATES_MAX).peekable();
        if candidates.peek().is_none() {
            return Err(self.missing_key(token));
        }
        let signature = URL_SAFE_NO_PAD.decode(token.signature);
        let signature = signature.map_err(|_| TokenError::InvalidSignature)?;
        let signed = token.signed.as_bytes();
        if candidates.any(|key| key.public.verifies(token.algorithm, signed, &signature)) {
            Ok(())
        } else {
            Err(TokenError::InvalidSignature)
        }
    }
}

/// The current key set of a listener.
pub(super) struct Jwks {
    /// The URL's setting, for errors.
    setting: String,
    location: Location,
    refresh_interval_ms: u64,
    retry_interval_ms: u64,
    keys: RwLock<Arc<KeySet>>,
    /// A signature was not verified or a refresh failed, so the provider may have newer keys.
    may_be_stale: AtomicBool,
    schedule: Mutex<Schedule>,
}

#[derive(Default)]
struct Schedule {
    /// The first call of [`Jwks::maintain`], which stands for the time of the initial load.
    started_at_ms: Option<i64>,
    attempted_at_ms: Option<i64>,
}

impl Jwks {
    pub(super) fn load(settings: &Settings<'_>) -> Result<Jwks, SecurityError> {
        let location = Location::load(settings, URL_KEY, "the URL of the provider's key set")?;
        let interval = settings.number("sasl.oauthbearer.jwks.endpoint.refresh.ms", 3_600_000)?;
        let (refresh_interval_ms, retry_interval_ms) = match location {
            Location::File(_) => (interval.unsigned_abs().min(FILE_INTERVAL_MS), 0),
            Location::Http(_) => (interval.unsigned_abs(), HTTP_RETRY_INTERVAL_MS),
        };
        let jwks = Jwks {
            setting: settings.full_name(URL_KEY),
            location,
            refresh_interval_ms,
            retry_interval_ms,
            keys: RwLock::default(),
            may_be_stale: AtomicBool::new(false),
            schedule: Mutex::default(),
        };
        jwks.refresh()?;
        Ok(jwks)
    }

    fn keys(&self) -> Arc<KeySet> {
        Arc::clone(&self.keys.read().unwrap_or_else(PoisonError::into_inner))
    }

    pub(super) fn verify(&self, token: &Jwt<'_>) -> Result<(), TokenError> {
        let verified = self.keys().verify(token);
        verified.inspect_err(|_| self.may_be_stale.store(true, Ordering::Relaxed))
    }

    /// Refreshes the keys if that is due. Blocks for one request at most.
    pub(super) fn maintain(&self, now_ms: i64) -> Result<(), SecurityError> {
        let mut schedule = self.schedule.lock().unwrap_or_else(PoisonError::into_inner);
        let started_at_ms = *schedule.started_at_ms.get_or_insert(now_ms);
        // The distance also counts if the clock was set back.
        let age_ms = schedule.attempted_at_ms.map(|at| now_ms.abs_diff(at));
        let is_old = age_ms.unwrap_or(now_ms.abs_diff(started_at_ms)) >= self.refresh_interval_ms;
        let may_retry = age_ms.is_none_or(|age| age >= self.retry_interval_ms);
        let is_due = is_old || (may_retry && self.may_be_stale.load(Ordering::Relaxed));
        if !is_due {
            return Ok(());
        }
        schedule.attempted_at_ms = Some(now_ms);
        self.may_be_stale.store(false, Ordering::Relaxed);
        let refreshed = self.refresh();
        refreshed.inspect_err(|_| self.may_be_stale.store(true, Ordering::Relaxed))
    }

    /// Keeps the current keys if the document is unavailable or malformed. A valid document always
    /// replaces them, because the provider revokes a key by removing it.
    fn refresh(&self) -> Result<(), SecurityError> {
        let error = |reason: KeySetError| SecurityError::new(format!("{}: {reason}", self.setting));
        let document = self.location.read().map_err(|it| error(it.into()))?;
        let keys = KeySet::parse(&document).map_err(error)?;
        let known = self.keys();
        for key in keys
            .unusable
            .iter()
            .filter(|it| !known.unusable.contains(it))
        {
            logging::warn!("{}: {key}; its tokens are rejected", self.setting);
        }
        let is_empty = keys.usable.is_empty();
        *self.keys.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(keys);
        if is_empty {
            Err(error(KeySetError::NoKeys))
        } else {
            Ok(())
        }
    }
}
