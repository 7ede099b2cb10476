//! OpenID Connect's authorization code flow, with PKCE.
//!
//! The state, the nonce and the PKCE verifier derive from one secret in the browser's cookie. A
//! login therefore ends only in the browser that began it, and takes no memory in between.

use std::io;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use futures_util::future::BoxFuture;
use openidconnect::core::{
    CoreAuthenticationFlow, CoreClient, CoreClientAuthMethod, CoreGenderClaim, CoreIdToken,
    CoreProviderMetadata,
};
use openidconnect::{
    AdditionalClaims, AuthType, AuthorizationCode, ClientId, ClientSecret, CsrfToken,
    EndpointMaybeSet, EndpointNotSet, EndpointSet, HttpRequest, HttpResponse, IssuerUrl, Nonce,
    OAuth2TokenResponse, PkceCodeChallenge, PkceCodeVerifier, RedirectUrl, Scope,
    SubjectIdentifier, TokenResponse, UserInfoClaims,
};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use url::Url;

use super::oidc_settings::{OidcSettings, is_secure};
use super::passwords::random_text;
use super::sessions::hash;
use crate::config::Config;
use crate::outbound;
use crate::store::Identity;

const SECRET_VARIABLE: &str = "RINGLOG_MONITOR_OIDC_SECRET";
const RESPONSE_SIZE_MAX: usize = 1 << 20;
const GROUP_COUNT_MAX: usize = 2000;
/// For the start of a login. Its end always reads the provider's current keys.
const DISCOVERY_LIFETIME: Duration = Duration::from_secs(300);

type Client = CoreClient<
    EndpointSet,
    EndpointNotSet,
    EndpointNotSet,
    EndpointNotSet,
    EndpointMaybeSet,
    EndpointMaybeSet,
>;

#[derive(Debug, Deserialize, Serialize)]
struct OtherClaims {
    #[serde(flatten)]
    claims: Map<String, Value>,
}

impl AdditionalClaims for OtherClaims {}

/// The secret of one login.
pub(crate) struct LoginSecret(pub(crate) String);

impl LoginSecret {
    pub(crate) fn random() -> LoginSecret {
        LoginSecret(random_text::<32>())
    }

    pub(crate) fn state(&self) -> String {
        hash("state", &self.0)
    }

    fn nonce(&self) -> Nonce {
        Nonce::new(hash("nonce", &self.0))
    }

    fn verifier(&self) -> PkceCodeVerifier {
        PkceCodeVerifier::new(hash("verifier", &self.0))
    }
}

/// The identity provider. It is first contacted at a login, so the monitor starts without it.
pub(crate) struct Provider {
    pub(crate) settings: OidcSettings,
    /// On the public host, because the callback needs the cookie that this page sets.
    pub(crate) login_url: String,
    discovered: Mutex<Option<(Instant, Client)>>,
}

impl Provider {
    pub(crate) fn new(config: &Config) -> Option<Provider> {
        let (mut settings, base) = (config.oidc.clone()?, config.public_url.as_deref()?);
        let secret = std::env::var(SECRET_VARIABLE)
            .ok()
            .filter(|it| !it.is_empty());
        settings.client_secret = secret
            .or(settings.client_secret)
            .filter(|it| !it.is_empty());
        Some(Provider {
            settings,
            login_url: format!("{}/login/oidc", base.trim_end_matches('/')),
            discovered: Mutex::default(),
        })
    }

    async fn discover(&self) -> Result<Client> {
        let issuer = IssuerUrl::new(self.settings.issuer.clone())?;
        let metadata = CoreProviderMetadata::discover_async(issuer, &http).await;
        let metadata = metadata.context("cannot read the provider's configuration")?;
        let methods = metadata.token_endpoint_auth_methods_supported();
        let takes_basic =
            methods.is_none_or(|it| it.contains(&CoreClientAuthMethod::ClientSecretBasic));
        let id = ClientId::new(self.settings.client_id.clone());
        let secret = self.settings.client_secret.clone().map(ClientSecret::new);
        let client = CoreClient::from_provider_metadata(metadata, id, secret)
            .set_redirect_uri(RedirectUrl::new(format!("{}/callback", self.login_url))?)
            .set_auth_type(if takes_basic {
                AuthType::BasicAuth
            } else {
                AuthType::RequestBody
            });
        *self.discovered.lock().unwrap() = Some((Instant::now(), client.clone()));
        Ok(client)
    }

    /// Returns the provider's login page.
    pub(crate) async fn begin(&self, secret: &LoginSecret) -> Result<Url> {
        let known = self.discovered.lock().unwrap().clone();
        let client = match known {
            Some((time, client)) if time.elapsed() < DISCOVERY_LIFETIME => client,
            _ => self.discover().await?,
        };
        let (state, nonce) = (CsrfToken::new(secret.state()), secret.nonce());
        let scopes = self.settings.scopes.iter().filter(|it| *it != "openid");
        let (url, _, _) = client
            .authorize_url(
                CoreAuthenticationFlow::AuthorizationCode,
                || state,
                || nonce,
            )
            .add_scopes(scopes.cloned().map(Scope::new))
            .set_pkce_challenge(PkceCodeChallenge::from_code_verifier_sha256(
                &secret.verifier(),
            ))
            .url();
        ensure!(
            is_secure(&url),
            "the provider's login page does not use HTTPS"
        );
        Ok(url)
    }

    /// Redeems the code, and returns the user's preferred name and identity.
    pub(crate) async fn finish(
        &self,
        secret: &LoginSecret,
        code: &str,
    ) -> Result<(String, Identity)> {
        let (client, settings) = (self.discover().await?, &self.settings);
        let request = client.exchange_code(AuthorizationCode::new(code.to_owned()))?;
        let tokens = request
            .set_pkce_verifier(secret.verifier())
            .request_async(&http)
            .await;
        let tokens = tokens.context("cannot redeem the authorization code")?;
        let token = tokens.id_token().context("the response has no ID token")?;
        let (subject, claims) = verify(&client, token, secret).context("invalid ID token")?;
        let (mut name, mut groups) = (settings.name(&claims), settings.groups(&claims));
        if (name.is_none() || settings.lacks_groups(&claims)) && client.user_info_url().is_some() {
            let request = client.user_info(tokens.access_token().clone(), Some(subject.clone()))?;
            let info: UserInfoClaims<OtherClaims, CoreGenderClaim> = request
                .request_async(&http)
                .await
                .context("cannot read the UserInfo endpoint")?;
            let claims = serde_json::to_value(info)?;
            name = name.or(settings.name(&claims));
            groups.extend(settings.groups(&claims));
        }
        groups.sort_unstable();
        groups.dedup();
        ensure!(
            groups.len() <= GROUP_COUNT_MAX,
            "the user has more than {GROUP_COUNT_MAX} groups"
        );
        let subject = hash(&settings.issuer, subject.as_str());
        Ok((
            name.unwrap_or("user".to_owned()),
            Identity { subject, groups },
        ))
    }
}

/// Checks the signature, issuer, audience, expiry and nonce, and returns the subject and claims.
fn verify(
    client: &Client,
    token: &CoreIdToken,
    secret: &LoginSecret,
) -> Result<(SubjectIdentifier, Value)> {
    let verifier = client
        .id_token_verifier()
        .set_other_audience_verifier_fn(|_| true);
    let claims = token.claims(&verifier, &secret.nonce())?;
    let is_ours = match claims.authorized_party() {
        Some(party) => party == client.client_id(),
        None => claims.audiences().len() == 1,
    };
    ensure!(is_ours, "it was issued to another client");
    // The typed claims omit those that the standard does not define.
    let text = token.to_string();
    let payload = text.split('.').nth(1).unwrap_or_default();
    let all = serde_json::from_slice(&BASE64_URL_SAFE_NO_PAD.decode(payload)?)?;
    Ok((claims.subject().clone(), all))
}

fn http(request: HttpRequest) -> BoxFuture<'static, io::Result<HttpResponse>> {
    Box::pin(async { send(request).await.map_err(io::Error::other) })
}

async fn send(request: HttpRequest) -> Result<HttpResponse> {
    let (parts, body) = request.into_parts();
    let url = Url::parse(&parts.uri.to_string())?;
    ensure!(is_secure(&url), "{url} does not use HTTPS");
    let request = outbound::client(&url, true)?.request(parts.method, url);
    let request = request.headers(parts.headers).body(body);
    // Without a content type, the library expects JSON.
    let (status, text) = outbound::send(request, RESPONSE_SIZE_MAX).await?;
    let mut response = HttpResponse::new(text.into_bytes());
    *response.status_mut() = status;
    Ok(response)
}
