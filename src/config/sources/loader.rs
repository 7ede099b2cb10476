//! Builds [`Settings`] from a file, the environment and `-o` overrides.
//!
//! As in Kafka, only the last value of each key is validated.
//!
//! **Invariant:** messages contain neither the value of a key that is missing from the table nor
//! a value from a config provider. Either may be a secret.

use std::collections::{BTreeMap, BTreeSet};

use super::inputs::{Host, Inputs};
use super::providers::{self, Providers, Unlisted, Unresolved};
use super::{environment, images, unknown, zookeeper};
use crate::error::{ConfigError, ConfigErrors, Place, printable};
use crate::kafka_names::{self, Group, Rest};
use crate::key::{Key, Kind, Support};
use crate::security_keys::logins;
use crate::security_keys::per_listener::{self, ListenerKey};
use crate::security_keys::{AUTHORIZER, PROTOCOL_MAP};
use crate::settings::{Setting, Settings, Source, default_of};
use crate::value::Value;
use crate::{properties, table, tiering};

/// Shown in place of a value that may be a secret.
const HIDDEN: &str = "[hidden]";

/// The only key in which `$` is expected.
const RULE_KEYS: [&str; 2] = [
    "ssl.principal.mapping.rules",
    "sasl.kerberos.principal.to.local.rules",
];

/// Loads the settings, or returns all errors together.
pub(crate) fn load(inputs: Inputs<'_>) -> Result<Settings, ConfigErrors> {
    let mut loader = Loader {
        settings: Settings::defaults(),
        errors: Vec::new(),
        written_as: BTreeMap::new(),
        has_log_dirs: false,
    };
    let with_env = inputs.host.filter(|host| host.variables_are_settings);
    let variables = with_env.map(|host| images::with_file_variables(host, &mut loader.errors));
    let host = inputs.host.map(|host| Host {
        variables: variables.as_ref().unwrap_or(host.variables),
        ..host
    });
    let entries = loader.entries(inputs, host);
    loader.has_log_dirs = (entries.iter()).any(|it| ["log.dir", "log.dirs"].contains(&&*it.name));
    let (of_providers, others): (Vec<&Entry>, Vec<&Entry>) = entries
        .iter()
        .partition(|entry| providers::is_provider_key(&entry.name));
    let of_providers = of_providers.into_iter();
    let providers = Providers {
        settings: of_providers.map(|e| (&*e.name, &*e.text)).collect(),
        host,
    };
    let (of_zookeeper, others): (Vec<&Entry>, Vec<&Entry>) = others
        .into_iter()
        .partition(|entry| entry.name == zookeeper::KEY && !entry.text.trim().is_empty());
    for entry in others {
        match loader.apply(entry, &providers) {
            Ok(()) => {}
            Err(error) if table::is_cluster_key(&entry.name) => {
                loader.settings.add_invalid_cluster_value(*error);
            }
            Err(error) if table::is_kafka_store_key(&entry.name) => {
                loader.settings.add_invalid_store_value(*error);
            }
            Err(error) if matters_only_with_security(entry) => {
                loader.settings.add_invalid_security_value(*error);
            }
            Err(error) => loader.errors.push(*error),
        }
    }
    if let Some(host) = host.filter(|_| loader.errors.is_empty()) {
        let added = add_from_host(&mut loader.settings, host);
        loader.errors.extend(added.err().map(|error| *error));
    }
    for entry in of_zookeeper {
        let text = zookeeper::warning(&entry.place, &loader.settings);
        loader.settings.warn(text);
    }
    if loader.errors.is_empty() {
        Ok(loader.settings)
    } else {
        Err(ConfigErrors(loader.errors))
    }
}

/// Adds what the images' scripts would derive, and the entries of a JAAS file.
fn add_from_host(settings: &mut Settings, host: Host<'_>) -> Applied {
    let mut bitnami_file = None;
    if host.variables_are_settings {
        bitnami_file = images::derive(settings, host)?;
    }
    logins::add_from_file(settings, host, bitnami_file).map_err(|reason| {
        let place = Place::Whole;
        Box::new(ConfigError::Syntax { place, reason })
    })
}

/// One key and its value, as written.
struct Entry {
    place: Place,
    name: String,
    text: String,
}

type Applied = Result<(), Box<ConfigError>>;

impl Entry {
    fn invalid(&self, shown: &str, reason: String, advice: String) -> Box<ConfigError> {
        Box::new(ConfigError::InvalidValue {
            place: self.place.clone(),
            key: self.name.clone(),
            value: printable(shown),
            reason,
            advice,
        })
    }
}

/// Returns whether a node without security may ignore an error in `entry`.
fn matters_only_with_security(entry: &Entry) -> bool {
    let name = entry.name.as_str();
    (table::is_security_key(name) && name != AUTHORIZER)
        || ListenerKey::parse(name).is_some()
        || kafka_names::group_of(name).is_some_and(|group| group.rest == Rest::Refused)
}

/// Returns the lowercase names in the protocol map that takes effect.
fn listener_names(entries: &[Entry]) -> Vec<String> {
    let written = entries.iter().rfind(|entry| entry.name == PROTOCOL_MAP);
    let default = table::broker_key(PROTOCOL_MAP).and_then(|key| key.default);
    let map = written.map(|it| &*it.text).or(default).unwrap_or_default();
    let names = map.split(',').filter_map(|entry| entry.split_once(':'));
    (names.map(|(name, _)| name.trim().to_ascii_lowercase())).collect()
}

fn last_of_each(mut entries: Vec<Entry>) -> Vec<Entry> {
    let mut seen = BTreeSet::new();
    entries.reverse();
    entries.retain(|entry| seen.insert(entry.name.clone()));
    entries.reverse();
    entries
}

struct Loader {
    settings: Settings,
    errors: Vec<ConfigError>,
    /// The name and location with which each key was set. Keys may have aliases.
    written_as: BTreeMap<&'static str, (String, Place)>,
    has_log_dirs: bool,
}

impl Loader {
    /// Returns the entry of each key that takes effect.
    fn entries(&mut self, inputs: Inputs<'_>, host: Option<Host<'_>>) -> Vec<Entry> {
        let mut entries = Vec::new();
        if let Some((name, text)) = inputs.file {
            let found = self.file(name, text);
            entries.extend(self.without_duplicates(found));
        }
        if let Some(host) = host {
            entries.extend(self.environment(host));
        }
        for text in inputs.overrides {
            entries.extend(self.command_line(text));
        }
        let listeners = listener_names(&entries);
        for entry in entries.iter_mut().filter(|it| it.place.is_variable()) {
            if let Some(name) = environment::with_listener_name(&entry.name, &listeners) {
                entry.name = name;
            }
        }
        last_of_each(entries)
    }

    fn file(&mut self, name: &str, text: &str) -> Vec<Entry> {
        let place = |line| Place::File {
            name: name.to_owned(),
            line,
        };
        let properties = properties::parse(text).unwrap_or_else(|error| {
            self.errors.push(ConfigError::Syntax {
                place: place(error.line),
                reason: error.reason.to_owned(),
            });
            Vec::new()
        });
        let entries = properties.into_iter().map(|property| Entry {
            place: place(property.line),
            name: property.key,
            text: property.value,
        });
        entries.collect()
    }

    /// Keeps the last entry of each key, and warns about those that it replaces.
    fn without_duplicates(&mut self, entries: Vec<Entry>) -> Vec<Entry> {
        let mut places = BTreeMap::new();
        for Entry { place, name, .. } in &entries {
            if let Some(earlier) = places.insert(name, place)
                && table::broker_key(name).is_some()
            {
                let text = format!("{place}: `{name}` overrides the value at {earlier}");
                self.settings.warn(text);
            }
        }
        last_of_each(entries)
    }

    fn environment(&mut self, host: Host<'_>) -> Vec<Entry> {
        let mut entries = Vec::new();
        if !host.variables_are_settings {
            if let Some(text) = environment::unread_warning(host.variables) {
                self.settings.warn(text);
            }
            return entries;
        }
        if let Some(text) = environment::jvm_warning(host.variables) {
            self.settings.warn(text);
        }
        for variable in environment::settings(host.variables) {
            let (place, name) = (Place::variable(variable.name), variable.key);
            let unescaped = variable.value.to_str().ok_or(environment::NOT_UTF8);
            let is_used = table::broker_key(&name).is_some() || ListenerKey::parse(&name).is_some();
            let text = match unescaped.and_then(properties::unescape) {
                Ok(unescaped) => {
                    if unescaped.has_lost_backslash && is_used {
                        self.settings.warn(format!(
                            "{place}: a single backslash is dropped, as in a properties file; \
                             write `\\\\` to keep it"
                        ));
                    }
                    unescaped.value
                }
                Err(reason) if is_used || providers::is_provider_key(&name) => {
                    let reason = reason.to_owned();
                    self.errors.push(ConfigError::Syntax { place, reason });
                    continue;
                }
                Err(_) => variable.value.to_string_lossy().into_owned(),
            };
            entries.push(Entry { place, name, text });
        }
        self.without_duplicates(entries)
    }

    fn command_line(&mut self, text: &str) -> Option<Entry> {
        let Some((name, value)) = text.split_once('=') else {
            self.errors.push(ConfigError::Syntax {
                place: Place::Override,
                reason: format!("`{}` has no `=`; write it as -o key=value", printable(text)),
            });
            return None;
        };
        Some(Entry {
            place: Place::Override,
            name: name.trim().to_owned(),
            text: value.to_owned(),
        })
    }

    fn apply(&mut self, entry: &Entry, providers: &Providers<'_>) -> Applied {
        if let Some(key) = table::broker_key(&entry.name) {
            return self.set(key, entry, providers);
        }
        if let Some(name) = ListenerKey::parse(&entry.name) {
            return self.set_per_listener(name, entry, providers);
        }
        match kafka_names::group_of(&entry.name) {
            Some(group) => self.unsupported(group, entry, providers),
            None => self.unknown(entry),
        }
    }

    /// Resolves the config provider references in the value, if it has any.
    fn resolved(
        &mut self,
        entry: &Entry,
        shown: &str,
        providers: &Providers<'_>,
    ) -> Result<Option<String>, Box<ConfigError>> {
        // A password may contain any text.
        let unlisted = match shown {
            HIDDEN => Unlisted::Keep,
            _ => Unlisted::Reject,
        };
        let resolution = (providers.resolve(&entry.text, unlisted))
            .map_err(|Unresolved { reason, advice }| entry.invalid(shown, reason, advice))?;
        if resolution.has_kept {
            let (place, name) = (&entry.place, printable(&entry.name));
            (self.settings).warn(format!("{place}: `{name}` {}", providers::KEPT));
        }
        Ok(resolution.text)
    }

    fn set(&mut self, key: &'static Key, entry: &Entry, providers: &Providers<'_>) -> Applied {
        let Entry { place, name, .. } = entry;
        let is_secret = key.is_sensitive() || tiering::may_hold_credentials(key.name, &entry.text);
        let shown = if is_secret { HIDDEN } else { &entry.text };
        let resolved = self.resolved(entry, shown, providers)?;
        let text = resolved.as_deref().unwrap_or(&entry.text).trim();
        if means_unset(key, text) {
            // This disables stored ACLs, so a reference that resolves to nothing does not count.
            if key.name == AUTHORIZER && resolved.is_none() {
                self.settings.put(Setting {
                    key,
                    value: None,
                    source: Source::Broker(place.clone()),
                });
            }
            return Ok(());
        }
        let value = Value::parse(key, text).map_err(|reason| {
            entry.invalid(shown, reason, format!("expected {}", key.expected()))
        })?;
        // Kafka: "You must set `node.id` to the same value as `broker.id`".
        let written = (name.clone(), place.clone());
        if let Some((alias, at)) = self.written_as.insert(key.name, written)
            && self.settings.value(key.name) != Some(&value)
        {
            let reason = format!("its alias `{alias}` has a different value at {at}");
            return Err(entry.invalid(shown, reason, format!("keep only `{}`", key.name)));
        }
        if let Support::Stored(reason) = key.support
            && default_of(key).as_ref() != Some(&value)
        {
            let text = format!("{place}: `{name}` is stored but has no effect: {reason}");
            self.settings.warn(text);
        }
        if resolved.is_some() {
            let file = providers.whole_file(&entry.text);
            self.settings.mark_provided(key.name, shown.trim(), file);
        } else if key.is_free_text() && !RULE_KEYS.contains(&key.name) && has_shell_syntax(text) {
            self.settings.warn(format!(
                "{place}: `{name}` is set to `{}` literally; quotes, `~`, `$NAME` and trailing \
                 comments are not interpreted",
                printable(shown.trim())
            ));
        }
        self.settings.put(Setting {
            key,
            value: Some(value),
            source: Source::Broker(place.clone()),
        });
        Ok(())
    }

    /// Applies a key with a listener prefix. An empty value overrides the unprefixed key.
    fn set_per_listener(
        &mut self,
        name: ListenerKey,
        entry: &Entry,
        providers: &Providers<'_>,
    ) -> Applied {
        let key = name.key;
        let shown = if key.is_sensitive() {
            HIDDEN
        } else {
            &entry.text
        };
        let resolved = self.resolved(entry, shown, providers)?;
        let text = resolved.as_deref().unwrap_or(&entry.text).trim();
        let value = (!means_unset(key, text)).then(|| Value::parse(key, text));
        let value = value.transpose().map_err(|reason| {
            entry.invalid(shown, reason, format!("expected {}", key.expected()))
        })?;
        if resolved.is_some() {
            let file = providers.whole_file(&entry.text);
            (self.settings).mark_provided(&name.full_name(), shown.trim(), file);
        }
        let source = Source::Broker(entry.place.clone());
        let setting = Setting { key, value, source };
        self.settings.put_per_listener(name, setting);
        Ok(())
    }

    /// Handles one of Kafka's broker keys that Ringlog does not implement. References are resolved
    /// only if the value matters, so a provider is never asked for an unused secret.
    fn unsupported(&mut self, group: &Group, entry: &Entry, providers: &Providers<'_>) -> Applied {
        let (place, name, reason) = (&entry.place, printable(&entry.name), group.reason);
        if group.rest != Rest::Refused {
            if !entry.text.trim().is_empty() {
                let text = format!("{place}: `{name}` has no effect: {reason}");
                self.settings.warn(text);
            }
            return Ok(());
        }
        let resolved = self.resolved(entry, HIDDEN, providers)?;
        if resolved.as_deref().unwrap_or(&entry.text).trim().is_empty() {
            return Ok(());
        }
        let advice = "remove the key to start without this protection".to_owned();
        Err(entry.invalid(HIDDEN, reason.to_owned(), advice))
    }

    fn unknown(&mut self, entry: &Entry) -> Applied {
        let (place, name) = (&entry.place, printable(&entry.name));
        let unknown::Unknown { advice, risk } =
            unknown::classify(&entry.name, &entry.text, self.has_log_dirs);
        // Release 0.1.0 accepted any key with a listener prefix, also in `-o`.
        let is_strict = *place == Place::Override && !name.starts_with(per_listener::PREFIX);
        if !is_strict && let Some(intended) = unknown::intended_protection(&entry.name) {
            let advice = format!("{}; did you mean `{intended}`?", unknown::LESS_SECURE);
            let (place, key) = (place.clone(), name);
            let error = ConfigError::UnknownKey { place, key, advice };
            self.settings.add_invalid_security_value(error);
            return Ok(());
        }
        if risk.is_some() || is_strict {
            let advice = advice.unwrap_or_else(|| "correct or remove it".to_owned());
            return Err(Box::new(ConfigError::UnknownKey {
                place: place.clone(),
                key: name,
                advice: match risk {
                    Some(risk) => format!("{risk}; {advice}"),
                    None => advice,
                },
            }));
        }
        self.settings.warn(match advice {
            Some(advice) => format!("{place}: ignoring unknown key `{name}`; {advice}"),
            None if place.is_variable() || unknown::looks_like_a_key(&entry.name) => {
                format!("{place}: ignoring unknown key `{name}`")
            }
            None => format!("{place}: ignoring an unknown key (not shown: it may be a secret)"),
        });
        Ok(())
    }
}

/// Returns whether `text` is how Kafka's tools and templates write "not set". An empty `log.dirs`
/// is an error, as in Kafka, because records would go to a directory that the operator did not
/// choose.
fn means_unset(key: &Key, text: &str) -> bool {
    match key.name {
        "node.id" => text == "-1",
        "log.dirs" => false,
        _ => {
            let is_text = matches!(key.kind, Kind::String | Kind::StringList | Kind::Password);
            text.is_empty() && is_text && key.default.is_none()
        }
    }
}

/// Returns whether the author probably expected a shell to process `text`.
fn has_shell_syntax(text: &str) -> bool {
    text.starts_with(['"', '\'', '“', '‘', '~'])
        || text.contains('$')
        || text.contains(" #")
        || text.contains("\t#")
}
