//! Both sides of a SCRAM exchange (RFC 5802, section 3).

use std::sync::{Mutex, PoisonError};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::mechanism::Mechanism;
use super::outcome::{Rejection, Step, excerpt, secrets_match};
use super::scram_messages::{
    ClientFinal, ClientFirst, GS2_HEADER, ServerFinal, ServerFirst, escape_name,
};
use crate::security::SecurityError;
use crate::security::delegation::TokenLogin;
use crate::security::scram::{
    CredentialId, ITERATIONS_MIN, ScramCredential, ScramMechanism, random_salt, salted_password,
};

/// The most iterations that a broker can make the client compute: four times Kafka's limit.
const CLIENT_ITERATIONS_MAX: i32 = 65_536;

/// The largest client-first message. The broker keeps it until the exchange ends.
const CLIENT_FIRST_SIZE_MAX: usize = 4096;

pub(super) fn random_nonce() -> String {
    let bytes = random_salt().into_iter();
    bytes.map(|byte| format!("{byte:02x}")).collect()
}

fn xor(left: &[u8], right: &[u8]) -> Vec<u8> {
    left.iter().zip(right).map(|(a, b)| a ^ b).collect()
}

/// Looks up a delegation token by its ID.
pub(super) type Tokens<'a> = &'a dyn Fn(ScramMechanism, &str) -> Option<TokenLogin>;

/// The entry of the metadata with which a client logs in. It has no `Debug`, because a token's ID
/// must not reach a log.
#[derive(Clone)]
pub enum StoredLogin {
    Credential(CredentialId),
    /// A delegation token, by its ID.
    Token(String),
}

/// The broker's state between its challenge and the client's proof.
pub(super) struct Challenged {
    mechanism: ScramMechanism,
    /// For a delegation token, its owner.
    user: String,
    /// Set for a delegation token.
    pub(super) expires_at_ms: Option<i64>,
    pub(super) login: StoredLogin,
    credential: ScramCredential,
    gs2_header: String,
    client_nonce: String,
    /// The client's nonce followed by the broker's.
    nonce: String,
    /// The first two messages, as they start RFC 5802's `AuthMessage`.
    transcript: String,
}

impl Challenged {
    /// Handles the client-first message and returns the server-first message.
    pub(super) fn new(
        mechanism: ScramMechanism,
        message: &[u8],
        server_nonce: &str,
        credentials: &dyn Fn(ScramMechanism, &str) -> Option<ScramCredential>,
        tokens: Tokens<'_>,
    ) -> Result<(Challenged, Vec<u8>), Rejection> {
        let reject = |reason| Rejection::invalid_credentials(Mechanism::Scram(mechanism), reason);
        if message.len() > CLIENT_FIRST_SIZE_MAX {
            return Err(reject("the SCRAM client-first message is too large"));
        }
        let first = ClientFirst::parse(message);
        let first = first.ok_or_else(|| reject("malformed SCRAM client-first message"))?;
        // A token's ID is kept out of rejections, which are logged.
        let token = first.is_delegation_token.then(|| {
            let unknown = "the delegation token does not exist, or tokens are disabled";
            tokens(mechanism, &first.user).ok_or_else(|| reject(unknown))
        });
        let token = token.transpose()?;
        let user = token.as_ref().map_or(&first.user, |it| &it.owner).clone();
        if first.authorization_id.is_some_and(|id| id != first.user) {
            return Err(Rejection::other_authorization_id(&user));
        }
        let expires_at_ms = token.as_ref().map(|it| it.expires_at_ms);
        let credential = token.map(|it| it.credential);
        let Some(credential) = credential.or_else(|| credentials(mechanism, &user)) else {
            return Err(reject("the user has no credential for this mechanism").of(&user));
        };
        if credential.iterations < ITERATIONS_MIN {
            return Err(reject("the stored credential has too few iterations").of(&user));
        }
        let nonce = format!("{}{server_nonce}", first.nonce);
        let salt = STANDARD.encode(&credential.salt);
        let challenge = format!("r={nonce},s={salt},i={}", credential.iterations);
        let login = if first.is_delegation_token {
            StoredLogin::Token(first.user.clone())
        } else {
            let user = user.clone();
            StoredLogin::Credential(CredentialId { user, mechanism })
        };
        let state = Challenged {
            mechanism,
            user,
            expires_at_ms,
            login,
            credential,
            gs2_header: first.gs2_header.to_owned(),
            client_nonce: first.nonce.to_owned(),
            nonce,
            transcript: format!("{},{challenge}", first.bare),
        };
        Ok((state, challenge.into_bytes()))
    }

    /// Handles the client-final message.
    pub(super) fn finish(self, message: &[u8]) -> Result<Step, Rejection> {
        let (mechanism, credential) = (self.mechanism, &self.credential);
        let reject = |reason| {
            Rejection::invalid_credentials(Mechanism::Scram(mechanism), reason).of(&self.user)
        };
        let last = ClientFinal::parse(message);
        let last = last.ok_or_else(|| reject("malformed SCRAM client-final message"))?;
        // librdkafka before 2.6.1 sends its own nonce twice. The proof still covers the broker's
        // nonce, so accepting that allows no replay.
        let without_repetition = last.nonce.strip_prefix(&self.client_nonce);
        if last.nonce != self.nonce && without_repetition != Some(self.nonce.as_str()) {
            return Err(reject("the SCRAM nonce does not match"));
        }
        // Kafka does not check this field, so clients may omit their authorization ID from it.
        let headers = [self.gs2_header.as_bytes(), GS2_HEADER.as_bytes()];
        if !headers.contains(&last.channel_binding.as_slice()) {
            return Err(reject("the SCRAM channel binding does not match"));
        }
        let transcript = format!("{},{}", self.transcript, last.without_proof);
        let signature = mechanism.hmac(&credential.stored_key, transcript.as_bytes());
        let stored_key = mechanism.hash(&xor(&last.proof, &signature));
        let has_size = last.proof.len() == mechanism.digest_size();
        if !has_size || !secrets_match(&stored_key, &credential.stored_key) {
            return Err(reject(match self.expires_at_ms {
                Some(_) => "wrong HMAC of a delegation token",
                None => "wrong password",
            }));
        }
        let signature = mechanism.hmac(&credential.server_key, transcript.as_bytes());
        Ok(Step::Done {
            response: format!("v={}", STANDARD.encode(signature)).into_bytes(),
            user: self.user,
            expires_at_ms: self.expires_at_ms,
        })
    }
}

/// A client's user name and password.
pub(super) struct ScramLogin {
    pub(super) mechanism: ScramMechanism,
    pub(super) user: String,
    password: String,
    /// The user name and the password are the ID and the HMAC of a delegation token.
    pub(super) is_delegation_token: bool,
    /// The latest derivation. It takes milliseconds, and all brokers of a cluster ask for the same.
    derived: Mutex<Option<Derived>>,
}

struct Derived {
    salt: Vec<u8>,
    iterations: i32,
    salted_password: Vec<u8>,
}

impl ScramLogin {
    pub(super) fn new(mechanism: ScramMechanism, user: &str, password: &str) -> ScramLogin {
        ScramLogin {
            mechanism,
            user: user.to_owned(),
            password: password.to_owned(),
            is_delegation_token: false,
            derived: Mutex::default(),
        }
    }

    fn first_bare(&self, nonce: &str) -> String {
        let extension = if self.is_delegation_token {
            ",tokenauth=true"
        } else {
            ""
        };
        format!("n={},r={nonce}{extension}", escape_name(&self.user))
    }

    pub(super) fn first_message(&self, nonce: &str) -> Vec<u8> {
        format!("{GS2_HEADER}{}", self.first_bare(nonce)).into_bytes()
    }

    /// Handles the server-first message. Returns the client-final message and the signature that
    /// the broker must respond with.
    pub(super) fn prove(
        &self,
        nonce: &str,
        challenge: &[u8],
    ) -> Result<(Vec<u8>, Vec<u8>), SecurityError> {
        let first = ServerFirst::parse(challenge)
            .ok_or_else(|| SecurityError::new("the broker sent a malformed SCRAM challenge"))?;
        if first.nonce.strip_prefix(nonce).is_none_or(str::is_empty) {
            let reason = "the broker's SCRAM nonce does not extend the client's nonce";
            return Err(SecurityError::new(reason));
        }
        if !(ITERATIONS_MIN..=CLIENT_ITERATIONS_MAX).contains(&first.iterations) {
            return Err(SecurityError::new(format!(
                "the broker asks for {} SCRAM iterations; recreate the user's credential with \
                 {ITERATIONS_MIN} to {CLIENT_ITERATIONS_MAX}",
                first.iterations
            )));
        }
        let mechanism = self.mechanism;
        let salted = self.salted_password(&first.salt, first.iterations);
        let keys = ScramCredential::from_salted_password(
            mechanism,
            &salted,
            &first.salt,
            first.iterations,
        );
        let without_proof = format!("c={},r={}", STANDARD.encode(GS2_HEADER), first.nonce);
        let transcript = format!("{},{},{without_proof}", self.first_bare(nonce), first.text);
        let signature = mechanism.hmac(&keys.stored_key, transcript.as_bytes());
        let proof = STANDARD.encode(xor(&mechanism.client_key(&salted), &signature));
        let message = format!("{without_proof},p={proof}").into_bytes();
        Ok((
            message,
            mechanism.hmac(&keys.server_key, transcript.as_bytes()),
        ))
    }

    fn salted_password(&self, salt: &[u8], iterations: i32) -> Vec<u8> {
        let mut derived = self.derived.lock().unwrap_or_else(PoisonError::into_inner);
        derived.take_if(|it| it.salt != salt || it.iterations != iterations);
        let derived = derived.get_or_insert_with(|| Derived {
            salt: salt.to_vec(),
            iterations,
            salted_password: salted_password(self.mechanism, &self.password, salt, iterations),
        });
        derived.salted_password.clone()
    }
}

/// Handles the server-final message, with which the broker proves that it has the credential.
pub(super) fn verify_broker(message: &[u8], expected: &[u8]) -> Result<(), SecurityError> {
    let reason = match ServerFinal::parse(message) {
        Some(ServerFinal::Signature(found)) if secrets_match(&found, expected) => return Ok(()),
        Some(ServerFinal::Signature(_)) => {
            "the broker's SCRAM signature is wrong, so it does not have this user's credential; \
             check the broker's address"
                .to_owned()
        }
        Some(ServerFinal::Error(error)) => format!("the broker reported {}", excerpt(error)),
        None => "the broker sent a malformed final SCRAM message".to_owned(),
    };
    Err(SecurityError::new(reason))
}
