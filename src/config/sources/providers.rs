//! Config providers (KIP-297, KIP-421): `${provider:path:key}` and `${provider:key}` in values.
//!
//! Kafka leaves a reference that it cannot resolve in the value. Here that is an error, because a
//! literal `${env:DATA}` in `log.dirs` would put records in the wrong directory. Only text
//! that may be a password is kept if it names no provider.
//!
//! **Invariant:** no error contains a resolved value or any content of a provider's file.

use std::collections::BTreeMap;
use std::path::{Component, Path, PathBuf};

use super::encoding::decode_properties;
use super::inputs::Host;
use crate::properties;
use crate::regex::{Dialect, Pattern};

/// The key that lists the providers, and the prefix of their own keys.
pub const PROVIDERS_KEY: &str = "config.providers";

/// Returns whether `name` configures the providers themselves.
pub fn is_provider_key(name: &str) -> bool {
    let rest = name.strip_prefix(PROVIDERS_KEY);
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
}

/// Kafka's built-in providers.
#[derive(Clone, Copy)]
enum Class {
    Environment,
    File,
    Directory,
}

impl Class {
    fn of_conventional_name(provider: &str) -> Option<Class> {
        match provider {
            "env" => Some(Class::Environment),
            "file" => Some(Class::File),
            "dir" | "directory" => Some(Class::Directory),
            _ => None,
        }
    }
}

/// What to do with `${a:b}` if no provider is named `a`. With a conventional name such as `env`, it
/// is always an error.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Unlisted {
    Reject,
    Keep,
}

pub struct Resolution {
    /// The value, if a reference in it was replaced.
    pub text: Option<String>,
    /// Whether text in the form of a reference was kept.
    pub has_kept: bool,
}

/// The warning for [`Resolution::has_kept`], after the key.
pub const KEPT: &str =
    "contains `${...:...}` literally, because `config.providers` lists no provider of that name";

/// The parts of `${provider:path:key}`. The path is empty in `${provider:key}`.
#[derive(Clone, Copy)]
struct Reference<'a> {
    provider: &'a str,
    path: &'a str,
    key: &'a str,
}

impl Reference<'_> {
    /// Parses the text between the braces. Text without a colon is not a reference.
    fn parse(text: &str) -> Option<Reference<'_>> {
        let (provider, rest) = text.split_once(':')?;
        let (path, key) = rest.split_once(':').unwrap_or(("", rest));
        Some(Reference {
            provider,
            path,
            key,
        })
    }
}

/// The providers of one configuration.
pub struct Providers<'a> {
    /// The settings for which [`is_provider_key`] holds.
    pub settings: BTreeMap<&'a str, &'a str>,
    pub host: Option<Host<'a>>,
}

impl Providers<'_> {
    /// Replaces every reference in `text`. Resolved values are not searched for further references.
    /// An error gives the cause and the remedy.
    pub fn resolve(&self, text: &str, unlisted: Unlisted) -> Result<Resolution, Unresolved> {
        let mut resolved = String::new();
        let (mut has_reference, mut has_kept) = (false, false);
        let mut rest = text;
        while let Some((before, after)) = rest.split_once("${")
            && let Some((inside, after)) = after.split_once('}')
        {
            let reference = Reference::parse(inside);
            let is_kept = reference.is_some_and(|Reference { provider, .. }| {
                unlisted == Unlisted::Keep
                    && !self.is_listed(provider)
                    && Class::of_conventional_name(provider).is_none()
            });
            match reference.filter(|_| !is_kept) {
                Some(reference) => {
                    resolved.push_str(before);
                    resolved.push_str(&self.look_up(reference)?);
                    has_reference = true;
                }
                None => resolved.push_str(&rest[..rest.len() - after.len()]),
            }
            has_kept |= is_kept;
            rest = after;
        }
        Ok(Resolution {
            text: has_reference.then(|| resolved + rest),
            has_kept,
        })
    }

    /// Returns the file whose content `text` stands for, if `text` is one such reference alone.
    pub(super) fn whole_file(&self, text: &str) -> Option<PathBuf> {
        let inside = text.trim().strip_prefix("${")?.strip_suffix('}')?;
        let reference = Reference::parse(inside).filter(|_| !inside.contains('}'))?;
        matches!(self.class(reference.provider), Ok(Class::Directory))
            .then(|| Path::new(reference.path).join(reference.key))
    }

    fn is_listed(&self, provider: &str) -> bool {
        let listed = self.settings.get(PROVIDERS_KEY).copied().unwrap_or("");
        !provider.is_empty() && listed.split(',').any(|name| name.trim() == provider)
    }

    fn look_up(&self, reference: Reference<'_>) -> Result<String, Unresolved> {
        let class = self.class(reference.provider)?;
        let Some(host) = self.host else {
            return Err(unresolved(
                "config providers are available only in `ringlog start` and `ringlog format`",
                "replace the reference with its value",
            ));
        };
        match class {
            Class::Environment => self.variable(host, reference),
            Class::File => self.property(host, reference),
            Class::Directory => self.file_content(host, reference),
        }
    }

    /// Finds a provider's class. Without a `class` setting, its conventional name decides.
    fn class(&self, provider: &str) -> Result<Class, Unresolved> {
        if !self.is_listed(provider) {
            return Err(unresolved(
                format!("there is no config provider named `{provider}`"),
                format!("add it to `{PROVIDERS_KEY}`, or replace the reference with its value"),
            ));
        }
        let class = self.setting(provider, "class");
        let class = match class.and_then(|class| class.rsplit('.').next()) {
            Some("EnvVarConfigProvider") => Some(Class::Environment),
            Some("FileConfigProvider") => Some(Class::File),
            Some("DirectoryConfigProvider") => Some(Class::Directory),
            Some(_) => None,
            None => Class::of_conventional_name(provider),
        };
        class.ok_or_else(|| {
            unresolved(
                format!("config provider `{provider}` is not one of Kafka's built-in providers"),
                format!(
                    "set `{PROVIDERS_KEY}.{provider}.class` to EnvVarConfigProvider, \
                     FileConfigProvider or DirectoryConfigProvider"
                ),
            )
        })
    }

    fn setting(&self, provider: &str, name: &str) -> Option<&str> {
        let key = format!("{PROVIDERS_KEY}.{provider}.{name}");
        let value = self.settings.get(key.as_str())?.trim();
        (!value.is_empty()).then_some(value)
    }

    fn variable(&self, host: Host<'_>, reference: Reference<'_>) -> Result<String, Unresolved> {
        let Reference { provider, key, .. } = reference;
        if !reference.path.is_empty() {
            return Err(unresolved(
                format!("config provider `{provider}` takes neither a path nor a default value"),
                format!("write ${{{provider}:NAME}}"),
            ));
        }
        if let Some(pattern) = self.setting(provider, "param.allowlist.pattern") {
            let setting = format!("`{PROVIDERS_KEY}.{provider}.param.allowlist.pattern`");
            let allowed = Pattern::parse(pattern, Dialect::Java).and_then(|it| it.whole());
            let allowed = allowed.map_err(|error| {
                let reason = format!("{setting} is not a supported regular expression ({error})");
                unresolved(reason, "correct the pattern")
            })?;
            if !allowed.is_match(key) {
                let reason = format!("environment variable {key} does not match {setting}");
                return Err(unresolved(reason, "extend the pattern"));
            }
        }
        let Some(value) = host.variables.get(key) else {
            let reason = format!("environment variable {key} is not set");
            return Err(unresolved(reason, "set it, or correct the reference"));
        };
        value.to_str().map(str::to_owned).ok_or_else(|| {
            let reason = format!("environment variable {key} is not valid UTF-8");
            unresolved(reason, "correct its value")
        })
    }

    fn property(&self, host: Host<'_>, reference: Reference<'_>) -> Result<String, Unresolved> {
        let Reference { path, key, .. } = reference;
        let text = self.read(host, reference, Path::new(path))?;
        let properties = properties::parse(&text)
            .map_err(|error| unresolved(format!("{path}:{}", error.line), error.reason))?;
        let last = properties.into_iter().rfind(|property| property.key == key);
        last.map(|property| property.value).ok_or_else(|| {
            let reason = format!("{path} has no key `{key}`");
            unresolved(reason, "add it, or correct the reference")
        })
    }

    fn file_content(&self, host: Host<'_>, reference: Reference<'_>) -> Result<String, Unresolved> {
        let Reference { path, key, .. } = reference;
        if key.contains('/') {
            let reason = format!("`{key}` is not a file name");
            return Err(unresolved(reason, "put the directory before the colon"));
        }
        self.read(host, reference, &Path::new(path).join(key))
    }

    fn read(
        &self,
        host: Host<'_>,
        reference: Reference<'_>,
        file: &Path,
    ) -> Result<String, Unresolved> {
        let (provider, shown) = (reference.provider, file.display());
        if reference.path.is_empty() {
            return Err(unresolved(
                format!("config provider `{provider}` needs a path"),
                format!("write ${{{provider}:PATH:KEY}}"),
            ));
        }
        if let Some(allowed) = self.setting(provider, "param.allowed.paths") {
            let normal = normalized(file);
            let roots = allowed.split(',').map(|root| Path::new(root.trim()));
            let mut roots = roots.filter(|root| root.is_absolute());
            if !roots.any(|root| normal.starts_with(normalized(root))) {
                return Err(unresolved(
                    format!("{shown} is outside `{PROVIDERS_KEY}.{provider}.param.allowed.paths`"),
                    "add its absolute path to that list",
                ));
            }
        }
        let bytes = (host.read_file)(file).map_err(|cause| {
            let reason = format!("cannot read {shown}: {cause}");
            unresolved(reason, "check the path and its permissions")
        })?;
        decode_properties(&bytes)
            .map_err(|remedy| unresolved(format!("cannot decode {shown}"), remedy))
    }
}

/// Why a reference cannot be resolved.
pub struct Unresolved {
    pub reason: String,
    pub advice: String,
}

fn unresolved(reason: impl Into<String>, advice: impl Into<String>) -> Unresolved {
    Unresolved {
        reason: reason.into(),
        advice: advice.into(),
    }
}

/// Removes `.` and `..` without following links, as Java's `Path.normalize` does.
fn normalized(path: &Path) -> PathBuf {
    let mut normal = PathBuf::new();
    for component in path.components() {
        match component {
            Component::CurDir => {}
            Component::ParentDir => _ = normal.pop(),
            other => normal.push(other),
        }
    }
    normal
}
