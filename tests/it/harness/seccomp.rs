//! System call filters for the calling thread, and the threads and processes that it starts.

use nix::libc;

/// `BPF_RET | BPF_K`, `BPF_JMP | BPF_JEQ | BPF_K`, `BPF_LD | BPF_W | BPF_ABS`.
const RETURN: u16 = 0x06;
const JUMP_IF_EQUAL: u16 = 0x15;
const LOAD_WORD: u16 = 0x20;

/// Installs a filter like a container's, under which `call` fails with EPERM.
pub(crate) fn forbid(call: libc::c_long) -> std::io::Result<()> {
    fail_with(call, libc::EPERM)
}

pub(crate) fn fail_with(call: libc::c_long, errno: libc::c_int) -> std::io::Result<()> {
    let step = |code, if_equal, if_not, value| libc::sock_filter {
        code,
        jt: if_equal,
        jf: if_not,
        k: value,
    };
    let forbidden = libc::SECCOMP_RET_ERRNO | errno as u32;
    let mut filter = [
        step(LOAD_WORD, 0, 0, 0),
        step(JUMP_IF_EQUAL, 0, 1, call as u32),
        step(RETURN, 0, 0, forbidden),
        step(RETURN, 0, 0, libc::SECCOMP_RET_ALLOW),
    ];
    let program = libc::sock_fprog {
        len: filter.len() as u16,
        filter: filter.as_mut_ptr(),
    };
    // SAFETY: the program is sound and outlives the calls; the kernel copies it.
    let failed = unsafe {
        libc::prctl(libc::PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) != 0
            || libc::prctl(libc::PR_SET_SECCOMP, libc::SECCOMP_MODE_FILTER, &program) != 0
    };
    if failed {
        return Err(std::io::Error::last_os_error());
    }
    Ok(())
}

/// Returns whether io_uring works. If not, it announces the test as skipped, which CI forbids.
pub(crate) fn has_io_uring() -> bool {
    use std::io::Write;
    let Err(cause) = ringlog_io::preflight() else {
        return true;
    };
    assert!(
        std::env::var_os("RINGLOG_NEEDS_IO_URING").is_none(),
        "{cause}"
    );
    let test = std::thread::current().name().unwrap_or_default().to_owned();
    // The test runner would capture `eprintln!`.
    writeln!(std::io::stderr().lock(), "skipped {test}: {cause}").unwrap();
    false
}
