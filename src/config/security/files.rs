//! Reads and writes key stores and other credential files. It blocks, so it never runs on a shard.

#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "credentials are read at startup or beside the reactor"
)]

use std::fs::{self, File};
use std::io::{Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use super::SecurityError;

/// Reads a whole file of at most `size_max` bytes.
pub fn read(path: &Path, size_max: usize) -> Result<Vec<u8>, SecurityError> {
    let failed = |cause: String| {
        let path = path.display().to_string();
        SecurityError::new(format!("cannot read {}: {cause}", path.escape_debug()))
    };
    let bytes = read_start(path, size_max + 1)
        .map_err(|error| failed(format!("{error}; check the path and its permissions")))?;
    if bytes.len() > size_max {
        Err(failed(format!(
            "it is larger than {size_max} bytes; check that it is the right file"
        )))
    } else {
        Ok(bytes)
    }
}

/// Reads up to `size` bytes from the start of a file.
pub(super) fn read_start(path: &Path, size: usize) -> std::io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?
        .take(size as u64)
        .read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Joins the PEM files that OpenSSL trusts in a directory of authorities: those that `openssl
/// rehash` has named, such as `5ad8a5d6.0`. Returns `None` if `path` is not a directory.
pub fn read_authorities(path: &Path) -> Result<Option<String>, SecurityError> {
    const SIZE_MAX: usize = 4 << 20;
    if !path.is_dir() {
        return Ok(None);
    }
    let failed = |cause: String| SecurityError::new(format!("{}: {cause}", path.display()));
    let mut text = String::new();
    for entry in fs::read_dir(path).map_err(|error| failed(error.to_string()))? {
        let file = entry.map_err(|error| failed(error.to_string()))?.path();
        let name = file.file_name().unwrap_or_default().to_string_lossy();
        let is_hashed = name.split_once('.').is_some_and(|(hash, number)| {
            hash.len() == 8 && u32::from_str_radix(hash, 16).is_ok() && number.parse::<u8>().is_ok()
        });
        // A link to a removed certificate is common in a system's directory.
        if is_hashed && file.is_file() {
            text.extend([&*String::from_utf8_lossy(&read(&file, SIZE_MAX)?), "\n"]);
        }
        if text.len() > SIZE_MAX {
            return Err(failed(format!("its files exceed {SIZE_MAX} bytes")));
        }
    }
    if text.is_empty() {
        let cause = "the directory has no hashed certificates; run `openssl rehash` on it";
        return Err(failed(cause.to_owned()));
    }
    Ok(Some(text))
}

pub(super) fn exists(path: &Path) -> bool {
    path.exists()
}

/// Returns whether `path` exists and is not a regular file.
pub(super) fn is_special(path: &Path) -> bool {
    fs::metadata(path).is_ok_and(|metadata| !metadata.is_file())
}

/// Replaces a file atomically and durably with one that only its owner can read.
pub(super) fn write_private(path: &Path, content: &[u8]) -> Result<(), SecurityError> {
    let temporary = path.with_extension("tmp");
    let write = || {
        let mut options = File::options();
        options.write(true).create(true).truncate(true).mode(0o600);
        let mut file = options.open(&temporary)?;
        file.write_all(content)?;
        file.sync_all()?;
        fs::rename(&temporary, path)?;
        File::open(path.parent().unwrap_or(Path::new(".")))?.sync_all()
    };
    write().map_err(|error: std::io::Error| {
        let path = path.display();
        SecurityError::new(format!("cannot write {path}: {error}; check the disk"))
    })
}

/// Returns the seconds since the Unix epoch, to check the validity period of a loaded certificate.
pub(super) fn now_seconds() -> i64 {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH);
    since_epoch.map_or(0, |time| time.as_secs() as i64)
}
