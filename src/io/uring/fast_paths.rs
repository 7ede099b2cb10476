//! Startup probes for kernel features whose absence would otherwise show only in a benchmark.

use std::ffi::c_long;
use std::ptr::null_mut;

use io_uring::IoUring;
use nix::errno::Errno;
use nix::libc;
use ringlog_config::IoDriver;

use super::memory::uses_huge_pages_of;
use crate::SendCall;

const HUGE_PAGES: &str = "/sys/kernel/mm/transparent_hugepage/enabled";
const HUGE_PAGE_SIZE: &str = "/sys/kernel/mm/transparent_hugepage/hpage_pmd_size";

/// Logs a warning for each fast path that the kernel or a system call filter denies. `send_call`
/// is the call with which fetches send files, if they do.
pub fn warn_of_slow_paths(driver: IoDriver, send_call: Option<SendCall>) {
    let problems = [
        residency_problem(),
        send_call.and_then(send_problem),
        huge_page_problem(),
        populate_problem(),
        (driver == IoDriver::IoUring).then(ring_problem).flatten(),
    ];
    for problem in problems.into_iter().flatten() {
        logging::warn!("{problem}");
    }
}

/// Describes a call that a filter has rejected. The kernel's own result is success or EBADF.
fn blocked(call: &str, result: c_long, effect: &str) -> Option<String> {
    let errno = Errno::result(result).err();
    let errno = errno.filter(|&errno| errno != Errno::EBADF)?;
    Some(format!(
        "the system call {call} is blocked ({errno}), so {effect}; allow it with \
         SystemCallFilter={call} in the systemd unit, or in the container's seccomp profile"
    ))
}

fn residency_problem() -> Option<String> {
    // SAFETY: the range is empty, so the kernel writes nothing.
    let result = unsafe { libc::mincore(null_mut(), 0, null_mut()) };
    let effect = "fetches cannot use sendfile or splice, and a truncation copies its segment";
    blocked("mincore", result.into(), effect)
}

fn send_problem(call: SendCall) -> Option<String> {
    // SAFETY: the descriptors are invalid, and no memory is passed.
    let (name, result) = unsafe {
        match call {
            SendCall::Sendfile => ("sendfile", libc::sendfile(-1, -1, null_mut(), 1)),
            SendCall::Splice => ("splice", libc::splice(-1, null_mut(), -1, null_mut(), 1, 0)),
        }
    };
    let effect = "fetches from disk fail unless fetch.path=direct";
    blocked(name, result as c_long, effect)
}

fn supports_advice(advice: libc::c_int) -> bool {
    // SAFETY: the range is empty, so the kernel only validates the advice.
    unsafe { libc::madvise(null_mut(), 0, advice) == 0 }
}

fn huge_page_problem() -> Option<String> {
    let size = std::fs::read_to_string(HUGE_PAGE_SIZE).unwrap_or_default();
    if size.trim().parse().is_ok_and(|it| !uses_huge_pages_of(it)) {
        // No setting changes their size, so this is not a warning.
        logging::info!("this kernel's huge pages are too large for the broker's write buffers");
        return None;
    }
    let mode = std::fs::read_to_string(HUGE_PAGES).unwrap_or_default();
    let remedy = if !supports_advice(libc::MADV_HUGEPAGE) {
        "use a kernel with CONFIG_TRANSPARENT_HUGEPAGE".to_owned()
    } else if mode.contains("[never]") {
        format!("write `madvise` to {HUGE_PAGES}")
    } else if nix::sys::prctl::get_thp_disable() == Ok(true) {
        "start the broker without PR_SET_THP_DISABLE".to_owned()
    } else {
        return None;
    };
    Some(format!(
        "transparent huge pages are unavailable, so large writes cost more CPU time; {remedy}"
    ))
}

fn populate_problem() -> Option<String> {
    let problem = "the kernel lacks MADV_POPULATE_WRITE, so appends to the journal's cached ring \
                   wait for page faults; upgrade to Linux 5.14 or later";
    (!supports_advice(libc::MADV_POPULATE_WRITE)).then(|| problem.to_owned())
}

fn ring_problem() -> Option<String> {
    let ring: std::io::Result<IoUring> = IoUring::builder()
        .setup_single_issuer()
        .setup_defer_taskrun()
        .build(1);
    let problem = "the kernel lacks IORING_SETUP_DEFER_TASKRUN, so completions interrupt the \
                   shards; upgrade to Linux 6.1 or later";
    (ring.err()?.raw_os_error() == Some(libc::EINVAL)).then(|| problem.to_owned())
}
