//! Finds and reads the key store and the trust store that the settings name.

use std::path::Path;

use aws_lc_rs::digest;

use super::pem;
use crate::SecurityProperties;
use crate::security::{SecurityError, files};

/// The maximum size of a store file. A bundle of all public CAs has about 250 KB.
const FILE_SIZE_MAX: usize = 4 << 20;

const KEY_STORE: &str = "ssl.keystore.location";
const TRUST_STORE: &str = "ssl.truststore.location";

/// The ways to give an own certificate, as the keys for the private key and for its chain.
/// The last one is librdkafka's.
const IDENTITY_KEYS: [(&str, Option<&str>); 3] = [
    (KEY_STORE, None),
    ("ssl.keystore.key", Some("ssl.keystore.certificate.chain")),
    ("ssl.key.location", Some("ssl.certificate.location")),
];

/// The content of a file or of an inline value.
pub(super) struct Source {
    /// The key, as the user wrote it.
    pub(super) key: String,
    pub(super) path: Option<String>,
    pub(super) bytes: Vec<u8>,
}

impl Source {
    fn read(properties: &SecurityProperties, key: &str) -> Result<Option<Source>, SecurityError> {
        let Some(value) = properties.get(key) else {
            return Ok(None);
        };
        // Reading the provider's file again lets a reload find a renewed certificate. A pipe can
        // be read only once.
        let provided = properties.file(key).filter(|it| !files::is_special(it));
        let (is_file, key) = (key.ends_with(".location"), properties.full_name(key));
        if is_file && value.contains(pem::BEGIN) {
            return Err(SecurityError::new(format!(
                "`{key}` must be a path, but it holds PEM text; put that in a file"
            )));
        }
        let path = is_file.then_some(Path::new(value)).or(provided);
        let bytes = match path {
            Some(path) => files::read(path, FILE_SIZE_MAX)
                .map_err(|error| SecurityError::new(format!("`{key}`: {error}")))?,
            None => value.as_bytes().to_vec(),
        };
        let path = path.map(|it| it.display().to_string());
        Ok(Some(Source { key, path, bytes }))
    }

    /// Returns an error that names this source.
    pub(super) fn error(&self, problem: impl std::fmt::Display) -> SecurityError {
        SecurityError::new(match &self.path {
            Some(path) => format!("`{}` ({path}): {problem}", self.key),
            None => format!("`{}`: {problem}", self.key),
        })
    }
}

/// Everything that a configuration is built from, apart from the settings.
#[derive(Default)]
pub(super) struct Sources {
    /// Holds the private key, and the chain too unless `chain` is set.
    pub(super) key: Option<Source>,
    pub(super) chain: Option<Source>,
    pub(super) trust: Option<Source>,
}

impl Sources {
    pub(super) fn read(
        properties: &SecurityProperties,
        with_trust: bool,
    ) -> Result<Sources, SecurityError> {
        let mut sources = Sources::default();
        if let Some((key, chain)) = identity_keys(properties)? {
            sources.key = Source::read(properties, key)?;
            if let Some(chain) = chain {
                sources.chain = Source::read(properties, chain)?;
            }
        }
        if with_trust {
            sources.trust = read_trust(properties)?;
        }
        Ok(sources)
    }

    /// Returns a digest of all contents. Unlike a modification time, it also detects a replaced
    /// symbolic link, which is how Kubernetes updates secrets.
    pub(super) fn fingerprint(&self) -> Vec<u8> {
        let mut context = digest::Context::new(&digest::SHA256);
        for source in [&self.key, &self.chain, &self.trust].into_iter().flatten() {
            context.update(&source.bytes.len().to_be_bytes());
            context.update(&source.bytes);
        }
        context.finish().as_ref().to_vec()
    }
}

pub(super) fn read_trust(properties: &SecurityProperties) -> Result<Option<Source>, SecurityError> {
    let inline = "ssl.truststore.certificates";
    match (properties.get(TRUST_STORE), properties.get(inline)) {
        (Some(_), Some(_)) => Err(both_set(properties, TRUST_STORE, inline)),
        (Some(_), None) => Source::read(properties, TRUST_STORE),
        (None, _) => Source::read(properties, inline),
    }
}

type IdentityKeys = (&'static str, Option<&'static str>);

/// Returns the entry of [`IDENTITY_KEYS`] that is in use.
fn identity_keys(properties: &SecurityProperties) -> Result<Option<IdentityKeys>, SecurityError> {
    let is_set = |key: &str| properties.get(key).is_some();
    let mut chosen: Option<IdentityKeys> = None;
    for (key, chain) in IDENTITY_KEYS {
        if let Some(chain) = chain.filter(|chain| is_set(chain) != is_set(key)) {
            let (set, missing) = if is_set(key) {
                (key, chain)
            } else {
                (chain, key)
            };
            return Err(SecurityError::new(format!(
                "`{}` is set without `{missing}`; set both or neither",
                properties.full_name(set)
            )));
        }
        if is_set(key)
            && let Some((other, _)) = chosen.replace((key, chain))
        {
            return Err(both_set(properties, other, key));
        }
    }
    Ok(chosen)
}

fn both_set(properties: &SecurityProperties, one: &str, other: &str) -> SecurityError {
    let (one, other) = (properties.full_name(one), properties.full_name(other));
    SecurityError::new(format!(
        "`{one}` and `{other}` are both set; remove one, or set it to an empty value"
    ))
}
