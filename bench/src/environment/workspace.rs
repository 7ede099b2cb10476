//! The directory of a run: `ringlog-bench-<pid>-<start>` below a base directory, removed when the
//! run is over. Those of runs that have died are removed by the next run.
//!
//! # Non-obvious
//! - A run holds a lock on the file `lock` in its directory; a directory whose lock is free belongs
//!   to a dead run. Making and sweeping directories happens under one lock of the base directory,
//!   so that a directory which has no lock yet is not taken for a dead one.

use std::ffi::OsStr;
use std::fs::{self, File, TryLockError};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use anyhow::{Context, Result, bail};
use nix::sys::statfs::{TMPFS_MAGIC, statfs};
use nix::unistd::{AccessFlags, access};

use crate::environment::host;
use crate::records::checker::Written;

const PREFIX: &str = "ringlog-bench-";
const LOCK: &str = "lock";
const BASE_LOCK: &str = ".ringlog-bench.lock";
/// What `--keep` leaves: the directory is not swept, and `bench consume --kept` reads it.
const MANIFEST: &str = "kept.json";
/// `RAMFS_MAGIC` of linux/magic.h.
const RAMFS_MAGIC: i64 = 0x8584_58f6;

/// What is in a kept directory.
#[derive(Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(crate) struct Manifest {
    pub(crate) topic: String,
    pub(crate) written: Written,
}

/// A run's directory, locked. Dropping it removes the directory.
pub(crate) struct Workspace {
    path: PathBuf,
    is_kept: bool,
    _lock: File,
}

/// The directory that holds the directories of runs.
pub(crate) struct Base {
    path: PathBuf,
}

impl Base {
    /// Creates `chosen`, or else the default: `target/bench-data` if `target` exists, otherwise
    /// `bench-data`, or a directory in the user's cache if the current one is not writable.
    pub(crate) fn create(chosen: Option<&Path>) -> Result<Base> {
        let local = if Path::new("target").is_dir() {
            Path::new("target/bench-data")
        } else {
            Path::new("bench-data")
        };
        let path = match chosen {
            Some(path) => path.to_owned(),
            None if make_writable(local).is_ok() => local.to_owned(),
            None => cache_directory().join("ringlog-bench"),
        };
        make_writable(&path).with_context(|| {
            format!(
                "cannot write to {}; choose another directory with --dir",
                path.display()
            )
        })?;
        Ok(Base { path })
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    pub(crate) fn is_in_memory(&self) -> bool {
        is_in_memory(&self.path)
    }

    /// Returns how many bytes a run can write, after removing what dead runs left.
    pub(crate) fn free_size(&self) -> Result<u64> {
        let _lock = lock_and_sweep(&self.path)?;
        free_bytes(&self.path)
    }
}

/// One base for each log directory of a broker, and at least one.
pub(crate) struct Bases(Vec<Base>);

impl Bases {
    pub(crate) fn create(chosen: &[PathBuf]) -> Result<Bases> {
        let paths = (0..chosen.len().max(1)).map(|index| chosen.get(index).map(PathBuf::as_path));
        paths.map(Base::create).collect::<Result<_>>().map(Bases)
    }

    /// Returns the least free space of any, because they may share a file system.
    pub(crate) fn free_size(&self) -> Result<u64> {
        (self.0.iter()).try_fold(u64::MAX, |least, it| Ok(least.min(it.free_size()?)))
    }

    pub(crate) fn is_one_disk(&self) -> bool {
        matches!(&self.0[..], [base] if !base.is_in_memory())
    }

    pub(crate) fn warning(&self) -> Option<String> {
        let text = "with several --dir, the disk limit is not measured, and the facts and counts \
                    of the disk are those of the first";
        (self.0.len() > 1).then(|| text.to_owned())
    }

    pub(crate) fn workspaces(&self, needed: u64) -> Result<Vec<Workspace>> {
        let create = |base: &Base| Workspace::create(base.path(), needed);
        self.0.iter().map(create).collect()
    }
}

/// Returns the value of `log.dirs` for a broker that uses all `workspaces`.
pub(crate) fn log_dirs(workspaces: &[Workspace]) -> PathBuf {
    let paths = Vec::from_iter(workspaces.iter().map(|it| it.data().into_os_string()));
    paths.join(OsStr::new(",")).into()
}

fn make_writable(directory: &Path) -> std::io::Result<()> {
    fs::create_dir_all(directory)?;
    Ok(access(directory, AccessFlags::W_OK)?)
}

pub(crate) fn cache_directory() -> PathBuf {
    let variable = |name| {
        std::env::var_os(name)
            .map(PathBuf::from)
            .filter(|it| it.is_absolute())
    };
    let in_home = || variable("HOME").map(|home| home.join(".cache"));
    let cache = variable("XDG_CACHE_HOME").or_else(in_home);
    cache.unwrap_or_else(std::env::temp_dir)
}

/// Locks `base` and removes the directories of dead runs. Returns the lock.
fn lock_and_sweep(base: &Path) -> Result<File> {
    let lock = lock_file(&base.join(BASE_LOCK))?;
    lock.lock()
        .with_context(|| format!("cannot lock {}", base.display()))?;
    sweep(base)?;
    Ok(lock)
}

impl Workspace {
    /// Creates a new directory in `base`, which must have `needed` bytes free.
    pub(crate) fn create(base: &Path, needed: u64) -> Result<Workspace> {
        let _base_lock = lock_and_sweep(base)?;
        let free = free_bytes(base)?;
        if free < needed {
            bail!(
                "{} has {free} bytes free, but this run may write {needed}; lower --max-bytes, \
                 --records or --steady, or choose another disk with --dir",
                base.display()
            );
        }
        let started = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        let name = format!("{PREFIX}{}-{}", std::process::id(), started.as_micros());
        let path = base.join(name);
        fs::create_dir(&path).with_context(|| format!("cannot create {}", path.display()))?;
        let lock = lock_file(&path.join(LOCK))?;
        lock.try_lock()
            .with_context(|| format!("cannot lock {}", path.display()))?;
        Ok(Workspace {
            path,
            is_kept: false,
            _lock: lock,
        })
    }

    /// Opens the directory of an earlier run with `--keep`; it stays.
    pub(crate) fn open(path: &Path) -> Result<(Workspace, Manifest)> {
        let manifest = path.join(MANIFEST);
        let text = fs::read_to_string(&manifest).with_context(|| {
            format!(
                "cannot read {}; specify a directory kept by `bench produce --keep`",
                manifest.display()
            )
        })?;
        let manifest = serde_json::from_str(&text)
            .with_context(|| format!("cannot parse {}", manifest.display()))?;
        let lock = lock_file(&path.join(LOCK))?;
        if let Err(TryLockError::WouldBlock) = lock.try_lock() {
            bail!(
                "{} is in use by another run; wait for it to finish",
                path.display()
            );
        }
        let workspace = Workspace {
            path: path.to_owned(),
            is_kept: true,
            _lock: lock,
        };
        Ok((workspace, manifest))
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Returns a warning for the report if the directory is in memory.
    pub(crate) fn durability_warning(&self) -> Option<String> {
        is_in_memory(&self.path).then(|| {
            let path = self.path.parent().unwrap_or(&self.path).display();
            format!(
                "{path} is in memory (tmpfs): nothing is durable and no disk was measured; use \
                 --dir to choose a disk"
            )
        })
    }

    /// Where the embedded broker keeps its partitions.
    pub(crate) fn data(&self) -> PathBuf {
        self.path.join("data")
    }

    /// The directory stays when the run is over.
    pub(crate) fn keep(&mut self, manifest: &Manifest) -> Result<()> {
        let text = serde_json::to_string(manifest)?;
        let path = self.path.join(MANIFEST);
        fs::write(&path, text).with_context(|| format!("cannot write {}", path.display()))?;
        self.is_kept = true;
        Ok(())
    }
}

impl Drop for Workspace {
    fn drop(&mut self) {
        if !self.is_kept && fs::remove_dir_all(&self.path).is_err() {
            tracing::warn!(path = %self.path.display(), "cannot remove the run's directory");
        }
    }
}

/// Returns how many bytes this process can still write under `path`.
pub(crate) fn free_bytes(path: &Path) -> Result<u64> {
    let space = nix::sys::statvfs::statvfs(path)
        .with_context(|| format!("cannot determine the free space of {}", path.display()))?;
    let free = space.blocks_available() * space.fragment_size();
    // A tmpfs can be larger than the available memory, and one without a limit reports no size.
    Ok(if !is_in_memory(path) {
        free
    } else if space.blocks() == 0 {
        host::available_memory_bytes()
    } else {
        free.min(host::available_memory_bytes())
    })
}

fn is_in_memory(path: &Path) -> bool {
    let kind = statfs(path).map(|facts| facts.filesystem_type());
    kind.is_ok_and(|kind| kind == TMPFS_MAGIC || kind.0 == RAMFS_MAGIC)
}

fn lock_file(path: &Path) -> Result<File> {
    let options = File::options()
        .create(true)
        .truncate(false)
        .write(true)
        .open(path);
    options.with_context(|| format!("cannot open {}", path.display()))
}

/// Removes the directories of dead runs. The base directory is locked.
fn sweep(base: &Path) -> Result<()> {
    let entries = fs::read_dir(base).with_context(|| format!("cannot read {}", base.display()))?;
    for entry in entries.flatten() {
        let path = entry.path();
        let is_run = entry.file_name().to_string_lossy().starts_with(PREFIX) && path.is_dir();
        if !is_run || path.join(MANIFEST).exists() || is_locked(&path) {
            continue;
        }
        match fs::remove_dir_all(&path) {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                tracing::warn!(path = %path.display(), %error, "cannot remove old directory");
            }
            _ => tracing::info!(path = %path.display(), "removed an old run's directory"),
        }
    }
    Ok(())
}

fn is_locked(run: &Path) -> bool {
    match File::open(run.join(LOCK)) {
        Ok(lock) => matches!(lock.try_lock(), Err(TryLockError::WouldBlock)),
        Err(_) => false,
    }
}

#[cfg(test)]
mod tests;
