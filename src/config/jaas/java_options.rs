//! The system properties in `KAFKA_OPTS`, which Kafka's scripts pass to Java.

use std::collections::BTreeMap;
use std::path::PathBuf;

use crate::Variables;

pub(crate) const VARIABLE: &str = "KAFKA_OPTS";

const JAAS_PROPERTY: &str = "java.security.auth.login.config";
pub(crate) const KRB5_PROPERTY: &str = "java.security.krb5.conf";

/// The maximum size of a text after `${name}` is expanded, in bytes.
const EXPANDED_SIZE_MAX: usize = 1 << 20;

/// System properties by name. Values can be secrets.
#[derive(Default)]
pub struct JavaOptions(BTreeMap<String, String>);

impl JavaOptions {
    /// Reads the `-Dname=value` words. The scripts split the variable at white space and do not
    /// interpret quotes. Quotes around a whole word or value, as Compose lists keep them, are
    /// removed here.
    pub fn of(variables: &Variables) -> JavaOptions {
        let text = |name| variables.get(name).map(|value| value.to_string_lossy());
        let mut properties = BTreeMap::new();
        properties.extend(text("HOME").map(|home| ("user.home".to_owned(), home.into_owned())));
        for word in text(VARIABLE).unwrap_or_default().split_ascii_whitespace() {
            if let Some(property) = word.trim_matches(['"', '\'']).strip_prefix("-D") {
                let (name, value) = property.split_once('=').unwrap_or((property, ""));
                let is_path = name == JAAS_PROPERTY;
                let unquoted = value.trim_start_matches(['"', '\'']);
                let as_written = word.split_once('=').map_or("", |(_, value)| value);
                let value = if is_path { unquoted } else { as_written };
                properties.insert(name.to_owned(), value.to_owned());
            }
        }
        JavaOptions(properties)
    }

    pub(crate) fn names_jaas_file(&self) -> bool {
        self.0.contains_key(JAAS_PROPERTY)
    }

    /// Returns a property that names a file or a host, without quotes around it.
    pub(crate) fn path(&self, name: &str) -> Option<&str> {
        let value = self.0.get(name)?.trim_matches(['"', '\'']);
        (!value.is_empty()).then_some(value)
    }

    /// Returns whether a property is set that Ringlog reads.
    pub(crate) fn has_effect(&self) -> bool {
        self.names_jaas_file() || self.path(KRB5_PROPERTY).is_some()
    }

    /// Returns the path of the JAAS file, which may be given as a `file:` URL.
    pub(crate) fn jaas_path(&self) -> Result<Option<PathBuf>, String> {
        let Some(value) = self.0.get(JAAS_PROPERTY) else {
            return Ok(None);
        };
        let fail = |reason: &str| format!("{JAAS_PROPERTY} in {VARIABLE}: {reason}");
        // A second `=` tells Java to read no other JAAS files.
        let value = value.strip_prefix('=').unwrap_or(value);
        let value = self.expand(value).map_err(|reason| fail(&reason))?;
        match value.split_once(':') {
            Some((scheme, rest)) if scheme.eq_ignore_ascii_case("file") => {
                let path = file_url_path(rest);
                path.map(Some)
                    .ok_or_else(|| fail("expected a URL such as file:///etc/kafka/jaas.conf"))
            }
            Some(("http" | "https" | "jar" | "classpath", _)) => {
                Err(fail("only local files are read; give a path"))
            }
            _ if value.is_empty() => Err(fail("the path is empty; set it, or remove the option")),
            _ => Ok(Some(value.into())),
        }
    }

    /// Replaces each `${name}` with that system property, as Java does in JAAS files.
    pub(super) fn expand(&self, text: &str) -> Result<String, String> {
        let (mut expanded, mut rest) = (String::new(), text);
        while let Some((before, after)) = rest.split_once("${") {
            // Java keeps `${{...}}`, and a `${` that is not closed.
            let is_kept = after.starts_with('{');
            let Some((name, after)) = after.split_once(if is_kept { "}}" } else { "}" }) else {
                break;
            };
            if is_kept {
                expanded.push_str(&rest[..rest.len() - after.len()]);
            } else {
                let value = self.0.get(name).map(String::as_str);
                let value = value.or((name == "/").then_some("/")).ok_or_else(|| {
                    format!(
                        "a value contains `${{...}}`, which names no system property; define it \
                         with -D in {VARIABLE}"
                    )
                })?;
                expanded.extend([before, value]);
            }
            if expanded.len() > EXPANDED_SIZE_MAX {
                return Err(format!("a value expands to over {EXPANDED_SIZE_MAX} bytes"));
            }
            rest = after;
        }
        Ok(expanded + rest)
    }
}

/// Returns the path in the part of a URL after `file:`, unless it is invalid or on another host.
pub(crate) fn file_url_path(rest: &str) -> Option<PathBuf> {
    let path = match rest.strip_prefix("//") {
        Some(rest) => {
            let path = rest.strip_prefix("localhost").unwrap_or(rest);
            path.starts_with('/').then_some(path)?
        }
        None => rest,
    };
    let mut parts = path.split('%');
    let mut bytes = parts.next().unwrap_or_default().as_bytes().to_vec();
    for part in parts {
        let (digits, rest) = part.split_at_checked(2)?;
        bytes.push(u8::from_str_radix(digits, 16).ok()?);
        bytes.extend_from_slice(rest.as_bytes());
    }
    let path = String::from_utf8(bytes).ok().filter(|it| !it.is_empty());
    path.map(PathBuf::from)
}
