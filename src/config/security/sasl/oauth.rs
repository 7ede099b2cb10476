//! The OAUTHBEARER mechanism (RFC 7628): its messages and the broker's validation of a token.

use super::jwks::Jwks;
use super::jwt::{self, ClaimRules, Jwt, TokenError};
use super::mechanism::{Mechanism, Settings};
use super::outcome::{Rejection, Step, excerpt};
use super::scram_messages::{GS2_HEADER, is_extension, split_gs2_header};
use crate::security::SecurityError;

/// Separates the fields of the first message. Alone, it acknowledges an error challenge.
pub(super) const SEPARATOR: &str = "\x01";

/// Kafka's error challenge, and its error message, for every invalid token.
pub(super) const INVALID_TOKEN: &str = r#"{"status":"invalid_token"}"#;

pub(super) struct InitialResponse<'a> {
    pub(super) authorization_id: Option<String>,
    pub(super) token: &'a str,
}

impl<'a> InitialResponse<'a> {
    /// Parses the client's first message and ignores its extensions.
    pub(super) fn parse(message: &'a [u8]) -> Option<InitialResponse<'a>> {
        let (authorization_id, rest) = split_gs2_header(str::from_utf8(message).ok()?)?;
        let fields = rest.strip_prefix(SEPARATOR)?.strip_suffix("\x01\x01")?;
        let fields = fields.split(SEPARATOR);
        let mut values = fields.clone().filter_map(|it| it.strip_prefix("auth="));
        let (scheme, token) = values.next()?.split_once(' ')?;
        let token = token.trim_start_matches(' ');
        let is_valid = fields.clone().all(is_extension)
            && values.next().is_none()
            && scheme.eq_ignore_ascii_case("Bearer")
            && is_token(token);
        is_valid.then_some(InitialResponse {
            authorization_id,
            token,
        })
    }
}

/// Returns whether `text` is a bearer token (RFC 6750, section 2.1).
pub(super) fn is_token(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~+/=".contains(&byte);
    !text.is_empty() && text.bytes().all(is_allowed)
}

/// Encodes the client's first message. Each extension is `name=value`.
pub(super) fn client_message(token: &str, extensions: &[String]) -> Vec<u8> {
    let mut message = format!("{GS2_HEADER}{SEPARATOR}auth=Bearer {token}{SEPARATOR}");
    for extension in extensions {
        message.push_str(extension);
        message.push_str(SEPARATOR);
    }
    message.push_str(SEPARATOR);
    message.into_bytes()
}

/// Validates the tokens of one listener.
pub(super) struct TokenValidator {
    rules: ClaimRules,
    pub(super) jwks: Jwks,
}

impl TokenValidator {
    pub(super) fn load(settings: &Settings<'_>) -> Result<TokenValidator, SecurityError> {
        Ok(TokenValidator {
            rules: ClaimRules::load(settings)?,
            jwks: Jwks::load(settings)?,
        })
    }

    /// Handles the client's first message. If the token is invalid, the result is the error
    /// challenge and `deferred` receives the rejection, which follows the client's acknowledgement.
    pub(super) fn authenticate(
        &self,
        message: &[u8],
        now_ms: i64,
        deferred: &mut Option<Rejection>,
    ) -> Result<Step, Rejection> {
        let response = InitialResponse::parse(message).ok_or_else(|| {
            Rejection::invalid_credentials(Mechanism::OAuthBearer, "malformed OAUTHBEARER message")
        })?;
        let (user, expires_at_ms) = match self.validate(response.token, now_ms) {
            Ok(valid) => valid,
            Err(rejection) => {
                *deferred = Some(rejection);
                return Ok(Step::Challenge(INVALID_TOKEN.into()));
            }
        };
        if let Some(id) = response.authorization_id.filter(|id| *id != user) {
            let message = format!(
                "Authentication failed: Client requested an authorization id ({}) that is \
                 different from the token's principal name ({})",
                excerpt(&id),
                excerpt(&user)
            );
            let reason = "the authorization ID differs from the token's subject";
            return Err(Rejection::new(message, reason).of(&user));
        }
        Ok(Step::Done {
            response: Vec::new(),
            user,
            expires_at_ms: Some(expires_at_ms),
        })
    }

    /// Returns the user and the end of the session. Claims are read only after the signature is
    /// verified, so a forged token cannot put a user's name in the audit log.
    fn validate(&self, token: &str, now_ms: i64) -> Result<(String, i64), Rejection> {
        let invalid = |error: TokenError| Rejection::new(INVALID_TOKEN, error.to_string());
        let parsed = Jwt::parse(token).map_err(invalid)?;
        self.jwks.verify(&parsed).map_err(invalid)?;
        let claims = jwt::claims(token);
        let claims = claims.ok_or_else(|| invalid(TokenError::MalformedClaims))?;
        let user = self.rules.subject(&claims).ok_or_else(|| {
            let claim = &self.rules.subject_claim;
            invalid(TokenError::MissingClaim(claim.clone()))
        })?;
        let checked = self.rules.check(&claims, now_ms);
        let expires_at_ms = checked.map_err(|reason| invalid(reason).of(user))?;
        Ok((user.to_owned(), expires_at_ms))
    }
}
