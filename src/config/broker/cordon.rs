//! `cordoned.log.dirs`: log directories that get no new partitions (KIP-1066).

use std::path::{Path, PathBuf};

use super::dynamic::DynamicBrokerConfig;

pub const CORDONED_LOG_DIRS: &str = "cordoned.log.dirs";

const ALL_DIRECTORIES: &str = "*";

/// Also accepts the absolute path that DescribeLogDirs shows for a relative entry of `log.dirs`.
fn names(entry: &str, log_dir: &Path) -> bool {
    entry == ALL_DIRECTORIES
        || Path::new(entry) == log_dir
        || std::path::absolute(log_dir).is_ok_and(|it| it == Path::new(entry))
}

/// Checks that each entry names one of `log_dirs`.
pub(crate) fn check(entries: &[String], log_dirs: &[PathBuf]) -> Result<(), String> {
    if entries.len() > 1 && entries.iter().any(|entry| entry == ALL_DIRECTORIES) {
        return Err("`*` cannot be combined with other entries".to_owned());
    }
    let is_unknown =
        |entry: &String| !entry.is_empty() && !log_dirs.iter().any(|log_dir| names(entry, log_dir));
    // The text may come from a config provider, so the message omits it.
    match entries.iter().position(is_unknown) {
        Some(index) => Err(format!("entry {} is not in `log.dirs`", index + 1)),
        None => Ok(()),
    }
}

impl DynamicBrokerConfig {
    /// Checks new entries for this broker.
    pub fn check_cordoned(&self, entries: &[String]) -> Result<(), String> {
        check(entries, &self.started.log_dirs)
    }

    /// Returns whether an entry of `log.dirs` is cordoned.
    pub fn is_cordoned(&self, log_dir: &Path) -> bool {
        let mut entries = self.settings().list(CORDONED_LOG_DIRS).iter();
        entries.any(|entry| names(entry, log_dir))
    }
}
