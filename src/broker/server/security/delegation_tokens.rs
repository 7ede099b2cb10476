//! A shard's part in delegation tokens (KIP-48): logins, and the removal of expired tokens.
//!
//! **Invariant:** neither a token's ID nor its HMAC reaches a log or a profile.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use ringlog_config::BrokerConfig;
use ringlog_config::security::delegation::{TokenKey, TokenLogin};
use ringlog_config::security::scram::{ScramCredential, ScramMechanism};
use ringlog_controller::{ClusterRequest, SecurityRequest};
use ringlog_io::{Reactor, Semaphore};
use ringlog_state::metadata::MetadataImage;

use crate::shard::Shard;

/// The credentials that a shard keeps, so that a job's workers do not each cost a derivation.
const CREDENTIAL_COUNT_MAX: usize = 1024;

/// Longer intervals are shortened to this, so that no deadline overflows.
const CHECK_INTERVAL_MAX: Duration = Duration::from_secs(365 * 24 * 3600);

/// Each shard has one if `delegation.token.secret.key` is set.
pub(in crate::server) struct DelegationTokens {
    pub(in crate::server) key: TokenKey,
    /// `delegation.token.max.lifetime.ms`
    pub(in crate::server) lifetime_ms_max: i64,
    /// `delegation.token.expiry.time.ms`
    pub(in crate::server) period_ms_max: i64,
    /// One request at a time computes HMACs beside the shard.
    hashing: Semaphore,
    credentials: RefCell<BTreeMap<(String, ScramMechanism), ScramCredential>>,
}

impl DelegationTokens {
    pub(in crate::server) fn new(config: &BrokerConfig) -> Option<DelegationTokens> {
        let settings = &config.settings;
        Some(DelegationTokens {
            key: TokenKey::of(settings)?,
            lifetime_ms_max: settings.number("delegation.token.max.lifetime.ms"),
            period_ms_max: settings.number("delegation.token.expiry.time.ms"),
            hashing: Semaphore::new(1),
            credentials: RefCell::default(),
        })
    }

    /// Returns the login of the token with this ID, even if it has expired.
    pub(in crate::server) fn login(
        &self,
        image: &MetadataImage,
        mechanism: ScramMechanism,
        id: &str,
    ) -> Option<TokenLogin> {
        let token = image.security().tokens.get(id)?;
        let mut credentials = self.credentials.borrow_mut();
        let key = (id.to_owned(), mechanism);
        if credentials.len() >= CREDENTIAL_COUNT_MAX && !credentials.contains_key(&key) {
            credentials.pop_first();
        }
        let credential = credentials.entry(key);
        let credential = credential.or_insert_with(|| self.key.credential(id, mechanism));
        Some(TokenLogin {
            credential: credential.clone(),
            owner: token.owner.strip_prefix("User:")?.to_owned(),
            expires_at_ms: token.expires_at_ms,
        })
    }

    /// Runs work that computes the HMAC of up to all tokens.
    pub(in crate::server) async fn hash<T: Send + 'static>(
        &self,
        reactor: &Reactor,
        work: impl FnOnce(TokenKey) -> T + Send + 'static,
    ) -> T {
        let _permit = self.hashing.acquire(1).await;
        let key = self.key.clone();
        reactor.beside(move || work(key)).await
    }
}

/// Starts the task that has the controller remove expired tokens, if tokens are enabled. Every node
/// runs it. After a failure, the next round tries again.
pub(in crate::server) fn start_removal(reactor: &Reactor, shard: &Shard, config: &BrokerConfig) {
    if TokenKey::of(&config.settings).is_none() {
        return;
    }
    let interval_ms = (config.settings).number("delegation.token.expiry.check.interval.ms");
    let interval = Duration::from_millis(interval_ms.unsigned_abs()).min(CHECK_INTERVAL_MAX);
    let (timer, shard) = (reactor.clone(), shard.clone());
    let removing = async move {
        loop {
            timer.sleep(interval).await;
            let has_expired = |now_ms: &i64| {
                let image = shard.image();
                let mut tokens = image.security().tokens.values();
                tokens.any(|token| token.is_expired(*now_ms))
            };
            if let Some(now_ms) = shard.expiry_time().filter(has_expired) {
                let request = SecurityRequest::RemoveExpiredTokens { now_ms };
                let request = ClusterRequest::Security(request);
                if shard.control_cluster(request).await.is_none() {
                    return;
                }
            }
        }
    };
    reactor.spawn(removing).detach();
}
