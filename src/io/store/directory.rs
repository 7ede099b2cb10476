//! The `file://` store: each object is a file below a root directory that brokers may share.
//!
//! # Non-obvious
//! - A put writes a temporary file in the root, where listings show only directories, and renames
//!   it. The whole tree must therefore be on one file system.
//! - Only the first put creates the root. A root that disappears later is an outage, such as a lost
//!   mount: treating it as an empty store would report every object as deleted.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;
use std::time::{Duration, Instant};

use aws_lc_rs::rand::{SystemRandom, generate};
use bytes::Bytes;
use nix::fcntl::{PosixFadviseAdvice, posix_fadvise};

use super::buffers::Buffers;
use super::lanes::{BlockingStore, Outcome, locked};
use super::progress::Progress;
use super::{KeyPage, StoreError, StoreErrorKind, StoreRequest, StoreResponse};

/// Every page reads its directories again, so pages are larger than S3's.
const PAGE_KEYS_MAX: usize = 10_000;

pub(super) const TEMPORARY_PREFIX: &str = ".upload-";

/// A temporary file of this age belongs to a broker that has crashed. Also the time between scans.
const TEMPORARY_AGE_MAX: Duration = Duration::from_hours(1);

/// How often a put creates directories that concurrent deletions keep removing.
const RENAME_ATTEMPTS_MAX: usize = 100;

pub(super) struct DirectoryStore {
    root: PathBuf,
    pub(super) page_keys_max: usize,
    buffers: Buffers,
    has_seen_root: AtomicBool,
    last_cleanup: Mutex<Option<Instant>>,
}

impl BlockingStore for DirectoryStore {
    fn execute(&self, request: &StoreRequest, _progress: &Progress) -> Outcome {
        let has_root = self.has_root()?;
        let response = match request {
            StoreRequest::Put { key, chunks } => {
                if !has_root {
                    self.create_root().map_err(failure)?;
                }
                self.put(key, chunks).map_err(failure)?;
                StoreResponse::Done
            }
            StoreRequest::Get { key, size_max } => {
                let (file, size) = self.open(key)?;
                if size > *size_max as u64 {
                    return Err(StoreError::too_large(*size_max));
                }
                read(&self.buffers, &file, 0..size)?
            }
            StoreRequest::GetRange { key, range } => {
                let (file, size) = self.open(key)?;
                if size < range.end {
                    return Err(StoreError::too_short(size));
                }
                read(&self.buffers, &file, range.clone())?
            }
            StoreRequest::List {
                prefix,
                start_after,
            } => {
                let (mut keys, start_after) = (Vec::new(), start_after.as_deref());
                let is_last = self.list(prefix, start_after.unwrap_or_default(), &mut keys);
                let is_last = is_last.map_err(failure)?;
                StoreResponse::Keys(KeyPage { keys, is_last })
            }
            StoreRequest::ListTopLevel => StoreResponse::Keys(self.top_level().map_err(failure)?),
            StoreRequest::Delete { keys } => {
                self.delete(keys).map_err(failure)?;
                StoreResponse::Done
            }
        };
        // Listings and deletions skip missing files, which is wrong if the root has just gone.
        self.has_root()?;
        Ok(response)
    }
}

impl DirectoryStore {
    pub(super) fn new(root: PathBuf) -> DirectoryStore {
        DirectoryStore {
            root,
            page_keys_max: PAGE_KEYS_MAX,
            buffers: Buffers::default(),
            has_seen_root: AtomicBool::new(false),
            last_cleanup: Mutex::default(),
        }
    }

    /// Returns false if the root has yet to be created, and an error if it has disappeared.
    fn has_root(&self) -> Result<bool, StoreError> {
        let has_seen_root = self.has_seen_root.load(SeqCst);
        if !has_seen_root {
            self.check_mounted()?;
        }
        match fs::metadata(&self.root) {
            Ok(metadata) if metadata.is_dir() => {
                self.has_seen_root.store(true, SeqCst);
                Ok(true)
            }
            Err(error) if !is_absent(&error) => Err(failure(error)),
            Err(error) if error.kind() == ErrorKind::NotFound && !has_seen_root => Ok(false),
            _ => Err(self.missing_root()),
        }
    }

    /// Rejects an empty or missing root below an absent mount, which would later hide the objects.
    fn check_mounted(&self) -> Result<(), StoreError> {
        if fs::read_dir(&self.root).is_ok_and(|mut entries| entries.next().is_some()) {
            return Ok(());
        }
        crate::check_mounted(&self.root).map_err(|absent| {
            let cause = format!("{absent}; mount it, or correct the store's URL");
            StoreError::new(StoreErrorKind::Unavailable, cause)
        })
    }

    fn missing_root(&self) -> StoreError {
        let root = self.root.display();
        let cause = format!("there is no directory {root}; check its mount and the store's URL");
        StoreError::new(StoreErrorKind::Unavailable, cause)
    }

    fn create_root(&self) -> io::Result<()> {
        let root = std::path::absolute(&self.root)?;
        let missing_count = root.ancestors().take_while(|it| !it.exists()).count();
        fs::create_dir_all(&root)?;
        let mut parents = root.ancestors().skip(1).take(missing_count);
        parents.try_for_each(sync_directory)
    }

    fn put(&self, key: &str, chunks: &[Bytes]) -> io::Result<()> {
        let random = generate(&SystemRandom::new());
        let random = random.map_err(|_| io::Error::other("the system has no random numbers"))?;
        let unique = u128::from_le_bytes(random.expose());
        let temporary = self.root.join(format!("{TEMPORARY_PREFIX}{unique:032x}"));
        let file = File::create_new(&temporary)?;
        // First, because these files may be what has filled the disk.
        let _ = self.remove_stale_files(&file);
        let stored = write_durably(file, chunks).and_then(|()| self.rename(&temporary, key));
        if stored.is_err() {
            let _ = fs::remove_file(&temporary);
        }
        stored?;
        // Every level, because another put may have created it without having synced it yet.
        let mut parents = Path::new(key).ancestors().skip(1);
        parents.try_for_each(|parent| sync_directory(&self.root.join(parent)))
    }

    fn rename(&self, temporary: &Path, key: &str) -> io::Result<()> {
        let path = self.root.join(key);
        for _ in 1..RENAME_ATTEMPTS_MAX {
            match fs::rename(temporary, &path) {
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                renamed => return renamed,
            }
            for (end, _) in key.match_indices('/') {
                if let Err(error) = fs::create_dir(self.root.join(&key[..end]))
                    && !matches!(error.kind(), ErrorKind::AlreadyExists | ErrorKind::NotFound)
                {
                    return Err(error);
                }
            }
        }
        fs::rename(temporary, &path)
    }

    /// Measures ages against `new_file`, because a file server has its own clock.
    fn remove_stale_files(&self, new_file: &File) -> io::Result<()> {
        let mut last_cleanup = locked(&self.last_cleanup);
        if last_cleanup.is_some_and(|it| it.elapsed() < TEMPORARY_AGE_MAX) {
            return Ok(());
        }
        *last_cleanup = Some(Instant::now());
        drop(last_cleanup);
        let now = new_file.metadata()?.modified()?;
        for name in self.entries("")? {
            let path = self.root.join(&name);
            if name.starts_with(TEMPORARY_PREFIX)
                && !name.ends_with('/')
                && let Ok(modified) = fs::metadata(&path).and_then(|it| it.modified())
                && modified + TEMPORARY_AGE_MAX < now
            {
                let _ = fs::remove_file(path);
            }
        }
        Ok(())
    }

    /// Returns an object's file and size.
    fn open(&self, key: &str) -> Result<(File, u64), StoreError> {
        let opened = File::open(self.root.join(key));
        match opened.and_then(|file| Ok((file.metadata()?, file))) {
            Ok((metadata, file)) if metadata.is_file() => Ok((file, metadata.len())),
            Err(error) if !is_absent(&error) => Err(failure(error)),
            _ if self.has_root()? => Err(StoreError::not_found()),
            _ => Err(self.missing_root()),
        }
    }

    /// Appends the keys below `prefix` in order. Returns false if the page has no space for one.
    fn list(&self, prefix: &str, start_after: &str, keys: &mut Vec<String>) -> io::Result<bool> {
        let mut entries = self.entries(prefix)?;
        entries.retain(|entry| {
            entry.as_str() > start_after || (entry.ends_with('/') && start_after.starts_with(entry))
        });
        entries.sort_unstable();
        for entry in entries {
            if entry.ends_with('/') {
                if !self.list(&entry, start_after, keys)? {
                    return Ok(false);
                }
            } else if keys.len() == self.page_keys_max {
                return Ok(false);
            } else {
                keys.push(entry);
            }
        }
        Ok(true)
    }

    fn top_level(&self) -> io::Result<KeyPage> {
        let entries = self.entries("")?;
        let directories = entries.iter().filter_map(|entry| entry.strip_suffix('/'));
        let mut keys: Vec<String> = directories.map(str::to_owned).collect();
        keys.sort_unstable();
        let is_last = true;
        Ok(KeyPage { keys, is_last })
    }

    /// Returns the entries of a directory as keys. A subdirectory ends in `/`, so that it sorts
    /// like the keys below it.
    fn entries(&self, prefix: &str) -> io::Result<Vec<String>> {
        let mut keys = Vec::new();
        let entries = present(fs::read_dir(self.root.join(prefix)))?;
        for entry in entries.into_iter().flatten() {
            let Some(entry) = present(entry)? else { break };
            let (Some(kind), name) = (present(entry.file_type())?, entry.file_name()) else {
                continue;
            };
            match name.to_str() {
                Some(name) if kind.is_dir() => keys.push([prefix, name, "/"].concat()),
                // NFS renames a deleted file like this until its last reader has closed it.
                Some(name) if !name.starts_with(".nfs") => keys.push([prefix, name].concat()),
                _ => {}
            }
        }
        Ok(keys)
    }

    fn delete(&self, keys: &[String]) -> io::Result<()> {
        let mut parents = BTreeSet::new();
        for key in keys {
            present(fs::remove_file(self.root.join(key)))?;
            parents.extend(Path::new(key).parent());
        }
        let mut changed = BTreeSet::new();
        for parent in parents {
            // Only an empty directory can be removed, and a put that loses its own tries again.
            let remains = |directory: &&Path| {
                directory.as_os_str().is_empty()
                    || present(fs::remove_dir(self.root.join(directory))).is_err()
            };
            changed.extend(parent.ancestors().find(remains));
        }
        for directory in changed {
            present(sync_directory(&self.root.join(directory)))?;
        }
        Ok(())
    }
}

/// A failed sync fails the put: the kernel drops the dirty pages, so a second one proves nothing.
fn write_durably(mut file: File, chunks: &[Bytes]) -> io::Result<()> {
    chunks.iter().try_for_each(|chunk| file.write_all(chunk))?;
    file.sync_all()?;
    // Uploads are rarely read soon, and must not evict the pages of local segments.
    let _ = posix_fadvise(&file, 0, 0, PosixFadviseAdvice::POSIX_FADV_DONTNEED);
    Ok(())
}

fn sync_directory(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

fn read(buffers: &Buffers, file: &File, range: Range<u64>) -> Outcome {
    let size = (range.end - range.start) as usize;
    let filled = buffers.filled(size, |buffer| file.read_exact_at(buffer, range.start));
    filled.map(StoreResponse::Bytes).map_err(failure)
}

fn is_absent(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory)
}

/// Turns the error for a missing path into `None`.
fn present<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if is_absent(&error) => Ok(None),
        result => result.map(Some),
    }
}

fn failure(error: io::Error) -> StoreError {
    let remedy = match error.kind() {
        ErrorKind::PermissionDenied => "give this user access to the directory",
        ErrorKind::ReadOnlyFilesystem => {
            "mount the directory writable, and under systemd add it to ReadWritePaths="
        }
        ErrorKind::CrossesDevices => "keep the whole directory on one file system",
        _ => return StoreError::new(StoreErrorKind::Unavailable, error.to_string()),
    };
    StoreError::new(StoreErrorKind::Rejected, format!("{error}; {remedy}"))
}
