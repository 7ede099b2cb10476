//! Ends the sessions whose SCRAM credential or delegation token was removed.
//!
//! **Invariant:** a shard checks its connections when its image changes, and a connection checks
//! itself when it logs in or arrives from another shard. No session falls between the two.

use futures_lite::future;
use ringlog_settings::security::sasl::StoredLogin;
use ringlog_settings::security::scram::{CredentialId, ScramMechanism};

use super::dispatch::Call;
use super::node::Node;

impl Node {
    /// Returns whether the metadata no longer has a credential or token.
    pub(super) fn is_revoked(&self, login: &StoredLogin) -> bool {
        self.shard.with_image(|image| match login {
            StoredLogin::Credential(id) => image.scram_credential(id.mechanism, &id.user).is_none(),
            StoredLogin::Token(id) => !image.security().tokens.contains_key(id.as_str()),
        })
    }

    /// Completes when `login` is revoked.
    pub(super) async fn revoked(&self, login: Option<StoredLogin>) {
        let Some(login) = login else {
            return future::pending().await;
        };
        while !self.is_revoked(&login) {
            self.shard.next_image().await;
        }
    }

    /// Closes this shard's connections as their logins are revoked. Never completes.
    pub(super) async fn close_revoked_connections(&self) {
        let controller = self.config.cluster().controller_listener_name;
        let names = self.config.listeners.iter().map(|it| &it.name);
        let has_sasl = |name: &String| self.config.security_protocol(name).has_sasl();
        if !names.chain([&controller]).any(has_sasl) {
            return future::pending().await;
        }
        let security = || self.shard.with_image(|image| image.security().clone());
        loop {
            let checked = security();
            self.connections.close_revoked(self);
            while security().shares_logins_with(&checked) {
                self.shard.next_image().await;
            }
        }
    }
}

impl Call {
    /// Returns whether the client has logged in with a SCRAM password that no longer exists.
    pub(super) fn has_deleted_credential(&self) -> bool {
        let session = &self.session;
        let mechanism = session.mechanism.get();
        let mechanism = mechanism.and_then(|name| ScramMechanism::from_name(name));
        let (Some(mechanism), Some(user)) = (mechanism, session.principal().strip_prefix("User:"))
        else {
            return false;
        };
        let user = user.to_owned();
        let login = StoredLogin::Credential(CredentialId { user, mechanism });
        !session.has_delegation_token.get() && self.node.is_revoked(&login)
    }
}
