//! The environment and the files that config providers and JAAS settings read. All calls block.

use std::path::Path;

use super::files;
use crate::{Host, Variables};

/// The maximum size of a properties file, or of a file that a setting names, in bytes.
const FILE_SIZE_MAX: usize = 16 << 20;

/// Calls `use_host` with this process's environment and files.
pub fn with_host<T>(variables_are_settings: bool, use_host: impl FnOnce(Host<'_>) -> T) -> T {
    let variables: Variables = std::env::vars_os()
        .map(|(name, value)| (name.to_string_lossy().into_owned(), value))
        .collect();
    use_host(Host {
        variables: &variables,
        variables_are_settings,
        read_file: &read_file,
    })
}

pub fn read_file(path: &Path) -> std::io::Result<Vec<u8>> {
    let bytes = files::read_start(path, FILE_SIZE_MAX + 1)?;
    if bytes.len() > FILE_SIZE_MAX {
        let limit = FILE_SIZE_MAX >> 20;
        let reason = format!("the file is larger than {limit} MiB");
        return Err(std::io::Error::other(reason));
    }
    Ok(bytes)
}
