//! Verifies a peer's certificate chain with webpki.

use std::collections::BTreeSet;
use std::sync::Arc;

use rustls::pki_types::{
    AlgorithmIdentifier, CertificateDer, InvalidSignature, SignatureVerificationAlgorithm,
    TrustAnchor, UnixTime,
};
use rustls::{CertificateError, Error, OtherError};
use webpki::{EndEntityCert, KeyUsage, VerifiedPath};
use x509_parser::certificate::X509Certificate;
use x509_parser::public_key::PublicKey;

use super::normalize::{self, Normalized, Position};

/// The provider verifies no signature of a shorter RSA key.
const RSA_BITS_MIN: usize = 2048;

/// The certificates that a peer has sent.
pub(super) struct Chain<'a> {
    pub(super) peer: &'a CertificateDer<'a>,
    pub(super) intermediates: &'a [CertificateDer<'a>],
    /// Whether the exceptions of [`normalize`] apply.
    pub(super) normalizes: bool,
}

impl<'a> Chain<'a> {
    pub(super) fn verify(
        &self,
        roots: &[TrustAnchor<'_>],
        algorithms: &[&'static dyn SignatureVerificationAlgorithm],
        usage: KeyUsage,
        now: UnixTime,
    ) -> Result<(), Error> {
        let mut copies = Vec::new();
        let peer = self.normalized(self.peer, Position::Leaf, &mut copies);
        let peer = peer.ok_or(CertificateError::BadEncoding)?;
        let is_version_1 = copies.iter().any(|leaf| leaf.was_version_1);
        let intermediates: Vec<_> = (self.intermediates.iter())
            .filter_map(|it| self.normalized(it, Position::Issuer, &mut copies))
            .collect();
        let copies = &copies[..];
        let algorithms: Vec<_> = (algorithms.iter())
            .map(|&algorithm| OverOriginal { algorithm, copies })
            .collect();
        let algorithms: Vec<_> = (algorithms.iter())
            .map(|it| it as &dyn SignatureVerificationAlgorithm)
            .collect();
        // The only name in a version 1 certificate is its common name, which webpki does not
        // compare with name constraints.
        let check = |path: &VerifiedPath<'_>| {
            if is_version_1 && has_name_constraints(path) {
                Err(webpki::Error::NameConstraintViolation)
            } else {
                Ok(())
            }
        };
        let peer = EndEntityCert::try_from(&peer).map_err(rejection)?;
        let (crls, issuers) = (None, &intermediates);
        let path =
            peer.verify_for_usage(&algorithms, roots, issuers, now, usage, crls, Some(&check));
        path.map(drop).map_err(rejection)
    }

    /// Returns the certificate for webpki, or `None` for an issuer of version 1, which can never be
    /// an intermediate CA.
    fn normalized(
        &self,
        certificate: &'a CertificateDer<'a>,
        position: Position,
        copies: &mut Vec<Normalized<'a>>,
    ) -> Option<CertificateDer<'a>> {
        let Some(copy) = normalize::copy(certificate, position).filter(|_| self.normalizes) else {
            return Some(certificate.clone());
        };
        if copy.was_version_1 && position == Position::Issuer {
            return None;
        }
        let certificate = copy.certificate.clone();
        copies.push(copy);
        Some(certificate)
    }

    /// Applies [`blame_short_key`] to the issuers of this chain, which may be among `trusted`.
    pub(super) fn blame_short_issuer(&self, error: Error, trusted: &[CertificateDer<'_>]) -> Error {
        if error != CertificateError::BadSignature.into() {
            return error;
        }
        let sent = [self.peer].into_iter().chain(self.intermediates);
        let sent = sent.filter_map(|it| parse(it).ok());
        let names: BTreeSet<_> = sent.map(|it| it.issuer().as_raw().to_vec()).collect();
        let is_issuer =
            |it: &&[u8]| parse(it).is_ok_and(|it| names.contains(it.subject().as_raw()));
        let candidates = self.intermediates.iter().map(|it| &it[..]);
        let candidates = candidates.chain(trusted.iter().map(|it| &it[..]));
        candidates.filter(is_issuer).fold(error, blame_short_key)
    }
}

/// Reports a bad signature as an unsupported key if `signer` has a short RSA key. The provider
/// returns the same error for both.
pub(super) fn blame_short_key(error: Error, signer: &[u8]) -> Error {
    let is_short = |signer: X509Certificate<'_>| {
        let key = signer.public_key().parsed();
        matches!(key, Ok(PublicKey::RSA(key)) if key.key_size() < RSA_BITS_MIN)
    };
    if error == CertificateError::BadSignature.into() && parse(signer).is_ok_and(is_short) {
        return unsupported_algorithm().into();
    }
    error
}

pub(super) fn parse(certificate: &[u8]) -> Result<X509Certificate<'_>, Error> {
    let parsed = x509_parser::parse_x509_certificate(certificate);
    Ok(parsed.map_err(|_| CertificateError::BadEncoding)?.1)
}

fn has_name_constraints(path: &VerifiedPath<'_>) -> bool {
    let is_free = |der: &[u8]| parse(der).is_ok_and(|it| matches!(it.name_constraints(), Ok(None)));
    path.anchor().name_constraints.is_some()
        || !path
            .intermediate_certificates()
            .all(|it| is_free(&it.der()))
}

/// An algorithm that verifies the signature of a copy over its original.
#[derive(Debug)]
struct OverOriginal<'a> {
    algorithm: &'static dyn SignatureVerificationAlgorithm,
    copies: &'a [Normalized<'a>],
}

impl SignatureVerificationAlgorithm for OverOriginal<'_> {
    fn verify_signature(
        &self,
        key: &[u8],
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), InvalidSignature> {
        let copy = self.copies.iter().find(|copy| copy.body == message);
        let signed = copy.map_or(message, |copy| copy.signed_body);
        self.algorithm.verify_signature(key, signed, signature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.signature_alg_id()
    }
}

/// Converts an error of webpki as rustls does, which selects the alert for the peer.
fn rejection(error: webpki::Error) -> Error {
    use webpki::Error as E;
    Error::InvalidCertificate(match error {
        E::BadDer | E::BadDerTime | E::TrailingData(_) => CertificateError::BadEncoding,
        E::CertNotValidYet { .. } => CertificateError::NotValidYet,
        E::CertExpired { .. } | E::InvalidCertValidity => CertificateError::Expired,
        E::UnknownIssuer => CertificateError::UnknownIssuer,
        E::InvalidSignatureForPublicKey => CertificateError::BadSignature,
        E::RequiredEkuNotFoundContext(_) | E::EmptyEkuExtension => CertificateError::InvalidPurpose,
        E::UnsupportedSignatureAlgorithmContext(_)
        | E::UnsupportedSignatureAlgorithmForPublicKeyContext(_) => unsupported_algorithm(),
        other => CertificateError::Other(OtherError(Arc::new(other))),
    })
}

fn unsupported_algorithm() -> CertificateError {
    CertificateError::UnsupportedSignatureAlgorithmContext {
        signature_algorithm_id: Vec::new(),
        supported_algorithms: Vec::new(),
    }
}
