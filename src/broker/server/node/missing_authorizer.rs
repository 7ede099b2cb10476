//! Rejects the clients of a node that has no authorizer while the metadata has ACLs.
//!
//! The node closes their connections. An authorization error would be fatal to a client, and would
//! also hide the topics that other brokers serve.

use std::cell::Cell;
use std::time::Duration;

use ringlog_config::BrokerConfig;
use ringlog_config::security::acl::StandardAuthorizer;
use ringlog_protocol::types::Monotonic;
use ringlog_protocol::{Api, RequestHeader};

use super::Node;
use crate::server::close_reason::CloseReason;
use crate::server::session::Session;
use crate::shard::{REPLICA_CLIENT_ID, Shard};

const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// Each shard has one if `authorizer.class.name` is neither a class nor empty on purpose.
pub(in crate::server) struct MissingAuthorizer {
    /// Recognizes other brokers if `super.users` is set.
    of_brokers: Option<StandardAuthorizer>,
    inter_broker_listener: String,
    next_log_at: Cell<Monotonic>,
}

impl MissingAuthorizer {
    pub(in crate::server) fn new(config: &BrokerConfig) -> Option<MissingAuthorizer> {
        let rules = Some(config.authorizer_settings()).filter(|it| !it.super_users.is_empty());
        config.lacks_authorizer().then(|| MissingAuthorizer {
            of_brokers: rules.map(StandardAuthorizer::new),
            inter_broker_listener: config.cluster().inter_broker_listener,
            next_log_at: Cell::default(),
        })
    }

    fn is_from_broker(&self, shard: &Shard, session: &Session, header: &RequestHeader) -> bool {
        let is_trusted = match &self.of_brokers {
            Some(authorizer) => shard.with_image(|image| {
                authorizer.allows_cluster_action(
                    image.acls(),
                    session.principal(),
                    session.peer_ip(),
                )
            }),
            // Without authentication, no ACL could tell brokers from clients either.
            None => session.security.is_plaintext() || shard.is_peer_address(session.peer_ip()),
        };
        is_trusted
            && shard.is_cluster()
            && header.client_id.as_deref() == Some(REPLICA_CLIENT_ID)
            && (session.security.name).eq_ignore_ascii_case(&self.inter_broker_listener)
    }

    /// Admits logins, and other brokers so that replication continues.
    #[cold]
    fn admit(
        &self,
        node: &Node,
        session: &Session,
        header: &RequestHeader,
    ) -> Result<(), CloseReason> {
        let is_login = matches!(
            header.api_key,
            Api::ApiVersions | Api::SaslHandshake | Api::SaslAuthenticate
        );
        if is_login || self.is_from_broker(&node.shard, session, header) {
            return Ok(());
        }
        let now = node.reactor.now();
        if now >= self.next_log_at.get() {
            self.next_log_at.set(now + LOG_INTERVAL);
            logging::error!(peer = %session.peer,
                "connection closed: the metadata has ACLs, which this node cannot enforce; set \
                 authorizer.class.name and restart it (a shard logs this once a minute)");
        }
        Err(CloseReason::Unauthenticated)
    }
}

impl Node {
    /// Returns the state of the missing authorizer while the node must reject clients.
    #[inline]
    pub(in crate::server) fn unenforced_acls(&self) -> Option<&MissingAuthorizer> {
        let missing = self.missing_authorizer.as_ref();
        missing.filter(|_| self.shard.with_image(|image| image.acls().count() > 0))
    }

    /// Ends the connection of a client whose ACLs this node cannot enforce.
    #[inline]
    pub(in crate::server) fn require_authorizer_for_acls(
        &self,
        session: &Session,
        header: &RequestHeader,
    ) -> Result<(), CloseReason> {
        let missing = self.unenforced_acls();
        missing.map_or(Ok(()), |it| it.admit(self, session, header))
    }
}
