//! `--release-version` and `--feature`. They are validated as Kafka 4.4 does and then compared with
//! Ringlog's feature levels, which formatting cannot change.

use crate::protocol::FEATURES;

const VALUE_SIZE_MAX: usize = 128;

const METADATA_VERSION: &str = "metadata.version";

/// Kafka's stable metadata versions, with consecutive levels from [`METADATA_LEVEL_MIN`].
const METADATA_VERSIONS: [&str; 27] = [
    "3.3-IV3", "3.4-IV0", "3.5-IV0", "3.5-IV1", "3.5-IV2", "3.6-IV0", "3.6-IV1", "3.6-IV2",
    "3.7-IV0", "3.7-IV1", "3.7-IV2", "3.7-IV3", "3.7-IV4", "3.8-IV0", "3.9-IV0", "4.0-IV0",
    "4.0-IV1", "4.0-IV2", "4.0-IV3", "4.1-IV0", "4.1-IV1", "4.2-IV0", "4.2-IV1", "4.3-IV0",
    "4.4-IV0", "4.4-IV1", "4.4-IV2",
];
const METADATA_LEVEL_MIN: i16 = 7;
const METADATA_LEVEL_MAX: i16 = METADATA_LEVEL_MIN + METADATA_VERSIONS.len() as i16 - 1;

/// Kafka's features, each with its lowest and highest level.
const KAFKA_FEATURES: [(&str, i16, i16); 7] = [
    ("eligible.leader.replicas.version", 0, 1),
    ("group.version", 0, 1),
    ("kraft.version", 0, 1),
    (METADATA_VERSION, METADATA_LEVEL_MIN, METADATA_LEVEL_MAX),
    ("share.version", 0, 2),
    ("streams.version", 0, 1),
    ("transaction.version", 0, 2),
];

/// A level that Kafka supports for one of its features.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::cli) struct FeatureLevel {
    name: &'static str,
    level: i16,
}

impl FeatureLevel {
    /// Parses `name=level`.
    pub(in crate::cli) fn parse(text: &str) -> Result<FeatureLevel, String> {
        let parts = text.split_once('=');
        let parts = parts.filter(|_| text.len() <= VALUE_SIZE_MAX);
        let (name, level) = parts.ok_or("expected FEATURE=LEVEL, such as kraft.version=1")?;
        let known = KAFKA_FEATURES.iter().find(|it| it.0 == name.trim());
        let &(name, min, max) = known.ok_or_else(|| {
            let names = KAFKA_FEATURES.map(|it| it.0).join(", ");
            format!("unknown feature; choose from {names}")
        })?;
        match level.trim().parse() {
            Ok(level) if (min..=max).contains(&level) => Ok(FeatureLevel { name, level }),
            _ => Err(format!("{name} has the levels {min} to {max}")),
        }
    }

    /// Parses a metadata version such as `4.1-IV0`, or a release such as `4.1` or `4.1.1`, which
    /// stands for its last metadata version.
    pub(in crate::cli) fn parse_release(text: &str) -> Result<FeatureLevel, String> {
        let mut dots = text.match_indices('.').map(|(position, _)| position);
        let wanted = &text[..dots.nth(1).unwrap_or(text.len())];
        let index = METADATA_VERSIONS
            .iter()
            .rposition(|version| *version == wanted || version.split('-').next() == Some(wanted));
        let index = index.filter(|_| text.len() <= VALUE_SIZE_MAX);
        let index =
            index.ok_or("expected a Kafka release from 3.3 to 4.4, such as 4.1 or 4.1-IV1")?;
        Ok(FeatureLevel {
            name: METADATA_VERSION,
            level: METADATA_LEVEL_MIN + index as i16,
        })
    }

    pub(super) fn is_metadata_version(self) -> bool {
        self.name == METADATA_VERSION
    }

    /// Says whether this level, which `option` asked for, is the one in force.
    pub(super) fn report(self, option: &str) -> String {
        let FeatureLevel { name, level } = self;
        let own = FEATURES.iter().find(|feature| feature.name == name);
        match own.map_or(0, |feature| feature.finalized_level) {
            own if own == level => format!("{option}: {name}={level} is in effect"),
            own => format!(
                "{option} has no effect: it asks for {name}={level}, but this release always \
                 uses {name}={own}"
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_release_stands_for_kafkas_level() {
        let level = |text| FeatureLevel::parse_release(text).ok().map(|it| it.level);
        for (text, expected) in [("3.3", 7), ("3.9.1", 21), ("4.1-IV0", 26), ("4.4", 33)] {
            assert_eq!(level(text), Some(expected), "{text}");
        }
        for text in ["", "4", "3.2", "4.10", "4.1-IV2", "4.1-iv1", "4.5"] {
            assert_eq!(level(text), None, "{text}");
        }
    }

    #[test]
    fn every_level_in_force_can_be_asked_for() {
        for feature in FEATURES {
            let text = format!(" {} = {}", feature.name, feature.finalized_level);
            let report = FeatureLevel::parse(&text).unwrap().report("-f");
            assert!(report.ends_with("is in effect"), "{report}");
        }
    }
}
