//! Key stores, trust stores and client authentication.

use std::path::Path;

use super::derivation::{Derivation, Derived, bitnami_default, failure};
use super::variables::read_value;
use crate::SecurityProtocol;
use crate::security_keys::per_listener::PREFIX;
use crate::security_keys::{CLIENT_AUTH, properties_of};

/// The official image's directory for stores and for the files that hold their passwords.
const SECRETS_DIRECTORY: &str = "/etc/kafka/secrets";

const KEY_STORE: &str = "ssl.keystore.location";
const TRUST_STORE: &str = "ssl.truststore.location";
const KEY_PASSWORD: &str = "ssl.key.password";
const KEY_STORE_PASSWORD: &str = "ssl.keystore.password";
const TRUST_STORE_PASSWORD: &str = "ssl.truststore.password";

/// The official image's variables, each with the key that it sets.
const SECRETS: [(&str, &str); 5] = [
    ("KAFKA_SSL_KEYSTORE_FILENAME", KEY_STORE),
    ("KAFKA_SSL_TRUSTSTORE_FILENAME", TRUST_STORE),
    ("KAFKA_SSL_KEY_CREDENTIALS", KEY_PASSWORD),
    ("KAFKA_SSL_KEYSTORE_CREDENTIALS", KEY_STORE_PASSWORD),
    ("KAFKA_SSL_TRUSTSTORE_CREDENTIALS", TRUST_STORE_PASSWORD),
];

impl Derivation<'_> {
    pub(super) fn stores(&mut self) -> Derived {
        let listeners = self.listeners_with(SecurityProtocol::has_tls);
        if listeners.is_empty() {
            return Ok(());
        }
        self.official_stores()?;
        if self.is_bitnami {
            self.bitnami_stores(&listeners)?;
            self.bitnami_client_authentication(&listeners)?;
        }
        Ok(())
    }

    fn official_stores(&mut self) -> Derived {
        for (name, key) in SECRETS {
            let Some(variable) = self.take(name)? else {
                continue;
            };
            if !self.may_set(key, &variable.place) {
                continue;
            }
            let mut text = format!("{SECRETS_DIRECTORY}/{}", variable.value);
            if name.ends_with("_CREDENTIALS") {
                // A password that was put here by mistake must not appear as part of a path.
                text = read_value(self.host, Path::new(&text)).map_err(|reason| {
                    let hidden = format!("the file that it names in {SECRETS_DIRECTORY}");
                    let cause = reason.rsplit(": ").next().unwrap_or_default();
                    failure(&variable.place, format!("cannot read {hidden}: {cause}"))
                })?;
            }
            self.set(key, &text, &variable.place)?;
        }
        Ok(())
    }

    /// Returns whether one of the listeners has none of these keys.
    fn lacks(&self, listeners: &[String], keys: [&str; 2]) -> bool {
        listeners.iter().any(|listener| {
            let properties = properties_of(self.settings, listener);
            keys.iter().all(|key| properties.get(key).is_none())
        })
    }

    fn bitnami_stores(&mut self, listeners: &[String]) -> Derived {
        let is_pem = match self.take("KAFKA_TLS_TYPE")? {
            Some(it) if it.value.eq_ignore_ascii_case("PEM") => true,
            Some(it) if !it.value.eq_ignore_ascii_case("JKS") => {
                return Err(failure(&it.place, "expected JKS or PEM"));
            }
            _ => false,
        };
        if self.lacks(listeners, [KEY_STORE, "ssl.keystore.key"]) {
            self.bitnami_key_store(is_pem)?;
        }
        if let Some(file) = self.take("KAFKA_TLS_TRUSTSTORE_FILE")? {
            self.set(TRUST_STORE, &file.value, &file.place)?;
        } else if self.lacks(listeners, [TRUST_STORE, "ssl.truststore.certificates"]) {
            let extension = if is_pem { "pem" } else { "jks" };
            if let Some(path) = self.bitnami_file(&format!("certs/kafka.truststore.{extension}"))? {
                self.set(TRUST_STORE, &path.to_string_lossy(), &bitnami_default())?;
            }
        }
        let mut passwords = &[KEY_PASSWORD, KEY_STORE_PASSWORD, TRUST_STORE_PASSWORD][..];
        if is_pem {
            passwords = &[KEY_PASSWORD];
            for key in ["ssl.keystore.type", "ssl.truststore.type"] {
                self.set(key, "PEM", &bitnami_default())?;
            }
        }
        if let Some(password) = self.take("KAFKA_CERTIFICATE_PASSWORD")? {
            for key in passwords {
                self.set(key, &password.value, &password.place)?;
            }
        }
        Ok(())
    }

    /// A missing key store is reported with the listener that needs it.
    fn bitnami_key_store(&mut self, is_pem: bool) -> Derived {
        let place = bitnami_default();
        if !is_pem {
            let path = self.bitnami_file("certs/kafka.keystore.jks")?;
            return path.map_or(Ok(()), |it| {
                self.set(KEY_STORE, &it.to_string_lossy(), &place)
            });
        }
        for (name, key) in [
            ("certs/kafka.keystore.key", "ssl.keystore.key"),
            ("certs/kafka.keystore.pem", "ssl.keystore.certificate.chain"),
        ] {
            if let Some(path) = self.bitnami_file(name)? {
                let text = read_value(self.host, &path).map_err(|it| failure(&place, it))?;
                self.set(key, &text, &place)?;
            }
        }
        Ok(())
    }

    fn bitnami_client_authentication(&mut self, listeners: &[String]) -> Derived {
        let has_ssl = !(self.listeners_with(|it| it == SecurityProtocol::Ssl)).is_empty();
        match self.take("KAFKA_TLS_CLIENT_AUTH")? {
            Some(variable) => self.set(CLIENT_AUTH, &variable.value, &variable.place)?,
            None if has_ssl => self.set(CLIENT_AUTH, "required", &bitnami_default())?,
            None => {}
        }
        for listener in listeners {
            let name = format!("KAFKA_TLS_{}_CLIENT_AUTH", listener.to_ascii_uppercase());
            if let Some(variable) = self.take(&name)? {
                let key = format!("{PREFIX}{listener}.{CLIENT_AUTH}");
                self.set(&key, &variable.value, &variable.place)?;
            }
        }
        Ok(())
    }
}
