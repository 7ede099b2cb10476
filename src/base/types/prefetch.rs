//! Hints for the CPU's caches.

const LINE_SIZE: usize = 64;

/// Starts loading a value's cache lines together, so that their misses overlap. The address need
/// not be valid. It does nothing on other architectures than x86-64.
#[inline]
pub fn prefetch<T>(value: *const T) {
    let size = size_of::<T>();
    // The last byte can be in a further line.
    for offset in (0..size).step_by(LINE_SIZE).chain(size.checked_sub(1)) {
        prefetch_line(value.cast::<i8>().wrapping_add(offset));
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
