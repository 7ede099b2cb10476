//! Signed JSON Web Tokens (RFC 7515, RFC 7519) and the checks of their claims.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::{Map, Value};

use super::jwa::Algorithm;
use super::jwk::UnusableKey;
use super::mechanism::Settings;
use super::outcome::excerpt;
use crate::security::SecurityError;

/// The largest token, in bytes.
pub(super) const TOKEN_SIZE_MAX: usize = 64 << 10;

/// Why a token is rejected. Only the log shows it, with excerpts of the values.
#[derive(PartialEq, Eq, Debug, thiserror::Error)]
pub(super) enum TokenError {
    #[error("the token is larger than {TOKEN_SIZE_MAX} bytes")]
    TooLarge,
    #[error("the token is not a JSON Web Token")]
    Malformed,
    #[error("the token is unsigned")]
    Unsigned,
    #[error("the token requires unsupported header extensions (crit)")]
    CriticalExtension,
    #[error("the token's algorithm `{0}` is not accepted")]
    Algorithm(String),
    #[error("the key set has no {algorithm:?} key with the token's key ID `{key_id}`")]
    UnknownKey {
        algorithm: Algorithm,
        key_id: String,
    },
    #[error("the token's {0}")]
    UnusableKey(UnusableKey),
    #[error("the token's signature is invalid")]
    InvalidSignature,
    #[error("the token's claims are malformed")]
    MalformedClaims,
    #[error("the token has no `{0}` claim")]
    MissingClaim(String),
    #[error("the token's issuer `{0}` is not sasl.oauthbearer.expected.issuer")]
    Issuer(String),
    #[error("the token's audience is not in sasl.oauthbearer.expected.audience")]
    Audience,
    #[error("the token is not valid yet (nbf)")]
    NotYetValid,
    #[error("the token has no expiry time (exp)")]
    NoExpiry,
    #[error("the token expired {age_seconds} s ago")]
    Expired { age_seconds: i64 },
}

pub(super) type Object = Map<String, Value>;

/// A token whose signature has not been verified.
pub(super) struct Jwt<'a> {
    pub(super) algorithm: Algorithm,
    pub(super) key_id: Option<String>,
    /// The encoded header and claims, which the signature covers.
    pub(super) signed: &'a str,
    pub(super) signature: &'a str,
}

impl<'a> Jwt<'a> {
    /// Parses the header.
    pub(super) fn parse(token: &'a str) -> Result<Jwt<'a>, TokenError> {
        if token.len() > TOKEN_SIZE_MAX {
            return Err(TokenError::TooLarge);
        }
        let (signed, signature) = token.rsplit_once('.').ok_or(TokenError::Malformed)?;
        let (header, claims) = signed.split_once('.').ok_or(TokenError::Malformed)?;
        let header = decode_object(header).filter(|_| !claims.contains('.'));
        let header = header.ok_or(TokenError::Malformed)?;
        let name = text(&header, "alg").ok_or(TokenError::Malformed)?;
        if name.eq_ignore_ascii_case("none") || signature.is_empty() {
            return Err(TokenError::Unsigned);
        }
        if header.contains_key("crit") {
            return Err(TokenError::CriticalExtension);
        }
        let algorithm = Algorithm::parse(name);
        let algorithm = algorithm.ok_or_else(|| TokenError::Algorithm(excerpt(name)))?;
        Ok(Jwt {
            algorithm,
            key_id: text(&header, "kid").map(str::to_owned),
            signed,
            signature,
        })
    }
}

/// Decodes the claims of a token without verifying them.
pub(super) fn claims(token: &str) -> Option<Object> {
    decode_object(token.split('.').nth(1)?)
}

pub(super) fn decode_base64(text: &str) -> Option<Vec<u8>> {
    URL_SAFE_NO_PAD.decode(text.trim_end_matches('=')).ok()
}

fn decode_object(part: &str) -> Option<Object> {
    serde_json::from_slice(&decode_base64(part)?).ok()
}

pub(super) fn text<'a>(object: &'a Object, name: &str) -> Option<&'a str> {
    object.get(name)?.as_str()
}

/// Converts a number of seconds to milliseconds, saturating.
pub(super) fn milliseconds(seconds: &Value) -> Option<i64> {
    seconds.as_f64().map(|seconds| (seconds * 1000.0) as i64)
}

/// What a listener requires of a token's claims.
pub(super) struct ClaimRules {
    pub(super) issuer: String,
    pub(super) audiences: Vec<String>,
    pub(super) subject_claim: String,
    pub(super) clock_skew_ms: i64,
}

impl ClaimRules {
    pub(super) fn load(settings: &Settings<'_>) -> Result<ClaimRules, SecurityError> {
        const AUDIENCE: &str = "sasl.oauthbearer.expected.audience";
        let issuer = settings.required(
            "sasl.oauthbearer.expected.issuer",
            "the `iss` claim of the identity provider's tokens",
        )?;
        let audiences = settings.required(AUDIENCE, "the `aud` claim of this cluster's tokens")?;
        let audiences = audiences.split(',').map(str::trim);
        let audiences: Vec<String> = audiences
            .filter(|it| !it.is_empty())
            .map(From::from)
            .collect();
        if audiences.is_empty() {
            return Err(settings.error(AUDIENCE, "expected at least one audience"));
        }
        let subject_claim = settings.get("sasl.oauthbearer.sub.claim.name");
        let clock_skew = settings.number("sasl.oauthbearer.clock.skew.seconds", 30)?;
        Ok(ClaimRules {
            issuer: issuer.to_owned(),
            audiences,
            subject_claim: subject_claim.unwrap_or("sub").to_owned(),
            clock_skew_ms: clock_skew.saturating_mul(1000),
        })
    }

    pub(super) fn subject<'a>(&self, claims: &'a Object) -> Option<&'a str> {
        text(claims, &self.subject_claim).filter(|subject| !subject.trim().is_empty())
    }

    /// Checks the issuer, the audience and the period of validity. Returns when a session with
    /// this token ends.
    pub(super) fn check(&self, claims: &Object, now_ms: i64) -> Result<i64, TokenError> {
        let issuer = text(claims, "iss").unwrap_or_default();
        if issuer != self.issuer {
            return Err(TokenError::Issuer(excerpt(issuer)));
        }
        let audiences = match claims.get("aud") {
            Some(Value::Array(audiences)) => audiences.as_slice(),
            Some(audience) => std::slice::from_ref(audience),
            None => &[],
        };
        let mut audiences = audiences.iter().filter_map(Value::as_str);
        if !audiences.any(|found| self.audiences.iter().any(|expected| expected == found)) {
            return Err(TokenError::Audience);
        }
        let latest_start_ms = now_ms.saturating_add(self.clock_skew_ms);
        if let Some(start) = claims.get("nbf")
            && milliseconds(start).is_none_or(|start_ms| start_ms > latest_start_ms)
        {
            return Err(TokenError::NotYetValid);
        }
        let expiry_ms = claims.get("exp").and_then(milliseconds);
        let expiry_ms = expiry_ms.ok_or(TokenError::NoExpiry)?;
        // A token that only the clock skew keeps valid gets a session until the skew has passed.
        let ends = [expiry_ms, expiry_ms.saturating_add(self.clock_skew_ms)];
        ends.into_iter().find(|end| *end > now_ms).ok_or_else(|| {
            let age_seconds = now_ms.saturating_sub(expiry_ms) / 1000;
            TokenError::Expired { age_seconds }
        })
    }
}
