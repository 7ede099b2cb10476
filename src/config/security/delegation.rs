//! The secrets of delegation tokens (KIP-48), which are derived from a key and never stored.

use aws_lc_rs::hmac;
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};

use super::scram::{ITERATIONS_MIN, ScramCredential, ScramMechanism, random_salt, salted_password};
use crate::{Settings, Value};

const SALT_SIZE: usize = 24;

/// What a SCRAM exchange needs to know of a token.
pub struct TokenLogin {
    pub credential: ScramCredential,
    /// The owner's name, without `User:`.
    pub owner: String,
    pub expires_at_ms: i64,
}

/// `delegation.token.secret.key`
#[derive(Clone)]
pub struct TokenKey(hmac::Key);

impl TokenKey {
    /// Returns `None` if delegation tokens are disabled.
    pub fn of(settings: &Settings) -> Option<TokenKey> {
        match &settings.get("delegation.token.secret.key")?.value {
            Some(Value::Password(secret)) => TokenKey::new(secret.expose()),
            _ => None,
        }
    }

    fn new(secret: &str) -> Option<TokenKey> {
        let secret = secret.trim().as_bytes();
        (!secret.is_empty()).then(|| TokenKey(hmac::Key::new(hmac::HMAC_SHA512, secret)))
    }

    /// Returns a token's secret.
    pub fn hmac(&self, token_id: &str) -> Vec<u8> {
        hmac::sign(&self.0, token_id.as_bytes()).as_ref().to_vec()
    }

    /// Returns whether `hmac` is a token's secret, in a time that does not depend on its bytes.
    pub fn verifies(&self, token_id: &str, hmac: &[u8]) -> bool {
        hmac::verify(&self.0, token_id.as_bytes(), hmac).is_ok()
    }

    /// Derives the credential whose password is a token's secret in base64. It takes milliseconds.
    pub fn credential(&self, token_id: &str, mechanism: ScramMechanism) -> ScramCredential {
        // All brokers use one salt, so a client hashes once. No token ID contains a colon.
        let salt = &self.hmac(&format!("salt:{token_id}"))[..SALT_SIZE];
        let password = STANDARD.encode(self.hmac(token_id));
        let salted = salted_password(mechanism, &password, salt, ITERATIONS_MIN);
        ScramCredential::from_salted_password(mechanism, &salted, salt, ITERATIONS_MIN)
    }
}

/// Returns a random ID in Kafka's form. It starts with a letter, so no tool takes it for an option.
pub fn random_token_id() -> String {
    let mut bytes = random_salt();
    bytes[0] &= 0x7f;
    URL_SAFE_NO_PAD.encode(&bytes[..16])
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Test case 2 of RFC 4231.
    #[test]
    fn the_secret_is_the_hmac_sha_512_of_the_id() {
        let (key, id) = (
            TokenKey::new("Jefe").unwrap(),
            "what do ya want for nothing?",
        );
        let hmac = key.hmac(id);
        assert!(hmac.starts_with(&[0x16, 0x4b, 0x7a, 0x7b, 0xfc, 0xf8, 0x19, 0xe2]));
        assert!(key.verifies(id, &hmac));
        assert!(!key.verifies(id, &hmac[..63]) && !key.verifies(id, &[]));
        assert!(TokenKey::new(" ").is_none());
    }
}
