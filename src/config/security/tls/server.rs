//! The TLS settings of a listener.

use std::fmt;
use std::sync::Arc;

use rustls::ServerConfig;
use rustls::server::NoServerSessionStorage;
use rustls::sign::{CertifiedKey, SingleCertAndKey};

use super::mapping::Rules;
use super::protocols::{Protocols, rejected};
use super::reload::Reloadable;
use super::sources::Source;
use super::subject;
use super::verify::{ClientVerifier, Trust};
use crate::SecurityProperties;
use crate::security::{SecurityError, files};

const CLIENT_AUTH: &str = "ssl.client.auth";
const MAPPING_RULES: &str = "ssl.principal.mapping.rules";

/// The certificate, the trust store and the options of a TLS server. Clones share reloads.
#[derive(Clone)]
pub struct ServerTls {
    pub(super) config: Arc<Reloadable<ServerConfig>>,
    rules: Arc<Rules>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum ClientAuth {
    Required,
    Requested,
    None,
}

impl ServerTls {
    /// Loads Kafka's `ssl.*` settings, and blocks while it reads their files. Separate PEM files
    /// can be given as `ssl.certificate.location` and `ssl.key.location`.
    pub fn from_pairs(
        pairs: impl IntoIterator<Item = (impl AsRef<str>, impl AsRef<str>)>,
    ) -> Result<ServerTls, SecurityError> {
        let pairs = pairs.into_iter();
        let pairs = pairs.map(|(key, value)| (key.as_ref().to_owned(), value.as_ref().to_owned()));
        ServerTls::load(&SecurityProperties::from_pairs(pairs))
    }

    /// Loads the settings of a listener, and blocks while it reads their files.
    pub fn load(properties: &SecurityProperties) -> Result<ServerTls, SecurityError> {
        let rules = Rules::parse(properties.get(MAPPING_RULES).unwrap_or_default());
        let rules = rules.map_err(|problem| {
            let key = properties.full_name(MAPPING_RULES);
            SecurityError::new(format!("`{key}`: {problem}"))
        })?;
        let needs_trust = client_auth(properties)? != ClientAuth::None;
        Ok(ServerTls {
            config: Arc::new(Reloadable::load(properties, needs_trust, build)?),
            rules: Arc::new(rules),
        })
    }

    /// Returns the configuration for a new connection.
    pub fn config(&self) -> Arc<ServerConfig> {
        self.config.current()
    }

    /// Makes the next reload use `properties`, which differ only in their store keys.
    pub(crate) fn set_stores(&self, properties: SecurityProperties) {
        self.config.set_properties(properties);
    }

    /// Reads the files again, blocking, and returns whether new content is now in use. After an
    /// error the previous configuration stays in use, and the same error is not returned twice in
    /// a row. A certificate that has expired meanwhile is such an error.
    pub fn reload(&self) -> Result<bool, SecurityError> {
        self.config.reload(files::now_seconds())
    }

    /// Returns the principal of a peer with this verified certificate, or with none.
    pub fn principal(&self, certificate: Option<&[u8]>) -> Result<String, SecurityError> {
        let Some(certificate) = certificate else {
            return Ok("User:ANONYMOUS".to_owned());
        };
        let parsed = x509_parser::parse_x509_certificate(certificate).ok();
        let subject = parsed.and_then(|(_, parsed)| subject::format(parsed.subject().as_raw()));
        let subject = subject.ok_or_else(|| {
            SecurityError::new("the client certificate has a malformed subject; reissue it")
        })?;
        match self.rules.apply(&subject) {
            Some(name) => Ok(format!("User:{name}")),
            None => Err(SecurityError::new(format!(
                "no rule in `{MAPPING_RULES}` matches the subject {subject:?}; add a rule, or end \
                 the list with DEFAULT"
            ))),
        }
    }
}

impl fmt::Debug for ServerTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ServerTls").finish_non_exhaustive()
    }
}

fn client_auth(properties: &SecurityProperties) -> Result<ClientAuth, SecurityError> {
    match properties.get(CLIENT_AUTH) {
        Some("required") => Ok(ClientAuth::Required),
        Some("requested") => Ok(ClientAuth::Requested),
        Some("none") | None => Ok(ClientAuth::None),
        Some(_) => Err(SecurityError::new(format!(
            "`{}` has an unknown value; use required, requested or none",
            properties.full_name(CLIENT_AUTH)
        ))),
    }
}

fn build(
    properties: &SecurityProperties,
    key: Option<CertifiedKey>,
    trust: Option<&Source>,
) -> Result<ServerConfig, SecurityError> {
    let key = key.ok_or_else(|| {
        SecurityError::new(
            "TLS needs a certificate and its private key; set `ssl.keystore.location` to a JKS, \
             PKCS#12 or PEM file",
        )
    })?;
    let protocols = Protocols::read(properties)?;
    let builder = ServerConfig::builder_with_provider(Arc::clone(&protocols.provider))
        .with_protocol_versions(&protocols.versions)
        .map_err(rejected)?;
    let builder = match (client_auth(properties)?, trust) {
        (ClientAuth::None, _) => builder.with_no_client_auth(),
        // Kafka would fall back to the public CAs, which issue certificates to anyone.
        (_, None) => {
            return Err(SecurityError::new(format!(
                "`{}` needs a trust store; set `ssl.truststore.location` to the CA that signs the \
                 client certificates",
                properties.full_name(CLIENT_AUTH)
            )));
        }
        (auth, Some(source)) => {
            let trust = Trust::of_store(source, properties, &protocols.provider)?;
            let verifier = ClientVerifier::new(trust, auth == ClientAuth::Required);
            builder.with_client_cert_verifier(Arc::new(verifier))
        }
    };
    let mut config = builder.with_cert_resolver(Arc::new(SingleCertAndKey::from(key)));
    config.ignore_client_order = protocols.has_preference;
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(config)
}
