//! The original values of the settings that `apply` has changed since the host booted.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, TryLockError};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use serde::{Deserialize, Serialize};

use super::replace::{replace_file, sync_parent};
use super::tree::{Tree, is_tunable};

/// Not under `/var/lib/ringlog`, which is a log directory and writable by the broker's user.
const DIRECTORY: &str = "/var/lib/ringlog-tune";
pub(super) const RECORD: &str = "/var/lib/ringlog-tune/undo.json";
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";
const VERSION: u32 = 1;

#[derive(Serialize, Deserialize, PartialEq, Eq, Debug)]
pub(super) struct Record {
    version: u32,
    boot_id: String,
    pub(super) settings: BTreeMap<PathBuf, Entry>,
}

#[derive(Serialize, Deserialize, PartialEq, Eq, Debug)]
pub(super) struct Entry {
    /// The value before the first `apply`.
    pub(super) original: String,
    /// Every value that `apply` wrote or was about to write.
    pub(super) applied: BTreeSet<String>,
}

/// What the record's file held.
pub(super) struct Loaded {
    pub(super) record: Record,
    /// The file was from an earlier boot, so `record` is empty. A reboot resets the settings, and
    /// can give a device's name or an interrupt's number to another device.
    pub(super) was_outdated: bool,
}

impl Record {
    pub(super) fn load(tree: &Tree) -> Result<Loaded> {
        let boot_id = tree.value(BOOT_ID);
        let empty = Record {
            version: VERSION,
            boot_id: boot_id.context("cannot detect reboots, so nothing was changed")?,
            settings: BTreeMap::new(),
        };
        let stored = match tree.read(RECORD) {
            Ok(text) => Some(Record::parse(&text).with_context(|| {
                format!("cannot use {RECORD} (repair it, or delete it and reboot)")
            })?),
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            Err(error) => return Err(error.into()),
        };
        let was_outdated = (stored.as_ref()).is_some_and(|it| it.boot_id != empty.boot_id);
        Ok(Loaded {
            record: stored.filter(|_| !was_outdated).unwrap_or(empty),
            was_outdated,
        })
    }

    fn parse(text: &str) -> Result<Record> {
        let record: Record = serde_json::from_str(text)?;
        let version = record.version;
        ensure!(version == VERSION, "its version {version} is not supported");
        if let Some(path) = record.settings.keys().find(|path| !is_tunable(path)) {
            bail!("{} is not a setting that Ringlog tunes", path.display());
        }
        Ok(record)
    }
}

/// The exclusive right to change the settings and their record.
pub(super) struct RecordLock {
    /// The record's path on this machine.
    path: PathBuf,
    _directory: File,
}

impl RecordLock {
    pub(super) fn take(tree: &Tree) -> Result<RecordLock> {
        let open = || {
            let mut directory = PathBuf::from("/");
            for name in Path::new(DIRECTORY).iter().skip(1) {
                let next = directory.join(name);
                if !tree.exists(&next) {
                    fs::create_dir(tree.locate(&next))?;
                    sync_parent(&tree.locate(&next))?;
                }
                directory = tree.resolve(next)?;
            }
            let directory = tree.locate(&directory);
            std::io::Result::Ok((File::open(&directory)?, directory))
        };
        let (file, directory) =
            open().with_context(|| format!("cannot create {DIRECTORY} (this needs root)"))?;
        match file.try_lock() {
            Ok(()) => Ok(RecordLock {
                path: directory.join("undo.json"),
                _directory: file,
            }),
            Err(TryLockError::WouldBlock) => {
                bail!("another `ringlog tune` has locked {DIRECTORY}; retry after it ends")
            }
            Err(TryLockError::Error(error)) => bail!("cannot lock {DIRECTORY}: {error}"),
        }
    }

    /// Stores the record durably, or removes its file if it is empty.
    pub(super) fn store(&self, record: &Record) -> Result<()> {
        let stored = if !record.settings.is_empty() {
            let text = serde_json::to_string_pretty(record)? + "\n";
            replace_file(&self.path, text.as_bytes())
        } else if !self.path.exists() {
            Ok(())
        } else {
            fs::remove_file(&self.path).and_then(|()| sync_parent(&self.path))
        };
        stored.with_context(|| format!("cannot write {RECORD}"))
    }
}
