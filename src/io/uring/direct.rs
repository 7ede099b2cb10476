//! Turns a file that we opened ourselves into a glommio `DmaFile`.
//!
//! glommio must never open a file on a real device, for two reasons:
//! - It reads `/sys/dev/block/MAJOR:0/queue` and panics if that device is a partition. NVMe devices
//!   and their partitions share major 259, so this is common.
//! - It switches to polled I/O if a trial read succeeds. Linux 5.15 and 6.1 never complete a polled
//!   read larger than one device request (glommio issue 633), and the trial succeeds on an empty
//!   file even where polling is not supported.
//!
//! glommio does neither for a file on tmpfs, and it has no constructor that takes a descriptor. So
//! it opens one memfd per process as a template. Each data file is a duplicate of the template
//! whose descriptor is then replaced with `dup3`. glommio submits plain reads and writes for it on
//! the main ring, without registered buffers. O_DIRECT is a flag of the open file, so the kernel
//! still bypasses the page cache.
//!
//! **Invariant:** only reads, writes and `fdatasync` are called on such a `DmaFile`. Its path,
//! inode, device and alignment are those of the template.

use std::fs::File;
use std::io::{Error, Result};
use std::os::fd::{AsRawFd, OwnedFd};
use std::sync::OnceLock;

use glommio::io::{DmaFile, OwnedDmaFile};
use nix::errno::Errno;
use nix::fcntl::{FcntlArg, OFlag, fcntl};
use nix::libc;
use nix::sys::memfd::{MFdFlags, memfd_create};
use nix::sys::statfs::{EXT4_SUPER_MAGIC, XFS_SUPER_MAGIC, fstatfs};

use super::errors::os_error;
use super::file::descriptor_path;

const TEMPLATE_NAME: &str = "ringlog-file-template";

static TEMPLATE: OnceLock<OwnedDmaFile> = OnceLock::new();

/// Sets O_DIRECT where the file system supports it. May block.
///
/// Other file systems (ramfs, tmpfs before Linux 6.6) use the page cache, which is safe because
/// each of their files is synced separately. On ext4 and XFS one device flush covers many files, so
/// direct I/O is required there.
pub(super) fn bypass_page_cache(file: &File) -> Result<()> {
    let flags = OFlag::from_bits_retain(fcntl(file, FcntlArg::F_GETFL)?);
    match fcntl(file, FcntlArg::F_SETFL(flags | OFlag::O_DIRECT)) {
        Ok(_) => Ok(()),
        Err(Errno::EINVAL) => match fstatfs(file)?.filesystem_type() {
            EXT4_SUPER_MAGIC | XFS_SUPER_MAGIC => Err(Errno::EINVAL.into()),
            _ => Ok(()),
        },
        Err(errno) => Err(errno.into()),
    }
}

/// Returns a `DmaFile` of the current executor that shares the open file with `file`.
pub(super) async fn dma_file(file: &File) -> Result<DmaFile> {
    let duplicate = template().await?.dup().map_err(os_error)?;
    // SAFETY: both descriptors are open. `duplicate` owns the replaced one and has not used it.
    if unsafe { libc::dup3(file.as_raw_fd(), duplicate.as_raw_fd(), libc::O_CLOEXEC) } < 0 {
        return Err(Error::last_os_error());
    }
    Ok(duplicate.into())
}

async fn template() -> Result<&'static OwnedDmaFile> {
    if let Some(template) = TEMPLATE.get() {
        return Ok(template);
    }
    let memory = memory_file()?;
    let opened = DmaFile::open(descriptor_path(memory.as_raw_fd())).await;
    let opened = OwnedDmaFile::from(opened.map_err(os_error)?);
    Ok(TEMPLATE.get_or_init(|| opened))
}

fn memory_file() -> Result<OwnedFd> {
    // `vm.memfd_noexec=2` may require the seal, which kernels before 6.3 reject.
    let sealed = MFdFlags::MFD_CLOEXEC | MFdFlags::from_bits_retain(libc::MFD_NOEXEC_SEAL);
    match memfd_create(TEMPLATE_NAME, sealed) {
        Err(Errno::EINVAL) => Ok(memfd_create(TEMPLATE_NAME, MFdFlags::MFD_CLOEXEC)?),
        created => Ok(created?),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt;

    use super::super::descriptors::descriptor_of;
    use super::*;
    use crate::io::{ReactorOptions, WRITE_UNIT, start};

    #[test]
    fn dma_file_keeps_o_direct_and_glommio_never_sees_the_device() {
        let started = start(ReactorOptions::default(), |_| async {
            let file = tempfile::tempfile().unwrap();
            file.write_all_at(&[7; WRITE_UNIT], 0).unwrap();
            let supports_direct = File::open(descriptor_path(file.as_raw_fd()))
                .is_ok_and(|other| fcntl(other, FcntlArg::F_SETFL(OFlag::O_DIRECT)).is_ok());
            bypass_page_cache(&file).unwrap();
            let dma = dma_file(&file).await.unwrap();
            drop(file);
            assert_eq!(dma.dev_major(), 0, "the template has no block device");
            let flags = fcntl(descriptor_of(&dma), FcntlArg::F_GETFL).unwrap();
            assert_eq!(flags & libc::O_DIRECT != 0, supports_direct);
            let flags = fcntl(descriptor_of(&dma), FcntlArg::F_GETFD).unwrap();
            assert_eq!(flags, libc::FD_CLOEXEC);
            let read = dma.read_at_aligned(0, WRITE_UNIT).await.unwrap();
            assert_eq!(read[..], [7; WRITE_UNIT]);
            dma.close().await.unwrap();
        });
        started.unwrap().join().remove(0).unwrap();
    }
}
