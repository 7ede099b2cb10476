//! The signature algorithms of tokens (RFC 7518, RFC 8037).

use aws_lc_rs::signature::{
    self, RsaPublicKeyComponents, UnparsedPublicKey, VerificationAlgorithm,
};

/// HMAC is left out, because anyone could sign a token by using the public key as the secret.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Algorithm {
    RS256,
    RS384,
    RS512,
    PS256,
    PS384,
    PS512,
    ES256,
    ES384,
    ES512,
    EdDSA,
}

impl Algorithm {
    /// Parses the `alg` of a token or a key.
    pub(super) fn parse(name: &str) -> Option<Algorithm> {
        Some(match name {
            "RS256" => Algorithm::RS256,
            "RS384" => Algorithm::RS384,
            "RS512" => Algorithm::RS512,
            "PS256" => Algorithm::PS256,
            "PS384" => Algorithm::PS384,
            "PS512" => Algorithm::PS512,
            "ES256" => Algorithm::ES256,
            "ES384" => Algorithm::ES384,
            "ES512" => Algorithm::ES512,
            "EdDSA" => Algorithm::EdDSA,
            _ => return None,
        })
    }
}

pub(super) enum PublicKey {
    Rsa(RsaPublicKeyComponents<Vec<u8>>),
    /// The encoded point of an elliptic curve.
    Point(Vec<u8>),
}

impl PublicKey {
    /// Returns whether `proof` is this key's signature of `message`.
    pub(super) fn verifies(&self, algorithm: Algorithm, message: &[u8], proof: &[u8]) -> bool {
        let rsa = |parameters| match self {
            PublicKey::Rsa(key) => key.verify(parameters, message, proof).is_ok(),
            PublicKey::Point(_) => false,
        };
        let curve = |curve: &'static dyn VerificationAlgorithm| match self {
            PublicKey::Point(point) => {
                let key = UnparsedPublicKey::new(curve, point);
                key.verify(message, proof).is_ok()
            }
            PublicKey::Rsa(_) => false,
        };
        match algorithm {
            Algorithm::RS256 => rsa(&signature::RSA_PKCS1_2048_8192_SHA256),
            Algorithm::RS384 => rsa(&signature::RSA_PKCS1_2048_8192_SHA384),
            Algorithm::RS512 => rsa(&signature::RSA_PKCS1_2048_8192_SHA512),
            Algorithm::PS256 => rsa(&signature::RSA_PSS_2048_8192_SHA256),
            Algorithm::PS384 => rsa(&signature::RSA_PSS_2048_8192_SHA384),
            Algorithm::PS512 => rsa(&signature::RSA_PSS_2048_8192_SHA512),
            Algorithm::ES256 => curve(&signature::ECDSA_P256_SHA256_FIXED),
            Algorithm::ES384 => curve(&signature::ECDSA_P384_SHA384_FIXED),
            Algorithm::ES512 => curve(&signature::ECDSA_P521_SHA512_FIXED),
            Algorithm::EdDSA => curve(&signature::ED25519),
        }
    }
}
