//! The `[oidc]` table of the configuration file, and what it makes of a user's claims.

use anyhow::{Result, ensure};
use serde::Deserialize;
use serde_json::Value;
use url::Url;

use crate::config::{http_url, list, one_or_many, password};
use crate::outbound;
use crate::store::Role;

/// Leaves space in a user name for the suffix that makes it unique.
const NAME_LENGTH_MAX: usize = 55;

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
    name_claim: String,
    #[serde(deserialize_with = "list")]
    group_claims: Vec<String>,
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

/// Finds a claim by its name, which can be a URL with dots, or else by a path with dots.
fn claim<'a>(claims: &'a Value, name: &str) -> Option<&'a Value> {
    let nested = || {
        name.split('.')
            .try_fold(claims, |value, key| value.get(key))
    };
    claims.get(name).or_else(nested)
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
        let RoleGroups {
            admin,
            operator,
            viewer,
        } = &self.roles;
        let roles = Role::ALL.into_iter().zip([viewer, operator, admin]);
        let own = roles.filter(|it| it.1.iter().any(|group| groups.contains(group)));
        own.map(|it| it.0).max().or(self.default_role)
    }

    pub(super) fn lacks_groups(&self, claims: &Value) -> bool {
        self.group_claims
            .iter()
            .any(|name| claim(claims, name).is_none())
    }

    pub(super) fn groups(&self, claims: &Value) -> Vec<String> {
        let is_verified = claims["email_verified"] == true || claims["email_verified"] == "true";
        let names = (self.group_claims.iter()).filter(|name| *name != "email" || is_verified);
        let values = names.filter_map(|name| claim(claims, name));
        let values = values.flat_map(|it| {
            it.as_array()
                .map_or(std::slice::from_ref(it), Vec::as_slice)
        });
        values
            .filter_map(Value::as_str)
            .map(str::to_owned)
            .collect()
    }

    /// Returns a name that is safe in a path. It only labels the account, and grants nothing.
    pub(super) fn name(&self, claims: &Value) -> Option<String> {
        [self.name_claim.as_str(), "email"]
            .into_iter()
            .find_map(|key| {
                let text = claim(claims, key)?.as_str()?.to_lowercase();
                let text = text.trim_matches(|c: char| !c.is_alphanumeric());
                let text = text.replace(|c: char| !c.is_alphanumeric() && !".-@".contains(c), "_");
                (!text.is_empty()).then(|| text.chars().take(NAME_LENGTH_MAX).collect())
            })
    }
}
