//! Decides, without I/O, where a file system departs from the disk assumptions and whether one
//! flush may cover many files (durability rule 5).
//!
//! The shared flush has three conditions: a direct write of whole units reaches the device, an
//! overwrite stays in its blocks, and the sync of a clean file flushes that device. Each needs
//! evidence, so a setting that cannot be read rules it out.
//!
//! # Settings that need no caveat
//! - `bigalloc`, `dioread_nolock`, `nodelalloc`, `data=writeback`, files without extents and XFS's
//!   `extsize` affect only a block's first write, after which the file itself is synced.
//! - `inline_data`: the first write of a whole unit moves the data out of the inode.
//! - `verity`: such a file cannot be opened for writing.
//! - XFS's `logdev`: `xfs_file_fsync` always flushes the data device first.
//! - XFS's `reflink` and `cowextsize`: only a write to a shared block moves data or reserves new
//!   blocks for its neighbours. Recovery and truncation unshare a segment's last block before any
//!   append, and a shared checkpoint is replaced. All other files are synced themselves.

use std::path::Path;
use std::{fmt, io};

use super::{Disk, DiskFacts, File, FileSide, FileSystem, WRITE_UNIT};
use crate::reactor::Side;

/// Linux commit 5b5b4ff8f92d makes ext4 without a journal flush the device for a clean file.
const CLEAN_SYNC_FLUSHES_SINCE: (u32, u32) = (6, 5);

/// Earlier, `xfs_file_fsync` ignored the result of the device flush that it issues unless it has
/// itself written the log (Linux commit 7d839e325af2). Changing the inode before each sync would
/// not avoid that flush, because a concurrent sync may write the log first.
const XFS_REPORTS_FLUSHES_SINCE: (u32, u32) = (6, 0);

/// `FS_ENCRYPT_FL`, `FS_JOURNAL_DATA_FL` and `FS_DAX_FL`. New files inherit them.
const INODE_FLAGS: [(u32, Caveat); 3] = [
    (0x800, Caveat::Encrypted),
    (0x4000, Caveat::JournalsData),
    (0x0200_0000, Caveat::Dax),
];

const OPTIONS: [(&str, Caveat); 9] = [
    ("nobarrier", Caveat::NoBarriers),
    ("barrier=0", Caveat::NoBarriers),
    ("volatile", Caveat::Volatile),
    ("fsync=volatile", Caveat::Volatile),
    ("journal_async_commit", Caveat::AsyncCommit),
    ("data=journal", Caveat::JournalsData),
    ("dax", Caveat::Dax),
    ("dax=always", Caveat::Dax),
    ("sync", Caveat::Synchronous),
];

/// The `EXT4_FEATURE_INCOMPAT_*` bits that Linux mounts, from `FILETYPE` to `CASEFOLD`.
const EXT4_KNOWN_FEATURES: u32 = 0x3_e7d6;

/// `XFS_FSOP_GEOM_FLAGS_*` up to `ZONED`, which implies a realtime section.
const XFS_KNOWN_FEATURES: u32 = (1 << 28) - 1;

/// How a directory's file system is formatted and mounted. `None` means unreadable.
#[derive(Clone, Debug)]
pub struct FileSystemSetup {
    pub file_system: FileSystem,
    pub kernel: Option<(u32, u32)>,
    /// All mount options, including those that ext4 takes from its superblock.
    pub options: Vec<String>,
    pub journal: Option<bool>,
    pub block_size: Option<u64>,
    pub physical_sector_size: Option<u64>,
    /// The directory's flags, as in `lsattr -d`.
    pub inode_flags: Option<u32>,
    /// XFS's geometry flags, or ext4's incompatible features.
    pub features: Option<u32>,
    pub has_fast_commit: bool,
    pub has_external_journal: bool,
    pub has_realtime_section: bool,
    pub is_always_cow: bool,
}

/// A property of a file system that costs durability or speed.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Caveat {
    InMemory,
    OtherFileSystem,
    NoJournal,
    /// The sync of a clean file flushes nothing.
    NoCleanFlush,
    OldXfs,
    NoBarriers,
    /// overlayfs skips all syncs.
    Volatile,
    /// `ext4_fc_commit` repeats a failed fast commit as a full one. It also returns once a fast
    /// commit that was already running ends, which may lack the file's new size and blocks. With a
    /// shared flush, all later writes to those blocks would be lost too.
    FastCommit,
    /// `jbd2_journal_commit_transaction` ignores the result of its flush.
    AsyncCommit,
    /// The same function ignores the result of flushing the data device.
    ExternalJournal,
    LargeSectors(u64),
    /// `xfs_file_dio_write_unaligned` buffers a write to part of a block if the file was ever
    /// reflinked. With smaller blocks, recovery can leave part of the last unit shared.
    BlockSize(u64),
    /// ext4 buffers direct writes (`ext4_dio_alignment`).
    JournalsData,
    /// Likewise.
    Encrypted,
    /// Writes bypass the block layer.
    Dax,
    /// Files can be on another device than the flush file, and zoned ones move on every write.
    Realtime,
    AlwaysCow,
    UnknownFeatures(u32),
    Unreadable(&'static str),
    Synchronous,
}

impl FileSystemSetup {
    /// Returns the caveats in a fixed order; none for XFS and ext4 with their defaults.
    pub fn caveats(&self) -> Vec<Caveat> {
        let mut found = match self.file_system {
            FileSystem::Ext4 => self.ext4_caveats(),
            FileSystem::Xfs => self.xfs_caveats(),
            FileSystem::Tmpfs => vec![Caveat::InMemory],
            FileSystem::Btrfs | FileSystem::Other(_) => vec![Caveat::OtherFileSystem],
        };
        let options = OPTIONS.iter().filter(|(name, _)| self.has_option(name));
        found.extend(options.map(|(_, caveat)| *caveat));
        let sector_size = self.physical_sector_size;
        let large_size = sector_size.filter(|&size| size > WRITE_UNIT as u64);
        found.extend(large_size.map(Caveat::LargeSectors));
        found.sort_unstable();
        found.dedup();
        found
    }

    fn ext4_caveats(&self) -> Vec<Caveat> {
        let lacks_journal = self.journal == Some(false);
        // Only ext4's own list names the default, and that list is complete.
        let has_all_options = self.has_option("barrier") || self.has_option("nobarrier");
        let mut found = applying([
            (!has_all_options, Caveat::Unreadable("/proc/fs/ext4")),
            (self.journal.is_none(), Caveat::Unreadable("/sys/fs/ext4")),
            (lacks_journal, Caveat::NoJournal),
            (
                lacks_journal && self.kernel < Some(CLEAN_SYNC_FLUSHES_SINCE),
                Caveat::NoCleanFlush,
            ),
            (self.has_fast_commit, Caveat::FastCommit),
            (self.has_external_journal, Caveat::ExternalJournal),
        ]);
        // Kernels that cannot report the features mount only known ones.
        found.extend(self.layout_caveats(1024, EXT4_KNOWN_FEATURES));
        found
    }

    fn xfs_caveats(&self) -> Vec<Caveat> {
        let is_old = self.kernel.is_some_and(|it| it < XFS_REPORTS_FLUSHES_SINCE);
        let mut found = applying([
            (self.options.is_empty(), Caveat::Unreadable("mount options")),
            (self.features.is_none(), Caveat::Unreadable("XFS geometry")),
            (is_old, Caveat::OldXfs),
            (self.has_realtime_section, Caveat::Realtime),
            (self.is_always_cow, Caveat::AlwaysCow),
        ]);
        found.extend(self.layout_caveats(WRITE_UNIT as u64, XFS_KNOWN_FEATURES));
        found
    }

    fn layout_caveats(&self, block_size_min: u64, known_features: u32) -> Vec<Caveat> {
        let mut found = match self.inode_flags {
            Some(flags) => Caveat::of_inode(flags),
            None => vec![Caveat::Unreadable("directory attributes")],
        };
        match self.block_size {
            Some(size) if (block_size_min..=WRITE_UNIT as u64).contains(&size) => {}
            Some(size) => found.push(Caveat::BlockSize(size)),
            None => found.push(Caveat::Unreadable("block size")),
        }
        if let unknown @ 1.. = self.features.unwrap_or(0) & !known_features {
            found.push(Caveat::UnknownFeatures(unknown));
        }
        found
    }

    fn has_option(&self, name: &str) -> bool {
        self.options.iter().any(|option| option == name)
    }
}

fn applying(rules: impl IntoIterator<Item = (bool, Caveat)>) -> Vec<Caveat> {
    let applying = rules.into_iter().filter(|(applies, _)| *applies);
    applying.map(|(_, caveat)| caveat).collect()
}

impl Caveat {
    pub(crate) fn of_inode(flags: u32) -> Vec<Caveat> {
        applying(INODE_FLAGS.map(|(flag, caveat)| (flags & flag != 0, caveat)))
    }

    /// Returns whether rule 5 still applies. Syncing each file would not help against these.
    pub fn allows_shared_flush(self) -> bool {
        matches!(
            self,
            Caveat::NoJournal
                | Caveat::OldXfs
                | Caveat::AsyncCommit
                | Caveat::ExternalJournal
                | Caveat::LargeSectors(_)
                | Caveat::Synchronous
        )
    }

    /// Returns the setting as an operator knows it.
    pub fn setting(self) -> String {
        let name = match self {
            Caveat::InMemory => "tmpfs",
            Caveat::OtherFileSystem => "a file system other than XFS or ext4",
            Caveat::NoJournal => "ext4 without a journal",
            Caveat::NoCleanFlush => "ext4 without a journal before Linux 6.5",
            Caveat::OldXfs => "XFS before Linux 6.0",
            Caveat::NoBarriers => "nobarrier",
            Caveat::Volatile => "volatile",
            Caveat::FastCommit => "fast_commit",
            Caveat::AsyncCommit => "journal_async_commit",
            Caveat::ExternalJournal => "an external ext4 journal",
            Caveat::LargeSectors(size) => return format!("physical sectors of {size} bytes"),
            Caveat::BlockSize(size) => return format!("blocks of {size} bytes"),
            Caveat::JournalsData => "data=journal",
            Caveat::Encrypted => "file encryption",
            Caveat::Dax => "dax",
            Caveat::Realtime => "a realtime or zoned section",
            Caveat::AlwaysCow => "always_cow",
            Caveat::UnknownFeatures(bits) => return format!("unknown features ({bits:#x})"),
            Caveat::Unreadable(what) => return format!("unreadable {what}"),
            Caveat::Synchronous => "sync",
        };
        name.to_owned()
    }

    fn effect(self) -> &'static str {
        match self {
            Caveat::InMemory => "nothing is durable: a reboot or unmount loses all records",
            Caveat::OtherFileSystem => "durability is untested, and each file is synced separately",
            Caveat::NoJournal | Caveat::LargeSectors(_) => {
                "a power loss can lose acknowledged records"
            }
            Caveat::NoBarriers => {
                "write barriers are off, so a power loss can lose acknowledged records"
            }
            Caveat::Volatile => "syncs do nothing, so a power loss can lose acknowledged records",
            Caveat::FastCommit => {
                "ext4 can end a sync too early or report a failed flush as a success, so a power \
                 loss can lose acknowledged records even though each file is synced separately"
            }
            Caveat::OldXfs | Caveat::AsyncCommit | Caveat::ExternalJournal => {
                "the kernel can report a failed flush as a success, so a failing disk can lose \
                 acknowledged records"
            }
            Caveat::NoCleanFlush
            | Caveat::BlockSize(_)
            | Caveat::JournalsData
            | Caveat::Encrypted
            | Caveat::Dax
            | Caveat::Realtime
            | Caveat::AlwaysCow
            | Caveat::UnknownFeatures(_)
            | Caveat::Unreadable(_) => "each file is synced separately, which is slower",
            Caveat::Synchronous => "every write waits for a flush, which is slower",
        }
    }

    fn remedy(self) -> &'static str {
        match self {
            Caveat::InMemory | Caveat::OtherFileSystem => {
                "set log.dirs to a directory on XFS or ext4"
            }
            Caveat::NoJournal | Caveat::NoCleanFlush => {
                "unmount the file system and run `tune2fs -O has_journal`"
            }
            Caveat::OldXfs => {
                "upgrade the kernel or use ext4, unless your kernel has Linux commit 7d839e325af2 \
                 as a backport"
            }
            Caveat::NoBarriers | Caveat::Volatile | Caveat::AsyncCommit | Caveat::Synchronous => {
                "mount the file system without this option"
            }
            Caveat::FastCommit => "unmount the file system and run `tune2fs -O ^fast_commit`",
            Caveat::ExternalJournal => "use an internal journal",
            Caveat::LargeSectors(_) => {
                "use a disk with power-loss protection, or with sectors of at most 4096 bytes"
            }
            Caveat::BlockSize(_) => "use a file system with blocks of 4096 bytes",
            Caveat::JournalsData => "remove the mount option or the attribute (`chattr -j`)",
            Caveat::Encrypted => "encrypt the block device instead",
            Caveat::Dax => "remove the mount option or the attribute (`chattr -x`)",
            Caveat::Realtime => "use a file system without one",
            Caveat::AlwaysCow => "set /sys/fs/xfs/debug/always_cow to 0",
            Caveat::UnknownFeatures(_) => "upgrade Ringlog, or use a file system without them",
            Caveat::Unreadable(_) => "allow the broker to read /proc and /sys and to call ioctl",
        }
    }
}

impl fmt::Display for Caveat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (setting, effect, remedy) = (self.setting(), self.effect(), self.remedy());
        write!(f, "with {setting}, {effect}; {remedy}")
    }
}

impl Disk {
    /// Returns the caveats of the directory at `path`, which has these facts. Sync a new file there
    /// first: before Linux 6.18, ext4 shows `fast_commit` only once it has been used.
    #[doc(hidden)]
    pub async fn caveats(&self, path: &Path, facts: &DiskFacts) -> io::Result<Vec<Caveat>> {
        match &self.reactor.side {
            Side::Uring(handle) => Ok(handle.file_system_setup(path).await?.caveats()),
            Side::Sim(_) => Ok(simulated_caveats(facts)),
        }
    }
}

/// Returns the caveats of a simulated disk, which tests describe by its facts alone.
fn simulated_caveats(facts: &DiskFacts) -> Vec<Caveat> {
    let is_known = matches!(facts.file_system, FileSystem::Ext4 | FileSystem::Xfs);
    applying([
        (!is_known, Caveat::OtherFileSystem),
        (!facts.clean_sync_flushes, Caveat::NoCleanFlush),
        (facts.barriers_off, Caveat::NoBarriers),
        (!facts.is_direct, Caveat::JournalsData),
    ])
}

impl File {
    /// Returns whether this writable file's own attributes allow rule 5. They can differ from the
    /// log directory's, for example if its partition was moved there.
    #[doc(hidden)]
    pub fn allows_shared_flush(&self) -> bool {
        match &self.side {
            FileSide::Uring(file) => file.allows_shared_flush,
            FileSide::Sim(_) => true,
        }
    }
}

#[cfg(test)]
mod tests;
