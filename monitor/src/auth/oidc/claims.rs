//! Finds a user's name and groups in the claims of a login.

use std::collections::BTreeSet;

use serde_json::Value;

use super::settings::OidcSettings;

/// Leaves space in a user name for the suffix that makes it unique.
const NAME_LENGTH_MAX: usize = 55;
/// Suggested when the configured claims hold no groups. They grant nothing by themselves.
const USUAL_GROUP_CLAIMS: [&str; 4] = ["groups", "roles", "realm_access.roles", "cognito:groups"];

/// The verified claims of each source. A source that was not read is null.
pub(super) struct Claims<'a> {
    pub(super) settings: &'a OidcSettings,
    pub(super) id_token: Value,
    pub(super) user_info: Value,
    pub(super) access_token: Value,
}

impl Claims<'_> {
    fn sources(&self) -> impl Iterator<Item = &Value> {
        [&self.id_token, &self.user_info, &self.access_token].into_iter()
    }

    fn group_claims(&self) -> impl Iterator<Item = &str> {
        self.settings.group_claims.iter().map(String::as_str)
    }

    pub(super) fn needs_user_info(&self) -> bool {
        self.name_in(&self.id_token).is_none()
            || self
                .group_claims()
                .any(|name| groups_in(&self.id_token, name).is_empty())
    }

    /// Returns a name that is safe in a path. It only labels the account, and grants nothing.
    pub(super) fn name(&self) -> String {
        let name = self.sources().find_map(|it| self.name_in(it));
        let others = ["upn", "cognito:username", "name"];
        name.or_else(|| {
            others
                .iter()
                .find_map(|it| account_name(&self.id_token, it))
        })
        .unwrap_or("user".to_owned())
    }

    fn name_in(&self, source: &Value) -> Option<String> {
        account_name(source, &self.settings.name_claim).or_else(|| account_name(source, "email"))
    }

    /// Returns the groups in order, without duplicates.
    pub(super) fn groups(&self) -> Vec<String> {
        let groups = self.group_claims().flat_map(|name| self.groups_of(name));
        BTreeSet::from_iter(groups).into_iter().collect()
    }

    /// Uses the access token last, because it can be addressed to another service.
    fn groups_of(&self, name: &str) -> Vec<String> {
        let own = [&self.id_token, &self.user_info];
        if own.iter().all(|it| find(it, name).is_none()) {
            return groups_in(&self.access_token, name);
        }
        own.iter().flat_map(|it| groups_in(it, name)).collect()
    }

    /// Returns the configured group claims that no source has.
    pub(super) fn absent(&self) -> impl Iterator<Item = &str> {
        self.group_claims()
            .filter(|name| self.sources().all(|it| find(it, name).is_none()))
    }

    /// Returns whether the user has groups that the provider did not list.
    pub(super) fn has_overage(&self) -> bool {
        self.absent().any(|name| self.is_overage(name))
    }

    /// Recognizes the link or flag that Entra ID sends instead of more than 200 groups.
    fn is_overage(&self, name: &str) -> bool {
        self.sources().any(|it| {
            !it["_claim_names"][name].is_null() || (name == "groups" && is_true(&it["hasgroups"]))
        })
    }

    /// Explains each configured claim that yields no group.
    pub(super) fn notes(&self) -> Vec<String> {
        let empty = self
            .group_claims()
            .filter(|name| self.groups_of(name).is_empty());
        let mut notes: Vec<String> = empty.map(|name| self.explain(name)).collect();
        if !notes.is_empty() && self.groups().is_empty() {
            let client_roles = format!("resource_access.{}.roles", self.settings.client_id);
            let usual = USUAL_GROUP_CLAIMS
                .into_iter()
                .chain([client_roles.as_str()]);
            let found: Vec<_> = usual
                .filter(|name| !self.groups_of(name).is_empty())
                .collect();
            if !found.is_empty() {
                notes.push(format!(
                    "oidc.group_claims could name {}",
                    found.join(" or ")
                ));
            }
        }
        notes
    }

    fn explain(&self, name: &str) -> String {
        let is_absent = self.absent().any(|it| it == name);
        if is_absent && self.is_overage(name) {
            format!(
                "the provider omitted the claim {name} (group overage), so send only the groups \
                 that are assigned to the application, or use app roles"
            )
        } else if is_absent {
            format!("the provider sent no claim {name}")
        } else if name == "email" {
            "the claim email counts only with email_verified".to_owned()
        } else {
            format!("the claim {name} lists no names")
        }
    }
}

/// Finds a claim by a path with dots. Each name in the path can have dots of its own, as URLs and
/// client IDs do, and the longest name wins.
fn find<'a>(claims: &'a Value, path: &str) -> Option<&'a Value> {
    claims.get(path).filter(|it| !it.is_null()).or_else(|| {
        let mut dots = path.rmatch_indices('.');
        dots.find_map(|(index, _)| find(claims.get(&path[..index])?, &path[index + 1..]))
    })
}

fn groups_in(source: &Value, name: &str) -> Vec<String> {
    let claim =
        find(source, name).filter(|_| name != "email" || is_true(&source["email_verified"]));
    let mut groups = Vec::new();
    for item in claim.into_iter().flat_map(items) {
        match item {
            // Zitadel maps each role to its organizations. `{"admin": false}` must grant nothing.
            Value::Object(roles) if roles.values().all(Value::is_object) => {
                groups.extend(roles.keys().cloned());
            }
            other => groups.extend(identifier(other)),
        }
    }
    groups
}

fn account_name(source: &Value, claim: &str) -> Option<String> {
    let text = identifier(items(find(source, claim)?).first()?)?.to_lowercase();
    let text = text.trim_matches(|c: char| !c.is_alphanumeric());
    let text = text.replace(|c: char| !c.is_alphanumeric() && !".-@".contains(c), "_");
    (!text.is_empty()).then(|| text.chars().take(NAME_LENGTH_MAX).collect())
}

/// Treats a single value as an array of one.
pub(super) fn items(value: &Value) -> &[Value] {
    value
        .as_array()
        .map_or(std::slice::from_ref(value), Vec::as_slice)
}

/// Reads a non-empty string or an integer. Rounding could make two other numbers equal.
pub(super) fn identifier(value: &Value) -> Option<String> {
    let text = value.as_str().filter(|it| !it.is_empty());
    text.map(str::to_owned)
        .or(value.as_u64().map(|it| it.to_string()))
}

pub(super) fn is_true(flag: &Value) -> bool {
    *flag == true || flag == "true"
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_path_is_found_however_its_dots_divide_it() {
        let mut random = fastrand::Rng::with_seed(1);
        for _ in 0..500 {
            let names = ["a", "a.b", "b.a.é", "https://a.test/b"];
            let path: Vec<_> = (0..random.u8(1..5))
                .filter_map(|_| random.choice(names))
                .collect();
            let claims = path.iter().rfold(json!({ "roles": 1 }), |inner, name| {
                let mut level = json!({ "a": {}, "a.b": {}, "b": {} });
                level[name] = inner;
                level
            });
            let path = path.join(".");
            assert_eq!(
                find(&claims, &format!("{path}.roles")),
                Some(&json!(1)),
                "{claims}"
            );
            assert_eq!(find(&claims, &format!("{path}.other")), None, "{claims}");
        }
    }
}
