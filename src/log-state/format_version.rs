//! Which version of our own formats a log directory is in.

use ringlog_protocol::types::Release;

use super::FormatError;

/// The highest version that this release reads and writes. It increases with any change on disk
/// that the previous release would misread. Lower versions always open (`tests/data/` has samples).
pub const FORMAT_VERSION: u32 = JOURNAL_FOLDER_FORMAT_VERSION;

/// The version of a directory that may have records in a journal. A clean shutdown empties the
/// journals and restores the version under [`DATA_FORMAT_KEY`].
pub(super) const JOURNAL_FORMAT_VERSION: u32 = 4;

/// Replaces [`JOURNAL_FORMAT_VERSION`] while the journals are in the folder under
/// [`JOURNAL_FOLDER_KEY`], where release 0.6.0 would not look.
pub(super) const JOURNAL_FOLDER_FORMAT_VERSION: u32 = 5;
pub(super) const JOURNAL_FOLDER_KEY: &str = "ringlog.journal.folder";

/// The key with the version of everything but the journals, in a directory that may have some.
pub(super) const DATA_FORMAT_KEY: &str = "ringlog.format.data";

/// The version of a cluster member's directory. A single node never writes it.
pub const CLUSTER_FORMAT_VERSION: u32 = 3;

/// The highest version of a single node's directory.
pub const SINGLE_NODE_FORMAT_VERSION: u32 = 2;

/// The version of a new directory. It is raised when a feature first needs a higher one.
pub(super) const INITIAL_FORMAT_VERSION: u32 = 1;

/// Ringlog's key in `meta.properties`; Kafka's tools ignore it. Directories that were formatted
/// before the key existed are in version 1.
pub(super) const FORMAT_KEY: &str = "ringlog.format";

/// The key with the release that last wrote `meta.properties`. Releases up to 0.2.0 omit it.
pub(super) const RELEASE_KEY: &str = "ringlog.release";
pub(super) const RELEASE: &str = env!("CARGO_PKG_VERSION");

/// The key with which `ringlog format` asks for this metadata version and no `ringlog.version`.
const FIRST_LEVEL_KEY: &str = "ringlog.initial.metadata.version";

/// The key with which `ringlog format` asks for this `ringlog.version`. It replaces
/// [`FIRST_LEVEL_KEY`], which release 0.4.0 would read as a request for level 0.
const FIRST_RINGLOG_LEVEL_KEY: &str = "ringlog.initial.ringlog.version";

/// Returns the version in a `meta.properties`, ignoring its other contents. `None` if it was
/// formatted by Kafka, or by Ringlog before the key existed.
pub fn format_version(meta_properties: &str) -> Result<Option<u32>, FormatError> {
    version_under(FORMAT_KEY, meta_properties)
}

/// Returns the version that a directory has once its journals are empty.
pub fn data_format_version(meta_properties: &str) -> Result<u32, FormatError> {
    let key = if has_journal(meta_properties) {
        DATA_FORMAT_KEY
    } else {
        FORMAT_KEY
    };
    Ok(version_under(key, meta_properties)?.unwrap_or(INITIAL_FORMAT_VERSION))
}

/// Returns whether a directory may have records in a journal.
pub fn has_journal(meta_properties: &str) -> bool {
    matches!(
        format_version(meta_properties),
        Ok(Some(JOURNAL_FORMAT_VERSION | JOURNAL_FOLDER_FORMAT_VERSION))
    )
}

/// Returns the folder with a directory's journals, unless they are in the directory itself.
pub fn journal_folder(meta_properties: &str) -> Option<&str> {
    value_under(JOURNAL_FOLDER_KEY, meta_properties).filter(|_| has_journal(meta_properties))
}

/// Returns the release of Ringlog that wrote a `meta.properties`, unless Kafka did.
pub fn writing_release(meta_properties: &str) -> Option<Release> {
    let numbers = |release: &str| -> Vec<u32> {
        let parts = release.split(['.', '-']);
        parts.map_while(|part| part.parse().ok()).collect()
    };
    let written = numbers(value_under(RELEASE_KEY, meta_properties).unwrap_or_default());
    let mut releases = Release::ALL.into_iter();
    let release = releases.rfind(|it| numbers(it.name()) <= written);
    matches!(format_version(meta_properties), Ok(Some(..=FORMAT_VERSION)))
        .then(|| release.unwrap_or(Release::V0_2))
}

/// Returns the release by which or for which a directory was formatted.
pub fn first_release(meta_properties: &str) -> Release {
    let wanted = requested_release(meta_properties).unwrap_or(Release::CURRENT);
    wanted.min(writing_release(meta_properties).unwrap_or(Release::CURRENT))
}

/// Returns the earlier release whose feature levels `ringlog format` has asked for.
pub(super) fn requested_release(meta_properties: &str) -> Option<Release> {
    let level = |key: &str| value_under(key, meta_properties).and_then(|it| it.parse::<i16>().ok());
    match level(FIRST_LEVEL_KEY) {
        Some(metadata_level) => Some(Release::with_levels(metadata_level, 0)),
        None => level(FIRST_RINGLOG_LEVEL_KEY).map(|it| Release::with_levels(i16::MAX, it)),
    }
}

/// Returns the line that [`requested_release`] reads.
pub(super) fn requested_release_line(release: Release) -> String {
    match release.ringlog_level() {
        0 => format!("{FIRST_LEVEL_KEY}={}\n", release.metadata_level()),
        level => format!("{FIRST_RINGLOG_LEVEL_KEY}={level}\n"),
    }
}

pub(super) fn value_under<'a>(wanted: &str, meta_properties: &'a str) -> Option<&'a str> {
    meta_properties.lines().find_map(|line| {
        let (key, value) = line.split_once('=')?;
        (key.trim() == wanted).then_some(value.trim())
    })
}

fn version_under(wanted: &str, meta_properties: &str) -> Result<Option<u32>, FormatError> {
    let Some(value) = value_under(wanted, meta_properties) else {
        return Ok(None);
    };
    match value.parse() {
        Ok(version @ 1..) => Ok(Some(version)),
        _ => Err(FormatError::Content(format!(
            "invalid version in {wanted}={value}"
        ))),
    }
}

/// Where the metadata log lives on disk. Never a topic that a client may create.
pub const CLUSTER_METADATA_TOPIC: &str = "__cluster_metadata";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_starts_with_the_oldest_release_that_it_names() {
        for (release, level, expected) in [
            ("", "", Release::V0_2),
            ("0.3.0", "", Release::V0_3),
            ("0.3.0", "27", Release::V0_2),
            ("0.4.0", "", Release::V0_4),
            ("0.5.0", "", Release::V0_5),
            ("0.6.0", "", Release::V0_6),
            ("0.7.0", "", Release::V0_7),
            ("0.8.0", "", Release::V0_8),
            (RELEASE, "33", Release::V0_3),
            (RELEASE, "", Release::CURRENT),
            ("0.10.1", "", Release::CURRENT),
        ] {
            let text =
                format!("{FORMAT_KEY}=3\n{RELEASE_KEY}={release}\n{FIRST_LEVEL_KEY}={level}");
            assert_eq!(first_release(&text), expected, "{text}");
        }
    }

    #[test]
    fn every_release_can_be_requested() {
        for release in Release::ALL {
            assert_eq!(first_release(&requested_release_line(release)), release);
        }
    }

    #[test]
    fn the_version_is_found_wherever_it_stands() {
        for (text, version) in [
            ("", None),
            ("#ringlog.format=2\nversion=1\n", None),
            ("version=1\nringlog.format=1\n", Some(1)),
            ("ringlog.format = 70\nversion=9\n", Some(70)),
        ] {
            assert_eq!(format_version(text), Ok(version), "{text:?}");
        }
        for bad in ["ringlog.format=0", "ringlog.format=", "ringlog.format=x"] {
            assert!(format_version(bad).is_err(), "{bad:?}");
        }
    }
}
