//! The TLS settings of outgoing connections.

use std::fmt;
use std::sync::Arc;

use rustls::ClientConfig;
use rustls::client::Resumption;
use rustls::pki_types::CertificateDer;
use rustls::sign::{CertifiedKey, SingleCertAndKey};

use super::protocols::{Protocols, rejected};
use super::reload::Reloadable;
use super::sources::{self, Source};
use super::store;
use super::verify::{ServerVerifier, Trust};
use crate::SecurityProperties;
use crate::security::{SecurityError, files};

pub(super) const ENDPOINT_IDENTIFICATION: &str = "ssl.endpoint.identification.algorithm";

/// The trust store, the optional certificate and the options of a client. Clones share reloads.
#[derive(Clone)]
pub struct ClientTls(Arc<Reloadable<ClientConfig>>);

impl ClientTls {
    /// Loads the settings, and blocks while it reads their files. Without a trust store, the
    /// system's CA certificates apply.
    pub fn load(properties: &SecurityProperties) -> Result<ClientTls, SecurityError> {
        let config = Reloadable::load(properties, true, build)?;
        Ok(ClientTls(Arc::new(config)))
    }

    /// Returns the configuration for a new connection.
    pub fn config(&self) -> Arc<ClientConfig> {
        self.0.current()
    }

    /// Replaces the store settings, like [`ServerTls::set_stores`](super::ServerTls::set_stores).
    pub(crate) fn set_stores(&self, properties: SecurityProperties) {
        self.0.set_properties(properties);
    }

    /// Reads the files again, like [`ServerTls::reload`](super::ServerTls::reload).
    pub fn reload(&self) -> Result<bool, SecurityError> {
        self.0.reload(files::now_seconds())
    }
}

impl fmt::Debug for ClientTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientTls").finish_non_exhaustive()
    }
}

/// Loads Kafka's `ssl.*` settings for a client of another protocol, which then accepts the same
/// certificates as a broker. Blocks while it reads their files.
pub fn client_config(
    pairs: impl IntoIterator<Item = (impl AsRef<str>, impl AsRef<str>)>,
) -> Result<ClientConfig, SecurityError> {
    let pairs = pairs.into_iter();
    let pairs = pairs.map(|(key, value)| (key.as_ref().to_owned(), value.as_ref().to_owned()));
    let tls = ClientTls::load(&SecurityProperties::from_pairs(pairs))?;
    Ok(Arc::unwrap_or_clone(tls.config()))
}

/// Reads the certificates of the trust store. The result is empty if no trust store is set.
pub(crate) fn trusted_certificates(
    properties: &SecurityProperties,
) -> Result<Vec<CertificateDer<'static>>, SecurityError> {
    match sources::read_trust(properties)? {
        Some(source) => store::trust_store(&source, properties),
        None => Ok(Vec::new()),
    }
}

fn verifies_host(properties: &SecurityProperties) -> Result<bool, SecurityError> {
    let algorithm = properties.get(ENDPOINT_IDENTIFICATION).unwrap_or("https");
    match algorithm.to_ascii_lowercase().as_str() {
        "https" => Ok(true),
        // librdkafka writes `none`.
        "" | "none" => Ok(false),
        _ => Err(SecurityError::new(format!(
            "`{}` has an unknown value; use https, or an empty value to skip host name \
             verification",
            properties.full_name(ENDPOINT_IDENTIFICATION)
        ))),
    }
}

fn build(
    properties: &SecurityProperties,
    key: Option<CertifiedKey>,
    trust: Option<&Source>,
) -> Result<ClientConfig, SecurityError> {
    let protocols = Protocols::read(properties)?;
    let verifies_host = verifies_host(properties)?;
    let trust = match trust {
        Some(source) => Trust::of_store(source, properties, &protocols.provider)?,
        None => Trust::of_system(&protocols.provider)?,
    };
    let verifier = ServerVerifier {
        trust,
        verifies_host,
    };
    let builder = ClientConfig::builder_with_provider(protocols.provider)
        .with_protocol_versions(&protocols.versions)
        .map_err(rejected)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));
    let mut config = match key {
        Some(key) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(key))),
        None => builder.with_no_client_auth(),
    };
    config.resumption = Resumption::disabled();
    Ok(config)
}
