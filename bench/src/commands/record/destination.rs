//! The shape file. A recording may be impossible to repeat, so only a complete file replaces it.

use std::fs::{self, Permissions};
use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use ringlog_node_cli::units::binary_size;
use tempfile::NamedTempFile;

/// A temporary file beside the target. Opening it first finds a bad path before the recording.
pub(super) struct Destination {
    file: NamedTempFile,
    /// As the user wrote it.
    path: PathBuf,
    target: PathBuf,
}

fn cannot_write(path: &Path) -> String {
    format!("--output: cannot write {}", path.display())
}

impl Destination {
    pub(super) fn open(path: &Path) -> Result<Destination> {
        let open = || {
            let existing = fs::metadata(path).ok();
            ensure!(
                existing.as_ref().is_none_or(fs::Metadata::is_file),
                "it is not a regular file"
            );
            let target = fs::canonicalize(path).or_else(|_| std::path::absolute(path))?;
            let permissions = existing.map_or(Permissions::from_mode(0o666), |it| it.permissions());
            let directory = target.parent().filter(|it| it.is_dir());
            let file = tempfile::Builder::new()
                .permissions(permissions)
                .tempfile_in(directory.context("its directory does not exist")?)?;
            Ok(Destination {
                file,
                path: path.to_owned(),
                target,
            })
        };
        open().with_context(|| cannot_write(path))
    }

    /// Replaces the target, and returns its name and size as text.
    pub(super) fn write(mut self, text: &str) -> Result<String> {
        let written = (self.file.write_all(text.as_bytes()))
            .and_then(|()| self.file.as_file().sync_all())
            .and_then(|()| Ok(self.file.persist(&self.target)?));
        written.with_context(|| cannot_write(&self.path))?;
        let size = binary_size(text.len() as u64);
        Ok(format!("{}, {size}", self.path.display()))
    }
}
