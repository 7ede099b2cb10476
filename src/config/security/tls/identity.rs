//! The own private key with its certificate chain.

use std::sync::Arc;

use rustls::crypto::aws_lc_rs::sign::any_supported_type;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SigningKey};
use x509_parser::certificate::X509Certificate;
use x509_parser::time::ASN1Time;

use super::sources::{Source, Sources};
use super::store::{self, Store};
use super::subject;
use crate::SecurityProperties;
use crate::security::SecurityError;

/// The maximum number of keys in a key store, and of certificates.
const ENTRIES_MAX: usize = 256;

/// A certificate is outside its validity period.
#[derive(Debug, thiserror::Error)]
enum ValidityError {
    #[error("the certificate of {name} expired on {end}; renew it")]
    Expired { name: String, end: ASN1Time },
    #[error("the certificate of {name} is not valid before {start}; check the clock")]
    NotYetValid { name: String, start: ASN1Time },
}

pub(super) struct Identity {
    pub(super) key: CertifiedKey,
    /// The end of the certificate's validity, in seconds since the Unix epoch.
    pub(super) valid_until: i64,
}

/// Loads the identity, if the settings name one. Of several, it takes the one that expires last.
pub(super) fn load(
    sources: &Sources,
    properties: &SecurityProperties,
    now: i64,
) -> Result<Option<Identity>, SecurityError> {
    let Some(key_source) = &sources.key else {
        return Ok(None);
    };
    let mut store = store::key_store(key_source, properties)?;
    if let Some(source) = &sources.chain {
        store.certificates = store::key_store(source, properties)?.certificates;
    }
    let chain_source = sources.chain.as_ref().unwrap_or(key_source);
    if store.keys.is_empty() {
        return Err(key_source.error("there is no private key; add the certificate's key"));
    }
    if store.certificates.is_empty() {
        return Err(chain_source.error("there is no certificate; add the key's certificate"));
    }
    if store.keys.len().max(store.certificates.len()) > ENTRIES_MAX {
        return Err(chain_source.error(format!(
            "there are more than {ENTRIES_MAX} entries; keep only the own key and its chain"
        )));
    }
    let parsed = parse_all(&store.certificates, chain_source)?;
    let pairs = store.keys.iter().flat_map(|key| pairs_of(key, &parsed));
    let best = pairs.max_by_key(|(_, leaf)| {
        let (from, until) = validity(&parsed[*leaf]);
        (from <= now && now <= until, until)
    });
    let (key, leaf) = best.ok_or_else(|| key_source.error(mismatch(&store, &parsed[0])))?;
    check_validity(&parsed[leaf], now).map_err(|problem| chain_source.error(problem))?;
    let chain = chain_of(leaf, &parsed, store.is_ordered).into_iter();
    let chain = chain.map(|index| store.certificates[index].clone());
    Ok(Some(Identity {
        key: CertifiedKey::new(chain.collect(), key),
        valid_until: validity(&parsed[leaf]).1,
    }))
}

fn parse_all<'a>(
    certificates: &'a [CertificateDer<'static>],
    source: &Source,
) -> Result<Vec<X509Certificate<'a>>, SecurityError> {
    let mut parsed = Vec::new();
    for (number, bytes) in (1..).zip(certificates) {
        let (_, certificate) = x509_parser::parse_x509_certificate(bytes)
            .map_err(|_| source.error(format!("certificate {number} is corrupt; replace it")))?;
        parsed.push(certificate);
    }
    Ok(parsed)
}

/// Returns the key with the index of each certificate that belongs to it.
fn pairs_of(
    key: &PrivateKeyDer<'_>,
    certificates: &[X509Certificate<'_>],
) -> Vec<(Arc<dyn SigningKey>, usize)> {
    let Ok(key) = any_supported_type(key) else {
        return Vec::new();
    };
    let public = key.public_key();
    let is_own = |it: &X509Certificate<'_>| public.as_deref() == Some(it.public_key().raw);
    let indexes = (0..certificates.len()).filter(|index| is_own(&certificates[*index]));
    indexes.map(|index| (Arc::clone(&key), index)).collect()
}

/// Explains why no key and certificate form a pair.
fn mismatch(store: &Store, first: &X509Certificate<'_>) -> String {
    if store
        .keys
        .iter()
        .all(|key| any_supported_type(key).is_err())
    {
        return "the private key is corrupt or of an unsupported type; use RSA with 2048 to 8192 \
                bits, ECDSA with P-256, P-384 or P-521, or Ed25519"
            .to_owned();
    }
    format!(
        "the private key does not match the certificate of {}; use the key for which the \
         certificate was issued",
        describe(first)
    )
}

/// Returns the start and the end of the validity period, in seconds since the Unix epoch.
pub(super) fn validity(certificate: &X509Certificate<'_>) -> (i64, i64) {
    let period = certificate.validity();
    (period.not_before.timestamp(), period.not_after.timestamp())
}

fn check_validity(certificate: &X509Certificate<'_>, now: i64) -> Result<(), ValidityError> {
    let (period, (from, until)) = (certificate.validity(), validity(certificate));
    if now > until {
        Err(ValidityError::Expired {
            name: describe(certificate),
            end: period.not_after,
        })
    } else if now < from {
        Err(ValidityError::NotYetValid {
            name: describe(certificate),
            start: period.not_before,
        })
    } else {
        Ok(())
    }
}

fn describe(certificate: &X509Certificate<'_>) -> String {
    let name = subject::format(certificate.subject().as_raw());
    format!("{:?}", name.unwrap_or_default())
}

/// Returns the indexes of the certificates to send, starting with `leaf`.
fn chain_of(leaf: usize, certificates: &[X509Certificate<'_>], is_ordered: bool) -> Vec<usize> {
    let mut chain = vec![leaf];
    let all = 0..certificates.len();
    if is_ordered && leaf == 0 {
        return all.collect();
    }
    loop {
        let last = &certificates[chain[chain.len() - 1]];
        let issuer = last.issuer().as_raw();
        let issuers = (all.clone()).filter(|index| {
            !chain.contains(index) && certificates[*index].subject().as_raw() == issuer
        });
        match issuers.max_by_key(|index| validity(&certificates[*index]).1) {
            Some(index) if issuer != last.subject().as_raw() => chain.push(index),
            _ => return chain,
        }
    }
}
