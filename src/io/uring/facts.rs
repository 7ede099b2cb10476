//! Reads a disk's properties from statfs, the mount options and the device's queue.

use std::collections::BTreeSet;
use std::fs;
use std::io::{Error, Result};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use nix::libc;
use nix::sys::{statfs, statvfs};

use super::file_system::{KernelFiles, MountEntry};
use super::handle::Handle;
use crate::{Caveat, DiskFacts, DiskSpace, FileSystem, FileSystemSetup, WRITE_UNIT, WriteCache};

/// Block size where no device reports one (tmpfs, network).
const BLOCK_SIZE_UNKNOWN: u32 = WRITE_UNIT as u32;

/// `RAMFS_MAGIC`. ramfs is treated as tmpfs.
const RAMFS_MAGIC: statfs::FsType = statfs::FsType(0x8584_58f6);

struct ThisHost;

impl KernelFiles for ThisHost {
    fn text(&self, path: &str) -> Option<String> {
        // Mount points need not be UTF-8.
        let bytes = fs::read(path).ok()?;
        Some(String::from_utf8_lossy(&bytes).trim().to_owned())
    }

    fn names(&self, path: &str) -> Vec<String> {
        let entries = fs::read_dir(path).into_iter().flatten().flatten();
        let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
        names.collect()
    }
}

impl Handle {
    pub(crate) async fn facts(&self, path: &Path) -> Result<DiskFacts> {
        let path = path.to_owned();
        self.blocking(move || facts_of(&path)).await
    }

    pub(crate) async fn file_system_setup(&self, path: &Path) -> Result<FileSystemSetup> {
        let path = path.to_owned();
        self.blocking(move || setup_of(&path)).await
    }

    pub(crate) async fn space(&self, path: &Path) -> Result<DiskSpace> {
        let path = path.to_owned();
        self.blocking(move || space_of(&path)).await
    }

    pub(crate) async fn reserved_size(&self, path: &Path) -> Result<u64> {
        let path = path.to_owned();
        self.blocking(move || reserved_size_of(&path)).await
    }
}

fn reserved_size_of(path: &Path) -> Result<u64> {
    let space = statvfs::statvfs(path)?;
    Ok(space.blocks_free().saturating_sub(space.blocks_available()) * space.fragment_size())
}

fn space_of(path: &Path) -> Result<DiskSpace> {
    let metadata = fs::metadata(path)?;
    let space = statvfs::statvfs(path)?;
    let fragment_size = space.fragment_size();
    let is_unlimited_memory = space.blocks() == 0
        && file_system_of(statfs::statfs(path)?.filesystem_type()) == FileSystem::Tmpfs;
    let (free_bytes, total_bytes) = if is_unlimited_memory {
        // ramfs, and tmpfs with `size=0`, report no blocks at all.
        (memory_size("MemAvailable:")?, memory_size("MemTotal:")?)
    } else {
        (
            space.blocks_available() * fragment_size,
            space.blocks() * fragment_size,
        )
    };
    Ok(DiskSpace {
        directory: (metadata.dev(), metadata.ino()),
        free_bytes,
        total_bytes,
    })
}

/// Returns a field of `/proc/meminfo` in bytes.
fn memory_size(field: &str) -> Result<u64> {
    let text = fs::read_to_string("/proc/meminfo")?;
    let value = text.lines().find_map(|line| line.strip_prefix(field));
    let kib = value.and_then(|value| value.split_whitespace().next()?.parse::<u64>().ok());
    let kib = kib.ok_or_else(|| Error::other(format!("/proc/meminfo has no field {field}")))?;
    Ok(kib << 10)
}

fn setup_of(path: &Path) -> Result<FileSystemSetup> {
    let device = fs::metadata(path)?.dev();
    let number = format!("{}:{}", libc::major(device), libc::minor(device));
    let mounts = ThisHost.text("/proc/self/mountinfo").unwrap_or_default();
    let mount = MountEntry {
        file_system: file_system_of(statfs::statfs(path)?.filesystem_type()),
        device: &number,
        device_name: device_name(device),
        options: options_in(&mounts, &number),
    };
    Ok(FileSystemSetup::read(&ThisHost, &mount, Some(path)))
}

fn facts_of(path: &Path) -> Result<DiskFacts> {
    let space = space_of(path)?;
    let (device, _) = space.directory;
    let setup = setup_of(path)?;
    let caveats = setup.caveats();
    let block_device = fs::canonicalize(device_directory(device)).ok();
    let disk = block_device.as_deref().and_then(disk_of);
    let queue = disk.as_ref().map(|disk| disk.join("queue"));
    let mut disks: BTreeSet<u64> = disk.map_or_else(BTreeSet::new, |disk| {
        let lowest = lowest_disks(disk);
        lowest.iter().filter_map(|disk| number_of(disk)).collect()
    });
    if disks.is_empty() {
        disks.insert(device);
    }
    let number = |name: &str| {
        let text = fs::read_to_string(queue.as_ref()?.join(name)).ok()?;
        text.trim().parse().ok()
    };
    // A realtime section can be on a device with another cache.
    let write_cache = queue
        .as_ref()
        .filter(|_| !setup.has_realtime_section)
        .and_then(|queue| fs::read_to_string(queue.join("write_cache")).ok());
    Ok(DiskFacts {
        disks,
        directory: space.directory,
        file_system: setup.file_system,
        journal: setup.journal,
        barriers_off: caveats.contains(&Caveat::NoBarriers),
        is_direct: !caveats.contains(&Caveat::JournalsData)
            && !caveats.contains(&Caveat::Encrypted),
        clean_sync_flushes: !caveats.contains(&Caveat::NoCleanFlush),
        write_cache: match write_cache.as_deref().map(str::trim) {
            Some("write back") => WriteCache::WriteBack,
            Some("write through") => WriteCache::WriteThrough,
            _ => WriteCache::Unknown,
        },
        logical_block_size: number("logical_block_size").unwrap_or(BLOCK_SIZE_UNKNOWN),
        physical_block_size: number("physical_block_size").unwrap_or(BLOCK_SIZE_UNKNOWN),
        free_bytes: space.free_bytes,
        total_bytes: space.total_bytes,
        boot_id: super::sandbox::boot_id()?,
    })
}

fn file_system_of(kind: statfs::FsType) -> FileSystem {
    match kind {
        statfs::EXT4_SUPER_MAGIC => FileSystem::Ext4,
        statfs::XFS_SUPER_MAGIC => FileSystem::Xfs,
        statfs::BTRFS_SUPER_MAGIC => FileSystem::Btrfs,
        statfs::TMPFS_MAGIC | RAMFS_MAGIC => FileSystem::Tmpfs,
        other => FileSystem::Other(other.0),
    }
}

pub(super) fn device_directory(device: u64) -> PathBuf {
    let (major, minor) = (libc::major(device), libc::minor(device));
    PathBuf::from(format!("/sys/dev/block/{major}:{minor}"))
}

/// Returns the kernel's name of a block device, such as `nvme0n1`. Never call it on a shard.
pub fn device_name(device: u64) -> Option<String> {
    let target = fs::read_link(device_directory(device)).ok()?;
    Some(target.file_name()?.to_string_lossy().into_owned())
}

/// Returns the sysfs directory of the disk that a device is, or is part of. A partition has no
/// queue of its own, and its disk is the parent directory.
pub(super) fn disk_of(device: &Path) -> Option<PathBuf> {
    let mut places = [device, device.parent()?].into_iter();
    let disk = places.find(|place| place.join("queue").is_dir())?;
    Some(disk.to_owned())
}

/// Returns the disks under a logical volume or an array, or else the disk itself.
pub(super) fn lowest_disks(disk: PathBuf) -> BTreeSet<PathBuf> {
    let slaves = fs::read_dir(disk.join("slaves")).into_iter().flatten();
    let slaves = slaves.flatten().map(|slave| slave.path());
    let below = slaves.filter_map(|slave| disk_of(&fs::canonicalize(slave).ok()?));
    let lowest: BTreeSet<PathBuf> = below.flat_map(lowest_disks).collect();
    if lowest.is_empty() {
        [disk].into()
    } else {
        lowest
    }
}

fn number_of(disk: &Path) -> Option<u64> {
    let number = fs::read_to_string(disk.join("dev")).ok()?;
    let (major, minor) = number.trim().split_once(':')?;
    Some(libc::makedev(major.parse().ok()?, minor.parse().ok()?))
}

/// A line of mountinfo: id, parent, major:minor, root, mount point, options, optional fields, "-",
/// type, source, options of the superblock.
fn options_in<'a>(mountinfo: &'a str, number: &str) -> &'a str {
    let mut lines = mountinfo.lines();
    let line = lines.find(|line| line.split(' ').nth(2) == Some(number));
    line.and_then(|line| line.rsplit(' ').next())
        .unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn a_mount_without_barriers_is_found_by_its_device() {
        let mountinfo = "27 1 254:0 / / rw,relatime shared:1 - ext4 /dev/vda rw,nobarrier\n\
                         40 27 7:1 / /mnt rw - ext4 /dev/loop1 rw,barrier=1\n";
        assert_eq!(options_in(mountinfo, "254:0"), "rw,nobarrier");
        assert_eq!(options_in(mountinfo, "7:1"), "rw,barrier=1");
        assert_eq!(options_in(mountinfo, "8:0"), "");
    }

    /// Logical volumes on partitions of one disk, one of them encrypted, of another, and of both.
    #[test]
    fn a_volume_is_on_every_disk_beneath() {
        let sysfs = tempfile::tempdir().unwrap();
        let place = |name: &str| sysfs.path().join(name);
        for disk in ["sda", "sdb", "dm-0", "dm-1", "dm-2", "dm-3", "dm-4"] {
            fs::create_dir_all(place(disk).join("queue")).unwrap();
            fs::create_dir(place(disk).join("slaves")).unwrap();
        }
        for (upper, lower) in [
            ("dm-0", "sda/sda1"),
            ("dm-1", "dm-2"),
            ("dm-2", "sda/sda2"),
            ("dm-3", "sda/sda1"),
            ("dm-3", "sdb/sdb1"),
            ("dm-4", "sdb/sdb2"),
        ] {
            fs::create_dir_all(place(lower)).unwrap();
            let name = Path::new(lower).file_name().unwrap();
            symlink(place(lower), place(upper).join("slaves").join(name)).unwrap();
        }
        let lowest = |device: &str| {
            let disk = disk_of(&fs::canonicalize(place(device)).unwrap());
            let lowest = lowest_disks(disk.unwrap()).into_iter();
            let names = lowest.map(|disk| disk.file_name().unwrap().to_str().unwrap().to_owned());
            names.collect::<Vec<_>>().join(" ")
        };
        for (device, disks) in [
            ("dm-0", "sda"),
            ("dm-1", "sda"),
            ("sda/sda1", "sda"),
            ("sdb", "sdb"),
            ("dm-3", "sda sdb"),
            ("dm-4", "sdb"),
        ] {
            assert_eq!(lowest(device), disks, "{device}");
        }
    }
}
