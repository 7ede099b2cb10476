//! Memory for writes, and what the allocator keeps.

use std::alloc::{Layout, alloc, dealloc, handle_alloc_error};
use std::cell::{Cell, OnceCell};
use std::num::NonZeroUsize;
use std::ptr::NonNull;
use std::rc::Rc;

use bytes::Bytes;
use nix::libc;
use nix::sys::mman::{MapFlags, MmapAdvise, ProtFlags, madvise, mmap_anonymous, munmap};

use crate::WRITE_UNIT;

pub(super) const HUGE_PAGE_SIZE: usize = 2 << 20;

/// The pool has 16 MiB: areas of one huge page each, divided into 64 blocks.
const AREA_COUNT: usize = 8;
const AREA_SIZE: usize = HUGE_PAGE_SIZE;
const BLOCK_SIZE: usize = AREA_SIZE / u64::BITS as usize;

/// With space to align the areas.
const MAPPING_SIZE: NonZeroUsize = NonZeroUsize::new((AREA_COUNT + 1) * AREA_SIZE).unwrap();

/// Allocations of at least this many bytes get their own mapping, which is returned to the system
/// when they are freed.
#[cfg(target_env = "gnu")]
const MAPPED_SIZE_MIN: libc::c_int = 4 << 20;

/// Freed memory at the end of a thread's heap beyond this many bytes is returned to the system.
#[cfg(target_env = "gnu")]
const KEPT_SIZE_MAX: libc::c_int = 8 << 20;

/// Returns whether the pool can use huge pages of `size` bytes.
/// With 64 KiB pages they have 512 MiB.
pub fn uses_huge_pages_of(size: u64) -> bool {
    size <= AREA_SIZE as u64
}

/// Limits the freed memory that the allocator keeps. By default, glibc raises both limits with the
/// largest block ever freed, up to 64 MiB per thread, so one large response would enlarge the
/// process permanently.
pub(super) fn bound_kept_memory() {
    #[cfg(target_env = "gnu")]
    // SAFETY: it changes two numbers of the allocator, under the allocator's own lock.
    unsafe {
        libc::mallopt(libc::M_MMAP_THRESHOLD, MAPPED_SIZE_MIN);
        libc::mallopt(libc::M_TRIM_THRESHOLD, KEPT_SIZE_MAX);
    }
}

/// A shard's memory for large direct writes. It is faulted in once, and in a huge page a write is
/// one segment for the kernel to pin and for the device to read, instead of one for each 4 KiB.
#[derive(Default)]
pub(super) struct Pool {
    /// `None` inside if the process has no address space left.
    mapping: OnceCell<Option<NonNull<u8>>>,
    /// One bit for each block in use.
    used: [Cell<u64>; AREA_COUNT],
}

/// Blocks of one area.
struct Lease {
    pool: Rc<Pool>,
    area: usize,
    blocks: u64,
}

impl Pool {
    /// Returns memory whose every byte must be set before it is read. Small buffers, and those
    /// that do not fit into the pool, come from the allocator.
    pub(super) fn take(self: &Rc<Pool>, size: usize) -> DmaMemory {
        self.lease(size).unwrap_or_else(|| DmaMemory::on_heap(size))
    }

    /// Takes the lowest free blocks, which are the likeliest to be resident and cached.
    fn lease(self: &Rc<Pool>, size: usize) -> Option<DmaMemory> {
        if !(BLOCK_SIZE..=AREA_SIZE).contains(&size) {
            return None;
        }
        let mapping = (*self.mapping.get_or_init(|| map_huge_pages(MAPPING_SIZE)))?;
        let spare_count = (AREA_SIZE - size) / BLOCK_SIZE;
        let blocks_at = |first: usize| u64::MAX >> spare_count << first;
        let (area, first) = self.used.iter().enumerate().find_map(|(area, used)| {
            let first = (0..=spare_count).find(|&first| used.get() & blocks_at(first) == 0)?;
            Some((area, first))
        })?;
        let (pool, blocks) = (Rc::clone(self), blocks_at(first));
        self.used[area].update(|used| used | blocks);
        let position = mapping.align_offset(AREA_SIZE) + area * AREA_SIZE + first * BLOCK_SIZE;
        assert!(position + size <= MAPPING_SIZE.get());
        Some(DmaMemory {
            // SAFETY: the position is inside the mapping.
            address: unsafe { mapping.add(position) },
            size,
            lease: Some(Lease { pool, area, blocks }),
            shared: Vec::new(),
        })
    }
}

pub(super) fn map_huge_pages(size: NonZeroUsize) -> Option<NonNull<u8>> {
    let access = ProtFlags::PROT_READ | ProtFlags::PROT_WRITE;
    // SAFETY: the kernel chooses the address, and the advice changes no contents.
    unsafe {
        let address = mmap_anonymous(None, size, access, MapFlags::MAP_PRIVATE).ok()?;
        // It fails on a kernel without transparent huge pages.
        let _ = madvise(address, size.get(), MmapAdvise::MADV_HUGEPAGE);
        Some(address.cast())
    }
}

impl Drop for Pool {
    fn drop(&mut self) {
        if let Some(Some(mapping)) = self.mapping.get() {
            // SAFETY: each lease keeps the pool, so none is left.
            let _ = unsafe { munmap(mapping.cast(), MAPPING_SIZE.get()) };
        }
    }
}

/// Aligned memory for one direct read or write. It is not registered with the ring, which would
/// count against RLIMIT_MEMLOCK.
pub struct DmaMemory {
    pub(super) address: NonNull<u8>,
    size: usize,
    /// `None` if the memory is the allocator's.
    lease: Option<Lease>,
    /// Positions at which a write takes other memory instead, in ascending order.
    shared: Vec<(usize, Bytes)>,
}

fn layout(size: usize) -> Layout {
    Layout::from_size_align(size, WRITE_UNIT).expect("a buffer fits into the address space")
}

impl Drop for DmaMemory {
    fn drop(&mut self) {
        match &self.lease {
            Some(lease) => lease.pool.used[lease.area].update(|used| used & !lease.blocks),
            // SAFETY: it was allocated with this layout.
            None => unsafe { dealloc(self.address.as_ptr(), layout(self.size)) },
        }
    }
}

impl DmaMemory {
    /// Returns memory of the allocator, whose every byte must be set before it is read.
    pub(super) fn on_heap(size: usize) -> DmaMemory {
        assert!(size > 0, "a buffer is not empty");
        // SAFETY: the size is not zero.
        let address = NonNull::new(unsafe { alloc(layout(size)) });
        DmaMemory {
            address: address.unwrap_or_else(|| handle_alloc_error(layout(size))),
            size,
            lease: None,
            shared: Vec::new(),
        }
    }

    pub(crate) fn size(&self) -> usize {
        self.size
    }

    /// Sets the bytes from `at` on.
    pub(crate) fn put(&mut self, at: usize, bytes: &[u8]) {
        assert!((self.shared_end()..=self.size).contains(&at) && bytes.len() <= self.size() - at);
        // SAFETY: the range is inside the buffer, which is borrowed exclusively. No reference to
        // uninitialised bytes is made.
        unsafe {
            let target = self.address.as_ptr().add(at);
            target.copy_from_nonoverlapping(bytes.as_ptr(), bytes.len());
        }
    }

    /// Makes a write take `units` at the position `at`.
    pub(crate) fn share(&mut self, at: usize, units: Bytes) {
        // ext4 may silently buffer a misaligned write (rule 5).
        assert!((at | units.len() | units.as_ptr().addr()).is_multiple_of(WRITE_UNIT));
        assert!(self.shared_end() <= at && at + units.len() <= self.size);
        self.shared.push((at, units));
    }

    fn shared_end(&self) -> usize {
        self.shared.last().map_or(0, |(at, units)| at + units.len())
    }

    pub(crate) fn shared_size(&self) -> usize {
        self.shared.iter().map(|it| it.1.len()).sum()
    }

    /// Returns the memory of a write from the position `from` on, unless it is all in the buffer.
    pub(super) fn vectors(&self, from: usize) -> Option<Vec<libc::iovec>> {
        if self.shared_end() <= from {
            return None;
        }
        let mut vectors = Vec::with_capacity(2 * self.shared.len() + 1);
        let mut push = |address: *const u8, start: usize, end: usize| {
            if end > start.max(from) {
                vectors.push(libc::iovec {
                    iov_base: address
                        .wrapping_add(from.saturating_sub(start))
                        .cast_mut()
                        .cast(),
                    iov_len: end - start.max(from),
                });
            }
        };
        let (own, mut end) = (self.address.as_ptr().cast_const(), 0);
        for (at, units) in &self.shared {
            push(own.wrapping_add(end), end, *at);
            end = at + units.len();
            push(units.as_ptr(), *at, end);
        }
        push(own.wrapping_add(end), end, self.size);
        Some(vectors)
    }

    /// Returns the bytes from `from` on, which have been set.
    pub(crate) fn suffix(&self, from: usize) -> &[u8] {
        assert!((self.shared_end()..=self.size).contains(&from));
        // SAFETY: the range is inside the buffer.
        unsafe { std::slice::from_raw_parts(self.address.as_ptr().add(from), self.size - from) }
    }

    /// Zeros everything from `at` on.
    pub(crate) fn put_zeros(&mut self, at: usize) {
        assert!(at <= self.size());
        // SAFETY: as in `put`.
        unsafe {
            let target = self.address.as_ptr().add(at);
            target.write_bytes(0, self.size() - at);
        }
    }

    pub(crate) fn as_slice(&self) -> &[u8] {
        self.prefix(self.size)
    }

    /// Returns the first `size` bytes, which have been set.
    pub(super) fn prefix(&self, size: usize) -> &[u8] {
        assert!(size <= self.size && self.shared.is_empty());
        // SAFETY: the range is inside the buffer.
        unsafe { std::slice::from_raw_parts(self.address.as_ptr(), size) }
    }

    pub(crate) fn as_mut_slice(&mut self) -> &mut [u8] {
        assert!(self.shared.is_empty());
        // SAFETY: this is the whole buffer, which is borrowed exclusively.
        unsafe { std::slice::from_raw_parts_mut(self.address.as_ptr(), self.size) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_short_write_continues_at_any_unit_of_own_or_shared_memory() {
        let other = Bytes::from(vec![0; 3 * WRITE_UNIT]);
        let start = other.as_ptr().align_offset(WRITE_UNIT);
        let other = other.slice(start..start + 2 * WRITE_UNIT);
        let mut memory = DmaMemory::on_heap(8 * WRITE_UNIT);
        let own = memory.address.addr().get();
        let mut expected = Vec::from_iter((0..8).map(|unit| own + unit * WRITE_UNIT));
        for unit in [0, 3, 5] {
            memory.share(unit * WRITE_UNIT, other.clone());
            expected[unit] = other.as_ptr().addr();
            expected[unit + 1] = expected[unit] + WRITE_UNIT;
        }
        for unit in 0..7 {
            let vectors = memory.vectors(unit * WRITE_UNIT).unwrap();
            let ranges = vectors
                .iter()
                .map(|it| it.iov_base.addr()..it.iov_base.addr() + it.iov_len);
            let units = Vec::from_iter(ranges.flat_map(|it| it.step_by(WRITE_UNIT)));
            assert_eq!(units, expected[unit..]);
        }
        assert!(memory.vectors(7 * WRITE_UNIT).is_none());
    }

    #[test]
    fn buffers_are_aligned_never_overlap_and_return_to_the_pool() {
        let (pool, mut random) = (Rc::new(Pool::default()), fastrand::Rng::with_seed(1));
        let mut taken: Vec<DmaMemory> = Vec::new();
        let range = |it: &DmaMemory| (it.address.addr().get(), it.address.addr().get() + it.size);
        for _ in 0..2000 {
            let memory = pool.take(random.usize(1..=520) * WRITE_UNIT);
            let (start, end) = range(&memory);
            assert_eq!(start % WRITE_UNIT, 0);
            assert!(
                taken
                    .iter()
                    .map(range)
                    .all(|it| it.1 <= start || it.0 >= end)
            );
            taken.push(memory);
            if taken.len() > 16 {
                taken.swap_remove(random.usize(..16));
            }
        }
        taken.clear();
        taken.extend((0..=AREA_COUNT).map(|_| pool.take(AREA_SIZE)));
        assert_eq!(
            taken.iter().filter(|it| it.lease.is_some()).count(),
            AREA_COUNT
        );
    }
}
