//! What can be found out about a disk: statfs, the mount's options, the device's queue.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{Error, Result};
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use nix::libc;
use nix::sys::{statfs, statvfs};

use super::handle::Handle;
use super::preflight::{kernel_version, running_kernel};
use crate::io::{DiskFacts, DiskSpace, FileSystem, WRITE_UNIT, WriteCache};

/// Block size where no device says one (tmpfs, network).
const BLOCK_SIZE_UNKNOWN: u32 = WRITE_UNIT as u32;

/// `RAMFS_MAGIC`. ramfs is treated as tmpfs.
const RAMFS_MAGIC: statfs::FsType = statfs::FsType(0x8584_58f6);

/// `FS_IOC_GETFLAGS`, `_IOR('f', 1, long)`.
const GET_FLAGS: libc::Ioctl = 0x8008_6601_u32 as libc::Ioctl;

/// `FS_ENCRYPT_FL` and `FS_JOURNAL_DATA_FL`; new files have them of their directory.
const ENCRYPTED: u32 = 0x800;
const JOURNALS_DATA: u32 = 0x4000;

/// Before, ext4 without a journal ended the sync of a file that has nothing to sync without a flush
/// of the device (Linux's commit 5b5b4ff8f92d).
const CLEAN_SYNC_FLUSHES_SINCE: (u32, u32) = (6, 5);

/// Earlier, `xfs_file_fsync` ignored the result of the device flush that it issues unless it has
/// itself written the log (Linux commit 7d839e325af2). Changing the inode before each sync would
/// not avoid that flush, because a concurrent sync may write the log first.
const XFS_REPORTS_FLUSHES_SINCE: (u32, u32) = (6, 0);

/// Returns whether XFS in a kernel of this release can report a failed flush as a success.
pub fn xfs_hides_flush_errors(release: &str) -> bool {
    kernel_version(release).is_some_and(|kernel| kernel < XFS_REPORTS_FLUSHES_SINCE)
}

impl DiskFacts {
    /// Returns whether the running kernel can report a failed flush of this disk as a success.
    #[doc(hidden)]
    pub fn hides_flush_errors(&self) -> bool {
        self.file_system == FileSystem::Xfs
            && running_kernel().is_some_and(|kernel| kernel < XFS_REPORTS_FLUSHES_SINCE)
    }
}

impl Handle {
    pub(in crate::io) async fn facts(&self, path: &Path) -> Result<DiskFacts> {
        let path = path.to_owned();
        self.blocking(move || facts_of(&path)).await
    }

    pub(in crate::io) async fn space(&self, path: &Path) -> Result<DiskSpace> {
        let path = path.to_owned();
        self.blocking(move || space_of(&path)).await
    }

    pub(in crate::io) async fn reserved_size(&self, path: &Path) -> Result<u64> {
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
    let (free_bytes, total_bytes) = match is_unlimited_memory {
        // ramfs, and tmpfs with `size=0`, report no blocks at all.
        true => (memory_size("MemAvailable:")?, memory_size("MemTotal:")?),
        false => (
            space.blocks_available() * fragment_size,
            space.blocks() * fragment_size,
        ),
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

fn facts_of(path: &Path) -> Result<DiskFacts> {
    let space = space_of(path)?;
    let (device, _) = space.directory;
    let file_system = file_system_of(statfs::statfs(path)?.filesystem_type());
    let block_device = fs::canonicalize(device_directory(device)).ok();
    let options = mount_options(block_device.as_deref(), device);
    let journal = has_journal(file_system, block_device.as_deref());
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
    let write_cache = queue
        .as_ref()
        .and_then(|queue| fs::read_to_string(queue.join("write_cache")).ok());
    Ok(DiskFacts {
        disks,
        directory: space.directory,
        file_system,
        journal,
        barriers_off: has_option(&options, &["nobarrier", "barrier=0"]),
        is_direct: !has_option(&options, &["data=journal"])
            && flags_of(path) & (ENCRYPTED | JOURNALS_DATA) == 0,
        clean_sync_flushes: clean_sync_flushes(journal, running_kernel()),
        write_cache: match write_cache.as_deref().map(str::trim) {
            Some("write back") => WriteCache::WriteBack,
            Some("write through") => WriteCache::WriteThrough,
            _ => WriteCache::Unknown,
        },
        logical_block_size: number("logical_block_size").unwrap_or(BLOCK_SIZE_UNKNOWN),
        physical_block_size: number("physical_block_size").unwrap_or(BLOCK_SIZE_UNKNOWN),
        free_bytes: space.free_bytes,
        total_bytes: space.total_bytes,
        boot_id: fs::read_to_string("/proc/sys/kernel/random/boot_id")?
            .trim()
            .to_owned(),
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

/// The disk that a device is, or is a part of, as directories of sysfs: a partition has no queue of
/// its own, its disk is one directory up.
pub(super) fn disk_of(device: &Path) -> Option<PathBuf> {
    let mut places = [device, device.parent()?].into_iter();
    let disk = places.find(|place| place.join("queue").is_dir())?;
    Some(disk.to_owned())
}

/// What a logical volume or an array lies on; a disk itself.
pub(super) fn lowest_disks(disk: PathBuf) -> BTreeSet<PathBuf> {
    let slaves = fs::read_dir(disk.join("slaves")).into_iter().flatten();
    let slaves = slaves.flatten().map(|slave| slave.path());
    let below = slaves.filter_map(|slave| disk_of(&fs::canonicalize(slave).ok()?));
    let lowest: BTreeSet<PathBuf> = below.flat_map(lowest_disks).collect();
    match lowest.is_empty() {
        true => [disk].into(),
        false => lowest,
    }
}

fn number_of(disk: &Path) -> Option<u64> {
    let number = fs::read_to_string(disk.join("dev")).ok()?;
    let (major, minor) = number.trim().split_once(':')?;
    Some(libc::makedev(major.parse().ok()?, minor.parse().ok()?))
}

fn has_journal(file_system: FileSystem, device: Option<&Path>) -> Option<bool> {
    match file_system {
        FileSystem::Xfs => Some(true),
        FileSystem::Tmpfs => Some(false),
        FileSystem::Ext4 => {
            let own = Path::new("/sys/fs/ext4").join(device?.file_name()?);
            let task = fs::read_to_string(own.join("journal_task")).ok()?;
            Some(task.trim() != "<none>")
        }
        FileSystem::Btrfs | FileSystem::Other(_) => None,
    }
}

fn clean_sync_flushes(journal: Option<bool>, kernel: Option<(u32, u32)>) -> bool {
    journal != Some(false) || kernel.is_some_and(|kernel| kernel >= CLEAN_SYNC_FLUSHES_SINCE)
}

/// What a file system is mounted with. ext4 has a list of its own: others do not name what its
/// superblock says (`tune2fs -o`).
fn mount_options(block_device: Option<&Path>, device: u64) -> String {
    let name = block_device.and_then(Path::file_name);
    let own = name.map(|name| Path::new("/proc/fs/ext4").join(name).join("options"));
    match own.and_then(|own| fs::read_to_string(own).ok()) {
        Some(own) => own,
        None => {
            let mounts = fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
            options_in(&mounts, device).to_owned()
        }
    }
}

/// A line of mountinfo: id, parent, major:minor, root, mount point, options, optional fields, "-",
/// type, source, options of the superblock.
fn options_in(mountinfo: &str, device: u64) -> &str {
    let number = format!("{}:{}", libc::major(device), libc::minor(device));
    let mut lines = mountinfo.lines();
    let line = lines.find(|line| line.split(' ').nth(2) == Some(&number));
    line.and_then(|line| line.rsplit(' ').next())
        .unwrap_or_default()
}

fn has_option(options: &str, any_of: &[&str]) -> bool {
    let mut options = options.split([',', '\n']);
    options.any(|option| any_of.contains(&option))
}

/// The flags of a directory (`lsattr -d`); none where the file system has none.
fn flags_of(directory: &Path) -> u32 {
    let Ok(directory) = File::open(directory) else {
        return 0;
    };
    // The kernel writes the first, whatever the call's number says.
    let mut flags = [0u32; 2];
    // SAFETY: at most as many bytes are written as there are; after an error none.
    let asked = unsafe { libc::ioctl(directory.as_raw_fd(), GET_FLAGS, flags.as_mut_ptr()) };
    if asked == 0 { flags[0] } else { 0 }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn a_mount_without_barriers_is_found_by_its_device() {
        let mountinfo = "27 1 254:0 / / rw,relatime shared:1 - ext4 /dev/vda rw,nobarrier\n\
                         40 27 7:1 / /mnt rw - ext4 /dev/loop1 rw,barrier=1\n";
        let is_off = |major, minor| {
            let options = options_in(mountinfo, libc::makedev(major, minor));
            has_option(options, &["nobarrier", "barrier=0"])
        };
        assert!(is_off(254, 0));
        assert!(!is_off(7, 1));
        assert!(!is_off(8, 0));
        assert!(has_option("rw\nnobarrier\ndata=journal\n", &["nobarrier"]));
    }

    #[test]
    fn a_clean_sync_flushes_with_a_journal_or_a_new_kernel() {
        for kernel in [Some((5, 15)), Some((6, 4)), None] {
            assert!(!clean_sync_flushes(Some(false), kernel), "{kernel:?}");
        }
        assert!(clean_sync_flushes(Some(false), Some((6, 5))));
        assert!(clean_sync_flushes(Some(true), Some((5, 15))));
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
