//! Verification of peer certificates: webpki's, with the exceptions that Java makes.

use std::collections::BTreeSet;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_name;
use rustls::crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore,
    SignatureScheme,
};
use webpki::KeyUsage;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;
use x509_parser::x509::X509Version;

use super::chain::{self, Chain, parse};
use super::normalize::{self, Position};
use super::sources::Source;
use super::{identity, store};
use crate::SecurityProperties;
use crate::security::SecurityError;

/// The maximum total size of the issuer names in a certificate request. Java rejects handshake
/// messages above 32 KiB.
const ISSUERS_SIZE_MAX: usize = 30_000;

/// The certificates that peers are verified against.
#[derive(Debug)]
pub(super) struct Trust {
    roots: RootCertStore,
    /// The content of the trust store. Empty for the system's CAs, which get no exceptions.
    configured: Vec<CertificateDer<'static>>,
    provider: Arc<CryptoProvider>,
}

impl Trust {
    pub(super) fn of_store(
        source: &Source,
        properties: &SecurityProperties,
        provider: &Arc<CryptoProvider>,
    ) -> Result<Trust, SecurityError> {
        let configured = store::trust_store(source, properties)?;
        let mut roots = RootCertStore::empty();
        for (number, certificate) in (1..).zip(&configured) {
            let corrupt = || source.error(format!("certificate {number} is corrupt; remove it"));
            let parsed = parse(certificate).map_err(|_| corrupt())?;
            // webpki would let any root sign, so a trusted client could impersonate the others.
            if may_sign(&parsed) {
                roots.add(certificate.clone()).map_err(|_| corrupt())?;
            }
        }
        Ok(Trust {
            roots,
            configured,
            provider: Arc::clone(provider),
        })
    }

    pub(super) fn of_system(provider: &Arc<CryptoProvider>) -> Result<Trust, SecurityError> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        if roots.is_empty() {
            return Err(SecurityError::new(
                "no trust store is set, and the system has no CA certificates; set \
                 `ssl.truststore.location` to the CA that signed the brokers' certificates",
            ));
        }
        Ok(Trust {
            roots,
            configured: Vec::new(),
            provider: Arc::clone(provider),
        })
    }

    /// Verifies that `peer` is in the trust store, or chains to a CA in it.
    fn verify(
        &self,
        peer: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        usage: KeyUsage,
        now: UnixTime,
    ) -> Result<(), Error> {
        if self.configured.iter().any(|it| it[..] == peer[..]) {
            let (from, until) = identity::validity(&parse(peer)?);
            return match now.as_secs() as i64 {
                now if now < from => Err(CertificateError::NotValidYet.into()),
                now if now > until => Err(CertificateError::Expired.into()),
                _ => Ok(()),
            };
        }
        let chain = Chain {
            peer,
            intermediates,
            normalizes: !self.configured.is_empty(),
        };
        let algorithms = self.provider.signature_verification_algorithms.all;
        let verified = chain.verify(&self.roots.roots, algorithms, usage, now);
        verified.map_err(|error| chain.blame_short_issuer(error, &self.configured))
    }
}

/// Returns `peer` in a form from which webpki can read the key and the names.
fn readable<'a>(peer: &CertificateDer<'a>) -> CertificateDer<'a> {
    normalize::copy(peer, Position::Leaf).map_or_else(|| peer.clone(), |copy| copy.certificate)
}

/// Returns whether a trusted certificate is a CA. Version 1 cannot say so, except by being a root.
fn may_sign(certificate: &X509Certificate<'_>) -> bool {
    let is_root = certificate.issuer().as_raw() == certificate.subject().as_raw();
    certificate.is_ca() || (certificate.version() == X509Version::V1 && is_root)
}

/// Implements the methods that both verifier traits have.
macro_rules! handshake_signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            let algorithms = &self.trust.provider.signature_verification_algorithms;
            verify_tls12_signature(message, &readable(certificate), signature, algorithms)
                .map_err(|error| chain::blame_short_key(error, certificate))
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            let algorithms = &self.trust.provider.signature_verification_algorithms;
            verify_tls13_signature(message, &readable(certificate), signature, algorithms)
                .map_err(|error| chain::blame_short_key(error, certificate))
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            let algorithms = &self.trust.provider.signature_verification_algorithms;
            algorithms.supported_schemes()
        }
    };
}

/// Verifies the server of an outgoing connection.
#[derive(Debug)]
pub(super) struct ServerVerifier {
    pub(super) trust: Trust,
    pub(super) verifies_host: bool,
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        peer: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let trust = &self.trust;
        trust.verify(peer, intermediates, KeyUsage::server_auth(), now)?;
        let is_named = || !trust.configured.is_empty() && has_common_name(peer, host) == Some(true);
        if self.verifies_host && !is_named() {
            verify_server_name(&ParsedCertificate::try_from(&readable(peer))?, host)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    handshake_signatures!();
}

/// Returns `Some(true)` if the certificate has no DNS names and its most specific common name
/// matches `host`. A leading `*` label stands for one label.
fn has_common_name(certificate: &[u8], host: &ServerName<'_>) -> Option<bool> {
    let ServerName::DnsName(host) = host else {
        return None;
    };
    let parsed = parse(certificate).ok()?;
    if let Some(extension) = parsed.subject_alternative_name().ok()? {
        let mut names = extension.value.general_names.iter();
        if names.any(|name| matches!(name, GeneralName::DNSName(_) | GeneralName::Invalid(..))) {
            return None;
        }
    }
    let name = parsed.subject().iter_common_name().last()?.as_str().ok()?;
    let host: &str = host.as_ref();
    Some(match name.strip_prefix("*.") {
        Some(domain) => host.split_once('.')?.1.eq_ignore_ascii_case(domain),
        None => host.eq_ignore_ascii_case(name),
    })
}

/// Verifies the clients of a listener.
#[derive(Debug)]
pub(super) struct ClientVerifier {
    trust: Trust,
    /// The issuers by which a client chooses its certificate. If empty, it may send any.
    issuers: Vec<DistinguishedName>,
    is_required: bool,
}

impl ClientVerifier {
    pub(super) fn new(trust: Trust, is_required: bool) -> ClientVerifier {
        let configured = trust.configured.iter().filter_map(|it| parse(it).ok());
        let mut issuers: BTreeSet<Vec<u8>> = configured
            .map(|certificate| {
                if may_sign(&certificate) {
                    certificate.subject().as_raw().to_vec()
                } else {
                    certificate.issuer().as_raw().to_vec()
                }
            })
            .collect();
        if issuers.iter().map(|name| name.len() + 2).sum::<usize>() > ISSUERS_SIZE_MAX {
            issuers.clear();
        }
        ClientVerifier {
            trust,
            issuers: issuers.into_iter().map(DistinguishedName::from).collect(),
            is_required,
        }
    }
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.is_required
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.issuers
    }

    fn verify_client_cert(
        &self,
        peer: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        (self.trust).verify(peer, intermediates, KeyUsage::client_auth(), now)?;
        Ok(ClientCertVerified::assertion())
    }

    handshake_signatures!();
}
