//! `--warm-memory`: a virtual machine may return its free pages to the hypervisor, and their next
//! use is then slow. That would count against a broker which writes through the page cache.

use std::num::NonZeroUsize;

use anyhow::{Context, Result, ensure};
use nix::sys::mman::{MapFlags, MmapAdvise, ProtFlags, madvise, mmap_anonymous, munmap};

use crate::environment::host;

const PAGE_SIZE_MIN: usize = 4096;

/// Writes to `size` bytes of new memory and frees them. The kernel reuses those pages first.
pub(super) fn warm(size: usize) -> Result<()> {
    let size_max = host::available_memory_bytes() / 2;
    ensure!(
        size as u64 <= size_max,
        "--warm-memory must be at most {size_max}, which is half of the available memory"
    );
    let Some(length) = NonZeroUsize::new(size) else {
        return Ok(());
    };
    let access = ProtFlags::PROT_READ | ProtFlags::PROT_WRITE;
    // SAFETY: only this block knows the new mapping, and it writes within its `size` bytes.
    unsafe {
        let start = mmap_anonymous(None, length, access, MapFlags::MAP_PRIVATE);
        let start = start.context("cannot allocate --warm-memory")?;
        // Huge pages only save time, and a kernel may lack them.
        let _ = madvise(start, size, MmapAdvise::MADV_HUGEPAGE);
        for position in (0..size).step_by(PAGE_SIZE_MIN) {
            start.cast::<u8>().add(position).write_volatile(1);
        }
        munmap(start, size).context("cannot free --warm-memory")
    }
}
