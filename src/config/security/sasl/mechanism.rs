//! The supported SASL mechanisms and the lookup of their settings.

use crate::SecurityProperties;
use crate::security::SecurityError;
use crate::security::scram::ScramMechanism;

pub(super) const SUPPORTED: &str = "GSSAPI, PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 or OAUTHBEARER";

#[derive(Debug, thiserror::Error)]
#[error("unknown SASL mechanism {0:?}; use {SUPPORTED}")]
pub(super) struct UnknownMechanism(String);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mechanism {
    Gssapi,
    Plain,
    Scram(ScramMechanism),
    OAuthBearer,
}

impl Mechanism {
    /// Parses a configured name, in any case.
    pub(super) fn parse(name: &str) -> Result<Mechanism, UnknownMechanism> {
        match name.to_ascii_uppercase().as_str() {
            "PLAIN" => Ok(Mechanism::Plain),
            "OAUTHBEARER" => Ok(Mechanism::OAuthBearer),
            "GSSAPI" => Ok(Mechanism::Gssapi),
            other => ScramMechanism::from_name(other)
                .map(Mechanism::Scram)
                .ok_or_else(|| UnknownMechanism(name.to_owned())),
        }
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Mechanism::Gssapi => "GSSAPI",
            Mechanism::Plain => "PLAIN",
            Mechanism::Scram(mechanism) => mechanism.name(),
            Mechanism::OAuthBearer => "OAUTHBEARER",
        }
    }
}

/// The settings of one mechanism. A key with the mechanism's prefix overrides the key without it.
#[derive(Clone, Copy)]
pub(super) struct Settings<'a> {
    pub(super) properties: &'a SecurityProperties,
    pub(super) mechanism: Mechanism,
}

impl<'a> Settings<'a> {
    fn prefixed(&self, key: &str) -> String {
        format!("{}.{key}", self.mechanism.name().to_ascii_lowercase())
    }

    pub(super) fn get(&self, key: &str) -> Option<&'a str> {
        let prefixed = self.properties.get(&self.prefixed(key));
        prefixed.or_else(|| self.properties.get(key))
    }

    /// Returns `key` as the user wrote it.
    pub(super) fn full_name(&self, key: &str) -> String {
        let prefixed = self.prefixed(key);
        match self.properties.get(&prefixed) {
            Some(_) => self.properties.full_name(&prefixed),
            None => self.properties.full_name(key),
        }
    }

    pub(super) fn error(&self, key: &str, reason: &str) -> SecurityError {
        SecurityError::new(format!("{}: {reason}", self.full_name(key)))
    }

    /// Returns a setting that the mechanism needs. `meaning` completes "set it to".
    pub(super) fn required(&self, key: &str, meaning: &str) -> Result<&'a str, SecurityError> {
        self.get(key).ok_or_else(|| {
            let mechanism = self.mechanism.name();
            self.error(
                key,
                &format!("required for {mechanism}; set it to {meaning}"),
            )
        })
    }

    pub(super) fn number(&self, key: &str, default: i64) -> Result<i64, SecurityError> {
        let Some(value) = self.get(key) else {
            return Ok(default);
        };
        let number = value.parse().ok().filter(|number| *number >= 0);
        number.ok_or_else(|| self.error(key, "expected an integer of at least 0"))
    }
}
