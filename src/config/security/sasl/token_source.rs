//! The client's access token: from a file, or by the client credentials grant (RFC 6749, 4.4).

use std::fmt::Display;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::endpoint::{HttpEndpoint, Location};
use super::jaas;
use super::jwt::{self, Object, TOKEN_SIZE_MAX, milliseconds, text};
use super::mechanism::Settings;
use super::oauth;
use super::outcome::{LoginError, excerpt};
use super::scram_messages::is_extension;
use crate::security::SecurityError;

const URL_KEY: &str = "sasl.oauthbearer.token.endpoint.url";
const CLIENT_ID_KEY: &str = "sasl.oauthbearer.client.credentials.client.id";
const CLIENT_SECRET_KEY: &str = "sasl.oauthbearer.client.credentials.client.secret";

/// The least time between two requests to the token endpoint.
const REQUEST_INTERVAL_MS: u64 = 1000;

/// The assumed lifetime of a token for which the provider states none.
const DEFAULT_LIFETIME_MS: i64 = 60_000;

pub(super) struct TokenSource {
    /// The URL's setting, for errors.
    setting: String,
    location: Location,
    /// The `Authorization` header and the body of a token request.
    authorization: String,
    form: String,
    extensions: Vec<String>,
    /// Locked during a request, so that concurrent connections share its result.
    cache: Mutex<Cache>,
    request_count: AtomicU64,
    /// A broker rejected the cached token.
    is_rejected: AtomicBool,
}

#[derive(Default)]
struct Cache {
    token: Option<Token>,
    requested_at_ms: Option<i64>,
    /// Why the latest request failed.
    failure: Option<LoginError>,
}

struct Token {
    value: String,
    refresh_at_ms: i64,
    expires_at_ms: i64,
}

impl TokenSource {
    pub(super) fn load(settings: &Settings<'_>) -> Result<TokenSource, SecurityError> {
        let meaning = "the identity provider's token URL, or the file: URL of a token";
        let location = Location::load(settings, URL_KEY, meaning)?;
        let options = jaas::options(settings)?;
        let get = |key, option: &str| {
            let value = settings.get(key);
            value.or(options.get(option).map(String::as_str))
        };
        let required = |key, option: &str| match (get(key, option), &location) {
            (Some(value), _) => Ok(value),
            (None, Location::File(_)) => Ok(""),
            (None, Location::Http(_)) => Err(SecurityError::new(format!(
                "{URL_KEY} needs client credentials; add {option}=\"...\" to sasl.jaas.config or \
                 set {key}"
            ))),
        };
        let id = required(CLIENT_ID_KEY, "clientId")?;
        let secret = required(CLIENT_SECRET_KEY, "clientSecret")?;
        let is_encoded = settings.get("sasl.oauthbearer.header.urlencode");
        let credentials = if is_encoded.is_some_and(|it| it.eq_ignore_ascii_case("true")) {
            format!("{}:{}", form_encode(id), form_encode(secret))
        } else {
            format!("{id}:{secret}")
        };
        let mut form = "grant_type=client_credentials".to_owned();
        if let Some(scope) = get("sasl.oauthbearer.scope", "scope") {
            form = format!("{form}&scope={}", form_encode(scope));
        }
        Ok(TokenSource {
            setting: settings.full_name(URL_KEY),
            authorization: format!("Basic {}", STANDARD.encode(credentials)),
            form,
            extensions: extensions(settings, &options)?,
            location,
            cache: Mutex::default(),
            request_count: AtomicU64::new(0),
            is_rejected: AtomicBool::new(false),
        })
    }

    /// Returns the first message of an exchange. Blocks for one request at most.
    pub(super) fn first_message(&self, now_ms: i64) -> Result<Vec<u8>, LoginError> {
        let token = match &self.location {
            Location::File(_) => self.read_file()?,
            Location::Http(endpoint) => self.cached_or_requested(endpoint, now_ms)?,
        };
        Ok(oauth::client_message(&token, &self.extensions))
    }

    /// Makes the next exchange ask for a new token.
    pub(super) fn mark_rejected(&self) {
        self.is_rejected.store(true, Ordering::Relaxed);
    }

    /// Reads the file for every exchange, because another process replaces it.
    fn read_file(&self) -> Result<String, LoginError> {
        let contents = self.location.read().map_err(|it| self.error(it, false))?;
        let token = str::from_utf8(&contents).unwrap_or_default().trim();
        if is_usable(token) {
            Ok(token.to_owned())
        } else {
            // An empty file may be in the middle of being rewritten.
            Err(self.error(
                "the file must contain one access token and nothing else",
                contents.is_empty(),
            ))
        }
    }

    fn cached_or_requested(
        &self,
        endpoint: &HttpEndpoint,
        now_ms: i64,
    ) -> Result<String, LoginError> {
        let count_before_waiting = self.request_count.load(Ordering::Relaxed);
        let mut cache = self.cache.lock().unwrap_or_else(PoisonError::into_inner);
        let is_recent = |at_ms: i64| now_ms.abs_diff(at_ms) < REQUEST_INTERVAL_MS;
        let was_just_requested = cache.requested_at_ms.is_some_and(is_recent)
            || self.request_count.load(Ordering::Relaxed) != count_before_waiting;
        let is_due = self.is_rejected.load(Ordering::Relaxed)
            || (cache.token.as_ref()).is_none_or(|token| token.refresh_at_ms <= now_ms);
        if is_due && !was_just_requested {
            cache.requested_at_ms = Some(now_ms);
            match self.request(endpoint, now_ms) {
                Ok(token) => {
                    self.is_rejected.store(false, Ordering::Relaxed);
                    (cache.token, cache.failure) = (Some(token), None);
                }
                Err(failure) => cache.failure = Some(failure),
            }
            self.request_count.fetch_add(1, Ordering::Relaxed);
        }
        match (&cache.token, &cache.failure) {
            (Some(token), None) => Ok(token.value.clone()),
            // The previous token bridges an outage of the provider.
            (Some(token), Some(_)) if now_ms < token.expires_at_ms => Ok(token.value.clone()),
            (_, Some(failure)) => Err(failure.clone()),
            (None, None) => Err(self.error("no token has been received yet", true)),
        }
    }

    fn request(&self, endpoint: &HttpEndpoint, now_ms: i64) -> Result<Token, LoginError> {
        let response = endpoint.post(&self.authorization, &self.form);
        let (status, body) = response.map_err(|reason| self.error(reason, true))?;
        let body: Object = serde_json::from_slice(&body).unwrap_or_default();
        if status != 200 {
            let mut reason = endpoint.unexpected_status(status).to_string();
            // Only the error code: a provider's description may repeat the request.
            if let Some(code) = text(&body, "error") {
                reason = format!("{reason} ({})", excerpt(code));
            }
            if matches!(status, 400 | 401 | 403) {
                reason.push_str("; check the client ID, the client secret and the scope");
            }
            return Err(self.error(reason, matches!(status, 408 | 429 | 500..)));
        }
        let value = text(&body, "access_token").or(text(&body, "id_token"));
        let value = value.filter(|token| is_usable(token));
        let value = value.ok_or_else(|| self.error("the response has no access token", false))?;
        let claimed = jwt::claims(value).and_then(|claims| milliseconds(claims.get("exp")?));
        let lifetimes = [
            body.get("expires_in").and_then(milliseconds),
            claimed.map(|expiry_ms| expiry_ms.saturating_sub(now_ms)),
        ];
        let lifetime_ms = lifetimes.into_iter().flatten().min();
        let lifetime_ms = lifetime_ms.unwrap_or(DEFAULT_LIFETIME_MS);
        // Connections re-authenticate after 85 % of the lifetime, and then get a new token.
        Ok(Token {
            value: value.to_owned(),
            refresh_at_ms: now_ms.saturating_add(lifetime_ms / 5 * 4),
            expires_at_ms: now_ms.saturating_add(lifetime_ms),
        })
    }

    fn error(&self, reason: impl Display, is_retriable: bool) -> LoginError {
        LoginError {
            message: format!("cannot get a token from {}: {reason}", self.setting),
            is_retriable,
        }
    }
}

fn is_usable(token: &str) -> bool {
    token.len() <= TOKEN_SIZE_MAX && oauth::is_token(token)
}

/// Returns the SASL extensions (KIP-342) of the JAAS options and of librdkafka's property.
fn extensions(
    settings: &Settings<'_>,
    options: &jaas::Options,
) -> Result<Vec<String>, SecurityError> {
    let from_jaas = options.iter().filter_map(|(option, value)| {
        Some(format!("{}={value}", option.strip_prefix("extension_")?))
    });
    let listed = settings.get("sasl.oauthbearer.extensions").into_iter();
    let listed = listed.flat_map(|list| list.split(',').map(|it| it.trim().to_owned()));
    let all: Vec<String> = from_jaas.chain(listed).collect();
    let is_valid = |extension: &String| {
        let is_printable = extension.bytes().all(|byte| matches!(byte, b' '..=b'~'));
        is_printable && is_extension(extension) && !extension.starts_with("auth=")
    };
    if !all.iter().all(is_valid) {
        return Err(SecurityError::new(
            "invalid OAUTHBEARER extension in sasl.jaas.config or sasl.oauthbearer.extensions; \
             use a name of letters other than `auth` and a printable ASCII value",
        ));
    }
    Ok(all)
}

fn form_encode(text: &str) -> String {
    let encoded = text.bytes().map(|byte| match byte {
        b' ' => "+".to_owned(),
        _ if byte.is_ascii_alphanumeric() || b"-._*".contains(&byte) => char::from(byte).into(),
        _ => format!("%{byte:02X}"),
    });
    encoded.collect()
}
