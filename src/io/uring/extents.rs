//! Queries a file's blocks with FIEMAP.

use std::fs::File;
use std::io::{Error, Result};
use std::mem::size_of;
use std::os::fd::AsRawFd;

use nix::libc;

/// `FS_IOC_FIEMAP`, `_IOWR('f', 11, struct fiemap)`.
const FIEMAP: libc::Ioctl = 0xc020_660b_u32 as libc::Ioctl;

/// `FIEMAP_FLAG_SYNC`: the file's dirty pages are written first.
const SYNC: u32 = 1;

/// Extents that are asked for at a time.
const EXTENTS_MAX: usize = 64;

/// `FIEMAP_EXTENT_UNKNOWN`, `_DELALLOC`, `_UNWRITTEN`, `_SHARED`: writing there changes the file's
/// metadata, and a flush of the device does not make that durable.
const NOT_OWN: u32 = 0x2 | 0x4 | 0x800 | 0x2000;

/// `struct fiemap`, with space for the result.
#[repr(C)]
struct Request {
    start: u64,
    size: u64,
    flags: u32,
    extent_count: u32,
    extent_count_max: u32,
    reserved: u32,
    extents: [Extent; EXTENTS_MAX],
}

/// `struct fiemap_extent`.
#[repr(C)]
#[derive(Clone, Copy, Default)]
struct Extent {
    position: u64,
    place: u64,
    size: u64,
    reserved: [u64; 2],
    flags: u32,
    more_reserved: [u32; 3],
}

const _: () = assert!(size_of::<Extent>() == 56 && size_of::<Request>() == 32 + 56 * EXTENTS_MAX);

/// Whether all bytes up to `size` lie in blocks that were written and are not shared.
pub(super) fn are_own(file: &File, size: u64) -> Result<bool> {
    let mut at = 0;
    while at < size {
        let mut request = Request {
            start: at,
            size: size - at,
            flags: SYNC,
            extent_count: 0,
            extent_count_max: EXTENTS_MAX as u32,
            reserved: 0,
            extents: [Extent::default(); EXTENTS_MAX],
        };
        // SAFETY: the kernel reads the request's header and writes at most `extent_count_max`
        // extents.
        let asked = unsafe { libc::ioctl(file.as_raw_fd(), FIEMAP, &raw mut request) };
        if asked != 0 {
            let error = Error::last_os_error();
            // Without FIEMAP (tmpfs, NFS), no block is known to be the file's own.
            return match error.raw_os_error() {
                Some(libc::EOPNOTSUPP) => Ok(false),
                _ => Err(error),
            };
        }
        let extents = &request.extents[..request.extent_count as usize];
        if extents.is_empty() {
            return Ok(false);
        }
        for extent in extents {
            if extent.position > at || extent.flags & NOT_OWN != 0 {
                return Ok(false);
            }
            at = extent.position + extent.size;
        }
    }
    Ok(true)
}
