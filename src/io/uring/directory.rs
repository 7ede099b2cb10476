//! Names and small files: blocking calls on the shard's pool.

use std::ffi::OsString;
use std::fs::{self, DirBuilder, File, OpenOptions, TryLockError};
use std::io::{Error, ErrorKind, Read, Result, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::fcntl::{FallocateFlags, FcntlArg, fallocate, fcntl};
use nix::libc;

use super::file::parent_of;
use super::handle::Handle;
use crate::disk::renames_on;
use crate::{Devices, DirEntry};

/// The suffix of the temporary file that holds a file's new contents. The next replacement of the
/// same file overwrites one that a crash has left.
const ASIDE_SUFFIX: &str = ".tmp";

/// The modes of new files and directories, before the umask. Other users get no access, because
/// the logs hold records and credentials.
const FILE_MODE: u32 = 0o660;
const DIRECTORY_MODE: u32 = 0o770;

/// Returns the options from which every file that holds data is opened.
pub(super) fn file_options() -> OpenOptions {
    let mut options = File::options();
    options.mode(FILE_MODE);
    options
}

/// A lock file, locked as long as this lives.
pub struct UringFileLock {
    file: File,
}

impl Drop for UringFileLock {
    fn drop(&mut self) {
        // Closing is not enough: a child process has a copy of the descriptor until it calls exec.
        let _ = fcntl(
            &self.file,
            FcntlArg::F_OFD_SETLK(&whole_file(libc::F_UNLCK)),
        );
        let _ = self.file.unlock();
    }
}

impl Handle {
    pub(crate) async fn create_dir(&self, path: &Path) -> Result<()> {
        let path = path.to_owned();
        let create = move || DirBuilder::new().mode(DIRECTORY_MODE).create(path);
        match self.blocking(create).await {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(()),
            made => made,
        }
    }

    pub(crate) async fn create_dir_all(&self, path: &Path) -> Result<()> {
        let path = path.to_owned();
        self.blocking(move || {
            // Parents stay open, so that the directory can be given to another user.
            if let Some(parent) = path.parent() {
                fs::create_dir_all(parent)?;
            }
            let mut builder = DirBuilder::new();
            builder.recursive(true).mode(DIRECTORY_MODE).create(path)
        })
        .await
    }

    pub(crate) async fn remove_dir(&self, path: &Path) -> Result<()> {
        let path = path.to_owned();
        self.blocking(move || fs::remove_dir(path)).await
    }

    pub(crate) async fn remove_dir_all(&self, path: &Path) -> Result<()> {
        let path = path.to_owned();
        self.blocking(move || fs::remove_dir_all(path)).await
    }

    pub(crate) async fn remove_file(&self, path: &Path) -> Result<()> {
        let path = path.to_owned();
        self.blocking(move || fs::remove_file(path)).await
    }

    pub(crate) async fn rename(&self, from: &Path, to: &Path) -> Result<()> {
        let (from, to) = (from.to_owned(), to.to_owned());
        self.blocking(move || fs::rename(from, to)).await
    }

    pub(crate) async fn rename_each(&self, names: Vec<(PathBuf, PathBuf)>) -> Vec<Result<()>> {
        self.blocking_each(move || {
            let mut outcomes = Vec::with_capacity(names.len());
            for (from, to) in names {
                outcomes.push(fs::rename(from, to));
                if !renames_on(&outcomes) {
                    break;
                }
            }
            outcomes
        })
        .await
    }

    pub(crate) async fn remove_each(&self, paths: Vec<PathBuf>) -> Vec<Result<()>> {
        self.blocking_each(move || paths.into_iter().map(fs::remove_file).collect())
            .await
    }

    pub(crate) async fn sync_dir(&self, path: &Path, devices: Devices) -> Result<()> {
        let path = path.to_owned();
        self.blocking(move || sync(&File::open(path)?, &devices))
            .await
    }

    pub(crate) async fn list_dir(&self, path: &Path) -> Result<Vec<DirEntry>> {
        let path = path.to_owned();
        self.blocking(move || list(&path)).await
    }

    pub(crate) async fn read_file(&self, path: &Path, size_max: usize) -> Result<Vec<u8>> {
        let path = path.to_owned();
        self.blocking(move || read_bounded(&path, size_max)).await
    }

    pub(crate) async fn write_file(
        &self,
        path: &Path,
        contents: Vec<u8>,
        devices: Devices,
    ) -> Result<()> {
        let path = path.to_owned();
        // Two concurrent replacements would write to the same temporary file.
        let _turn = self.replace_permit(path.clone()).await;
        self.blocking(move || replace(&path, &contents, &devices))
            .await
    }

    pub(crate) async fn allocate(&self, path: &Path, size: u64) -> Result<()> {
        let path = path.to_owned();
        self.blocking(move || allocate(&File::create(path)?, size))
            .await
    }

    pub(crate) async fn reserve(&self, path: &Path, size: u64) -> Result<()> {
        let path = path.to_owned();
        self.blocking(move || allocate(&File::options().write(true).open(path)?, size))
            .await
    }

    pub(crate) async fn lock_file(&self, path: &Path) -> Result<UringFileLock> {
        let path = path.to_owned();
        self.blocking(move || {
            let file = File::options()
                .read(true)
                .write(true)
                .create(true)
                .truncate(false)
                .open(&path)?;
            let lock = UringFileLock { file };
            let is_taken = match lock.file.try_lock() {
                Ok(()) => lock_against_kafka(&lock.file),
                Err(TryLockError::Error(error)) => Err(error),
                Err(TryLockError::WouldBlock) => Ok(false),
            };
            if is_taken? {
                Ok(lock)
            } else {
                Err(Error::new(
                    ErrorKind::WouldBlock,
                    format!("{} is locked by another process", path.display()),
                ))
            }
        })
        .await
    }
}

/// Leaves the file's size unchanged, so copies and backups do not include the blocks.
fn allocate(file: &File, size: u64) -> Result<()> {
    if size > 0 {
        let size = i64::try_from(size).map_err(Error::other)?;
        fallocate(file, FallocateFlags::FALLOC_FL_KEEP_SIZE, 0, size)?;
    }
    Ok(())
}

/// Also takes an fcntl lock, because Kafka's `FileLock.java` ignores flock. Like a flock, it
/// belongs to the open file. Returns `false` if another process holds it.
fn lock_against_kafka(file: &File) -> Result<bool> {
    match fcntl(file, FcntlArg::F_OFD_SETLK(&whole_file(libc::F_WRLCK))) {
        Ok(_) => Ok(true),
        Err(Errno::EAGAIN | Errno::EACCES) => Ok(false),
        // Older releases lack this kind of lock. Startup warns of gVisor's locks.
        Err(Errno::EINVAL) if super::sandbox::is_gvisor() => Ok(true),
        Err(error) => Err(error.into()),
    }
}

fn whole_file(lock_type: libc::c_int) -> libc::flock {
    libc::flock {
        l_type: lock_type as libc::c_short,
        l_whence: libc::SEEK_SET as libc::c_short,
        l_start: 0,
        l_len: 0,
        l_pid: 0,
    }
}

fn list(path: &Path) -> Result<Vec<DirEntry>> {
    let mut entries = Vec::new();
    for entry in fs::read_dir(path)? {
        let entry = entry?;
        let metadata = match entry.metadata() {
            // Removed since its name was read.
            Err(error) if error.kind() == ErrorKind::NotFound => continue,
            metadata => metadata?,
        };
        entries.push(DirEntry {
            name: entry.file_name().to_string_lossy().into_owned(),
            is_dir: metadata.is_dir(),
            size: if metadata.is_dir() { 0 } else { metadata.len() },
        });
    }
    entries.sort();
    Ok(entries)
}

fn read_bounded(path: &Path, size_max: usize) -> Result<Vec<u8>> {
    let mut contents = Vec::new();
    File::open(path)?
        .take(size_max as u64 + 1)
        .read_to_end(&mut contents)?;
    if contents.len() > size_max {
        return Err(Error::new(
            ErrorKind::InvalidData,
            format!("{} is larger than {size_max} bytes", path.display()),
        ));
    }
    Ok(contents)
}

fn sync(file: &File, devices: &Devices) -> Result<()> {
    devices.sync_blocking(|| file.sync_all())
}

fn replace(path: &Path, contents: &[u8], devices: &Devices) -> Result<()> {
    let mut aside = OsString::from(path);
    aside.push(ASIDE_SUFFIX);
    let aside = PathBuf::from(aside);
    let mut options = file_options();
    let mut file = options
        .write(true)
        .create(true)
        .truncate(true)
        .open(&aside)?;
    if let Err(error) = file.write_all(contents) {
        // On a full disk the partial file holds the last free blocks.
        let _ = fs::remove_file(&aside);
        return Err(error);
    }
    sync(&file, devices).map_err(of_sync)?;
    fs::rename(&aside, path)?;
    sync(&File::open(parent_of(path))?, devices).map_err(of_sync)
}

/// Removes the system code from a sync's out-of-space error. Callers retry operations that fail
/// with that code, and a failed sync must never be retried.
fn of_sync(error: Error) -> Error {
    match error.kind() {
        kind @ (ErrorKind::StorageFull | ErrorKind::QuotaExceeded) => Error::new(kind, error),
        _ => error,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_of_the_descriptor_does_not_keep_the_lock() {
        let named = tempfile::NamedTempFile::new().unwrap();
        let (file, other) = (named.reopen().unwrap(), named.reopen().unwrap());
        file.try_lock().unwrap();
        assert!(lock_against_kafka(&file).unwrap());
        let _copy = file.try_clone().unwrap();
        let lock = UringFileLock { file };
        assert!(other.try_lock().is_err() && !lock_against_kafka(&other).unwrap());
        drop(lock);
        assert!(other.try_lock().is_ok() && lock_against_kafka(&other).unwrap());
    }
}
