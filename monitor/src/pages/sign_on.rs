//! Login through the identity provider.

use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::get;
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};

use super::account::{SESSION_COOKIE, begin_attempt, local_url, start_session};
use crate::auth::{Login, LoginSecret, Provider};
use crate::clock::now_ms;
use crate::store::{Identity, Outcome, Role, User};
use crate::web::{Context, Error, Result, Routes, cookie};

/// Holds the login's secret and the page to return to.
const COOKIE: &str = "ringlog_login";
const LOGIN_LIFETIME_S: i64 = 600;
/// Browsers drop a cookie above 4 KiB.
const NEXT_SIZE_MAX: usize = 2800;
const ACCOUNT_COUNT_MAX: usize = 10_000;

pub(super) fn routes() -> Routes {
    Routes::new()
        .route("/login/oidc", get(begin))
        .route("/login/oidc/callback", get(finish))
}

fn provider(cx: &Context) -> Result<&Provider> {
    let provider = cx.app.auth.provider.as_ref();
    provider.ok_or(Error::new(StatusCode::NOT_FOUND, "error.no_page"))
}

/// Logs the cause, which an anonymous visitor must not see.
fn failed(cause: &str) -> Error {
    tracing::warn!("single sign-on failed: {:?}", format!("{cause:.1000}"));
    Error::new(StatusCode::BAD_GATEWAY, "users.sso_failed")
}

async fn begin(cx: Context) -> Result<Response> {
    let secret = LoginSecret::random();
    let url = provider(&cx)?.begin(&secret).await;
    let url = url.map_err(|error| failed(&format!("{error:#}")))?;
    let next = Some(cx.param("next")).filter(|it| it.len() <= NEXT_SIZE_MAX);
    let next = BASE64_URL_SAFE_NO_PAD.encode(next.unwrap_or_default());
    let mut response = Redirect::to(url.as_str()).into_response();
    let value = format!("{}.{next}", secret.0);
    cx.set_cookie(&mut response, COOKIE, &value, LOGIN_LIFETIME_S);
    Ok(response)
}

/// Returns the secret and the next page, if this browser began the login.
fn pending(cx: &Context, headers: &HeaderMap) -> Option<(LoginSecret, String)> {
    let (secret, next) = cookie(headers, COOKIE)?.split_once('.')?;
    let secret = LoginSecret(secret.to_owned());
    let next = String::from_utf8(BASE64_URL_SAFE_NO_PAD.decode(next).ok()?).ok()?;
    (secret.state() == cx.param("state")).then_some((secret, next))
}

async fn record_denial(cx: &Context, name: &str, cause: &str) -> Result<()> {
    let entry = cx.audit_entry("login", name, &format!("oidc: {cause}"), Outcome::Denied);
    Ok(cx.app.store.add_audit_entry(&entry).await?)
}

/// Records a failed step of the callback in the audit log.
async fn or_deny<T>(cx: &Context, result: anyhow::Result<T>) -> Result<T> {
    let result = result.map_err(|error| format!("{error:#}"));
    if let Err(cause) = &result {
        record_denial(cx, "", cause).await?;
    }
    result.map_err(|cause| failed(&cause))
}

async fn finish(cx: Context, headers: HeaderMap) -> Result<Response> {
    let provider = provider(&cx)?;
    let (secret, next) = pending(&cx, &headers).ok_or(Error::invalid("users.sso_expired"))?;
    begin_attempt(&cx, cx.param("state"))?;
    let endpoints = or_deny(&cx, provider.discover().await).await?;
    or_deny(&cx, endpoints.check_callback(cx.param("iss"))).await?;
    if !cx.param("error").is_empty() {
        let cause = format!("{} {}", cx.param("error"), cx.param("error_description"));
        record_denial(&cx, "", &cause).await?;
        return Err(Error::new(StatusCode::FORBIDDEN, "users.sso_rejected").with(cause));
    }
    let login = provider.finish(&endpoints, &secret, cx.param("code")).await;
    let Login {
        name,
        identity,
        notes,
    } = or_deny(&cx, login).await?;
    let notes: String = notes.iter().flat_map(|it| ["; ", it]).collect();
    let (role, groups) = (
        provider.settings.role(&identity.groups),
        identity.groups.join(", "),
    );
    let Some(user) = update_account(&cx, &name, role, identity).await? else {
        record_denial(&cx, &name, &format!("no role for groups [{groups}]{notes}")).await?;
        return Err(Error::new(StatusCode::FORBIDDEN, "users.sso_no_role").with(name));
    };
    cx.app.auth.attempt_succeeded(cx.param("state"), cx.address);
    let token = start_session(&cx, &user, &format!("oidc: {}{notes}", user.role.name())).await?;
    let mut response = Redirect::to(local_url(&next)).into_response();
    let lifetime_s = provider.settings.session_lifetime_ms() / 1000;
    cx.set_cookie(&mut response, SESSION_COOKIE, &token, lifetime_s);
    cx.set_cookie(&mut response, COOKIE, "", 0);
    Ok(response)
}

/// Creates or updates the identity's account, and returns it if it has a role. The new groups
/// also apply to the user's other sessions.
async fn update_account(
    cx: &Context,
    name: &str,
    role: Option<Role>,
    identity: Identity,
) -> Result<Option<User>> {
    let (auth, store) = (&cx.app.auth, &cx.app.store);
    let _exclusive = auth.user_changes.lock().await;
    if let Some(mut user) = store.user_by_subject(&identity.subject).await? {
        user.role = role.unwrap_or(Role::Viewer);
        store.set_claims(&user.name, user.role, &identity).await?;
        auth.forget_user(&user.name);
        user.identity = Some(identity);
        return Ok(role.map(|_| user));
    }
    let Some(role) = role else {
        return Ok(None);
    };
    if store.identity_count().await? >= ACCOUNT_COUNT_MAX {
        return Err(Error::invalid("error.limit").with(ACCOUNT_COUNT_MAX));
    }
    let user = User {
        // An equal name does not prove that two accounts belong to the same person.
        name: match store.user(name).await? {
            Some(_) => format!("{name}-{}", identity.subject[..8].to_lowercase()),
            None => name.to_owned(),
        },
        role,
        password_hash: String::new(),
        created_ms: now_ms(),
        last_login_ms: 0,
        identity: Some(identity),
    };
    store.add_user(&user).await?;
    Ok(Some(user))
}
