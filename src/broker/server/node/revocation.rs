//! Ends the sessions whose SCRAM credential or delegation token was removed.
//!
//! **Invariant:** a shard checks its connections when its image changes, and a connection checks
//! itself when it logs in or arrives from another shard. No session falls between the two.

use futures_lite::future;
use ringlog_config::security::sasl::StoredLogin;
use ringlog_config::security::scram::{CredentialId, ScramMechanism};

use super::Node;
use crate::server::session::Session;

impl Node {
    /// Returns whether the metadata no longer has a credential or token.
    pub(in crate::server) fn is_revoked(&self, login: &StoredLogin) -> bool {
        self.shard.with_image(|image| match login {
            StoredLogin::Credential(id) => image.scram_credential(id.mechanism, &id.user).is_none(),
            StoredLogin::Token(id) => !image.security().tokens.contains_key(id.as_str()),
        })
    }

    /// Completes when `login` is revoked.
    pub(in crate::server) async fn revoked(&self, login: Option<StoredLogin>) {
        let Some(login) = login else {
            return future::pending().await;
        };
        while !self.is_revoked(&login) {
            self.shard.next_image().await;
        }
    }

    /// Returns whether the client has logged in with a SCRAM password that no longer exists.
    pub(in crate::server) fn has_deleted_credential(&self, session: &Session) -> bool {
        let mechanism = session.mechanism.get();
        let mechanism = mechanism.and_then(|name| ScramMechanism::from_name(name));
        let (Some(mechanism), Some(user)) = (mechanism, session.principal().strip_prefix("User:"))
        else {
            return false;
        };
        let user = user.to_owned();
        let login = StoredLogin::Credential(CredentialId { user, mechanism });
        !session.has_delegation_token.get() && self.is_revoked(&login)
    }
}
