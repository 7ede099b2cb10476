//! What a sandbox hides or denies: the real kernel, the boot ID and CPU pinning.

use std::io::{Error, ErrorKind, Result};

use nix::sched::{CpuSet, sched_getaffinity, sched_setaffinity};
use nix::sys::utsname::uname;
use nix::unistd::Pid;

/// Stands for the boot ID where a reboot cannot be detected. It is stored in file and object names.
pub const UNKNOWN_BOOT_ID: &str = "unknown";

/// The file that has the kernel's boot ID.
pub const BOOT_ID_PATH: &str = "/proc/sys/kernel/random/boot_id";

/// gVisor reports this constant as the kernel's build. Only newer releases also name themselves.
const GVISOR_VERSION: &str = "#1 SMP Sun Jan 10 15:06:54 PST 2016";

/// Returns whether gVisor emulates the kernel.
pub fn is_gvisor() -> bool {
    uname().is_ok_and(|it| {
        it.version() == GVISOR_VERSION || it.release().to_string_lossy().ends_with("-gvisor")
    })
}

/// Returns the ID of the host's current boot, or [`UNKNOWN_BOOT_ID`]. Never call it on a shard.
pub fn boot_id() -> Result<String> {
    let text = match std::fs::read_to_string(BOOT_ID_PATH) {
        Err(error)
            if matches!(
                error.kind(),
                ErrorKind::NotFound | ErrorKind::PermissionDenied
            ) =>
        {
            String::new()
        }
        text => text?,
    };
    // gVisor draws an ID for each sandbox, while the host's page cache lives on.
    let id = Some(text.trim()).filter(|it| !it.is_empty() && !is_gvisor());
    Ok(id.unwrap_or(UNKNOWN_BOOT_ID).to_owned())
}

/// Checks that this thread may set its CPU affinity, without changing it.
pub fn check_pinning() -> Result<()> {
    let this = Pid::from_raw(0);
    Ok(sched_setaffinity(this, &sched_getaffinity(this)?)?)
}

/// Pins this thread. glommio's own placement would need `/sys`.
pub(super) fn pin(cpu: usize) -> Result<()> {
    let mut cpus = CpuSet::new();
    let pinned = cpus
        .set(cpu)
        .and_then(|()| sched_setaffinity(Pid::from_raw(0), &cpus));
    pinned.map_err(|errno| {
        Error::new(
            Error::from(errno).kind(),
            format!("cannot pin it to CPU {cpu}: {errno}"),
        )
    })
}
