//! Values from outside the properties: config provider references, and the JAAS file.

use std::sync::Arc;

use ringlog_config::jaas::{self, JaasFile, LoginModule};
use ringlog_config::providers::{self, Providers, Unlisted, Unresolved};
use ringlog_config::security::machine;
use ringlog_config::{Host, client_names as names};

use super::{ClientProperties, Entry, invalid};
use crate::error::ClientError;

/// A value in which config provider references are resolved.
#[derive(Clone)]
pub(super) struct Reference {
    /// The value as written. Messages show it instead of the resolved one.
    pub(super) written: String,
    /// Why it cannot be resolved with the providers that are known so far.
    failure: Option<String>,
    has_kept: bool,
}

impl Reference {
    /// Returns `None` if there is nothing to resolve. No provider is asked for an unused secret.
    pub(super) fn of(key: &str, value: &str) -> Option<Reference> {
        let is_used = names::is_supported(key) || names::is_tls(key) || names::is_sasl(key);
        (is_used && value.contains("${")).then(|| Reference {
            written: value.trim().to_owned(),
            failure: None,
            has_kept: false,
        })
    }
}

impl Entry {
    /// Fails if the value has a reference that could not be resolved.
    pub(super) fn check_resolved(&self, key: &str) -> Result<(), ClientError> {
        let failure = self.reference.as_ref().and_then(|it| it.failure.as_ref());
        failure.map_or(Ok(()), |failure| {
            Err(invalid(format!("{}: {key}: {failure}", self.origin)))
        })
    }
}

impl ClientProperties {
    /// Takes the login from the `KafkaClient` section of the JAAS file that `KAFKA_OPTS` names
    /// with `-Djava.security.auth.login.config`, as Kafka's tools do. It does nothing if the
    /// properties have a login or do not select SASL, so call it after adding all of them. It
    /// blocks while it reads the file.
    ///
    /// # Errors
    /// The file is needed, and is unreadable, invalid or without that section.
    pub fn add_jaas_login(&mut self) -> Result<(), ClientError> {
        machine::with_host(false, |host| self.add_jaas_login_from(host))
    }

    pub(super) fn add_jaas_login_from(&mut self, host: Host<'_>) -> Result<(), ClientError> {
        let is_set = |key| self.get(key).is_some_and(|value| !value.is_empty());
        let has_login = is_set(jaas::KEY)
            || is_set("sasl.kerberos.keytab")
            || (is_set("sasl.username") && is_set("sasl.password"));
        let module = LoginModule::of_mechanism(self.get("sasl.mechanism").unwrap_or("GSSAPI"));
        let Some(module) = module.filter(|_| self.protocol().has_sasl() && !has_login) else {
            return Ok(());
        };
        let Some(file) = JaasFile::from_java_options(host).map_err(invalid)? else {
            return Ok(());
        };
        match file.client_section(module).map_err(invalid)? {
            Some(section) => self.set(&section.name, jaas::KEY, section.entry(module)),
            // The properties can hold all of its settings.
            None if module == LoginModule::OAuthBearer => {}
            None => {
                let (name, key) = (file.name, jaas::KEY);
                let reason = format!("{name} has no KafkaClient section; add one, or set {key}");
                return Err(invalid(reason));
            }
        }
        Ok(())
    }

    /// Resolves all references again, because providers may be listed after their use.
    pub(super) fn resolve_references(&mut self) {
        if self.entries.values().any(|entry| entry.reference.is_some()) {
            machine::with_host(false, |host| self.resolve_references_on(host));
        }
    }

    fn resolve_references_on(&mut self, host: Host<'_>) {
        let (of_providers, others): (Vec<_>, Vec<_>) =
            (self.entries.iter_mut()).partition(|(key, _)| providers::is_provider_key(key));
        let settings = (of_providers.iter()).map(|(key, entry)| (key.as_str(), &*entry.value));
        let providers = Providers {
            settings: settings.collect(),
            host: Some(host),
        };
        for (_, entry) in others {
            let Some(reference) = &mut entry.reference else {
                continue;
            };
            let mut value = None;
            match providers.resolve(&reference.written, Unlisted::Keep) {
                Ok(resolution) => {
                    (reference.failure, reference.has_kept) = (None, resolution.has_kept);
                    value = resolution.text;
                }
                Err(Unresolved { reason, advice }) => {
                    reference.failure = Some(format!("{reason}; {advice}"));
                }
            }
            let value = value.as_deref().unwrap_or(&reference.written).trim();
            if entry.value != value {
                value.clone_into(&mut entry.value);
                self.security = Arc::default();
            }
        }
    }

    /// Without any provider, `${a:b}` is more probably part of a password than a mistake.
    pub(super) fn reference_warnings(&self) -> impl Iterator<Item = String> {
        let has_providers = self.entries.contains_key(providers::PROVIDERS_KEY);
        let kept = self.entries.iter().filter(move |(_, entry)| {
            has_providers && entry.reference.as_ref().is_some_and(|it| it.has_kept)
        });
        kept.map(|(key, entry)| format!("{}: `{key}` {}", entry.origin, providers::KEPT))
    }
}
