//! The PLAIN mechanism (RFC 4616).

use std::collections::BTreeMap;

use aws_lc_rs::digest::{Digest, SHA256, SHA256_OUTPUT_LEN, digest};

use super::jaas::{self, LoginModule};
use super::mechanism::Settings;
use super::outcome::{Rejection, Step, secrets_match};
use crate::as_java_reads;
use crate::security::SecurityError;

/// The users of a listener, by the name that a client sends.
///
/// Java reads a UTF-8 properties file as ISO 8859-1, so a Java client sends a name or password with
/// non-ASCII text in another spelling than other clients. Both are accepted.
pub(super) struct PlainUsers(BTreeMap<String, User>);

#[derive(Clone)]
struct User {
    name: String,
    /// Both spellings. They are hashed so that comparing them does not reveal their lengths.
    passwords: [Digest; 2],
}

impl PlainUsers {
    pub(super) fn load(settings: &Settings<'_>) -> Result<PlainUsers, SecurityError> {
        let users = PlainUsers::from_options(&jaas::options(settings)?);
        if users.0.is_empty() {
            return Err(SecurityError::new(format!(
                "PLAIN is enabled but has no users; set listener.name.<listener>.plain.{}={} \
                 required user_NAME=\"PASSWORD\"; or put that entry in the KafkaServer section of \
                 a JAAS file",
                jaas::KEY,
                LoginModule::Plain.class()
            )));
        }
        Ok(users)
    }

    pub(super) fn from_options(options: &jaas::Options) -> PlainUsers {
        let mut users = BTreeMap::new();
        for (option, password) in options {
            let Some(name) = option.strip_prefix("user_") else {
                continue;
            };
            let of_java = as_java_reads(password);
            let spellings = [password, of_java.as_ref().unwrap_or(password)];
            let user = User {
                name: name.to_owned(),
                passwords: spellings.map(|it| digest(&SHA256, it.as_bytes())),
            };
            // A configured name always wins over another user's second spelling.
            if let Some(of_java) = as_java_reads(name) {
                users.entry(of_java).or_insert_with(|| user.clone());
            }
            users.insert(name.to_owned(), user);
        }
        PlainUsers(users)
    }

    pub(super) fn authenticate(&self, message: &[u8]) -> Result<Step, Rejection> {
        let fields: Vec<&[u8]> = message.splitn(4, |byte| *byte == 0).collect();
        let [authorization_id, name, password] = fields[..] else {
            let count = fields.len();
            let message = format!("Invalid SASL/PLAIN response: expected 3 tokens, got {count}");
            return Err(Rejection::new(message, "malformed PLAIN message"));
        };
        if name.is_empty() {
            let message = "Authentication failed: username not specified";
            return Err(Rejection::new(message, "empty user name"));
        }
        let user = String::from_utf8_lossy(name);
        if password.is_empty() {
            let message = "Authentication failed: password not specified";
            return Err(Rejection::new(message, "empty password").of(&user));
        }
        // An unknown user costs the same work as a wrong password.
        let known = self.0.get(&*user);
        let sent = digest(&SHA256, password);
        let [is_first, is_second] = [0, 1].map(|index| {
            let expected = known.map(|it| it.passwords[index].as_ref());
            secrets_match(sent.as_ref(), expected.unwrap_or(&[0; SHA256_OUTPUT_LEN]))
        });
        let Some(known) = known.filter(|_| is_first | is_second) else {
            let message = "Authentication failed: Invalid username or password";
            let reason = known.map_or("unknown user", |_| "wrong password");
            return Err(Rejection::new(message, reason).of(&user));
        };
        if !authorization_id.is_empty() && authorization_id != name {
            return Err(Rejection::other_authorization_id(&user));
        }
        Ok(Step::Done {
            response: Vec::new(),
            user: known.name.clone(),
            expires_at_ms: None,
        })
    }
}

pub(super) fn client_message(user: &str, password: &str) -> Vec<u8> {
    format!("\0{user}\0{password}").into_bytes()
}
