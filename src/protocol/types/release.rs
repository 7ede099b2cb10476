//! The releases that have feature levels of their own.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A release, and with it a set of feature levels. A cluster stores and sends only what its
/// finalized release can read.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum Release {
    /// Also stands for 0.1.0.
    V0_2,
    V0_3,
    V0_4,
    V0_5,
    V0_6,
    V0_7,
    V0_8,
    V0_9,
}

impl Release {
    pub const CURRENT: Release = Release::V0_9;

    /// Oldest first.
    pub const ALL: [Release; 8] = [
        Release::V0_2,
        Release::V0_3,
        Release::V0_4,
        Release::V0_5,
        Release::V0_6,
        Release::V0_7,
        Release::V0_8,
        Release::V0_9,
    ];

    pub const fn name(self) -> &'static str {
        match self {
            Release::V0_2 => "0.2.0",
            Release::V0_3 => "0.3.0",
            Release::V0_4 => "0.4.0",
            Release::V0_5 => "0.5.0",
            Release::V0_6 => "0.6.0",
            Release::V0_7 => "0.7.0",
            Release::V0_8 => "0.8.0",
            Release::V0_9 => "0.9.0",
        }
    }

    pub fn named(name: &str) -> Option<Release> {
        Release::ALL.into_iter().find(|it| it.name() == name)
    }

    /// The level of Kafka's `metadata.version`: 4.1-IV1 or 4.4-IV2.
    pub const fn metadata_level(self) -> i16 {
        match self {
            Release::V0_2 => 27,
            Release::V0_3
            | Release::V0_4
            | Release::V0_5
            | Release::V0_6
            | Release::V0_7
            | Release::V0_8
            | Release::V0_9 => 33,
        }
    }

    /// The level of `ringlog.version`, which rises when Kafka has no new metadata version.
    pub const fn ringlog_level(self) -> i16 {
        match self {
            Release::V0_2 | Release::V0_3 => 0,
            Release::V0_4 => 1,
            Release::V0_5 => 2,
            Release::V0_6 => 3,
            Release::V0_7 => 4,
            Release::V0_8 => 5,
            Release::V0_9 => 6,
        }
    }

    /// Returns the release with these two levels, or this one if they are a later release's.
    pub fn with_levels(metadata_level: i16, ringlog_level: i16) -> Release {
        if metadata_level <= Release::V0_2.metadata_level() {
            return Release::V0_2;
        }
        let mut releases = Release::ALL.into_iter();
        let newest = releases.rfind(|it| it.ringlog_level() <= ringlog_level);
        newest.unwrap_or(Release::V0_3)
    }
}

impl fmt::Display for Release {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.name())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_levels_identify_the_release() {
        for release in Release::ALL {
            let found = Release::with_levels(release.metadata_level(), release.ringlog_level());
            assert_eq!(found, release);
        }
        assert_eq!(Release::with_levels(99, 99), Release::CURRENT);
    }
}
