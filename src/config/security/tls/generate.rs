//! Generates a CA and certificates for local clusters and tests.
//!
//! The keys are ECDSA P-256 in PKCS#8. Each certificate is valid for servers and for clients.

use std::time::Duration;

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose,
};

use crate::security::{SecurityError, files};

const DAY_SECONDS: u64 = 24 * 3600;
const AUTHORITY_DAYS: u32 = 3650;

/// A self-signed certificate authority. Its private key exists only in memory.
pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
    certificate_pem: String,
}

/// What a certificate is issued for.
#[derive(Clone, Copy, Debug)]
pub struct Subject<'a> {
    pub common_name: &'a str,
    /// The DNS names and IP addresses of a server. A client needs none.
    pub hosts: &'a [&'a str],
    pub validity: Validity,
}

/// When a certificate is valid.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Validity {
    /// From yesterday, to tolerate clock differences, for this many days from now. The limit is the
    /// ten years of the authority.
    Days(u32),
    /// Until yesterday, to test that it is rejected.
    Expired,
}

/// A certificate and its private key.
#[derive(Clone)]
pub struct Issued {
    pub certificate_pem: String,
    pub key_pem: String,
}

impl Issued {
    /// Returns the content of a PEM key store: the key, then the certificate.
    pub fn key_store_pem(&self) -> String {
        format!("{}{}", self.key_pem, self.certificate_pem)
    }
}

impl Authority {
    /// Generates an authority with this common name.
    pub fn new(name: &str) -> Result<Authority, SecurityError> {
        let mut params = parameters(name, &[], Validity::Days(AUTHORITY_DAYS))?;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let key = KeyPair::generate().map_err(failed)?;
        Ok(Authority {
            certificate_pem: params.self_signed(&key).map_err(failed)?.pem(),
            issuer: Issuer::new(params, key),
        })
    }

    /// Returns the content of a PEM trust store.
    pub fn certificate_pem(&self) -> &str {
        &self.certificate_pem
    }

    /// Generates a key and signs its certificate.
    pub fn issue(&self, subject: &Subject<'_>) -> Result<Issued, SecurityError> {
        let mut params = parameters(subject.common_name, subject.hosts, subject.validity)?;
        params.is_ca = IsCa::ExplicitNoCa;
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ];
        let key = KeyPair::generate().map_err(failed)?;
        Ok(Issued {
            certificate_pem: params.signed_by(&key, &self.issuer).map_err(failed)?.pem(),
            key_pem: key.serialize_pem(),
        })
    }
}

fn parameters(
    common_name: &str,
    hosts: &[&str],
    validity: Validity,
) -> Result<CertificateParams, SecurityError> {
    let hosts: Vec<String> = hosts.iter().map(|host| (*host).to_owned()).collect();
    let mut params = CertificateParams::new(hosts).map_err(failed)?;
    params.distinguished_name = DistinguishedName::new();
    (params.distinguished_name).push(DnType::CommonName, common_name);
    let since_epoch = Duration::from_secs(files::now_seconds().unsigned_abs());
    let now = rcgen::date_time_ymd(1970, 1, 1) + since_epoch;
    let days = |count: u32| Duration::from_secs(u64::from(count) * DAY_SECONDS);
    (params.not_before, params.not_after) = match validity {
        Validity::Days(count) => (now - days(1), now + days(count.min(AUTHORITY_DAYS))),
        Validity::Expired => (now - days(2), now - days(1)),
    };
    Ok(params)
}

fn failed(error: rcgen::Error) -> SecurityError {
    SecurityError::new(format!(
        "cannot generate a certificate: {error}; check the host names"
    ))
}
