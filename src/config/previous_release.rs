//! The stored settings that release 0.2.0 understands. It would leave the others out, so that the
//! nodes of a mixed cluster would apply different settings.

use super::broker::dynamic::alterable_broker_key;
use super::key::Kind;
use super::tiering::REMOTE_STORAGE_ENABLE;
use super::{kafka_names, table};

/// Its topic keys, group keys and dynamic broker keys, one on each line.
const KEYS: &str = include_str!("previous_release_keys.txt");

/// Names what that release cannot read in a valid setting, as the subject of a sentence.
pub(crate) fn obstacle(name: &str, value: &str) -> Option<String> {
    let unprefixed = kafka_names::split_listener(name).map_or(name, |(_, rest)| rest);
    if !KEYS.lines().any(|known| known == unprefixed) {
        return Some(format!("The setting {name}"));
    }
    if name == REMOTE_STORAGE_ENABLE && value.trim().eq_ignore_ascii_case("true") {
        return Some("Tiered storage".to_owned());
    }
    let key = table::topic_key(name).or_else(|| alterable_broker_key(name))?;
    let has_suffix = key.kind == Kind::Double && value.trim().parse::<f64>().is_err();
    has_suffix.then(|| format!("A type suffix in the value of {name}"))
}
