//! The password of a store or a private key.

use crate::{SecurityProperties, as_java_reads};

/// A password was not accepted. `key` names its setting.
#[derive(Debug, thiserror::Error)]
pub(super) enum PasswordError {
    #[error("the password is wrong; correct `{key}`")]
    Wrong { key: String },
    #[error("a password is required; set `{key}`")]
    Missing { key: String },
}

/// A password and the key that sets it.
pub(super) struct Password<'a> {
    pub(super) key: String,
    pub(super) text: Option<&'a str>,
}

impl<'a> Password<'a> {
    /// Returns the first of `keys` that is set, or else the first one.
    pub(super) fn of(properties: &'a SecurityProperties, keys: &[&str]) -> Password<'a> {
        let set = keys.iter().find(|key| properties.get(key).is_some());
        let key = set.unwrap_or(&keys[0]);
        Password {
            key: properties.full_name(key),
            text: properties.get(key),
        }
    }

    /// Returns the texts to try: the password as written, and as Kafka reads it from a UTF-8 file.
    /// A password that is not set is empty.
    pub(super) fn spellings(&self) -> impl Iterator<Item = String> {
        let text = self.text.unwrap_or_default();
        [text.to_owned()].into_iter().chain(as_java_reads(text))
    }

    pub(super) fn rejected(&self) -> PasswordError {
        let key = self.key.clone();
        match self.text {
            Some(_) => PasswordError::Wrong { key },
            None => PasswordError::Missing { key },
        }
    }
}
