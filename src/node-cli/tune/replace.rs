//! Replaces a file atomically and durably.

use std::fs::{self, File};
use std::io::{Result, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, fchown};
use std::path::Path;

use super::tree::name_of;

/// After a crash, the file has either its old or its new contents. It keeps its owner and mode.
/// `path` must be absolute, and not a link.
pub(super) fn replace_file(path: &Path, contents: &[u8]) -> Result<()> {
    let temporary = path.with_file_name(format!(".{}.ringlog-tune", name_of(path)));
    // A crash may have left one.
    let _ = fs::remove_file(&temporary);
    let write = || {
        let old = fs::metadata(path).ok();
        let mode = if old.is_some() { 0o600 } else { 0o644 };
        let mut options = File::options();
        let mut file = (options.write(true).create_new(true).mode(mode)).open(&temporary)?;
        if let Some(old) = old {
            fchown(&file, Some(old.uid()), Some(old.gid()))?;
            file.set_permissions(old.permissions())?;
        }
        file.write_all(contents)?;
        file.sync_all()?;
        fs::rename(&temporary, path)
    };
    write().inspect_err(|_| drop(fs::remove_file(&temporary)))?;
    sync_parent(path)
}

/// Makes the creation, replacement or removal of `path` durable.
pub(super) fn sync_parent(path: &Path) -> Result<()> {
    File::open(path.parent().unwrap_or(path))?.sync_all()
}
