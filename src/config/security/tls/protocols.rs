//! `ssl.enabled.protocols` and `ssl.cipher.suites`. As in Java, a listed name that is not
//! supported is skipped as long as a usable one remains.

use std::sync::Arc;

use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::version::{TLS12, TLS13};
use rustls::{SupportedCipherSuite, SupportedProtocolVersion};

use crate::SecurityProperties;
use crate::security::SecurityError;

const VERSIONS: &str = "ssl.enabled.protocols";
const SUITES: &str = "ssl.cipher.suites";

pub(super) struct Protocols {
    pub(super) provider: Arc<CryptoProvider>,
    /// Each has at least one cipher suite in `provider`.
    pub(super) versions: Vec<&'static SupportedProtocolVersion>,
    /// Whether the settings list the cipher suites, and so give their order.
    pub(super) has_preference: bool,
}

impl Protocols {
    pub(super) fn read(properties: &SecurityProperties) -> Result<Protocols, SecurityError> {
        let list = |key| Some(properties.get(key)?.split(',').map(str::trim));
        let mut versions = vec![&TLS13, &TLS12];
        if let Some(names) = list(VERSIONS) {
            let version_of = |name: &str| match name {
                "TLSv1.3" => Some(&TLS13),
                "TLSv1.2" => Some(&TLS12),
                _ => None,
            };
            versions = names.filter_map(version_of).collect();
        }
        if versions.is_empty() {
            return Err(SecurityError::new(format!(
                "`{}` lists no supported version; add TLSv1.2 or TLSv1.3",
                properties.full_name(VERSIONS)
            )));
        }
        let mut provider = aws_lc_rs::default_provider();
        let mut supported = provider.cipher_suites.clone();
        supported.retain(|suite| versions.contains(&suite.version()));
        provider.cipher_suites = match list(SUITES) {
            Some(names) => names
                .filter_map(|name| supported.iter().find(|it| iana_name(it) == name).copied())
                .collect(),
            None => supported.clone(),
        };
        let suites = &provider.cipher_suites;
        versions.retain(|version| suites.iter().any(|suite| suite.version() == *version));
        if versions.is_empty() {
            let names: Vec<_> = supported.iter().map(iana_name).collect();
            return Err(SecurityError::new(format!(
                "`{}` lists no supported cipher suite for the enabled TLS versions; add one of {}",
                properties.full_name(SUITES),
                names.join(", ")
            )));
        }
        Ok(Protocols {
            provider: Arc::new(provider),
            versions,
            has_preference: properties.get(SUITES).is_some(),
        })
    }
}

fn iana_name(suite: &SupportedCipherSuite) -> String {
    let name = suite.suite().as_str().unwrap_or_default();
    name.replace("TLS13_", "TLS_")
}

/// Converts an error that rustls reports for a configuration.
pub(super) fn rejected(error: impl std::fmt::Display) -> SecurityError {
    SecurityError::new(format!(
        "the TLS settings are not usable ({error}); check the `ssl.` keys"
    ))
}
