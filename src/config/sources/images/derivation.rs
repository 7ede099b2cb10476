//! Applies derived settings, and names the variables from which nothing was derived.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use super::variables::{COMMANDS, is_bitnami, reason_for_no_effect, unreadable};
use crate::broker::listener;
use crate::cluster::ROLES;
use crate::error::{ConfigError, Place, printable};
use crate::jaas::JaasFile;
use crate::security_keys::per_listener::ListenerKey;
use crate::security_keys::{protocol_of, used_listeners};
use crate::sources::environment;
use crate::{Host, SecurityProtocol, Setting, Settings, Source, Value, table};

const LISTENERS: &str = "listeners";
const ADVERTISED: &str = "advertised.listeners";

/// Bitnami's image copies the first directory over the second.
const MOUNTED_DIRECTORY: &str = "/bitnami/kafka/config";
const INSTALLED_DIRECTORY: &str = "/opt/bitnami/kafka/config";

pub(super) type Derived<T = ()> = Result<T, Box<ConfigError>>;

/// Adds the derived settings. Returns Bitnami's JAAS file, if there is one and SASL is in use.
pub(crate) fn derive(settings: &mut Settings, host: Host<'_>) -> Derived<Option<JaasFile>> {
    let mut derivation = Derivation {
        settings,
        host,
        is_bitnami: is_bitnami(host.variables),
        used: BTreeSet::new(),
    };
    derivation.reject_commands()?;
    derivation.listeners()?;
    derivation.stores()?;
    let jaas_file = derivation.users()?;
    if let Some(variable) = derivation.take("KAFKA_INITIAL_CONTROLLERS")? {
        derivation.settings.first_metadata_mut().initial_controllers = Some(variable.value);
    }
    derivation.warn_about_unused();
    Ok(jaas_file)
}

/// A variable that is set and not empty. Its value can be a secret.
pub(super) struct Variable {
    pub(super) place: Place,
    pub(super) value: String,
}

pub(super) fn failure(place: &Place, reason: impl Into<String>) -> Box<ConfigError> {
    Box::new(ConfigError::Syntax {
        place: place.clone(),
        reason: reason.into(),
    })
}

/// Returns the location of a setting that Bitnami's image has without any variable.
pub(super) fn bitnami_default() -> Place {
    Place::Environment("default of Bitnami's image".to_owned())
}

pub(super) struct Derivation<'a> {
    pub(super) settings: &'a mut Settings,
    pub(super) host: Host<'a>,
    pub(super) is_bitnami: bool,
    /// The variables that have had an effect, or their own warning.
    used: BTreeSet<String>,
}

impl Derivation<'_> {
    /// Returns a variable, which then counts as used.
    pub(super) fn take(&mut self, name: &str) -> Derived<Option<Variable>> {
        let Some(value) = self.host.variables.get(name).filter(|it| !it.is_empty()) else {
            return Ok(None);
        };
        self.used.insert(name.to_owned());
        let place = Place::variable(name);
        let value = value.to_str().map(str::to_owned);
        let value = value.ok_or_else(|| failure(&place, environment::NOT_UTF8))?;
        Ok(Some(Variable { place, value }))
    }

    /// Returns where a key, with or without a listener prefix, was set.
    pub(super) fn place_of(&self, name: &str) -> Option<&Place> {
        match &self.settings.get_any(name)?.source {
            Source::Broker(place) => Some(place),
            _ => None,
        }
    }

    /// Returns whether a setting from `place` may replace the key's value, and warns if not.
    pub(super) fn may_set(&mut self, name: &str, place: &Place) -> bool {
        let Some(earlier) = self.place_of(name) else {
            return true;
        };
        if *place == bitnami_default() {
            return false;
        }
        let is_in_file = matches!(earlier, Place::File { .. });
        if !is_in_file {
            let text = format!("{place} has no effect on `{name}`, which is set at {earlier}");
            self.settings.warn(text);
        }
        is_in_file
    }

    pub(super) fn set(&mut self, name: &str, text: &str, place: &Place) -> Derived {
        if self.may_set(name, place) {
            self.replace(name, text, place)?;
        }
        Ok(())
    }

    fn replace(&mut self, name: &str, text: &str, place: &Place) -> Derived {
        let prefixed = ListenerKey::parse(name);
        let key = table::broker_key(name).or(prefixed.as_ref().map(|it| it.key));
        let key = key.expect("only keys of the table are derived");
        let value = Value::parse(key, text);
        let value =
            value.map_err(|reason| failure(place, format!("invalid `{name}`: {reason}")))?;
        let setting = Setting {
            key,
            value: Some(value),
            source: Source::Broker(place.clone()),
        };
        self.settings.unmark_provided(name);
        match prefixed {
            Some(name) => self.settings.put_per_listener(name, setting),
            None => self.settings.put(setting),
        }
        Ok(())
    }

    /// Returns the lowercase names of the listeners whose protocol has a property.
    pub(super) fn listeners_with(&self, property: fn(SecurityProtocol) -> bool) -> Vec<String> {
        let mut names = used_listeners(self.settings);
        names.retain(|name| {
            !name.is_empty() && protocol_of(self.settings, name).is_some_and(property)
        });
        names.iter().map(|it| it.to_ascii_lowercase()).collect()
    }

    /// Looks for a file in Bitnami's configuration directories. A file that exists but cannot be
    /// read is an error.
    pub(super) fn bitnami_file(&mut self, name: &str) -> Derived<Option<PathBuf>> {
        const VARIABLE: &str = "KAFKA_MOUNTED_CONF_DIR";
        let mounted = self.host.variables.get(VARIABLE);
        let mounted = mounted.filter(|it| !it.is_empty()).map(Path::new);
        let mounted = mounted.unwrap_or(Path::new(MOUNTED_DIRECTORY));
        for directory in [mounted, Path::new(INSTALLED_DIRECTORY)] {
            let path = directory.join(name);
            match (self.host.read_file)(&path) {
                Ok(_) => {
                    self.used.insert(VARIABLE.to_owned());
                    return Ok(Some(path));
                }
                Err(cause) if cause.kind() == ErrorKind::NotFound => {}
                Err(cause) => return Err(failure(&Place::Whole, unreadable(&path, &cause))),
            }
        }
        Ok(None)
    }

    /// Ignoring a command would give every node the same ID, or start it as a single node.
    fn reject_commands(&mut self) -> Derived {
        for (name, key) in COMMANDS {
            if self.place_of(key).is_none()
                && let Some(variable) = self.take(name)?
            {
                let reason = format!(
                    "Ringlog runs no shell commands; run it in the container's entry point, and \
                     pass its output as `-o {key}=...`"
                );
                return Err(failure(&variable.place, reason));
            }
        }
        Ok(())
    }

    /// Derives `listeners` from the advertised ones. A file's `listeners` stay if they have every
    /// advertised name, because they may be restricted to one interface on purpose.
    fn listeners(&mut self) -> Derived {
        let place = self.place_of(ADVERTISED).filter(|it| it.is_variable());
        let Some(place) = place.cloned() else {
            return Ok(());
        };
        let parse = |key| listener::parse(self.settings.list(key), true).unwrap_or_default();
        let (bound, advertised) = (parse(LISTENERS), parse(ADVERTISED));
        let controllers = self.settings.list("controller.listener.names");
        let is_complete = advertised.iter().all(|wanted| {
            bound.iter().any(|it| it.name == wanted.name)
                || (controllers.iter()).any(|it| it.eq_ignore_ascii_case(&wanted.name))
        });
        let is_chosen = match self.place_of(LISTENERS) {
            Some(Place::File { .. }) => is_complete,
            other => other.is_some(),
        };
        if is_chosen || advertised.is_empty() || self.settings.list(ROLES) == ["controller"] {
            return Ok(());
        }
        if place == Place::variable("KAFKA_CFG_ADVERTISED_LISTENERS") {
            // Bitnami's image derives nothing, so Kafka's default applies.
            return self.set(LISTENERS, "PLAINTEXT://:9092", &bitnami_default());
        }
        let entries = advertised.iter();
        let entries = entries.map(|it| format!("{}://0.0.0.0:{}", it.name, it.port));
        self.replace(LISTENERS, &entries.collect::<Vec<_>>().join(","), &place)
    }

    fn warn_about_unused(&mut self) {
        for (name, value) in self.host.variables {
            if let Some(reason) = reason_for_no_effect(name)
                && !value.is_empty()
                && !self.used.contains(name)
            {
                let name = printable(name);
                let text = format!("environment variable {name} has no effect: {reason}");
                self.settings.warn(text);
            }
        }
    }
}
