//! Recognizes a btrfs subvolume that is mounted again, which gives it another device number.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::os::fd::AsRawFd;
use std::path::Path;

use nix::libc;
use nix::sys::statfs::{BTRFS_SUPER_MAGIC, fstatfs};
use nix::sys::statvfs::fstatvfs;
use uuid::Uuid;

use super::facts::disk_of;

/// `BTRFS_IOC_FS_INFO`, `_IOR(0x94, 31, struct btrfs_ioctl_fs_info_args)`. It needs no privilege.
const FS_INFO: libc::Ioctl = 0x8400_941f_u32 as libc::Ioctl;

/// Identifies a directory's subvolume and devices within one boot. A snapshot of the subvolume has
/// another `f_fsid`, and an image of a device has another number or `diskseq` (Linux 5.15).
pub(super) fn subvolume_id(path: &Path) -> Option<String> {
    let directory = File::open(path).ok()?;
    if fstatfs(&directory).ok()?.filesystem_type() != BTRFS_SUPER_MAGIC {
        return None;
    }
    // The file system's UUID is the second 16 bytes.
    let mut info = [[0_u8; 16]; 64];
    // SAFETY: the kernel reads and writes the 1,024 bytes that the call's number states.
    if unsafe { libc::ioctl(directory.as_raw_fd(), FS_INFO, info.as_mut_ptr()) } != 0 {
        return None;
    }
    let (uuid, mut devices) = (Uuid::from_bytes(info[1]), BTreeSet::new());
    for entry in fs::read_dir(format!("/sys/fs/btrfs/{uuid}/devices")).ok()? {
        let device = fs::canonicalize(entry.ok()?.path()).ok()?;
        let sequence = fs::read_to_string(disk_of(&device)?.join("diskseq")).ok()?;
        devices.insert(fs::read_to_string(device.join("dev")).ok()? + &sequence);
    }
    let subvolume = fstatvfs(&directory).ok()?.filesystem_id();
    (!devices.is_empty()).then(|| format!("{uuid} {subvolume} {}", String::from_iter(devices)))
}
