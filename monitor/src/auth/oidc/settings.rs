//! The `[oidc]` table of the configuration file, and the role of a user's groups.

use anyhow::{Result, ensure};
use serde::Deserialize;
use url::Url;

use crate::config::{http_url, list, one_or_many, password};
use crate::outbound;
use crate::store::Role;

/// It has no `Debug` output, because it holds a secret.
#[derive(Clone, Deserialize, PartialEq)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct OidcSettings {
    pub(super) issuer: String,
    pub(super) client_id: String,
    #[serde(deserialize_with = "password")]
    pub(super) client_secret: Option<String>,
    #[serde(deserialize_with = "list")]
    pub(super) scopes: Vec<String>,
    pub(super) name_claim: String,
    #[serde(deserialize_with = "list")]
    pub(super) group_claims: Vec<String>,
    roles: RoleGroups,
    default_role: Option<Role>,
    session_hours: u32,
    pub(crate) password_login: bool,
}

#[derive(Clone, Default, Deserialize, PartialEq)]
#[serde(default, deny_unknown_fields)]
struct RoleGroups {
    #[serde(deserialize_with = "one_or_many")]
    admin: Vec<String>,
    #[serde(deserialize_with = "one_or_many")]
    operator: Vec<String>,
    #[serde(deserialize_with = "one_or_many")]
    viewer: Vec<String>,
}

impl Default for OidcSettings {
    fn default() -> OidcSettings {
        OidcSettings {
            issuer: String::new(),
            client_id: String::new(),
            client_secret: None,
            scopes: vec!["profile".to_owned(), "email".to_owned()],
            name_claim: "preferred_username".to_owned(),
            group_claims: vec!["groups".to_owned()],
            roles: RoleGroups::default(),
            default_role: None,
            session_hours: 8,
            password_login: true,
        }
    }
}

pub(super) fn is_secure(url: &Url) -> bool {
    url.scheme() == "https" || (url.scheme() == "http" && outbound::is_loopback(url))
}

impl OidcSettings {
    pub(crate) fn check(&self) -> Result<()> {
        ensure!(
            http_url(&self.issuer).is_some_and(|url| is_secure(&url))
                && !self.issuer.contains("/.well-known/"),
            "oidc.issuer must be an HTTPS URL, without /.well-known/openid-configuration"
        );
        ensure!(!self.client_id.is_empty(), "oidc.client_id is missing");
        ensure!(
            self.default_role.is_some() || self.roles != RoleGroups::default(),
            "[oidc] needs `roles` or `default_role`; otherwise no user can log in"
        );
        ensure!(
            (1..=168).contains(&self.session_hours),
            "oidc.session_hours must be between 1 and 168"
        );
        Ok(())
    }

    pub(crate) fn session_lifetime_ms(&self) -> i64 {
        i64::from(self.session_hours) * 3_600_000
    }

    /// Returns the highest role of the groups, or `None` if the user may not log in.
    pub(crate) fn role(&self, groups: &[String]) -> Option<Role> {
        self.role_of_groups(groups).or(self.default_role)
    }

    pub(super) fn role_of_groups(&self, groups: &[String]) -> Option<Role> {
        let own = self
            .mapped_roles()
            .filter(|it| it.1.iter().any(|group| groups.contains(group)));
        own.map(|it| it.0).max()
    }

    /// Returns whether some group has a lower role than the default.
    pub(super) fn has_restricted_group(&self) -> bool {
        self.mapped_roles().any(|it| Some(it.0) < self.default_role)
    }

    fn mapped_roles(&self) -> impl Iterator<Item = (Role, &Vec<String>)> {
        let RoleGroups {
            admin,
            operator,
            viewer,
        } = &self.roles;
        let roles = Role::ALL.into_iter().zip([viewer, operator, admin]);
        roles.filter(|it| !it.1.is_empty())
    }
}
