//! Loads a node's security settings at startup, and keeps its certificates and token keys current.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use ringlog_client::client::ClientSecurity;
use ringlog_config::security::SecurityError;
use ringlog_config::security::acl::StandardAuthorizer;
use ringlog_config::security::listener::{ListenerSecurity, PeerCredentials};
use ringlog_config::security::sasl::SaslServer;
use ringlog_config::security::stores::ListenerStores;
use ringlog_config::{BrokerConfig, SecurityProtocol};
use ringlog_controller::quorum::{QuorumSecurity, Rejection};
use ringlog_io::Reactor;
use ringlog_protocol::metrics::Counter;

use crate::server::audit::Audit;
use crate::server::quotas::QuotaBuckets;
use crate::shard::{Shard, ShardError};

const INTER_BROKER_MECHANISM: &str = "sasl.mechanism.inter.broker.protocol";
const CONTROLLER_MECHANISM: &str = "sasl.mechanism.controller.protocol";

/// How often a listener checks whether its token keys are due for a refresh.
const TOKEN_KEYS_INTERVAL: Duration = Duration::from_secs(1);

/// The security state that the shards of a broker share.
pub(in crate::server) struct BrokerSecurity {
    /// In the order of `listeners`.
    pub(in crate::server) listeners: Vec<Arc<ListenerSecurity>>,
    /// Set if a listener uses TLS.
    pub(in crate::server) stores: Option<Arc<ListenerStores>>,
    pub(in crate::server) authorizer: Option<Arc<StandardAuthorizer>>,
    pub(in crate::server) audit: Audit,
    pub(in crate::server) quotas: Arc<QuotaBuckets>,
}

/// Loads settings on shard 0, and starts the tasks that refresh them.
pub(in crate::server) struct SecurityLoader<'a> {
    reactor: &'a Reactor,
    config: &'a Arc<BrokerConfig>,
    shard: &'a Shard,
    stores: Option<Arc<ListenerStores>>,
}

impl<'a> SecurityLoader<'a> {
    pub(in crate::server) async fn open(
        reactor: &'a Reactor,
        config: &'a Arc<BrokerConfig>,
        shard: &'a Shard,
    ) -> SecurityLoader<'a> {
        let cluster = config.cluster();
        let names = config.listeners.iter().map(|it| &it.name);
        let mut names = names.chain([
            &cluster.inter_broker_listener,
            &cluster.controller_listener_name,
        ]);
        let mut loader = SecurityLoader {
            reactor,
            config,
            shard,
            stores: None,
        };
        if names.any(|name| config.security_protocol(name).has_tls()) {
            let config = Arc::clone(config);
            let stores = Arc::new(reactor.beside(move || ListenerStores::open(config)).await);
            loader.stores = Some(Arc::clone(&stores));
            let (reactor, shard, interval) = (reactor.clone(), shard.clone(), loader.interval());
            let reloading = async move {
                loop {
                    reactor.sleep(interval).await;
                    refresh(&reactor, &shard, &stores).await;
                }
            };
            loader.reactor.spawn(reloading).detach();
        }
        loader
    }

    /// Applies the dynamic store settings, now that the metadata is known. From then on it looks
    /// for changes that no request to this broker has applied, such as one that timed out.
    pub(in crate::server) async fn follow_metadata(&self) {
        let Some(stores) = self.stores.clone() else {
            return;
        };
        follow_store_settings(self.reactor, self.shard, &stores).await;
        let (reactor, shard, interval) =
            (self.reactor.clone(), self.shard.clone(), self.interval());
        let following = async move {
            loop {
                reactor.sleep(interval).await;
                stores.want(|| shard.broker_settings().store_overrides());
            }
        };
        self.reactor.spawn(following).detach();
    }

    pub(in crate::server) async fn broker(&self) -> Result<BrokerSecurity, ShardError> {
        let mut listeners = Vec::new();
        for listener in &self.config.listeners {
            listeners.push(Arc::new(self.listener(&listener.name).await?));
        }
        let authorizer = self.config.authorizer().map(StandardAuthorizer::new);
        Ok(BrokerSecurity {
            listeners,
            stores: self.stores.clone(),
            authorizer: authorizer.map(Arc::new),
            audit: Audit::open(self.config).map_err(ShardError::AuditLog)?,
            quotas: Arc::new(QuotaBuckets::new(self.config)),
        })
    }

    /// Returns how this node connects to brokers, and how it takes part in the quorum.
    pub(in crate::server) async fn cluster(
        &self,
        audit: &Audit,
    ) -> Result<(ClientSecurity, QuorumSecurity), ShardError> {
        let cluster = self.config.cluster();
        let mut to_brokers = PeerCredentials::default();
        if cluster.is_broker {
            let name = &cluster.inter_broker_listener;
            to_brokers = self.credentials(name, INTER_BROKER_MECHANISM).await?;
        }
        let name = cluster.controller_listener_name;
        let credentials = self.credentials(&name, CONTROLLER_MECHANISM).await?;
        let mechanism = credentials.sasl.as_ref().map(|it| it.mechanism());
        if mechanism.is_some_and(|it| it.starts_with("SCRAM")) {
            return Err(ShardError::Listen {
                listener: name,
                reason: format!(
                    "SCRAM credentials are stored in the quorum and cannot secure it; set \
                     {CONTROLLER_MECHANISM} to GSSAPI, PLAIN or OAUTHBEARER, or use mutual TLS"
                ),
            });
        }
        let listener = match cluster.controller_listener {
            Some(_) => self.listener(&name).await?,
            None => ListenerSecurity::default(),
        };
        let (audit, is_plaintext) = (audit.clone(), listener.is_plaintext());
        let report = move |now, peer: SocketAddr, rejection: Rejection<'_>| match rejection {
            Rejection::Unauthenticated { .. } if is_plaintext => {}
            Rejection::Unauthenticated { reason } => {
                audit.authentication_failed(now, peer, &name, None, reason);
            }
            Rejection::Unauthorized { principal } => {
                audit.cluster_action_denied(now, principal, peer)
            }
        };
        let quorum = QuorumSecurity {
            listener,
            credentials,
            on_rejection: Some(Arc::new(report)),
        };
        Ok((ClientSecurity::new(to_brokers.tls, to_brokers.sasl), quorum))
    }

    async fn listener(&self, name: &str) -> Result<ListenerSecurity, ShardError> {
        let listener = self.load(name, ListenerSecurity::load).await?;
        if let Some(sasl) = listener.sasl.clone()
            && sasl.mechanisms().contains(&"OAUTHBEARER")
        {
            self.maintain_token_keys(name, sasl);
        }
        Ok(listener)
    }

    async fn credentials(
        &self,
        name: &str,
        mechanism_key: &'static str,
    ) -> Result<PeerCredentials, ShardError> {
        let load = move |config: &BrokerConfig, name: &str, stores: Option<&ListenerStores>| {
            PeerCredentials::load(config, name, mechanism_key, stores)
        };
        self.load(name, load).await
    }

    async fn load<T: Send + 'static>(
        &self,
        name: &str,
        load: impl FnOnce(&BrokerConfig, &str, Option<&ListenerStores>) -> Result<T, SecurityError>
        + Send
        + 'static,
    ) -> Result<T, ShardError> {
        let (config, own_name) = (Arc::clone(self.config), name.to_owned());
        let stores = self.stores.clone();
        let work = move || load(&config, &own_name, stores.as_deref());
        let loaded = match self.config.security_protocol(name) {
            SecurityProtocol::Plaintext => work(),
            _ => self.reactor.beside(work).await,
        };
        loaded.map_err(|error| ShardError::Listen {
            listener: name.to_owned(),
            reason: error.to_string(),
        })
    }

    fn interval(&self) -> Duration {
        let interval_ms = self.config.settings.number("ssl.reload.interval.ms");
        Duration::from_millis(interval_ms.unsigned_abs())
    }

    /// Refreshes the token keys until the shard ends. An error is logged once until it changes.
    fn maintain_token_keys(&self, name: &str, sasl: Arc<SaslServer>) {
        let (reactor, listener) = (self.reactor.clone(), name.to_owned());
        let refreshing = async move {
            let mut last_error = None;
            loop {
                reactor.sleep(TOKEN_KEYS_INTERVAL).await;
                let (sasl, now_ms) = (Arc::clone(&sasl), reactor.wall_clock());
                if let Err(error) = reactor.beside(move || sasl.maintain(now_ms)).await
                    && last_error.as_ref() != Some(&error)
                {
                    logging::warn!(%listener, "keeping the previous keys: {error}");
                    last_error = Some(error);
                }
            }
        };
        self.reactor.spawn(refreshing).detach();
    }
}

/// Applies the store settings of the published metadata, and reads the files again.
pub(in crate::server) async fn follow_store_settings(
    reactor: &Reactor,
    shard: &Shard,
    stores: &Arc<ListenerStores>,
) {
    stores.want(|| shard.broker_settings().store_overrides());
    refresh(reactor, shard, stores).await;
}

async fn refresh(reactor: &Reactor, shard: &Shard, stores: &Arc<ListenerStores>) {
    let stores = Arc::clone(stores);
    let count = reactor.beside(move || stores.refresh()).await;
    (shard.metrics()).count(Counter::CertificateReloads, count);
}
