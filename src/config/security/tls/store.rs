//! Parses key stores and trust stores: JKS, PKCS#12, PEM or one DER certificate.

use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use super::der::{self, EXPLICIT_0, SEQUENCE};
use super::normalize::{ANY_USAGE, CLIENT_AUTH, SERVER_AUTH};
use super::password::Password;
use super::sources::Source;
use super::{jks, pem, pkcs12};
use crate::security::SecurityError;
use crate::{SecurityProperties, decode_properties};

const JCEKS_MAGIC: [u8; 4] = [0xce; 4];

const KEY_PASSWORD: &str = "ssl.key.password";
const KEY_STORE_PASSWORD: &str = "ssl.keystore.password";

const CONVERT_KEY: &str =
    "convert the key with `openssl pkcs8 -topk8 -v2 aes-256-cbc -in OLD.pem -out NEW.pem`";

/// Why a store cannot be parsed.
#[derive(Debug, thiserror::Error)]
enum StoreError {
    #[error(transparent)]
    Jks(#[from] jks::JksError),
    #[error(transparent)]
    Pem(#[from] pem::PemError),
    #[error(transparent)]
    Pkcs12(#[from] pkcs12::Pkcs12Error),
    #[error("the value is not PEM text; it must contain a -----BEGIN line")]
    NotPem,
    #[error("the file is empty; write the store to it")]
    Empty,
    #[error(
        "the file is neither PEM nor JKS nor complete DER-encoded PKCS#12; export it again in one \
         of these formats"
    )]
    UnknownFormat,
    #[error(
        "JCEKS stores are not supported; convert it with `keytool -importkeystore -srckeystore {} \
         -srcstoretype JCEKS -destkeystore {} -deststoretype PKCS12`, and set the key to the new \
         file",
        shell_word(.from),
        shell_word(.to)
    )]
    Jceks { from: String, to: String },
    #[error("the private key's encryption is not supported; {CONVERT_KEY}")]
    KeyEncryption,
    #[error("the private key's format is not supported; {CONVERT_KEY}")]
    KeyFormat,
}

/// The content of a store.
#[derive(Default)]
pub(super) struct Store {
    pub(super) keys: Vec<PrivateKeyDer<'static>>,
    pub(super) certificates: Vec<CertificateDer<'static>>,
    /// Whether the order of the certificates is that of a chain, as in PEM.
    pub(super) is_ordered: bool,
}

enum Format {
    Pem(String),
    Jks,
    Pkcs12,
    Certificate,
}

/// Parses a key store, a private key or a certificate chain.
pub(super) fn key_store(
    source: &Source,
    properties: &SecurityProperties,
) -> Result<Store, SecurityError> {
    let password = Password::of(properties, &[KEY_STORE_PASSWORD, KEY_PASSWORD]);
    let key_password = Password::of(properties, &[KEY_PASSWORD, KEY_STORE_PASSWORD]);
    let parsed = format_of(source).and_then(|format| match format {
        Format::Pem(text) => from_pem(&text, Some(&key_password)),
        Format::Jks => {
            let password = Password::of(properties, &[KEY_STORE_PASSWORD]);
            from_jks(&source.bytes, &password, &key_password)
        }
        Format::Pkcs12 => {
            let archive = pkcs12::open(&source.bytes, &password, Some(&key_password))?;
            let (keys, certificates) = (archive.keys.iter(), archive.certs.iter());
            Ok(Store {
                keys: keys.map(|bag| pkcs8(bag.key.as_der().to_vec())).collect(),
                certificates: (certificates.map(|bag| bag.cert.as_der().to_vec().into())).collect(),
                is_ordered: false,
            })
        }
        Format::Certificate => Ok(Store {
            certificates: vec![source.bytes.clone().into()],
            ..Store::default()
        }),
    });
    parsed.map_err(|problem| source.error(problem))
}

/// Returns the certificates of a trust store. There is at least one.
pub(super) fn trust_store(
    source: &Source,
    properties: &SecurityProperties,
) -> Result<Vec<CertificateDer<'static>>, SecurityError> {
    let password = Password::of(properties, &["ssl.truststore.password"]);
    // As in Java, the issuers in the chain of a private key are not trusted.
    let parsed = format_of(source).and_then(|format| match format {
        Format::Pem(text) => Ok(from_pem(&text, None)?.certificates),
        Format::Jks => {
            let entries = jks::entries(&source.bytes, &password)?;
            let trusted = entries.iter().filter_map(|it| it.certificates.first());
            Ok(trusted.map(|it| it.to_vec().into()).collect())
        }
        Format::Pkcs12 => {
            let archive = pkcs12::open(&source.bytes, &password, None)?;
            // OpenSSL does not mark certificates as trusted, so in a store without keys all count.
            let trusted = (archive.certs.iter())
                .filter(|bag| bag.trusted || bag.local_key_id.is_some() || archive.keys.is_empty());
            Ok(trusted.map(|it| it.cert.as_der().to_vec().into()).collect())
        }
        Format::Certificate => Ok(vec![source.bytes.clone().into()]),
    });
    match parsed.map_err(|problem| source.error(problem))? {
        certificates if certificates.is_empty() => {
            Err(source.error("there is no certificate; add the certificate of the CA"))
        }
        certificates => Ok(certificates),
    }
}

fn format_of(source: &Source) -> Result<Format, StoreError> {
    let bytes = &source.bytes;
    if bytes.starts_with(&jks::MAGIC) {
        return Ok(Format::Jks);
    }
    if bytes.starts_with(&JCEKS_MAGIC) {
        return Err(jceks_conversion(source));
    }
    let outer = der::first(bytes).filter(|outer| outer.tag == SEQUENCE);
    match outer.and_then(|outer| der::first(outer.content)) {
        Some(version) if version.encoded == pkcs12::VERSION => return Ok(Format::Pkcs12),
        Some(_) if x509_parser::parse_x509_certificate(bytes).is_ok() => {
            return Ok(Format::Certificate);
        }
        _ => {}
    }
    let text = decode_properties(bytes).unwrap_or_else(|_| String::from_utf8_lossy(bytes).into());
    match &source.path {
        _ if text.contains(pem::BEGIN) => Ok(Format::Pem(text)),
        None => Err(StoreError::NotPem),
        Some(_) if bytes.is_empty() => Err(StoreError::Empty),
        Some(_) => Err(StoreError::UnknownFormat),
    }
}

/// Returns the error that says how to convert a JCEKS store.
fn jceks_conversion(source: &Source) -> StoreError {
    let from = source.path.as_deref().unwrap_or("STORE");
    let to = format!("{}.p12", from.strip_suffix(".jceks").unwrap_or(from));
    StoreError::Jceks {
        from: from.to_owned(),
        to,
    }
}

fn shell_word(text: &str) -> String {
    let is_plain = |c: char| c.is_alphanumeric() || "/._-".contains(c);
    if text.chars().all(is_plain) {
        text.to_owned()
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}

fn pkcs8(bytes: Vec<u8>) -> PrivateKeyDer<'static> {
    PrivateKeyDer::Pkcs8(bytes.into())
}

/// Returns the keys and their chains. As in Java, trusted certificates are not part of a chain.
fn from_jks(
    bytes: &[u8],
    password: &Password<'_>,
    key_password: &Password<'_>,
) -> Result<Store, StoreError> {
    let mut store = Store::default();
    for entry in jks::entries(bytes, password)? {
        if let Some(key) = entry.private_key(key_password)? {
            store.keys.push(pkcs8(key));
            let chain = entry.certificates.iter().map(|it| it.to_vec().into());
            store.certificates.extend(chain);
        }
    }
    store.is_ordered = store.keys.len() == 1;
    Ok(store)
}

/// Parses PEM text. Without `password`, private keys are skipped.
fn from_pem(text: &str, password: Option<&Password<'_>>) -> Result<Store, StoreError> {
    let mut store = Store {
        is_ordered: true,
        ..Store::default()
    };
    for block in pem::blocks(text)? {
        match block.label {
            "CERTIFICATE" | "X509 CERTIFICATE" => store.certificates.push(block.decode()?.into()),
            "TRUSTED CERTIFICATE" => store.certificates.extend(if_for_tls(&block.decode()?)),
            _ => {}
        }
        let Some(password) = password.filter(|_| block.label.ends_with("PRIVATE KEY")) else {
            continue;
        };
        store.keys.push(match block.label {
            _ if block.has_legacy_encryption() => return Err(StoreError::KeyEncryption),
            "PRIVATE KEY" => pkcs8(block.decode()?),
            "RSA PRIVATE KEY" => PrivateKeyDer::Pkcs1(block.decode()?.into()),
            "EC PRIVATE KEY" => PrivateKeyDer::Sec1(block.decode()?.into()),
            "ENCRYPTED PRIVATE KEY" => {
                let key = pkcs12::decrypt_key(&block.decode()?, password)?;
                pkcs8(key.ok_or(StoreError::KeyEncryption)?)
            }
            _ => return Err(StoreError::KeyFormat),
        });
    }
    Ok(store)
}

/// Returns the certificate of an OpenSSL `TRUSTED CERTIFICATE` block, unless the lists of trusted
/// and rejected uses that follow it exclude TLS.
fn if_for_tls(block: &[u8]) -> Option<CertificateDer<'static>> {
    let certificate = der::first(block)?.encoded;
    let lists = match &block[certificate.len()..] {
        [] => Vec::new(),
        rest => der::first(rest)?.children()?,
    };
    for (tag, must_list_tls) in [(SEQUENCE, true), (EXPLICIT_0, false)] {
        if let Some(list) = lists.iter().find(|list| list.tag == tag) {
            let mut uses = list.children()?.into_iter();
            let lists_tls =
                uses.any(|it| [SERVER_AUTH, CLIENT_AUTH, ANY_USAGE].contains(&it.content));
            if lists_tls != must_list_tls {
                return None;
            }
        }
    }
    Some(certificate.to_vec().into())
}
