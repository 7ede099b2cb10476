//! Rejects the clients of a node that has no authorizer while the metadata has ACLs.
//!
//! The node closes their connections. An authorization error would be fatal to a client, and would
//! also hide the topics that other brokers serve.

use std::cell::Cell;
use std::time::Duration;

use ringlog_base::protocol::Api;
use ringlog_base::types::Monotonic;
use ringlog_settings::config::BrokerConfig;
use ringlog_settings::security::acl::StandardAuthorizer;

use super::dispatch::{Call, CloseReason};
use super::node::Node;
use crate::shard::REPLICA_CLIENT_ID;

const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// Each shard has one if `authorizer.class.name` is neither a class nor empty on purpose.
pub(super) struct MissingAuthorizer {
    /// Recognizes other brokers if `super.users` is set.
    of_brokers: Option<StandardAuthorizer>,
    inter_broker_listener: String,
    next_log_at: Cell<Monotonic>,
}

impl MissingAuthorizer {
    pub(super) fn new(config: &BrokerConfig) -> Option<MissingAuthorizer> {
        let rules = Some(config.authorizer_settings()).filter(|it| !it.super_users.is_empty());
        config.lacks_authorizer().then(|| MissingAuthorizer {
            of_brokers: rules.map(StandardAuthorizer::new),
            inter_broker_listener: config.cluster().inter_broker_listener,
            next_log_at: Cell::default(),
        })
    }

    fn is_from_broker(&self, call: &Call) -> bool {
        let shard = &call.node.shard;
        let session = &call.session;
        let is_trusted = match &self.of_brokers {
            Some(authorizer) => shard.with_image(|image| {
                authorizer.allows_cluster_action(image.acls(), session.principal(), call.peer_ip())
            }),
            // Without authentication, no ACL could tell brokers from clients either.
            None => session.security.is_plaintext() || shard.is_peer_address(call.peer_ip()),
        };
        is_trusted
            && shard.is_cluster()
            && call.header.client_id.as_deref() == Some(REPLICA_CLIENT_ID)
            && (session.security.name).eq_ignore_ascii_case(&self.inter_broker_listener)
    }

    /// Admits logins, and other brokers so that replication continues.
    #[cold]
    fn admit(&self, call: &Call) -> Result<(), CloseReason> {
        let is_login = matches!(
            call.header.api_key,
            Api::ApiVersions | Api::SaslHandshake | Api::SaslAuthenticate
        );
        if is_login || self.is_from_broker(call) {
            return Ok(());
        }
        let now = call.node.reactor.now();
        if now >= self.next_log_at.get() {
            self.next_log_at.set(now + LOG_INTERVAL);
            logging::error!(peer = %call.session.peer,
                "connection closed: the metadata has ACLs, which this node cannot enforce; set \
                 authorizer.class.name and restart it (a shard logs this once a minute)");
        }
        Err(CloseReason::Unauthenticated)
    }
}

impl Node {
    /// Returns the state of the missing authorizer while the node must reject clients.
    #[inline]
    pub(super) fn unenforced_acls(&self) -> Option<&MissingAuthorizer> {
        let missing = self.missing_authorizer.as_ref();
        missing.filter(|_| self.shard.with_image(|image| image.acls().count() > 0))
    }
}

impl Call {
    /// Ends the connection of a client whose ACLs this node cannot enforce.
    #[inline]
    pub(super) fn require_authorizer_for_acls(&self) -> Result<(), CloseReason> {
        let missing = self.node.unenforced_acls();
        missing.map_or(Ok(()), |it| it.admit(self))
    }
}
