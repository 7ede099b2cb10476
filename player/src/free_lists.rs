//! An allocator of a few instructions: a list of free blocks for each size, on each thread.
//!
//! Nothing is given back to the system, and a block never serves another size. That would not do
//! for a broker; seeds ask for the same sizes again and again.

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;
use std::ptr;

/// Every block is aligned to so many bytes, and small ones are multiples of it.
const GRAIN: usize = 16;

/// Bytes up to which a block is small; larger ones are powers of two.
const SMALL_SIZE_MAX: usize = 2 << 10;

/// Bytes of the largest block; more are the system's matter.
const SIZE_MAX: usize = 16 << 20;

/// Bytes that are taken from the system at a time.
const REGION_SIZE: usize = 4 * SIZE_MAX;

const CLASS_COUNT: usize = Class::of_size(SIZE_MAX).index + 1;

/// Blocks of one size.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Class {
    index: usize,
    size: usize,
}

impl Class {
    /// `None` for what the system serves.
    fn of(size: usize, align: usize) -> Option<Class> {
        (size <= SIZE_MAX && align <= GRAIN).then(|| Class::of_size(size))
    }

    const fn of_size(size: usize) -> Class {
        if size <= SMALL_SIZE_MAX {
            let index = size.div_ceil(GRAIN);
            let size = index * GRAIN;
            return Class { index, size };
        }
        let size = size.next_power_of_two();
        let index = SMALL_SIZE_MAX / GRAIN + (size / SMALL_SIZE_MAX).trailing_zeros() as usize;
        Class { index, size }
    }
}

thread_local! {
    /// The block of each class that was freed last, or null. It begins with the one before it.
    static FREE: [Cell<*mut u8>; CLASS_COUNT] =
        const { [const { Cell::new(ptr::null_mut()) }; CLASS_COUNT] };

    /// Start and size of what nobody has had yet of the newest region.
    static UNUSED: Cell<(*mut u8, usize)> = const { Cell::new((ptr::null_mut(), 0)) };
}

/// A block that nobody has had yet; null when the system has no more.
#[cold]
fn new_block(size: usize) -> *mut u8 {
    let (mut start, mut left) = UNUSED.get();
    if left < size {
        // SAFETY: the size is not zero, and the alignment is a power of two.
        start = unsafe { System.alloc(Layout::from_size_align_unchecked(REGION_SIZE, GRAIN)) };
        if start.is_null() {
            return start;
        }
        left = REGION_SIZE;
    }
    UNUSED.set((start.wrapping_add(size), left - size));
    start
}

/// See the module.
pub(crate) struct FreeLists;

// SAFETY: blocks are disjoint parts of regions that are never freed, aligned to `GRAIN` and as
// large as their class; each is either handed out or in one list of one thread.
unsafe impl GlobalAlloc for FreeLists {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let Some(class) = Class::of(layout.size(), layout.align()) else {
            // SAFETY: the caller's promise is passed on.
            return unsafe { System.alloc(layout) };
        };
        FREE.with(|free| {
            let block = free[class.index].get();
            if block.is_null() {
                return new_block(class.size);
            }
            // SAFETY: `dealloc` has written a pointer there.
            free[class.index].set(unsafe { block.cast::<*mut u8>().read() });
            block
        })
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        let Some(class) = Class::of(layout.size(), layout.align()) else {
            // SAFETY: a block of this layout came from the system.
            return unsafe { System.dealloc(block, layout) };
        };
        let before = FREE.with(|free| free[class.index].replace(block));
        // SAFETY: the block is ours again, and has size and alignment for a pointer.
        unsafe { block.cast::<*mut u8>().write(before) };
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        let class = Class::of(size, layout.align());
        if class.is_some() && class == Class::of(layout.size(), layout.align()) {
            return block;
        }
        // SAFETY: the caller promises that the size makes a layout, and that the block is its own.
        unsafe {
            let moved = self.alloc(Layout::from_size_align_unchecked(size, layout.align()));
            if !moved.is_null() {
                ptr::copy_nonoverlapping(block, moved, size.min(layout.size()));
                self.dealloc(block, layout);
            }
            moved
        }
    }
}
