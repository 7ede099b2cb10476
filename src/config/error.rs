//! Configuration errors. Each message states the location, the problem and the remedy.

use std::fmt;

/// Where a setting was written.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Place {
    /// A line of the properties file, from 1.
    File { name: String, line: usize },
    /// An environment variable, or a default of a container image. The text describes it.
    Environment(String),
    /// `-o key=value` on the command line.
    Override,
    /// No single location: the error results from several settings or from a default.
    Whole,
}

impl Place {
    /// Returns the location of the environment variable `name`.
    pub(super) fn variable(name: &str) -> Place {
        Place::Environment(format!("environment variable {}", printable(name)))
    }

    pub(super) fn is_variable(&self) -> bool {
        matches!(self, Place::Environment(_))
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Place::Environment(text) => write!(f, "{text}"),
            Place::File { name, line } => write!(f, "{name}:{line}"),
            Place::Override => write!(f, "-o"),
            Place::Whole => write!(f, "configuration"),
        }
    }
}

/// One configuration error.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConfigError {
    #[error("{place}: {reason}")]
    Syntax { place: Place, reason: String },
    #[error("{place}: unknown key `{key}`; {advice}")]
    UnknownKey {
        place: Place,
        key: String,
        advice: String,
    },
    #[error("{place}: {key}={value}: {reason}; {advice}")]
    InvalidValue {
        place: Place,
        key: String,
        value: String,
        reason: String,
        advice: String,
    },
}

/// All errors of a configuration, displayed one per line. Never empty.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ConfigErrors(pub Vec<ConfigError>);

impl fmt::Display for ConfigErrors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, error) in self.0.iter().enumerate() {
            if index > 0 {
                writeln!(f)?;
            }
            write!(f, "{error}")?;
        }
        Ok(())
    }
}

impl std::error::Error for ConfigErrors {}

impl From<ConfigError> for ConfigErrors {
    fn from(error: ConfigError) -> ConfigErrors {
        ConfigErrors(vec![error])
    }
}

/// Why a topic's settings are rejected. It is the message of an `INVALID_CONFIG` (40) response, in
/// Kafka's wording.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum InvalidTopicConfig {
    #[error("Unknown topic config name: {}", shortened(name))]
    UnknownName { name: String },
    #[error("Null value not supported for topic configs: {}", shortened(name))]
    NullValue { name: String },
    #[error(
        "Invalid value {} for configuration {name}: {reason}",
        shortened(value)
    )]
    InvalidValue {
        name: String,
        value: String,
        reason: String,
    },
    /// Two keys have conflicting values.
    #[error("conflict topic config setting {low} ({low_value}) > {high} ({high_value})")]
    Conflict {
        low: &'static str,
        low_value: i64,
        high: &'static str,
        high_value: i64,
    },
}

/// Why a dynamic change of broker settings is rejected, in Kafka's wording (`DynamicBrokerConfig`).
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum InvalidBrokerConfig {
    /// Kafka keeps unknown names for its plugins, but nothing in Ringlog could read them.
    #[error("Unknown config name: {}; {advice}", shortened(name))]
    UnknownName { name: String, advice: String },
    /// Lists all keys that cannot be changed at runtime.
    #[error("Cannot update these configs dynamically: Set({})", shortened(names))]
    NotDynamic { names: String },
    #[error(
        "Invalid value {} for configuration {name}: {reason}",
        shortened(value)
    )]
    InvalidValue {
        name: String,
        value: String,
        reason: String,
    },
}

/// The most characters of a client's input that a message quotes.
const SHOWN_CHARACTERS_MAX: usize = 1000;

/// Shortens a client's text for a message, which must stay readable and fit into a string of the
/// older protocol versions.
fn shortened(text: &str) -> std::borrow::Cow<'_, str> {
    match text.char_indices().nth(SHOWN_CHARACTERS_MAX) {
        None => text.into(),
        Some((end, _)) => format!("{}...", &text[..end]).into(),
    }
}

/// Escapes control and invisible characters, so that a message shows them and stays on one line.
pub(super) fn printable(text: &str) -> String {
    let mut printable = String::new();
    for c in shortened(text).chars() {
        match c {
            '"' | '\'' | '\\' => printable.push(c),
            _ => printable.extend(c.escape_debug()),
        }
    }
    printable
}
