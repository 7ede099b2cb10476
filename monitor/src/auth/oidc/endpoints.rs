//! The provider's discovery document, and the requests to the endpoints that it names.

use anyhow::{Context, Result, bail, ensure};
use reqwest::{Method, RequestBuilder, StatusCode, header};
use serde::Deserialize;
use serde_json::Value;
use url::{Url, form_urlencoded};

use super::claims::is_true;
use super::settings::{OidcSettings, is_secure};
use super::token::Keys;
use crate::outbound;

const RESPONSE_SIZE_MAX: usize = 1 << 20;

#[derive(Clone, Deserialize)]
pub(crate) struct Endpoints {
    /// As the provider spells it.
    pub(super) issuer: String,
    pub(super) authorization_endpoint: String,
    token_endpoint: String,
    jwks_uri: String,
    userinfo_endpoint: Option<String>,
    token_endpoint_auth_methods_supported: Option<Vec<String>>,
    id_token_signing_alg_values_supported: Option<Vec<String>>,
    #[serde(default)]
    authorization_response_iss_parameter_supported: Value,
}

#[derive(Deserialize)]
pub(super) struct Tokens {
    pub(super) id_token: String,
    pub(super) access_token: String,
}

/// A response with an error status.
#[derive(Debug, thiserror::Error)]
#[error("{}", format!("status {} {code} {description}", status.as_u16()).trim_end())]
struct Rejection {
    status: StatusCode,
    code: String,
    description: String,
}

impl Rejection {
    fn is_about_client(&self) -> bool {
        self.status == StatusCode::UNAUTHORIZED || self.code == "invalid_client"
    }
}

impl Endpoints {
    pub(super) async fn discover(issuer: &str) -> Result<Endpoints> {
        let base = issuer.trim_end_matches('/');
        let url = format!("{base}/.well-known/openid-configuration");
        let text = send(request(Method::GET, &url)?).await;
        let parsed = text.and_then(|text| Ok(serde_json::from_str(&text)?));
        let endpoints: Endpoints = parsed.with_context(|| format!("cannot read {url}"))?;
        ensure!(
            endpoints.issuer.trim_end_matches('/') == base,
            "oidc.issuer is {issuer:?}, but the provider states {:?}",
            endpoints.issuer
        );
        Ok(endpoints)
    }

    /// Checks the callback's `iss` parameter (RFC 9207), which is empty if it is absent.
    pub(crate) fn check_callback(&self, iss: &str) -> Result<()> {
        let (issuer, flag) = (
            &self.issuer,
            &self.authorization_response_iss_parameter_supported,
        );
        if iss.is_empty() {
            ensure!(
                !is_true(flag),
                "the callback lacks the iss parameter that the provider advertises; enable it in \
                 the provider's settings for this client"
            );
        } else {
            ensure!(
                iss == issuer,
                "the callback's iss is {iss:?}, not {issuer:?}"
            );
        }
        Ok(())
    }

    /// Sends `grant` to the token endpoint. Discovery lists the authentication methods of the
    /// provider, but a client can be registered for only one of them, so this tries both.
    pub(super) async fn redeem(
        &self,
        settings: &OidcSettings,
        grant: &[(&str, &str)],
    ) -> Result<Tokens> {
        let methods = self.token_endpoint_auth_methods_supported.as_ref();
        let supports = |name: &str| methods.is_none_or(|all| all.iter().any(|it| it == name));
        let post = |form: &[(&str, &str)]| -> Result<RequestBuilder> {
            Ok(request(Method::POST, &self.token_endpoint)?
                .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded")
                .body(serde_urlencoded::to_string(form)?))
        };
        let (id, secret) = (
            settings.client_id.as_str(),
            settings.client_secret.as_deref(),
        );
        let mut form = [grant, &[("client_id", id)]].concat();
        form.extend(secret.map(|it| ("client_secret", it)));
        let Some(secret) = secret.filter(|_| supports("client_secret_basic")) else {
            return Ok(serde_json::from_str(&send(post(&form)?).await?)?);
        };
        // RFC 6749, section 2.3.1.
        let encode =
            |text: &str| String::from_iter(form_urlencoded::byte_serialize(text.as_bytes()));
        let mut response = send(post(grant)?.basic_auth(encode(id), Some(encode(secret)))).await;
        if let Err(error) = &response
            && error.downcast_ref().is_some_and(Rejection::is_about_client)
            && supports("client_secret_post")
        {
            let context = format!("client_secret_basic: {error}; client_secret_post");
            response = send(post(&form)?).await.context(context);
        }
        Ok(serde_json::from_str(&response?)?)
    }

    pub(super) async fn keys(&self, settings: &OidcSettings) -> Result<Keys> {
        let algorithms = self
            .id_token_signing_alg_values_supported
            .clone()
            .unwrap_or_default();
        let text = send(request(Method::GET, &self.jwks_uri)?).await;
        text.and_then(|text| Keys::parse(&text, algorithms, settings.client_secret.clone()))
            .with_context(|| format!("cannot read the keys at {}", self.jwks_uri))
    }

    /// Returns the response's text, or `None` if the provider has no UserInfo endpoint.
    pub(super) async fn user_info(&self, access_token: &str) -> Result<Option<String>> {
        let Some(url) = self.userinfo_endpoint.as_ref().filter(|it| !it.is_empty()) else {
            return Ok(None);
        };
        send(request(Method::GET, url)?.bearer_auth(access_token))
            .await
            .map(Some)
    }
}

pub(super) fn secure_url(text: &str) -> Result<Url> {
    let url = Url::parse(text).ok().filter(is_secure);
    url.with_context(|| format!("the provider's endpoint {text:?} is not an HTTPS URL"))
}

fn request(method: Method, url: &str) -> Result<RequestBuilder> {
    let url = secure_url(url)?;
    let request = outbound::client(&url, true)?.request(method, url);
    Ok(request.header(header::ACCEPT, "application/json, */*;q=0.5"))
}

async fn send(request: RequestBuilder) -> Result<String> {
    let (status, text) = outbound::send(request, RESPONSE_SIZE_MAX).await?;
    if !status.is_success() {
        let body: Value = serde_json::from_str(&text).unwrap_or_default();
        let field = |name: &str| body[name].as_str().unwrap_or_default().to_owned();
        bail!(Rejection {
            status,
            code: field("error"),
            description: field("error_description")
        });
    }
    Ok(text)
}
