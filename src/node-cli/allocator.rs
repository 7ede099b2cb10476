//! Settings of jemalloc that its options cannot express.

use std::ffi::{CStr, CString};

use tikv_jemalloc_sys::{free, mallctl, malloc};

/// At least every program's `oversize_threshold`. Its pages are never touched.
const OVERSIZE: usize = 32 << 20;

/// Makes jemalloc return a freed buffer above its `oversize_threshold` to the kernel at once. With
/// background threads it would keep them for ten seconds, which exceeds the memory budget.
pub fn release_large_buffers_at_once() {
    // The first such buffer creates their arena.
    let mut arena = 0_u32;
    // SAFETY: `arenas.lookup` takes a pointer that jemalloc allocated, and returns an `unsigned`.
    unsafe {
        let buffer = malloc(OVERSIZE);
        assert!(!buffer.is_null(), "cannot reserve {OVERSIZE} bytes");
        control(c"arenas.lookup", buffer, &mut arena);
        free(buffer);
    }
    let name = CString::new(format!("arena.{arena}.dirty_decay_ms")).expect("it has no zero byte");
    // SAFETY: the setting is an `ssize_t`.
    unsafe { control(&name, 0_isize, &mut 0_isize) };
}

/// # Safety
/// `name` must take an `I` and return an `O`.
unsafe fn control<I, O>(name: &CStr, mut input: I, output: &mut O) {
    let mut output_size = size_of::<O>();
    // SAFETY: both values are valid for their sizes.
    let error = unsafe {
        mallctl(
            name.as_ptr(),
            std::ptr::from_mut(output).cast(),
            &raw mut output_size,
            (&raw mut input).cast(),
            size_of::<I>(),
        )
    };
    assert_eq!(error, 0, "jemalloc rejected {name:?}");
}
