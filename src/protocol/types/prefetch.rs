//! Hints for the CPU's caches.

const LINE_SIZE: usize = 64;

/// Starts loading a value's cache lines together, so that their misses overlap. The address need
/// not be valid. It does nothing on other architectures than x86-64.
#[inline]
pub fn prefetch<T>(value: *const T) {
    let size = size_of::<T>();
    let start = value.cast::<i8>();
    for line in 0..size.div_ceil(LINE_SIZE) {
        prefetch_line(start.wrapping_add(line * LINE_SIZE));
    }
    // The last byte can be in a further line.
    if size > 1 {
        prefetch_line(start.wrapping_add(size - 1));
    }
}

#[cfg(target_arch = "x86_64")]
#[inline]
fn prefetch_line(address: *const i8) {
    use std::arch::x86_64::{_MM_HINT_T0, _mm_prefetch};
    // SAFETY: every x86-64 CPU has the instruction, which never faults.
    unsafe { _mm_prefetch::<_MM_HINT_T0>(address) };
}

#[cfg(not(target_arch = "x86_64"))]
fn prefetch_line(_: *const i8) {}
