//! The settings of a single group (config resource type 32), which override broker keys.

use super::describe::{ConfigSource, Described, DescribedSynonym};
use super::dynamic::Overrides;
use super::key::{Key, Kind, Valid};
use super::settings::Settings;
use super::value::Value;

/// A group key, and the broker keys that give its default and its bounds.
struct GroupKey {
    key: Key,
    default: &'static str,
    min: &'static str,
    max: &'static str,
}

const fn positive(name: &'static str, doc: &'static str) -> Key {
    let key = Key::broker(name, Kind::Int).dynamic();
    key.valid(Valid::AtLeast(1)).doc(doc)
}

static HEARTBEAT: GroupKey = GroupKey {
    key: positive(
        "consumer.heartbeat.interval.ms",
        "The heartbeat interval of this group's members under the consumer protocol.",
    ),
    default: "group.consumer.heartbeat.interval.ms",
    min: "group.consumer.min.heartbeat.interval.ms",
    max: "group.consumer.max.heartbeat.interval.ms",
};

static SESSION: GroupKey = GroupKey {
    key: positive(
        "consumer.session.timeout.ms",
        "The session timeout of this group's members under the consumer protocol.",
    ),
    default: "group.consumer.session.timeout.ms",
    min: "group.consumer.min.session.timeout.ms",
    max: "group.consumer.max.session.timeout.ms",
};

static KEYS: [&GroupKey; 2] = [&HEARTBEAT, &SESSION];

impl GroupKey {
    fn own_value(&self, overrides: &Overrides) -> Option<i64> {
        overrides.get(self.key.name)?.parse().ok()
    }

    fn value(&self, broker: &Settings, overrides: &Overrides) -> i64 {
        let own = self.own_value(overrides);
        own.unwrap_or_else(|| broker.number(self.default))
    }
}

pub(crate) fn key(name: &str) -> Option<&'static Key> {
    let found = KEYS.into_iter().find(|row| row.key.name == name);
    found.map(|row| &row.key)
}

/// Checks one setting by itself and returns its value as it is stored: a plain decimal number.
pub(crate) fn normalize(name: &str, text: &str) -> Result<String, String> {
    let Some(key) = key(name) else {
        return Err(match name.split_once('.') {
            Some((kind @ ("share" | "streams"), _)) => {
                format!("Unsupported group config name: {name}; Ringlog has no {kind} groups")
            }
            _ => format!("Unknown group config name: {name}"),
        });
    };
    let value = Value::parse(key, text)
        .map_err(|reason| format!("Invalid value {text} for configuration {name}: {reason}"))?;
    Ok(value.to_string())
}

/// Checks all settings of a group against the broker's bounds, with Kafka's messages, and returns
/// them as they are stored.
pub(crate) fn validate(broker: &Settings, wanted: &Overrides) -> Result<Overrides, String> {
    let mut overrides = Overrides::new();
    for (name, text) in wanted {
        overrides.insert(name.clone(), normalize(name, text)?);
    }
    for row in KEYS {
        let (name, value) = (row.key.name, row.value(broker, &overrides));
        if value < broker.number(row.min) {
            return Err(format!(
                "{name} must be greater than or equal to {}",
                row.min
            ));
        }
        if value > broker.number(row.max) {
            return Err(format!("{name} must be less than or equal to {}", row.max));
        }
    }
    if SESSION.value(broker, &overrides) <= HEARTBEAT.value(broker, &overrides) {
        let (session, heartbeat) = (SESSION.key.name, HEARTBEAT.key.name);
        return Err(format!("{session} must be greater than {heartbeat}"));
    }
    Ok(overrides)
}

/// Describes every key. As in Kafka, a value that comes from the broker counts as a default. The
/// public [`ConfigSource`] has no variant for groups, so the group's own values have the source
/// [`ConfigSource::Topic`], which the caller translates.
pub(crate) fn describe(broker: &Settings, overrides: &Overrides) -> Vec<Described> {
    let described = KEYS.into_iter().map(|row| {
        let value = Some(row.value(broker, overrides).to_string());
        let source = match row.own_value(overrides) {
            Some(_) => ConfigSource::Topic,
            None => ConfigSource::Default,
        };
        let synonym = DescribedSynonym {
            name: row.key.name,
            value: value.clone(),
            source,
        };
        Described {
            key: &row.key,
            value,
            source,
            synonyms: vec![synonym],
        }
    });
    described.collect()
}
