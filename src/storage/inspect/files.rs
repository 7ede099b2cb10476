//! Read-only file access for inspection.

use std::io::{Error, ErrorKind, Result};
use std::path::Path;

use ringlog_io::DirEntry;

/// The largest non-segment file that is read whole: a checkpoint of ten million producers.
const SMALL_FILE_SIZE_MAX: u64 = 4 << 30;

/// A file open for reading.
pub trait ReadAt {
    /// Returns the file's size when it was opened. A file that is being written may grow.
    fn size(&self) -> u64;

    /// Reads as many bytes as `buffer` holds, fewer only where the file ends.
    fn read_at(&self, position: u64, buffer: &mut [u8]) -> Result<usize>;
}

/// A read-only source of files.
pub trait Files {
    /// Lists a directory, sorted by name.
    fn list(&self, directory: &Path) -> Result<Vec<DirEntry>>;

    fn open(&self, path: &Path) -> Result<Box<dyn ReadAt>>;
}

/// Reads a whole file that is not a segment. Fails if it is larger than 4 GiB.
pub fn read_small_file(files: &dyn Files, path: &Path) -> Result<Vec<u8>> {
    let file = files.open(path)?;
    if file.size() > SMALL_FILE_SIZE_MAX {
        return Err(Error::new(
            ErrorKind::InvalidData,
            format!("file is too large for its type ({} bytes)", file.size()),
        ));
    }
    let mut bytes = vec![0; file.size() as usize];
    let size = file.read_at(0, &mut bytes)?;
    bytes.truncate(size);
    Ok(bytes)
}
