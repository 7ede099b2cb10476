//! Maps the program's code with huge pages.
//!
//! A small request runs through hundreds of functions that lie megabytes apart, and a shard that
//! has slept has lost their address translations.

use std::ffi::{c_int, c_void};
use std::ops::Range;

use nix::errno::Errno;
use nix::libc;

const HUGE_PAGE_SIZE: usize = 2 << 20;

/// Since Linux 6.1.
const MADV_COLLAPSE: c_int = 25;

/// Asks the kernel to back the program's code with huge pages, and logs whether it did. That needs
/// a program whose segments are aligned to them (`build.rs`), and a kernel that has huge pages for
/// read-only files. May block.
pub fn use_huge_pages_for_code() {
    // An unoptimised program is several times as large, and is not aligned.
    if cfg!(debug_assertions) {
        return;
    }
    let code = code_range();
    let starts = (code.start.next_multiple_of(HUGE_PAGE_SIZE)..).step_by(HUGE_PAGE_SIZE);
    let collapse = |start: usize| {
        // SAFETY: the range is mapped, and collapsing it changes no contents.
        let result = unsafe { libc::madvise(start as *mut c_void, HUGE_PAGE_SIZE, MADV_COLLAPSE) };
        Errno::result(result).err()
    };
    let whole = starts.take_while(|start| start + HUGE_PAGE_SIZE <= code.end);
    if let Some(errno) = whole.filter_map(collapse).last() {
        logging::info!(
            "the kernel did not map the program's code with huge pages ({errno}), so small \
             requests cost more CPU time; see docs/tuning.md"
        );
    }
}

/// Returns the addresses of the main program's executable segment.
fn code_range() -> Range<usize> {
    unsafe extern "C" fn first(info: *mut libc::dl_phdr_info, _: usize, out: *mut c_void) -> c_int {
        // SAFETY: the C library passes a valid `info`, and `out` is the caller's range.
        let (info, headers, out) = unsafe {
            let info = &*info;
            let headers = std::slice::from_raw_parts(info.dlpi_phdr, info.dlpi_phnum.into());
            (info, headers, &mut *out.cast::<Range<usize>>())
        };
        let mut loaded = headers.iter().filter(|it| it.p_type == libc::PT_LOAD);
        if let Some(code) = loaded.find(|it| it.p_flags & libc::PF_X != 0) {
            let start = (info.dlpi_addr + code.p_vaddr) as usize;
            *out = start..start + code.p_memsz as usize;
        }
        // The main program comes first.
        1
    }
    let mut range: Range<usize> = 0..0;
    // SAFETY: the callback writes only to `range`, during the call.
    unsafe { libc::dl_iterate_phdr(Some(first), (&raw mut range).cast()) };
    range
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_range_holds_code_and_no_data() {
        static DATA: std::sync::Mutex<u8> = std::sync::Mutex::new(1);
        let code = code_range();
        assert!(code.contains(&(code_range as *const ()).addr()));
        assert!(!code.contains(&(&raw const DATA).addr()));
    }
}
