//! The first release that understands each stored setting. An earlier one would leave it out, so
//! that the nodes of a mixed cluster would apply different settings.

use ringlog_protocol::types::Release;

use super::broker::dynamic::alterable_broker_key;
use super::key::Kind;
use super::tiering::REMOTE_STORAGE_ENABLE;
use super::{kafka_names, table};

/// Each line has a release, and a topic key, group key or dynamic broker key that it added.
const KEYS: &str = include_str!("previous_release_keys.txt");

fn first_release(name: &str) -> Option<Release> {
    let mut rows = KEYS.lines().filter_map(|line| line.split_once(' '));
    Release::named(rows.find(|(_, key)| *key == name)?.0)
}

/// Returns the release that a valid setting needs, and what needs it as the subject of a sentence.
pub fn requirement(name: &str, value: &str) -> (Release, String) {
    let unprefixed = kafka_names::split_listener(name).map_or(name, |(_, rest)| rest);
    let release = first_release(unprefixed).unwrap_or(Release::CURRENT);
    if name == REMOTE_STORAGE_ENABLE && value.trim().eq_ignore_ascii_case("true") {
        return (Release::V0_3, "Tiered storage".to_owned());
    }
    let key = table::topic_key(name).or_else(|| alterable_broker_key(name));
    let is_double = key.is_some_and(|key| key.kind == Kind::Double);
    if release < Release::V0_3 && is_double && value.trim().parse::<f64>().is_err() {
        return (
            Release::V0_3,
            format!("A type suffix in the value of {name}"),
        );
    }
    (release, format!("The setting {name}"))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::broker::ineffective;
    use crate::coordinators::group_overrides;
    use crate::security_keys::listener_stores;

    /// A key that is missing would be rejected by a cluster that accepted it before its upgrade.
    #[test]
    fn every_stored_key_has_a_release() {
        let stored = table::keys().filter(|it| it.dynamic || table::topic_key(it.name).is_some());
        let keys = stored
            .chain(ineffective::KEYS)
            .chain(group_overrides::keys());
        let names = keys.flat_map(|key| key.aliases.iter().copied().chain([key.name]));
        let names: BTreeSet<&str> = names.chain(listener_stores::STORE_KEYS).collect();
        let missing = Vec::from_iter(names.iter().filter(|it| first_release(it).is_none()));
        assert!(
            missing.is_empty(),
            "add {missing:?} to previous_release_keys.txt"
        );
        let listed = KEYS.lines().filter_map(|line| line.split(' ').nth(1));
        let unknown = Vec::from_iter(listed.filter(|it| !names.contains(it)));
        assert!(unknown.is_empty(), "{unknown:?} cannot be stored");
    }
}
