//! Loads files into the page cache in huge pages.
//!
//! Without read-ahead the kernel allocates, reads and sends each 4 KiB page by itself. A fault on a
//! mapping is the only way to ask for one huge page and no more. A file system without large folios
//! loads the same range in small pages.
//!
//! # Non-obvious
//! - The kernel marks such a page to start read-ahead at its first read. It drops the mark instead
//!   if that read uses another open file, and the page covers the device's read-ahead window.

use std::fs::File;
use std::io::Result;
use std::num::NonZeroUsize;
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, MetadataExt};

use nix::errno::Errno;
use nix::libc;
use nix::sys::mman::{MapFlags, ProtFlags, mmap, munmap};

use super::{facts, page_cache};
use crate::io::HUGE_LOAD_SIZE;

/// With other pages, a huge page is far larger.
const SMALL_PAGE_SIZE: u64 = 4096;

/// Returns whether [`load`] stays within its range for this file. Blocks.
pub(super) fn are_bounded(file: &File) -> bool {
    let window_size = file
        .metadata()
        .ok()
        .and_then(|it| facts::read_ahead_size(it.dev()));
    page_cache::page_size() == SMALL_PAGE_SIZE && window_size.is_some_and(|it| it < HUGE_LOAD_SIZE)
}

/// Loads the huge pages that lie wholly in `range`, except those whose start is resident. Blocks.
pub(super) fn load(file: &File, range: Range<u64>) -> Result<()> {
    for index in range.start.div_ceil(HUGE_LOAD_SIZE)..range.end / HUGE_LOAD_SIZE {
        let position = index * HUGE_LOAD_SIZE;
        if !page_cache::is_resident(file, position..position + 1) {
            fault(
                &File::open(format!("/proc/self/fd/{}", file.as_raw_fd()))?,
                position,
            )?;
            file.read_at(&mut [0], position)?;
        }
    }
    Ok(())
}

/// Fails before Linux 5.14, and without transparent huge pages.
fn fault(file: &File, position: u64) -> nix::Result<()> {
    const SIZE: NonZeroUsize = NonZeroUsize::new(HUGE_LOAD_SIZE as usize).unwrap();
    let (access, flags) = (ProtFlags::PROT_READ, MapFlags::MAP_SHARED);
    // SAFETY: the kernel chooses the address, and only these calls use it. Unlike an access,
    // populating reports an I/O error without a signal.
    unsafe {
        let mapping = mmap(None, SIZE, access, flags, file, position as libc::off_t)?;
        let advise = |size, advice| Errno::result(libc::madvise(mapping.as_ptr(), size, advice));
        let populated = advise(SIZE.get(), libc::MADV_RANDOM)
            .and_then(|_| advise(SIZE.get(), libc::MADV_HUGEPAGE))
            .and_then(|_| advise(1, libc::MADV_POPULATE_READ));
        populated.and(munmap(mapping, SIZE.get()))
    }
}

#[cfg(test)]
mod tests {
    use nix::fcntl::{PosixFadviseAdvice, posix_fadvise};

    use super::*;

    #[test]
    #[allow(clippy::print_stderr, reason = "a skipped test says so")]
    fn reading_loaded_pages_caches_nothing_beyond_them() {
        let file = tempfile::tempfile().unwrap();
        let (end, bytes) = (2 * HUGE_LOAD_SIZE, vec![1; 4 * HUGE_LOAD_SIZE as usize]);
        file.write_all_at(&bytes, 0).unwrap();
        file.sync_all().unwrap();
        posix_fadvise(&file, 0, 0, PosixFadviseAdvice::POSIX_FADV_RANDOM).unwrap();
        if !are_bounded(&file)
            || !page_cache::release(&file, 0).unwrap()
            || load(&file, 0..end + 1).is_err()
        {
            eprintln!("skipped: this host loads small pages");
            return;
        }
        assert!(page_cache::is_resident(
            &file,
            HUGE_LOAD_SIZE..HUGE_LOAD_SIZE + 1
        ));
        assert!(page_cache::read(&file, 0..end).unwrap() == bytes[..end as usize]);
        // This waits for read-ahead, if any has started.
        file.read_at(&mut [0], end).unwrap();
        let next = end + SMALL_PAGE_SIZE;
        assert!(!page_cache::is_resident(&file, next..next + 1));
    }
}
