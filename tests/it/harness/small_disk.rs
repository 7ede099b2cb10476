//! File systems of a test's own, which can be filled and broken. They need root and loop devices;
//! where they cannot be had a test is skipped, with the reason. `.ci/run` looks whether they can,
//! and then a skipped test fails.

use std::fs::File;
use std::io::Write;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::process::Command;

use nix::libc;

use crate::broker::directory;
use crate::eventually;

/// EXT4_IOC_SHUTDOWN, `_IOR('X', 125, __u32)`: every operation fails with EIO from then on.
const SHUT_DOWN: libc::Ioctl = 0x8004_587d;
/// Without bringing the journal to the disk before.
const WITHOUT_FLUSH: u32 = 2;

/// FIFREEZE and FITHAW, `_IOWR('X', 119, int)` and `_IOWR('X', 120, int)`: what writes waits from
/// the one to the other.
const FREEZE: libc::Ioctl = 0xc004_5877_u32 as libc::Ioctl;
const THAW: libc::Ioctl = 0xc004_5878_u32 as libc::Ioctl;

/// Bytes that are written at once to fill a disk.
const FILL_SIZE: usize = 64 << 10;

pub(crate) fn runs(command: &mut Command) -> bool {
    command.output().is_ok_and(|done| done.status.success())
}

fn make_ext4(image: &Path, size: u64, options: &[&str]) -> bool {
    File::create(image).unwrap().set_len(size).unwrap();
    runs(
        Command::new("mkfs.ext4")
            .args(["-q", "-m", "0"])
            .args(options)
            .arg(image),
    )
}

fn mount_image(image: &Path, at: &Path, options: &str) -> bool {
    std::fs::create_dir_all(at).unwrap();
    runs(
        Command::new("mount")
            .args(["-o", options])
            .arg(image)
            .arg(at),
    )
}

pub(crate) fn unmount(at: &Path) {
    // Not mounted where mounting failed.
    let _ = Command::new("umount").arg(at).output();
}

/// What can be mounted here, as `.ci/run` has found.
const MOUNTS: &str = "RINGLOG_MOUNTS";

pub(crate) fn skipped() {
    let reason = "an image cannot be mounted (not root, or no loop devices)";
    let found = std::env::var(MOUNTS).unwrap_or_default();
    assert!(!found.contains("loop"), "{reason}, but {MOUNTS}={found}");
    eprintln!("skipped: {reason}");
}

/// Before this kernel, freezing a file system below a broker can hang both until the machine is
/// started anew (docs/operations.md). Older ones may have the mend, which their number does not
/// tell.
const FREEZES_SINCE: (u32, u32) = (6, 12);

/// Whether file systems may be frozen below a broker; the reason is printed where not.
pub(crate) fn can_freeze() -> bool {
    let release = std::fs::read_to_string("/proc/sys/kernel/osrelease").unwrap();
    let mut numbers = release.split(|c: char| !c.is_ascii_digit());
    let mut number = || numbers.next().and_then(|number| number.parse().ok());
    let can = (number(), number()) >= (Some(FREEZES_SINCE.0), Some(FREEZES_SINCE.1));
    if !can {
        eprintln!(
            "skipped: on Linux {} a frozen file system can hang for ever",
            release.trim()
        );
    }
    can
}

/// See [`SmallDisk::show`].
pub(crate) struct Shown(PathBuf);

impl Drop for Shown {
    fn drop(&mut self) {
        unmount(&self.0);
    }
}

/// Takes all the room that a file system has.
pub(crate) fn fill(ballast: &Path) {
    let mut file = File::create(ballast).unwrap();
    let zeros = vec![0; FILL_SIZE];
    while file.write_all(&zeros).is_ok() {}
}

/// A small XFS, or ext4 with a journal; unmounted when dropped.
pub(crate) struct SmallDisk {
    directory: tempfile::TempDir,
    options: &'static str,
}

impl SmallDisk {
    /// `None`, with the reason printed, where nothing can be mounted.
    pub(crate) fn mount(size: u64) -> Option<SmallDisk> {
        SmallDisk::mount_with(size, "loop")
    }

    pub(crate) fn mount_with(size: u64, options: &'static str) -> Option<SmallDisk> {
        SmallDisk::make(size, &[], options)
    }

    /// Takes the options of `mkfs.ext4` and of `mount`.
    pub(crate) fn make(size: u64, format: &[&str], options: &'static str) -> Option<SmallDisk> {
        let disk = SmallDisk {
            directory: directory(),
            options,
        };
        let is_mounted = make_ext4(&disk.image(), size, format) && disk.mount_again();
        if !is_mounted {
            skipped();
        }
        is_mounted.then_some(disk)
    }

    /// Makes an XFS with reflinks. Blocks larger than a page need Linux 6.12.
    pub(crate) fn xfs(block_size: u32) -> Option<SmallDisk> {
        let disk = SmallDisk {
            directory: directory(),
            options: "loop",
        };
        File::create(disk.image())
            .unwrap()
            .set_len(512 << 20)
            .unwrap();
        let mut mkfs = Command::new("mkfs.xfs");
        mkfs.args(["-q", "-m", "reflink=1", "-b", &format!("size={block_size}")]);
        if runs(mkfs.arg(disk.image())) && disk.mount_again() {
            return Some(disk);
        }
        let reason = format!("cannot mount XFS with blocks of {block_size} bytes");
        let is_expected = std::env::var(MOUNTS).is_ok_and(|it| it.contains("xfs"));
        assert!(block_size > 4096 || !is_expected, "{reason}");
        eprintln!("skipped: {reason}");
        None
    }

    /// Mounts a disk whose image is on this one. Its device hangs while this one is frozen.
    pub(crate) fn nested(&self, size: u64) -> SmallDisk {
        let disk = SmallDisk {
            directory: tempfile::tempdir_in(self.path()).unwrap(),
            options: "loop",
        };
        assert!(make_ext4(&disk.image(), size, &[]) && disk.mount_again());
        disk
    }

    fn image(&self) -> PathBuf {
        self.directory.path().join("image")
    }

    fn mount_again(&self) -> bool {
        mount_image(&self.image(), &self.path(), self.options)
    }

    pub(crate) fn path(&self) -> PathBuf {
        self.directory.path().join("disk")
    }

    /// Shows its directory `name` at another place, too, until what this gives is dropped.
    pub(crate) fn show(&self, name: &str, at: &Path) -> Shown {
        let mut command = Command::new("mount");
        assert!(runs(
            command.arg("--bind").args([&self.path().join(name), at])
        ));
        Shown(at.to_owned())
    }

    /// Takes what the system has in memory and has not written. Nobody has a file open.
    pub(crate) fn lose_memory(&self) {
        self.break_down();
        self.while_unmounted(|_| {});
    }

    /// Unmounts the file system, passes its image to `change`, and mounts it again.
    pub(crate) fn while_unmounted(&self, change: impl FnOnce(&Path)) {
        // A killed process's ring or another test's mount namespace can keep it alive for a while.
        eventually("the loop device is released", || {
            unmount(&self.path());
            let listed = Command::new("losetup").arg("-j").arg(self.image()).output();
            listed.unwrap().stdout.is_empty().then_some(())
        });
        change(&self.image());
        assert!(self.mount_again());
    }

    /// Every operation fails from now on, as when a disk is pulled out.
    pub(crate) fn break_down(&self) {
        self.control(SHUT_DOWN, WITHOUT_FLUSH);
    }

    /// Every write hangs from now on, until what this gives is dropped.
    pub(crate) fn freeze(&self) -> Frozen<'_> {
        self.control(FREEZE, 0);
        Frozen(self)
    }

    fn control(&self, what: libc::Ioctl, how: u32) {
        let root = File::open(self.path()).unwrap();
        // SAFETY: the calls read one number of 32 bits or nothing; it lives as long as they.
        let done = unsafe { libc::ioctl(root.as_raw_fd(), what, &how) };
        assert_eq!(done, 0, "{}", std::io::Error::last_os_error());
    }
}

/// See [`SmallDisk::freeze`].
pub(crate) struct Frozen<'a>(&'a SmallDisk);

impl Drop for Frozen<'_> {
    fn drop(&mut self) {
        self.0.control(THAW, 0);
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        unmount(&self.path());
    }
}

/// An ext4 whose writes succeed and whose flushes can be made to fail: its device is a file that
/// the system caches, on a device that has no room for what the cache holds.
pub(crate) struct WornDisk {
    directory: tempfile::TempDir,
}

impl WornDisk {
    /// `None`, with the reason printed, where nothing can be mounted.
    pub(crate) fn mount() -> Option<WornDisk> {
        let disk = WornDisk {
            directory: directory(),
        };
        let (memory, outer) = (disk.place("memory"), disk.place("outer"));
        std::fs::create_dir(&memory).unwrap();
        let tmpfs = ["-t", "tmpfs", "-o", "size=96m", "tmpfs"];
        // No journals, which would notice by themselves.
        let plain = ["-O", "^has_journal"];
        let (device, image) = (memory.join("device"), outer.join("image"));
        let is_mounted = runs(Command::new("mount").args(tmpfs).arg(&memory))
            && make_ext4(&device, 256 << 20, &plain)
            && mount_image(&device, &outer, "loop")
            && make_ext4(&image, 128 << 20, &plain)
            && mount_image(&image, &disk.path(), "loop");
        if !is_mounted {
            skipped();
        }
        is_mounted.then_some(disk)
    }

    fn place(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    pub(crate) fn path(&self) -> PathBuf {
        self.place("disk")
    }

    /// No flush of what is written from now on can succeed.
    pub(crate) fn wear_out(&self) {
        fill(&self.place("memory").join("ballast"));
    }
}

impl Drop for WornDisk {
    fn drop(&mut self) {
        for name in ["disk", "outer", "memory"] {
            unmount(&self.place(name));
        }
    }
}
