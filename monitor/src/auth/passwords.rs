//! Argon2id password hashes, and the password of the first user.

use std::io::Write;

use anyhow::{Context, ensure};
use argon2::{Argon2, PasswordHash, PasswordHasher, PasswordVerifier};
use aws_lc_rs::rand::{SecureRandom, SystemRandom};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use ringlog_node_cli::names;
use tokio::sync::Semaphore;

use crate::app::App;
use crate::clock::now_ms;
use crate::store::{AuditEntry, Outcome, Role, Store, StoreError, User, new_id};

/// Each hash takes 19 MiB and a core.
static HASHING: Semaphore = Semaphore::const_new(2);

/// Returns the name of a local account as it is stored.
pub(crate) fn account_name(typed: &str) -> String {
    names::trim(typed).to_lowercase()
}

pub(crate) fn is_acceptable_password(password: &str) -> bool {
    (8..=256).contains(&password.chars().count())
}

/// Returns `N` random bytes in URL-safe Base64.
pub(super) fn random_text<const N: usize>() -> String {
    let mut bytes = [0; N];
    (SystemRandom::new().fill(&mut bytes)).expect("the kernel provides random bytes");
    BASE64_URL_SAFE_NO_PAD.encode(bytes)
}

pub(crate) async fn hash_password(password: &str) -> String {
    let password = password.to_owned();
    compute(move || {
        let salt = random_text::<18>();
        let hash = Argon2::default().hash_password_with_salt(password.as_bytes(), salt.as_bytes());
        hash.expect("the salt has a valid length").to_string()
    })
    .await
}

/// Takes the same time for an unknown user, so that the time does not reveal which names exist.
pub(crate) async fn verify_password(user: Option<&User>, password: &str) -> bool {
    let Some(hash) = user.and_then(|user| PasswordHash::new(&user.password_hash).ok()) else {
        hash_password(password).await;
        return false;
    };
    let password = password.as_bytes().to_vec();
    compute(move || Argon2::default().verify_password(&password, &hash).is_ok()).await
}

async fn compute<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    let permit = HASHING.acquire().await;
    // The permit moves with the work, which continues if the client disconnects.
    let task = tokio::task::spawn_blocking(move || (work(), drop(permit)).0);
    task.await.expect("hashing does not panic")
}

/// Creates `admin` if the database has no users.
pub(crate) async fn create_first_user(app: &App) -> Result<(), StoreError> {
    if !app.store.users().await?.is_empty() {
        return Ok(());
    }
    let given = app.config.admin_password.clone();
    let password = given.clone().unwrap_or_else(random_text::<15>);
    let user = User {
        name: "admin".to_owned(),
        role: Role::Admin,
        password_hash: hash_password(&password).await,
        created_ms: now_ms(),
        last_login_ms: 0,
        identity: None,
    };
    app.store.add_user(&user).await?;
    if given.is_none() {
        let text = format!("Log in as admin with this password, which is shown once: {password}");
        let _ = writeln!(std::io::stdout(), "{text}");
    }
    Ok(())
}

/// Gives a user a random password, ends the user's sessions, and returns the password.
pub async fn reset_password(database: &str, name: &str) -> anyhow::Result<String> {
    let store = Store::open_existing(database).await?;
    let name = &account_name(name);
    let description = store.description().to_owned();
    store.migrate().await.context(description.clone())?;
    let user = store.user(name).await?;
    let user = user.with_context(|| format!("{description} has no user {name:?}"))?;
    ensure!(
        user.identity.is_none(),
        "{name:?} logs in by single sign-on and has no password"
    );
    let password = random_text::<15>();
    let entry = AuditEntry {
        id: new_id(),
        time_ms: now_ms(),
        user: String::new(),
        address: String::new(),
        cluster: String::new(),
        action: "user.password".to_owned(),
        target: name.clone(),
        detail: "--reset-password".to_owned(),
        outcome: Outcome::Succeeded,
        error: String::new(),
    };
    (store.set_password(name, &hash_password(&password).await)).await?;
    store.add_audit_entry(&entry).await?;
    store.close().await;
    Ok(password)
}
