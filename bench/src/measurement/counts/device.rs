//! The counters of the block device and the file system that hold a directory.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use nix::sys::stat::{major, minor};

use super::report::Totals;
use crate::measurement::disk_bytes::SECTOR_SIZE;

/// The columns of a device's `stat` file.
const WRITES: usize = 4;
const SECTORS_WRITTEN: usize = 6;
const FLUSHES: usize = 15;

/// Returns the device's directory in sysfs.
pub(super) fn find(directory: &Path) -> Result<PathBuf> {
    let id = fs::metadata(directory)?.dev();
    let found = fs::canonicalize(format!("/sys/dev/block/{}:{}", major(id), minor(id)));
    found
        .ok()
        .context("the file system has no block device; use ext4 or XFS")
}

fn number(text: &str, column: usize) -> Option<u64> {
    text.split_whitespace().nth(column)?.parse().ok()
}

pub(super) fn writes(device: &Path) -> Result<Totals> {
    let read = |path: &str, column| {
        number(&fs::read_to_string(device.join(path))?, column).context("`stat` lacks a column")
    };
    // Linux counts flushes only for a whole disk.
    let of_disk = if device.join("partition").exists() {
        "../stat"
    } else {
        "stat"
    };
    Ok(Totals::from([
        ("device_writes", read("stat", WRITES)?),
        ("device_bytes", read("stat", SECTORS_WRITTEN)? * SECTOR_SIZE),
        ("device_flushes", read(of_disk, FLUSHES)?),
    ]))
}

/// Counts the log writes of XFS, or the transactions of ext4's journal, which is its inode 8.
pub(super) fn commits(device: &Path) -> Result<Totals> {
    let name = device.file_name().unwrap_or_default().display();
    let read = |path: String| fs::read_to_string(path).unwrap_or_default();
    let xfs = read(format!("/sys/fs/xfs/{name}/stats/stats"));
    let ext4 = read(format!("/proc/fs/jbd2/{name}-8/info"));
    let count = number(xfs.split_once("\nlog ").map_or(&ext4, |it| it.1), 0);
    let count = count.context("the file system is neither XFS nor ext4 with a journal")?;
    Ok(Totals::from([("file_system_commits", count)]))
}
