//! Subscriptions to client telemetry (KIP-714): their keys, and the clients that they select.

use std::collections::BTreeMap;

use regex_lite::Regex;
use ringlog_protocol::types::KafkaErrorCode;

use super::regex::{Dialect, Pattern};
use super::{ConfigSource, Described, DescribedSynonym, Key, Kind, Overrides};

pub const INTERVAL_MS_DEFAULT: u32 = 300_000;

/// The size limit of a subscription's name and of each value.
pub const TEXT_SIZE_MAX: usize = 4096;
const COMPILED_SIZE_MAX: usize = 64 << 10;

/// What a subscription can match.
const SELECTORS: [&str; 6] = [
    "client_instance_id",
    "client_id",
    "client_software_name",
    "client_software_version",
    "client_source_address",
    "client_source_port",
];

/// A client's values, in the order of [`SELECTORS`].
pub type Identity<'a> = [&'a str; SELECTORS.len()];

static KEYS: [Key; 3] = [
    Key::topic("interval.ms", Kind::Int, &[])
        .default("300000")
        .doc("How often a client sends its metrics, from 100 to 3600000."),
    Key::topic("match", Kind::List, &[])
        .default("")
        .doc("Conditions such as `client_id=REGEX`, all of which a client must meet."),
    Key::topic("metrics", Kind::List, &[])
        .default("")
        .doc("Prefixes of the requested metrics, or `*` for all."),
];

pub fn key(name: &str) -> Option<&'static Key> {
    KEYS.iter().find(|it| it.name == name)
}

/// Describes every key.
pub fn describe(values: &Overrides) -> Vec<Described> {
    let described = KEYS.iter().map(|key| {
        let own = values.get(key.name).cloned();
        let source = if own.is_some() {
            ConfigSource::ClientMetrics
        } else {
            ConfigSource::Default
        };
        let synonym = own.is_some().then(|| DescribedSynonym {
            name: key.name,
            value: own.clone(),
            source,
        });
        Described {
            key,
            value: own.or(key.default.map(str::to_owned)),
            source,
            synonyms: Vec::from_iter(synonym),
        }
    });
    described.collect()
}

#[derive(Debug, thiserror::Error)]
pub enum InvalidSubscription {
    #[error("Unknown client metrics configuration: {0}")]
    UnknownKey(String),
    #[error("The value of {0} must be no longer than {TEXT_SIZE_MAX} bytes.")]
    TooLong(String),
    #[error("Invalid value {0} for interval.ms: expected a number.")]
    NotNumber(String),
    #[error("Invalid value {0} for interval.ms: expected 100 to 3600000.")]
    Interval(i32),
    #[error("Illegal client matching pattern: {0}. Expected a form such as client_id=REGEX.")]
    Match(String),
}

impl InvalidSubscription {
    pub fn code(&self) -> KafkaErrorCode {
        match self {
            Self::UnknownKey(_) | Self::Interval(_) => KafkaErrorCode::INVALID_REQUEST,
            _ => KafkaErrorCode::INVALID_CONFIG,
        }
    }
}

pub struct Subscription {
    pub metrics: Vec<String>,
    pub interval_ms: u32,
    /// By index in [`SELECTORS`].
    conditions: BTreeMap<usize, Regex>,
}

impl Subscription {
    pub fn parse(values: &Overrides) -> Result<Subscription, InvalidSubscription> {
        for (name, value) in values {
            key(name).ok_or_else(|| InvalidSubscription::UnknownKey(name.clone()))?;
            if value.len() > TEXT_SIZE_MAX {
                return Err(InvalidSubscription::TooLong(name.clone()));
            }
        }
        let interval_ms = match values
            .get("interval.ms")
            .map(|it| (it, it.trim().parse::<i32>()))
        {
            None => INTERVAL_MS_DEFAULT,
            Some((_, Ok(ms @ 100..=3_600_000))) => ms.cast_unsigned(),
            Some((_, Ok(ms))) => return Err(InvalidSubscription::Interval(ms)),
            Some((text, Err(_))) => return Err(InvalidSubscription::NotNumber(text.clone())),
        };
        let list = |name: &str| {
            let items = values.get(name).map_or("", String::as_str).split(',');
            items.map(str::trim).filter(|it| !it.is_empty())
        };
        let conditions = list("match")
            .map(|it| condition(it).ok_or_else(|| InvalidSubscription::Match(it.to_owned())));
        Ok(Subscription {
            metrics: list("metrics").map(str::to_owned).collect(),
            interval_ms,
            conditions: conditions.collect::<Result<_, _>>()?,
        })
    }

    pub fn matches(&self, client: &Identity<'_>) -> bool {
        self.conditions
            .iter()
            .all(|(&index, pattern)| pattern.is_match(client[index]))
    }
}

fn condition(text: &str) -> Option<(usize, Regex)> {
    let (name, pattern) = text.split_once('=')?;
    let index = SELECTORS.iter().position(|it| *it == name.trim())?;
    let pattern = Pattern::parse(pattern.trim(), Dialect::Java).ok()?;
    Some((
        index,
        pattern
            .with_compiled_size_max(COMPILED_SIZE_MAX)
            .whole()
            .ok()?,
    ))
}
