//! OpenID Connect's authorization code flow, with PKCE.
//!
//! The state, the nonce and the PKCE verifier derive from one secret in the browser's cookie. A
//! login therefore ends only in the browser that began it, and takes no memory in between.

use std::sync::Mutex;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use openidconnect::{PkceCodeChallenge, PkceCodeVerifier};
use serde_json::Value;
use url::Url;

use super::claims::{Claims, identifier};
use super::endpoints::{Endpoints, secure_url};
use super::settings::OidcSettings;
use super::token::{Token, Verifier};
use crate::auth::passwords::random_text;
use crate::auth::sessions::hash;
use crate::config::Config;
use crate::store::Identity;

const SECRET_VARIABLE: &str = "RINGLOG_MONITOR_OIDC_SECRET";
const GROUP_COUNT_MAX: usize = 2000;
/// For the start of a login. The callback always reads the current document.
const DISCOVERY_LIFETIME: Duration = Duration::from_secs(300);

/// A user whom the provider has authenticated.
pub(crate) struct Login {
    pub(crate) name: String,
    pub(crate) identity: Identity,
    /// Why the user may have fewer groups than expected.
    pub(crate) notes: Vec<String>,
}

/// The secret of one login.
pub(crate) struct LoginSecret(pub(crate) String);

impl LoginSecret {
    pub(crate) fn random() -> LoginSecret {
        LoginSecret(random_text::<32>())
    }

    pub(crate) fn state(&self) -> String {
        hash("state", &self.0)
    }

    fn nonce(&self) -> String {
        hash("nonce", &self.0)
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
    discovered: Mutex<Option<(Instant, Endpoints)>>,
}

impl Provider {
    pub(crate) fn new(config: &Config) -> Option<Provider> {
        let (mut settings, base) = (config.oidc.clone()?, config.public_url.as_deref()?);
        let secret = std::env::var(SECRET_VARIABLE)
            .ok()
            // A variable that is filled from a file often ends with a line break.
            .map(|it| it.trim_end_matches(['\r', '\n']).to_owned())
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

    fn callback_url(&self) -> String {
        format!("{}/callback", self.login_url)
    }

    pub(crate) async fn discover(&self) -> Result<Endpoints> {
        let endpoints = Endpoints::discover(&self.settings.issuer).await?;
        *self.discovered.lock().unwrap() = Some((Instant::now(), endpoints.clone()));
        Ok(endpoints)
    }

    /// Returns the provider's login page.
    pub(crate) async fn begin(&self, secret: &LoginSecret) -> Result<Url> {
        let known = self.discovered.lock().unwrap().clone();
        let endpoints = match known {
            Some((time, endpoints)) if time.elapsed() < DISCOVERY_LIFETIME => endpoints,
            _ => self.discover().await?,
        };
        let mut scopes = vec!["openid"];
        scopes.extend(
            self.settings
                .scopes
                .iter()
                .map(String::as_str)
                .filter(|it| *it != "openid"),
        );
        let challenge = PkceCodeChallenge::from_code_verifier_sha256(&secret.verifier());
        let mut url = secure_url(&endpoints.authorization_endpoint)?;
        url.query_pairs_mut().extend_pairs([
            ("response_type", "code"),
            ("client_id", &self.settings.client_id),
            ("redirect_uri", &self.callback_url()),
            ("scope", &scopes.join(" ")),
            ("state", &secret.state()),
            ("nonce", &secret.nonce()),
            ("code_challenge", challenge.as_str()),
            ("code_challenge_method", "S256"),
        ]);
        Ok(url)
    }

    /// Redeems the code of a callback that has passed [`Endpoints::check_callback`].
    pub(crate) async fn finish(
        &self,
        endpoints: &Endpoints,
        secret: &LoginSecret,
        code: &str,
    ) -> Result<Login> {
        let (settings, code_verifier) = (&self.settings, secret.verifier());
        let grant = [
            ("grant_type", "authorization_code"),
            ("code", code),
            ("code_verifier", code_verifier.secret()),
            ("redirect_uri", &self.callback_url()),
        ];
        let tokens = endpoints.redeem(settings, &grant).await;
        let tokens = tokens.context("cannot redeem the authorization code")?;
        let token = Token::parse(&tokens.id_token).context("invalid ID token")?;
        // The keys come after the token, because Keycloak creates a key when it first needs one.
        let mut keys = endpoints.keys(settings).await?;
        if !keys.has_key_of(&token) {
            keys = endpoints.keys(settings).await?;
        }
        let verifier = Verifier {
            keys,
            issuer: &endpoints.issuer,
            client_id: &settings.client_id,
        };
        let id_token = verifier
            .id_token(&token, &secret.nonce())
            .context("invalid ID token")?;
        self.identify(endpoints, &verifier, id_token, &tokens.access_token)
            .await
    }

    /// Completes the ID token's claims from the other sources.
    async fn identify(
        &self,
        endpoints: &Endpoints,
        verifier: &Verifier<'_>,
        id_token: Value,
        access_token: &str,
    ) -> Result<Login> {
        let subject = identifier(&id_token["sub"]).context("the ID token has no subject")?;
        let (settings, mut failures) = (&self.settings, Vec::new());
        let mut claims = Claims {
            settings,
            id_token,
            user_info: Value::Null,
            access_token: Value::Null,
        };
        // Many providers' access tokens are opaque, or verifiable only by the provider.
        let access = Token::parse(access_token)
            .ok()
            .map(|it| verifier.access_token(&it, &subject));
        if let Some(Ok(found)) = &access {
            claims.access_token = found.clone();
        }
        if claims.needs_user_info() {
            let text = endpoints.user_info(access_token).await.transpose();
            match text
                .map(|text| verifier.user_info(&text?, &subject))
                .transpose()
            {
                Ok(found) => claims.user_info = found.unwrap_or_default(),
                Err(error) => {
                    let cause = format!("cannot use the UserInfo response: {error:#}");
                    // An outage must not remove groups from the user's other sessions.
                    if let Some(name) = claims.absent().next() {
                        bail!("the tokens lack {name} of oidc.group_claims; {cause}");
                    }
                    failures.push(cause);
                }
            }
        }
        if let Some(Err(error)) = access.filter(|_| claims.absent().next().is_some()) {
            failures.push(format!("cannot use the access token: {error:#}"));
        }
        let (name, groups) = (claims.name(), claims.groups());
        let is_incomplete = claims.has_overage() || !failures.is_empty();
        let notes = [claims.notes(), failures].concat();
        ensure!(
            groups.len() <= GROUP_COUNT_MAX,
            "{name} has more than {GROUP_COUNT_MAX} groups"
        );
        if claims.has_overage() && settings.role_of_groups(&groups).is_none() {
            ensure!(
                !settings.has_restricted_group(),
                "{name} may be in a group with a lower role than oidc.default_role; {}",
                notes.join("; ")
            );
        }
        if is_incomplete || (groups.is_empty() && !notes.is_empty()) {
            tracing::warn!(
                "single sign-on of {name}: {:?}",
                format!("{:.1000}", notes.join("; "))
            );
        }
        let subject = hash(&endpoints.issuer, &subject);
        Ok(Login {
            name,
            identity: Identity { subject, groups },
            notes,
        })
    }
}
