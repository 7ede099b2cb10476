//! The options of Java's `Krb5LoginModule`, and librdkafka's equivalent properties.

use std::path::Path;

use super::keytab::Keys;
use super::krb5::Krb5;
use crate::jaas::file_url_path;
use crate::security::sasl::jaas;
use crate::security::sasl::mechanism::Settings;
use crate::security::{SecurityError, files};

const SERVICE_KEY: &str = "sasl.kerberos.service.name";
const SERVICE_DEFAULT: &str = "kafka";

const KEYTAB_SIZE_MAX: usize = 16 << 20;

/// A keytab or a ticket cache.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Location {
    /// The one that the environment or krb5.conf names.
    Default,
    /// `TYPE:name`, as the library writes it.
    Named(String),
}

impl Location {
    /// Parses a path, a `file:` URL or a name such as `KCM:`.
    fn parse(text: Option<&str>) -> Location {
        let Some(text) = text else {
            return Location::Default;
        };
        let is_type = |kind: &str| kind.bytes().all(|it| it.is_ascii_uppercase());
        Location::Named(match text.split_once(':') {
            Some(("file", rest)) => {
                let path = file_url_path(rest).unwrap_or_else(|| rest.into());
                format!("FILE:{}", path.display())
            }
            Some((kind, _)) if is_type(kind) => text.to_owned(),
            _ => format!("FILE:{text}"),
        })
    }

    pub(super) fn name(&self) -> Option<&str> {
        match self {
            Location::Default => None,
            Location::Named(name) => Some(name),
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct KerberosOptions {
    /// Required with a keytab.
    pub(super) principal: Option<String>,
    pub(super) keytab: Option<Location>,
    /// As in Java, it is tried before the keytab.
    pub(super) cache: Option<Location>,
    /// The first component of the brokers' principals.
    pub(super) service: String,
}

impl KerberosOptions {
    /// Reads the options. Without a JAAS entry or a keytab, they select the default ticket cache.
    pub(super) fn read(settings: &Settings<'_>) -> Result<KerberosOptions, SecurityError> {
        let options = jaas::options(settings)?;
        let get = |name: &str| options.get(name).map(String::as_str);
        let is_true = |name| get(name).is_some_and(|it| it.eq_ignore_ascii_case("true"));
        let keytab = match settings.get("sasl.kerberos.keytab") {
            Some(path) => Some(Location::parse(Some(path))),
            None => is_true("useKeyTab").then(|| Location::parse(get("keyTab"))),
        };
        let has_entry = settings.get(jaas::KEY).is_some();
        let uses_cache = is_true("useTicketCache") || (!has_entry && keytab.is_none());
        let principal = settings.get("sasl.kerberos.principal").or(get("principal"));
        if keytab.is_some() && principal.is_none_or(|it| it.is_empty() || it == "*") {
            let reason = "a keytab needs the name of one principal; add principal=\"NAME@REALM\"";
            return Err(settings.error(jaas::KEY, reason));
        }
        let service = match (settings.get(SERVICE_KEY), get("serviceName")) {
            (Some(of_key), Some(of_entry)) if of_key != of_entry => {
                let reason = "it differs from the JAAS option serviceName; remove one of them";
                return Err(settings.error(SERVICE_KEY, reason));
            }
            (of_key, of_entry) => of_key.or(of_entry).unwrap_or(SERVICE_DEFAULT),
        };
        Ok(KerberosOptions {
            principal: principal.map(str::to_owned),
            keytab,
            cache: uses_cache.then(|| Location::parse(get("ticketCache"))),
            service: service.to_owned(),
        })
    }

    /// Adds the default realm to the principal.
    pub(super) fn complete_principal(&mut self, krb5: &Krb5) -> Result<(), String> {
        if let Some(name) = &mut self.principal {
            let full_name = krb5.full_name(name);
            *name = full_name.map_err(|error| format!("invalid principal {name}: {error}"))?;
        }
        Ok(())
    }
}

/// Checks that a keytab has a key of `principal`. It does not contact the KDC.
pub(super) fn check_keytab<'a>(
    krb5: &'a Krb5,
    principal: &str,
    keytab: &Location,
) -> Result<Keys<'a>, String> {
    let name = keytab.name().unwrap_or("the default keytab");
    // The library would wait for a pipe, and its messages name no remedy.
    if let Some(path) = name.strip_prefix("FILE:").map(Path::new) {
        if files::is_special(path) {
            return Err(format!("the keytab {} is not a file", path.display()));
        }
        let bytes = files::read(path, KEYTAB_SIZE_MAX).map_err(|it| format!("keytab: {it}"))?;
        if !matches!(bytes[..], [5, 1 | 2, ..]) {
            return Err(format!(
                "{} is not a keytab; export it with kadmin or ktutil, and copy it as a binary file",
                path.display()
            ));
        }
    }
    let keys = Keys::read(krb5, principal, keytab.name());
    let name = name.trim_start_matches("FILE:");
    keys.map_err(|error| format!("cannot use {name} for {principal}: {error}"))
}
