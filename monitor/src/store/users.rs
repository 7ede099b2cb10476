//! Users and their sessions.

use serde::{Deserialize, Serialize};

use super::row::{Row, Statement, sql};
use super::{Store, StoreError};

const COLUMNS: &str = "name, role, password_hash, created_ms, last_login_ms";
const IDENTITY: &str = "COALESCE(subject, ''), COALESCE(group_names, '')";
const TABLES: &str = "monitor_users LEFT JOIN monitor_identities ON name = account_name";

/// Each role includes the rights of those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Role {
    Viewer,
    Operator,
    Admin,
}

impl Role {
    pub(crate) const ALL: [Role; 3] = [Role::Viewer, Role::Operator, Role::Admin];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Role::Viewer => "viewer",
            Role::Operator => "operator",
            Role::Admin => "admin",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Serialize)]
pub(crate) struct User {
    pub(crate) name: String,
    pub(crate) role: Role,
    #[serde(skip)]
    pub(crate) password_hash: String,
    pub(crate) created_ms: i64,
    /// 0 before the first login.
    pub(crate) last_login_ms: i64,
    /// `None` for a local account.
    pub(crate) identity: Option<Identity>,
}

/// What the identity provider reported at a user's latest login.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub(crate) struct Identity {
    /// A hash of the issuer and its ID of the user.
    #[serde(skip)]
    pub(crate) subject: String,
    pub(crate) groups: Vec<String>,
}

fn identity(row: &Row) -> Result<Option<Identity>, StoreError> {
    let subject = row.text(5)?;
    if subject.is_empty() {
        return Ok(None);
    }
    let groups = serde_json::from_str(&row.text(6)?)
        .map_err(|error| StoreError::Failed(format!("a user's groups are corrupt: {error}")))?;
    Ok(Some(Identity { subject, groups }))
}

fn add_identity(name: &str, identity: &Identity) -> Statement {
    sql!(
        "INSERT INTO monitor_identities (account_name, subject, group_names) VALUES (?, ?, ?)",
        name,
        &identity.subject,
        &serde_json::json!(identity.groups).to_string(),
    )
}

fn delete_identity(name: &str) -> Statement {
    sql!(
        "DELETE FROM monitor_identities WHERE account_name = ?",
        name
    )
}

fn user(row: &Row) -> Result<User, StoreError> {
    let role = row.text(1)?;
    let known = Role::ALL.into_iter().find(|it| it.name() == role);
    Ok(User {
        name: row.text(0)?,
        role: known.ok_or_else(|| StoreError::Failed(format!("unknown role {role:?}")))?,
        password_hash: row.text(2)?,
        created_ms: row.integer(3)?,
        last_login_ms: row.integer(4)?,
        identity: identity(row)?,
    })
}

fn end_sessions(name: &str) -> Statement {
    sql!("DELETE FROM monitor_sessions WHERE user_name = ?", name)
}

impl Store {
    pub(crate) async fn users(&self) -> Result<Vec<User>, StoreError> {
        let select = sql!(format!("SELECT {COLUMNS}, {IDENTITY} FROM {TABLES}"));
        self.query(select).await?.iter().map(user).collect()
    }

    pub(crate) async fn user(&self, name: &str) -> Result<Option<User>, StoreError> {
        let text = format!("SELECT {COLUMNS}, {IDENTITY} FROM {TABLES} WHERE name = ?");
        let found = self.query(sql!(text, name)).await?.first().map(user);
        // MySQL ignores trailing spaces when it compares.
        Ok(found.transpose()?.filter(|user| user.name == name))
    }

    pub(crate) async fn add_user(&self, user: &User) -> Result<(), StoreError> {
        let insert = sql!(
            format!("INSERT INTO monitor_users ({COLUMNS}) VALUES (?, ?, ?, ?, ?)"),
            &user.name,
            user.role.name(),
            &user.password_hash,
            user.created_ms,
            user.last_login_ms,
        );
        let mut statements = vec![end_sessions(&user.name), insert];
        statements.extend(user.identity.iter().map(|it| add_identity(&user.name, it)));
        self.execute_all(statements).await
    }

    pub(crate) async fn user_by_subject(&self, subject: &str) -> Result<Option<User>, StoreError> {
        let text = format!("SELECT {COLUMNS}, {IDENTITY} FROM {TABLES} WHERE subject = ?");
        let rows = self.query(sql!(text, subject)).await?;
        rows.first().map(user).transpose()
    }

    pub(crate) async fn identity_count(&self) -> Result<usize, StoreError> {
        let count = sql!("SELECT COUNT(*) FROM monitor_identities");
        Ok(self.query(count).await?[0].integer(0)? as usize)
    }

    /// Records the role and the groups of a login by single sign-on.
    pub(crate) async fn set_claims(
        &self,
        name: &str,
        role: Role,
        identity: &Identity,
    ) -> Result<(), StoreError> {
        let update = "UPDATE monitor_users SET role = ? WHERE name = ?";
        self.execute_all(vec![
            sql!(update, role.name(), name),
            delete_identity(name),
            add_identity(name, identity),
        ])
        .await
    }

    pub(crate) async fn set_role(&self, name: &str, role: Role) -> Result<(), StoreError> {
        let text = "UPDATE monitor_users SET role = ? WHERE name = ?";
        self.execute(sql!(text, role.name(), name)).await.map(drop)
    }

    /// Also ends the user's sessions.
    pub(crate) async fn set_password(&self, name: &str, hash: &str) -> Result<(), StoreError> {
        let text = "UPDATE monitor_users SET password_hash = ? WHERE name = ?";
        (self.execute_all(vec![sql!(text, hash, name), end_sessions(name)])).await
    }

    /// Also deletes the user's sessions and query history.
    pub(crate) async fn delete_user(&self, name: &str) -> Result<(), StoreError> {
        self.execute_all(vec![
            sql!("DELETE FROM monitor_users WHERE name = ?", name),
            sql!("DELETE FROM monitor_queries WHERE user_name = ?", name),
            delete_identity(name),
            end_sessions(name),
        ])
        .await
    }

    /// Records a login, unless the password has changed since `user` was read.
    pub(crate) async fn add_session(
        &self,
        token_hash: &str,
        user: &User,
        now_ms: i64,
        expires_ms: i64,
    ) -> Result<(), StoreError> {
        let insert = "INSERT INTO monitor_sessions (token_hash, user_name, expires_ms) \
                      SELECT ?, name, ? FROM monitor_users WHERE name = ? AND password_hash = ?";
        let update = "UPDATE monitor_users SET last_login_ms = ? WHERE name = ?";
        self.execute_all(vec![
            sql!(update, now_ms, &user.name),
            sql!("DELETE FROM monitor_sessions WHERE expires_ms <= ?", now_ms),
            sql!(
                insert,
                token_hash,
                expires_ms,
                &user.name,
                &user.password_hash
            ),
        ])
        .await
    }

    /// Returns a session's user and the time at which it expires.
    pub(crate) async fn session(&self, hash: &str) -> Result<Option<(User, i64)>, StoreError> {
        let text = format!(
            "SELECT {COLUMNS}, {IDENTITY}, expires_ms FROM {TABLES} \
             JOIN monitor_sessions ON name = user_name WHERE token_hash = ?"
        );
        let rows = self.query(sql!(text, hash)).await?;
        let session = rows.first().map(|row| Ok((user(row)?, row.integer(7)?)));
        session.transpose()
    }

    pub(crate) async fn delete_session(&self, token_hash: &str) -> Result<(), StoreError> {
        let text = "DELETE FROM monitor_sessions WHERE token_hash = ?";
        self.execute(sql!(text, token_hash)).await.map(drop)
    }
}
