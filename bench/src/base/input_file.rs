//! Reads the files that options name, up to a size limit.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use ringlog_node_cli::units::binary_size;

pub(crate) fn read(path: &Path, size_max: u64) -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|it| it.take(size_max + 1).read_to_end(&mut bytes));
    let size = read.with_context(|| format!("cannot read {}", path.display()))?;
    let (path, limit) = (path.display(), binary_size(size_max));
    ensure!(size as u64 <= size_max, "{path} exceeds {limit}");
    Ok(bytes)
}

pub(crate) fn read_text(path: &Path, size_max: u64) -> Result<String> {
    let text = String::from_utf8(read(path, size_max)?);
    text.with_context(|| format!("cannot read {} as UTF-8 text", path.display()))
}

/// Removes the byte order mark that Windows editors write.
pub(crate) fn without_bom(text: &str) -> &str {
    text.strip_prefix('\u{feff}').unwrap_or(text)
}
