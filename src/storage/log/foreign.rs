//! Entries that tools and storage systems leave in a log directory.

use super::DELETED_SUFFIX;
use crate::log::names::{FUTURE_SUFFIX, MOVED_SUFFIX, QUARANTINE_SUFFIX};

/// Names without a leading dot.
const FOREIGN_NAMES: [&str; 20] = [
    // fsck and disk quotas
    "lost+found",
    "aquota.user",
    "aquota.group",
    "quota.user",
    "quota.group",
    // Synology, QNAP and NetApp
    "@eaDir",
    "@tmp",
    "@Recycle",
    "@Recently-Snapshot",
    "#recycle",
    "#snapshot",
    "~snapshot",
    // Windows and macOS
    "$RECYCLE.BIN",
    "System Volume Information",
    "Thumbs.db",
    "desktop.ini",
    "Network Trash Folder",
    "Temporary Items",
    // Backup tools and Azure's temporary disks
    "CACHEDIR.TAG",
    "DATALOSS_WARNING_README.txt",
];

/// The desktop trash of a volume, followed by a user ID.
const TRASH_PREFIX: &str = ".Trash-";

/// Returns whether a name in a log directory is that of a tool or a storage system: `.gitkeep`,
/// `.snapshot`, `lost+found` and the like.
///
/// A topic name may start with a dot, so hidden names that look like partitions do not count. The
/// exception is `.Trash-UID`; callers must check first whether it is a known partition.
pub fn is_foreign_entry(name: &str) -> bool {
    if !name.starts_with('.') {
        let mut names = FOREIGN_NAMES.iter();
        return names.any(|foreign| foreign.eq_ignore_ascii_case(name));
    }
    let is_number = |text: &str| !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit());
    if name.strip_prefix(TRASH_PREFIX).is_some_and(is_number) {
        return true;
    }
    let is_partition = name.rsplit_once('-').is_some_and(|(_, end)| is_number(end));
    let suffixes = [
        DELETED_SUFFIX,
        QUARANTINE_SUFFIX,
        FUTURE_SUFFIX,
        MOVED_SUFFIX,
        "-stray",
    ];
    !is_partition && !suffixes.iter().any(|suffix| name.ends_with(suffix))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_and_user_files_are_not_foreign() {
        for name in [
            ".gitkeep",
            ".DS_Store",
            ".snapshot",
            ".nfs000000000042",
            ".Trash-1000",
            "..data",
            "lost+found",
            "$Recycle.Bin",
        ] {
            assert!(is_foreign_entry(name), "{name}");
        }
        for name in [
            "orders-0",
            ".orders-0",
            ".Trash-can-0",
            ".orders-0.0123456789abcdef0123456789abcdef-delete",
            ".orders-0.0123456789abcdef0123456789abcdef-future",
            "notes.txt",
        ] {
            assert!(!is_foreign_entry(name), "{name}");
        }
    }
}
