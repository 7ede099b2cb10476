//! `--disk-bytes`: the bytes that a block device writes for each byte of record values.
//!
//! The device's own counter includes direct writes, page cache writeback and file system metadata,
//! whichever thread submits them.

use std::fmt::{self, Display, Formatter};
use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use nix::sys::stat::{major, minor};

use crate::base::interrupt::Interrupt;
use crate::options::measuring::DiskArgs;

const DISKSTATS: &str = "/proc/diskstats";
/// The unit of [`DISKSTATS`], whatever the device's sector size is.
pub(super) const SECTOR_SIZE: u64 = 512;
const SECTORS_WRITTEN_COLUMN: usize = 9;
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// What a device wrote for a whole load, including its warm-up.
#[derive(Clone, Copy, Debug, PartialEq, serde::Serialize)]
pub(crate) struct DiskReport {
    written_bytes: u64,
    value_bytes: u64,
    bytes_per_byte: f64,
}

impl DiskReport {
    fn new(written_bytes: u64, value_bytes: u64) -> DiskReport {
        DiskReport {
            written_bytes,
            value_bytes,
            bytes_per_byte: written_bytes as f64 / value_bytes.max(1) as f64,
        }
    }
}

impl Display for DiskReport {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let (ratio, megabytes) = (self.bytes_per_byte, self.written_bytes as f64 / 1e6);
        write!(f, "{ratio:.2} per byte of values ({megabytes:.1} MB)")
    }
}

/// Counts the writes to one device.
pub(crate) struct DiskMeter {
    directory: PathBuf,
    drain: Duration,
    bytes_before: u64,
}

impl DiskMeter {
    /// Starts counting, if the options ask for it.
    pub(crate) fn start(args: &DiskArgs) -> Result<Option<DiskMeter>> {
        let Some(directory) = &args.disk_bytes else {
            return Ok(None);
        };
        Ok(Some(DiskMeter {
            directory: directory.clone(),
            drain: Duration::from_secs_f64(args.drain_seconds),
            bytes_before: written_bytes_after_sync(directory)?,
        }))
    }

    /// Waits for deferred writes and ends the count. Call it before deleting the topic, because
    /// deletion discards dirty pages.
    pub(crate) fn finish(self, value_bytes: u64, interrupt: &Interrupt) -> Result<DiskReport> {
        let deadline = Instant::now() + self.drain;
        while Instant::now() < deadline && !interrupt.is_set() {
            std::thread::sleep(POLL_INTERVAL);
        }
        let written = written_bytes_after_sync(&self.directory)?.saturating_sub(self.bytes_before);
        Ok(DiskReport::new(written, value_bytes))
    }
}

fn written_bytes_after_sync(directory: &Path) -> Result<u64> {
    let synced = File::open(directory).and_then(|it| Ok(nix::unistd::syncfs(&it)?));
    synced.with_context(|| format!("--disk-bytes: cannot sync {}", directory.display()))?;
    written_bytes(directory)
}

/// Returns the bytes written since boot to the device that holds `directory`.
pub(crate) fn written_bytes(directory: &Path) -> Result<u64> {
    let device = fs::metadata(directory)?.dev();
    let text = fs::read_to_string(DISKSTATS).unwrap_or_default();
    parse(&text, major(device), minor(device)).with_context(|| {
        format!(
            "cannot count disk bytes, because the file system has no device in {DISKSTATS}; use a \
             directory on ext4 or XFS"
        )
    })
}

fn parse(diskstats: &str, major: u64, minor: u64) -> Option<u64> {
    diskstats.lines().find_map(|line| {
        let number = |column| line.split_whitespace().nth(column)?.parse::<u64>().ok();
        let sectors = number(SECTORS_WRITTEN_COLUMN)?;
        ((number(0)?, number(1)?) == (major, minor)).then_some(sectors * SECTOR_SIZE)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn written_sectors_are_read_for_the_matching_device() {
        let text = " 254  0 vda 1 2 3 4 5 6 700 8 0 9 10\n\
                    254  1 vda1 1 2 3 4 5 6 20 8 0 9 10\n\
                    254  2 vda2 1 2\n";
        assert_eq!(parse(text, 254, 0), Some(358_400));
        assert_eq!(parse(text, 254, 1), Some(10_240));
        assert_eq!(parse(text, 254, 2), None);
        assert_eq!(parse(text, 0, 1), None);
    }

    #[test]
    fn written_bytes_are_divided_by_value_bytes() {
        let report = DiskReport::new(5_000_000, 2_000_000);
        assert_eq!(report.to_string(), "2.50 per byte of values (5.0 MB)");
        assert!(DiskReport::new(4096, 0).bytes_per_byte.is_finite());
    }
}
