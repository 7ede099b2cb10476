//! Reads how a file system is formatted and mounted. Every call may block, and none needs
//! privileges or the device node.

use std::fs::File;
use std::os::fd::AsRawFd;
use std::path::Path;
use std::sync::Once;

use nix::libc;
use nix::sys::statvfs::fstatvfs;

use super::preflight::kernel_version;
use crate::{Caveat, FileSystem, FileSystemSetup};

/// `FS_IOC_GETFLAGS`. The kernel writes only the first word.
const GET_FLAGS: u32 = 0x8008_6601;

/// `XFS_IOC_FSGEOMETRY_V1`, and the words of `rtblocks` and `flags` in its result.
const XFS_GEOMETRY: u32 = 0x8070_5864;
const XFS_REALTIME_WORDS: [usize; 2] = [10, 11];
const XFS_FLAGS_WORD: usize = 23;

/// `EXT4_IOC_GET_TUNE_SB_PARAM` (Linux 6.18), and the words of two feature sets in its result.
const EXT4_SUPERBLOCK: u32 = 0x80e8_662d;
const EXT4_COMPAT_WORD: usize = 16;
const EXT4_INCOMPAT_WORD: usize = 17;
const EXT4_COMPAT_FAST_COMMIT: u32 = 0x400;

/// Some earlier kernels count ineligible commits even without `fast_commit`.
const INELIGIBLE_COUNT_IS_EVIDENCE_SINCE: (u32, u32) = (6, 0);

/// The procfs and sysfs of this host, or a copy of them.
pub trait KernelFiles {
    /// Returns a file's text without surrounding white space.
    fn text(&self, path: &str) -> Option<String>;
    /// Returns the names in a directory; none if it cannot be read.
    fn names(&self, path: &str) -> Vec<String>;
}

/// A mount, as listed in `mountinfo`.
pub struct MountEntry<'a> {
    pub file_system: FileSystem,
    /// As `major:minor`.
    pub device: &'a str,
    /// The device's name in sysfs, if that is visible.
    pub device_name: Option<String>,
    /// Separated by commas.
    pub options: &'a str,
}

impl FileSystemSetup {
    /// Reads the setup of a mount. `directory` is on it, or `None` if `host` is a copy.
    pub fn read(host: &impl KernelFiles, mount: &MountEntry, directory: Option<&Path>) -> Self {
        let directory = directory.and_then(|path| File::open(path).ok());
        let directory = directory.as_ref();
        let release = host.text("/proc/sys/kernel/osrelease");
        let options = mount.options.split_terminator(',');
        // A partition has no queue of its own.
        let sector_size = ["queue", "../queue"].iter().find_map(|queue| {
            let device = mount.device;
            host.text(&format!(
                "/sys/dev/block/{device}/{queue}/physical_block_size"
            ))
        });
        let mut setup = FileSystemSetup {
            file_system: mount.file_system,
            kernel: release.as_deref().and_then(kernel_version),
            options: options.map(str::to_owned).collect(),
            journal: None,
            block_size: directory.and_then(|it| Some(fstatvfs(it).ok()?.block_size())),
            physical_sector_size: sector_size.and_then(|size| size.parse().ok()),
            inode_flags: directory.and_then(inode_flags),
            features: None,
            has_fast_commit: false,
            has_external_journal: false,
            has_realtime_section: false,
            is_always_cow: false,
        };
        match mount.file_system {
            FileSystem::Ext4 => setup.read_ext4(host, mount, directory),
            FileSystem::Xfs => setup.read_xfs(host, directory),
            FileSystem::Tmpfs => setup.journal = Some(false),
            FileSystem::Btrfs | FileSystem::Other(_) => {}
        }
        setup
    }

    fn read_ext4(&mut self, host: &impl KernelFiles, mount: &MountEntry, directory: Option<&File>) {
        let name = mount.device_name.clone();
        let Some(name) = name.or_else(|| partition_name(host, mount.device)) else {
            return;
        };
        // mountinfo omits the options that come from the superblock (`tune2fs -o`).
        if let Some(options) = host.text(&format!("/proc/fs/ext4/{name}/options")) {
            self.options.extend(options.lines().map(str::to_owned));
            self.journal = Some(options.lines().any(|it| it.starts_with("data=")));
        }
        if let Some(task) = host.text(&format!("/sys/fs/ext4/{name}/journal_task")) {
            self.journal = Some(task != "<none>");
        }
        let superblock = directory.and_then(|it| query(it, EXT4_SUPERBLOCK));
        self.features = superblock.map(|words| words[EXT4_INCOMPAT_WORD]);
        if self.journal != Some(true) {
            return;
        }
        let statistics = host.text(&format!("/proc/fs/ext4/{name}/fc_info"));
        self.has_fast_commit = statistics.is_some_and(|it| shows_fast_commit(&it, self.kernel))
            || superblock.is_some_and(|it| it[EXT4_COMPAT_WORD] & EXT4_COMPAT_FAST_COMMIT != 0);
        // An internal journal is listed as DEVICE-INODE, and an external one under its own device.
        let (journals, internal) = (host.names("/proc/fs/jbd2"), format!("{name}-"));
        self.has_external_journal =
            !journals.is_empty() && !journals.iter().any(|it| it.starts_with(&internal));
    }

    fn read_xfs(&mut self, host: &impl KernelFiles, directory: Option<&File>) {
        self.journal = Some(true);
        if let Some(geometry) = directory.and_then(|it| query(it, XFS_GEOMETRY)) {
            self.features = Some(geometry[XFS_FLAGS_WORD]);
            self.has_realtime_section = XFS_REALTIME_WORDS.iter().any(|&it| geometry[it] != 0);
        }
        // Only kernels with CONFIG_XFS_DEBUG have this file.
        let always_cow = host.text("/sys/fs/xfs/debug/always_cow");
        self.is_always_cow = always_cow.is_some_and(|value| value != "0");
    }
}

/// Finds a device's name without `/sys/dev/block`, which some container runtimes hide.
fn partition_name(host: &impl KernelFiles, device: &str) -> Option<String> {
    host.text("/proc/partitions")?.lines().find_map(|line| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let [major, minor, _size, name] = *fields.first_chunk::<4>()?;
        (device.split_once(':') == Some((major, minor))).then(|| name.to_owned())
    })
}

/// Returns whether `fc_info` has counted an attempt at a fast commit.
fn shows_fast_commit(statistics: &str, kernel: Option<(u32, u32)>) -> bool {
    statistics.lines().any(|line| match line.split_once(' ') {
        Some(("0", _)) => false,
        Some((_, "commits")) => true,
        Some((_, "ineligible")) => kernel >= Some(INELIGIBLE_COUNT_IS_EVIDENCE_SINCE),
        _ => false,
    })
}

/// Returns whether a file's attributes are known to allow rule 5. Logs the first that does not.
pub(super) fn allows_shared_flush(file: &File, path: &Path) -> bool {
    static WARNED: Once = Once::new();
    let Some(caveats) = inode_flags(file).map(Caveat::of_inode) else {
        return false;
    };
    if let Some(caveat) = caveats.first() {
        WARNED.call_once(|| logging::warn!(file = %path.display(), "{caveat}"));
    }
    caveats.is_empty()
}

fn inode_flags(file: &File) -> Option<u32> {
    query(file, GET_FLAGS).map(|words| words[0])
}

/// Runs an ioctl that only fills a structure, and returns that as 32-bit words.
fn query(file: &File, request: u32) -> Option<[u32; 64]> {
    let mut words = [0; 64];
    let size = (request >> 16) & 0x3fff;
    assert!(size as usize <= size_of_val(&words));
    // SAFETY: the kernel writes at most the size that the request encodes.
    let result =
        unsafe { libc::ioctl(file.as_raw_fd(), request as libc::Ioctl, words.as_mut_ptr()) };
    (result == 0).then_some(words)
}
