//! Gives the files that root creates in a log directory to the directory's owner, because the
//! service could not open them otherwise.
//!
//! **Invariant:** only entries created during the command change owner. The directory's owner can
//! rename and link files meanwhile, so each is checked and changed through one descriptor, and no
//! symbolic link is followed.

use std::fs::{self, File};
use std::io::{ErrorKind, Result};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, fchown};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use nix::libc;

const ROOT: u32 = 0;

/// Deeper than anything that the broker creates.
const DEPTH_MAX: usize = 4;

/// Changes the owner of the new files when dropped, so also after an error.
#[must_use = "keep it until the command has written its files"]
pub struct OwnerGuard(Vec<Directory>);

struct Directory {
    path: PathBuf,
    /// The directory or, if that is missing, its nearest ancestor.
    existing: File,
    /// The rest of the path.
    missing: PathBuf,
    uid: u32,
    gid: u32,
    began: SystemTime,
}

impl OwnerGuard {
    /// Has no effect unless this process is root's. A missing directory will belong to the owner of
    /// its parent or, if that is root, of the other directories.
    pub fn new(paths: &[PathBuf]) -> OwnerGuard {
        // SAFETY: it only returns a number.
        if unsafe { libc::geteuid() } != ROOT {
            return OwnerGuard(Vec::new());
        }
        // The command itself reports a directory that cannot be opened.
        let mut directories = Vec::from_iter(paths.iter().filter_map(|it| Directory::open(it)));
        let mut owners = directories.iter().map(|it| (it.uid, it.gid));
        if let Some((uid, gid)) = owners.find(|&(uid, _)| uid != ROOT) {
            for directory in directories.iter_mut().filter(|it| it.uid == ROOT) {
                if directory.missing.as_os_str().is_empty() {
                    let path = directory.path.display();
                    logging::warn!(
                        "{path} belongs to root, unlike the other log directories; run `chown -R \
                         {uid}:{gid} {path}` before the broker runs as user {uid}"
                    );
                } else {
                    (directory.uid, directory.gid) = (uid, gid);
                }
            }
        }
        directories.retain(|it| it.uid != ROOT);
        OwnerGuard(directories)
    }

    /// Warns that a killed process leaves root's files.
    pub(crate) fn warn_of_crash(&self) {
        for Directory { path, uid, gid, .. } in &self.0 {
            let path = path.display();
            logging::warn!(
                "the broker runs as root, but {path} belongs to user {uid}, who gets the new files \
                 only at shutdown; start it with `sudo -u '#{uid}'`, or run `chown -R {uid}:{gid} \
                 {path}` after a crash"
            );
        }
    }
}

impl Drop for OwnerGuard {
    fn drop(&mut self) {
        for directory in &self.0 {
            if let Err(error) = directory.give_all() {
                let (path, uid, gid) = (directory.path.display(), directory.uid, directory.gid);
                logging::error!(
                    "cannot give the new files in {path} to its owner: {error}; run `chown -R \
                     {uid}:{gid} {path}`"
                );
            }
        }
    }
}

impl Directory {
    fn open(path: &Path) -> Option<Directory> {
        let path = std::path::absolute(path).ok()?;
        let nearest = path.ancestors().find(|it| it.is_dir())?;
        let existing = File::open(nearest).ok()?;
        let metadata = existing.metadata().ok()?;
        Some(Directory {
            missing: path.strip_prefix(nearest).ok()?.to_owned(),
            path,
            existing,
            uid: metadata.uid(),
            gid: metadata.gid(),
            began: file_system_time(),
        })
    }

    fn give_all(&self) -> Result<()> {
        let mut directory = self.existing.try_clone()?;
        for name in &self.missing {
            match self.give(&path_of(&directory).join(name))? {
                Some(below) => directory = below,
                None => return Ok(()),
            }
        }
        self.give_entries(&directory, 1)
    }

    fn give_entries(&self, directory: &File, depth: usize) -> Result<()> {
        for entry in fs::read_dir(path_of(directory))? {
            let entry = entry?;
            let kind = entry.file_type()?;
            if (kind.is_dir() || kind.is_file())
                && let Some(below) = self.give(&entry.path())?
                && depth < DEPTH_MAX
            {
                self.give_entries(&below, depth + 1)?;
            }
        }
        Ok(())
    }

    /// Changes the owner of a new entry. Returns a directory, unless it stays root's.
    fn give(&self, path: &Path) -> Result<Option<File>> {
        let flags = libc::O_NOFOLLOW | libc::O_NONBLOCK;
        let file = match File::options().read(true).custom_flags(flags).open(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            opened => opened?,
        };
        let metadata = file.metadata()?;
        if metadata.uid() == ROOT {
            if metadata.created()? < self.began {
                return Ok(None);
            }
            fchown(&file, Some(self.uid), Some(self.gid))?;
        }
        Ok(metadata.is_dir().then_some(file))
    }
}

fn path_of(directory: &File) -> PathBuf {
    format!("/proc/self/fd/{}", directory.as_raw_fd()).into()
}

/// Reads the clock that stamps new files, which lags the precise one.
fn file_system_time() -> SystemTime {
    let mut time = libc::timespec {
        tv_sec: 0,
        tv_nsec: 0,
    };
    // SAFETY: the call writes only to `time`.
    let result = unsafe { libc::clock_gettime(libc::CLOCK_REALTIME_COARSE, &raw mut time) };
    assert_eq!(result, 0, "Linux has this clock");
    UNIX_EPOCH + Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}
