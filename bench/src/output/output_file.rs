//! A file that a run writes at its end. It is opened first, so that a bad path costs no run.

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

/// An open output file. If the run fails, an existing file keeps its contents and a new one is
/// removed.
pub(crate) struct OutputFile {
    file: File,
    path: PathBuf,
    pub(crate) option: &'static str,
    is_placeholder: bool,
}

impl OutputFile {
    /// Opens `path`, if there is one. `option` names the command-line option in errors.
    pub(crate) fn open(option: &'static str, path: Option<&Path>) -> Result<Option<OutputFile>> {
        let Some(path) = path else {
            return Ok(None);
        };
        let is_placeholder = fs::symlink_metadata(path).is_err();
        let file = File::options().append(true).create(true).open(path);
        Ok(Some(OutputFile {
            file: file.with_context(|| cannot_write(option, path))?,
            path: path.to_owned(),
            option,
            is_placeholder,
        }))
    }

    pub(crate) fn is_same_file(&self, other: &OutputFile) -> bool {
        self.is_at(&other.path)
    }

    pub(crate) fn is_at(&self, path: &Path) -> bool {
        let metadata = self.file.metadata().ok().zip(fs::metadata(path).ok());
        metadata.is_some_and(|(a, b)| a.is_file() && (a.dev(), a.ino()) == (b.dev(), b.ino()))
    }

    /// Replaces the contents.
    pub(crate) fn write(mut self, contents: impl AsRef<[u8]>) -> Result<()> {
        let mut write = || {
            // A pipe or a terminal cannot be truncated.
            if self.file.metadata()?.is_file() {
                self.file.set_len(0)?;
            }
            self.file.write_all(contents.as_ref())
        };
        write().with_context(|| cannot_write(self.option, &self.path))?;
        self.is_placeholder = false;
        Ok(())
    }
}

fn cannot_write(option: &str, path: &Path) -> String {
    format!("{option}: cannot write {}", path.display())
}

impl Drop for OutputFile {
    fn drop(&mut self) {
        if self.is_placeholder {
            let _ = fs::remove_file(&self.path);
        }
    }
}
