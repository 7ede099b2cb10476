//! `group.consumer.assignors`, which in Kafka may also name Java classes.

use crate::error::printable;
use crate::settings::{Setting, Settings, default_of};
use crate::value::Value;

const KEY: &str = "group.consumer.assignors";

const CLASS_PREFIX: &str = "org.apache.kafka.coordinator.group.assignor.";

/// Reduces the list to distinct short names. Custom classes are dropped with a warning, so that a
/// file written for Kafka starts; if nothing remains, the default applies.
pub(crate) fn normalize(settings: &mut Settings) {
    let mut names: Vec<String> = Vec::new();
    for (number, entry) in (1..).zip(settings.list(KEY).to_vec()) {
        let name = match (entry.as_str(), entry.strip_prefix(CLASS_PREFIX)) {
            ("uniform", _) | (_, Some("UniformAssignor")) => "uniform",
            ("range", _) | (_, Some("RangeAssignor")) => "range",
            _ => {
                // A value from a config provider may be a secret.
                let shown = match settings.provider_reference(KEY) {
                    Some(_) => format!("entry {number}"),
                    None => format!("`{}`", printable(&entry)),
                };
                settings.warn(format!(
                    "ignoring {shown} in `{KEY}`: Ringlog has only the `uniform` and `range` \
                     assignors"
                ));
                continue;
            }
        };
        if !names.iter().any(|known| known == name) {
            names.push(name.to_owned());
        }
    }
    if let Some(setting) = settings.get(KEY).cloned() {
        let value = if names.is_empty() {
            default_of(setting.key)
        } else {
            Some(Value::List(names))
        };
        settings.put(Setting { value, ..setting });
    }
}
