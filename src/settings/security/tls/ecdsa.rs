//! Connects rustls to the ECDSA variants that `ring` lacks: P-521, and SHA-512 with any curve.

use std::sync::{Arc, OnceLock};

use p521::ecdsa::signature::Signer as _;
use p521::ecdsa::signature::hazmat::PrehashVerifier;
use ring::digest::{self, SHA256, SHA384, SHA512};
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{
    AlgorithmIdentifier, InvalidSignature, SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer,
    alg_id,
};
use rustls::sign::{Signer, SigningKey, public_key_to_spki};
use rustls::{Error, SignatureAlgorithm, SignatureScheme};

/// The size of a P-521 private key. Some encoders omit its first byte if that is zero.
const P521_KEY_SIZES: [usize; 2] = [65, 66];

type Algorithm = &'static dyn SignatureVerificationAlgorithm;

#[derive(Clone, Copy, Debug)]
enum Curve {
    P256,
    P384,
    P521,
}

#[derive(Clone, Copy, Debug)]
enum Hash {
    Sha256,
    Sha384,
    Sha512,
}

#[derive(Debug)]
struct Ecdsa(Curve, Hash);

/// TLS 1.2 does not tie a scheme to a curve. TLS 1.3 does, and rustls then uses only the first
/// algorithm of a scheme.
const ADDED: [(SignatureScheme, Algorithm); 5] = {
    use SignatureScheme::{ECDSA_NISTP256_SHA256, ECDSA_NISTP384_SHA384, ECDSA_NISTP521_SHA512};
    [
        (ECDSA_NISTP521_SHA512, &Ecdsa(Curve::P521, Hash::Sha512)),
        (ECDSA_NISTP521_SHA512, &Ecdsa(Curve::P384, Hash::Sha512)),
        (ECDSA_NISTP521_SHA512, &Ecdsa(Curve::P256, Hash::Sha512)),
        (ECDSA_NISTP384_SHA384, &Ecdsa(Curve::P521, Hash::Sha384)),
        (ECDSA_NISTP256_SHA256, &Ecdsa(Curve::P521, Hash::Sha256)),
    ]
};

/// Returns `ring`'s algorithms followed by those of this module, so that peers prefer the faster
/// ones. rustls needs static lists, so they are built once.
pub(super) fn added_to(of_ring: WebPkiSupportedAlgorithms) -> WebPkiSupportedAlgorithms {
    static EXTENDED: OnceLock<WebPkiSupportedAlgorithms> = OnceLock::new();
    *EXTENDED.get_or_init(|| {
        let new_scheme = (SignatureScheme::ECDSA_NISTP521_SHA512, &[][..]);
        let schemes = of_ring.mapping.iter().copied().chain([new_scheme]);
        let mapping = schemes.map(|(scheme, algorithms)| {
            let added = ADDED.iter().filter(|it| it.0 == scheme).map(|it| it.1);
            let algorithms: Vec<Algorithm> = algorithms.iter().copied().chain(added).collect();
            (scheme, &*algorithms.leak())
        });
        WebPkiSupportedAlgorithms {
            all: [of_ring.all, &ADDED.map(|it| it.1)].concat().leak(),
            mapping: mapping.collect::<Vec<_>>().leak(),
        }
    })
}

impl SignatureVerificationAlgorithm for Ecdsa {
    fn verify_signature(
        &self,
        key: &[u8],
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), InvalidSignature> {
        let hash = match self.1 {
            Hash::Sha256 => &SHA256,
            Hash::Sha384 => &SHA384,
            Hash::Sha512 => &SHA512,
        };
        let digest = digest::digest(hash, message);
        macro_rules! verify_with {
            ($curve:ident) => {
                $curve::ecdsa::VerifyingKey::from_sec1_bytes(key).and_then(|key| {
                    let signature = $curve::ecdsa::Signature::from_der(signature)?;
                    key.verify_prehash(digest.as_ref(), &signature)
                })
            };
        }
        let verified = match self.0 {
            Curve::P256 => verify_with!(p256),
            Curve::P384 => verify_with!(p384),
            Curve::P521 => verify_with!(p521),
        };
        verified.map_err(|_| InvalidSignature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        match self.0 {
            Curve::P256 => alg_id::ECDSA_P256,
            Curve::P384 => alg_id::ECDSA_P384,
            Curve::P521 => alg_id::ECDSA_P521,
        }
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        match self.1 {
            Hash::Sha256 => alg_id::ECDSA_SHA256,
            Hash::Sha384 => alg_id::ECDSA_SHA384,
            Hash::Sha512 => alg_id::ECDSA_SHA512,
        }
    }
}

/// Returns the P-521 key with this private scalar.
pub(super) fn p521_key(scalar: &[u8]) -> Option<Arc<dyn SigningKey>> {
    if !P521_KEY_SIZES.contains(&scalar.len()) {
        return None;
    }
    let key = p521::ecdsa::SigningKey::from_slice(scalar).ok()?;
    Some(Arc::new(P521Key(Arc::new(key))))
}

/// `Debug` does not show the key.
#[derive(Clone, Debug)]
struct P521Key(Arc<p521::ecdsa::SigningKey>);

impl SigningKey for P521Key {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        let is_offered = offered.contains(&self.scheme());
        is_offered.then(|| Box::new(self.clone()) as Box<dyn Signer>)
    }

    fn public_key(&self) -> Option<SubjectPublicKeyInfoDer<'_>> {
        let point = self.0.verifying_key().to_sec1_point(false);
        Some(public_key_to_spki(&alg_id::ECDSA_P521, point.as_bytes()))
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        SignatureAlgorithm::ECDSA
    }
}

impl Signer for P521Key {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        let signed: Result<p521::ecdsa::Signature, _> = self.0.try_sign(message);
        let signature = signed.map_err(|_| Error::General("signing failed".to_owned()))?;
        Ok(signature.to_der().as_bytes().to_vec())
    }

    fn scheme(&self) -> SignatureScheme {
        SignatureScheme::ECDSA_NISTP521_SHA512
    }
}
