//! `--release-version` and `--feature`, which are validated as in Kafka 4.4. The metadata version
//! and `ringlog.version` choose the release whose feature levels the first metadata gets.

use ringlog_protocol::types::Release;
use ringlog_protocol::{FEATURES, Feature, METADATA_VERSION, RINGLOG_VERSION};

const VALUE_SIZE_MAX: usize = 128;

/// Kafka's stable metadata versions, with consecutive levels from [`METADATA_LEVEL_MIN`].
const METADATA_VERSIONS: [&str; 27] = [
    "3.3-IV3", "3.4-IV0", "3.5-IV0", "3.5-IV1", "3.5-IV2", "3.6-IV0", "3.6-IV1", "3.6-IV2",
    "3.7-IV0", "3.7-IV1", "3.7-IV2", "3.7-IV3", "3.7-IV4", "3.8-IV0", "3.9-IV0", "4.0-IV0",
    "4.0-IV1", "4.0-IV2", "4.0-IV3", "4.1-IV0", "4.1-IV1", "4.2-IV0", "4.2-IV1", "4.3-IV0",
    "4.4-IV0", "4.4-IV1", "4.4-IV2",
];
const METADATA_LEVEL_MIN: i16 = 7;

/// A level that Kafka supports for one of its features.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FeatureLevel {
    name: &'static str,
    level: i16,
}

impl FeatureLevel {
    /// Parses `name=level`.
    pub fn parse(text: &str) -> Result<FeatureLevel, String> {
        let parts = text.split_once('=');
        let parts = parts.filter(|_| text.len() <= VALUE_SIZE_MAX);
        let (name, level) = parts.ok_or("expected FEATURE=LEVEL, such as kraft.version=1")?;
        let feature = Feature::named(name.trim()).ok_or_else(|| {
            let names = Vec::from_iter(FEATURES.iter().map(|it| it.name)).join(", ");
            format!("unknown feature; choose from {names}")
        })?;
        let (name, min, max) = (feature.name, feature.level_min, feature.level_max);
        match level.trim().parse() {
            Ok(level) if (min..=max).contains(&level) => Ok(FeatureLevel { name, level }),
            _ => Err(format!("{name} has the levels {min} to {max}")),
        }
    }

    /// Parses a metadata version such as `4.1-IV0`, or a release such as `4.1` or `4.1.1`, which
    /// stands for its last metadata version.
    pub fn parse_release(text: &str) -> Result<FeatureLevel, String> {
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

    /// Returns the newest release that this level allows.
    pub(super) fn release(self) -> Release {
        match self.name {
            METADATA_VERSION => Release::with_levels(self.level, i16::MAX),
            RINGLOG_VERSION => Release::with_levels(i16::MAX, self.level),
            _ => Release::CURRENT,
        }
    }

    /// Says whether the first metadata gets this level, which `option` asked for.
    pub(super) fn report(self, option: &str, release: Release) -> String {
        let FeatureLevel { name, level } = self;
        match Feature::named(name).map_or(0, |feature| feature.level(release)) {
            own if own == level => format!("{option}: {name}={level} is in effect"),
            own => {
                format!("{option} asks for {name}={level}, but the node starts with {name}={own}")
            }
        }
    }
}

/// Returns Kafka's name of a feature level, such as `4.4-IV2`. Only metadata versions have one.
pub fn level_name(feature: &str, level: i16) -> Option<&'static str> {
    let index = usize::try_from(level.checked_sub(METADATA_LEVEL_MIN)?).ok()?;
    METADATA_VERSIONS
        .get(index)
        .copied()
        .filter(|_| feature == METADATA_VERSION)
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
            let report = FeatureLevel::parse(&text)
                .unwrap()
                .report("-f", Release::CURRENT);
            assert!(report.ends_with("is in effect"), "{report}");
        }
    }
}
