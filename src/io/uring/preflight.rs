//! Checks the requirements for starting a reactor. Each error states the fault and its remedy.

use std::fs;
use std::num::NonZeroUsize;

use nix::errno::Errno;
use nix::sched::{CpuSet, sched_setaffinity};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use nix::sys::utsname::uname;
use nix::unistd::Pid;

use super::locked_memory;
use super::sandbox::is_gvisor;

/// glommio does not start below this limit, even as root. The rings may need more: see
/// `locked_memory`.
const MEMLOCK_MIN: u64 = 512 << 10;
/// The open file limit that even a small broker needs.
const OPEN_FILES_MIN: u64 = 1024;
/// The oldest kernel with all required features. The operations exist since 5.8, but files are
/// opened through `/proc/self/fd`, which io_uring's workers can use only since 5.12, where they are
/// threads of the process. 5.10.162 has that io_uring too; 5.11 never got it.
const KERNEL_MIN: (u32, u32, u32) = (5, 10, 162);
const FOLLOWING_KERNEL_MIN: (u32, u32) = (5, 12);

/// Why reactors cannot start on this machine, or not with io_uring.
#[derive(Debug, thiserror::Error)]
pub enum PreflightError {
    #[error(
        "the locked memory limit (RLIMIT_MEMLOCK) is {hard} bytes, below the minimum of \
         {MEMLOCK_MIN}: raise it with `ulimit -l 8192`, LimitMEMLOCK=infinity in the systemd unit \
         or `docker run --ulimit memlock=-1`"
    )]
    LockedMemory { hard: u64 },
    #[error(
        "the open file limit (RLIMIT_NOFILE) is {hard}, below the minimum of {OPEN_FILES_MIN}: \
         raise it with `ulimit -n 100000`, LimitNOFILE=1000000 in the systemd unit or `docker run \
         --ulimit nofile=1000000`"
    )]
    OpenFiles { hard: u64 },
    #[error(
        "the thread limit ({place}) is {limit}, but the broker needs {needed} threads: raise it \
         with `ulimit -u`, TasksMax= in the systemd unit or `docker run --pids-limit`, or lower \
         `shards`"
    )]
    Threads {
        limit: u64,
        place: &'static str,
        needed: u64,
    },
    #[error(
        "io_uring is disabled (kernel.io_uring_disabled={setting}): on the host, write \
         kernel.io_uring_disabled=0 to /etc/sysctl.d/99-ringlog.conf and run `sysctl --system`"
    )]
    SwitchedOff { setting: String },
    #[error("io_uring is unavailable ({errno}), {}", denial(*errno))]
    Forbidden { errno: Errno },
    #[error(
        "Linux {release} lacks io_uring features that Ringlog needs: upgrade to Linux {}.{}.{} or \
         later, excluding 5.11",
        KERNEL_MIN.0,
        KERNEL_MIN.1,
        KERNEL_MIN.2
    )]
    KernelTooOld { release: String },
    #[error("cannot set up io_uring: {}", setup_failure(*errno))]
    Setup { errno: Errno },
}

fn denial(errno: Errno) -> String {
    const REMEDY: &str = "allow io_uring_setup, io_uring_enter and io_uring_register, as `docker \
                          run --security-opt seccomp=tuning/seccomp.json` does";
    match errno {
        _ if is_gvisor() => "because gVisor lacks it: only another runtime provides it".to_owned(),
        // Podman's profile returns this error too.
        Errno::ENOSYS => format!(
            "because the kernel was built without it or a seccomp profile hides it: install a \
             kernel with CONFIG_IO_URING, or {REMEDY}"
        ),
        Errno::EACCES => "probably because SELinux or AppArmor denies it: find the denial in the \
                          audit log, and allow it in the policy"
            .to_owned(),
        _ => format!("probably because a seccomp profile blocks it: {REMEDY}"),
    }
}

fn setup_failure(errno: Errno) -> std::io::Error {
    locked_memory::explain(errno.into(), 1, locked_memory::FULL_RING_DEPTH)
}

/// Checks that reactors can start with io_uring, and raises the limits on locked memory and open
/// files as far as this process may. Without io_uring, reactors start with epoll.
pub fn preflight() -> Result<(), PreflightError> {
    preflight_client()?;
    check_io_uring()
}

/// Raises and checks the limit on open files. Reactors need nothing else, not even io_uring.
pub fn preflight_client() -> Result<(), PreflightError> {
    let hard = open_file_limit();
    if hard < OPEN_FILES_MIN {
        return Err(PreflightError::OpenFiles { hard });
    }
    Ok(())
}

/// Raises the limit on open files as far as this process may, and returns it.
pub fn open_file_limit() -> u64 {
    raise_limit(Resource::RLIMIT_NOFILE)
}

/// Checks that this process can use io_uring.
pub fn check_io_uring() -> Result<(), PreflightError> {
    if is_gvisor() {
        return Err(PreflightError::Forbidden {
            errno: Errno::ENOSYS,
        });
    }
    if let Ok(name) = uname() {
        let release = name.release().to_string_lossy().into_owned();
        if is_too_old(&release, &name.version().to_string_lossy()) {
            return Err(PreflightError::KernelTooOld { release });
        }
    }
    let hard = raise_limit(Resource::RLIMIT_MEMLOCK);
    if hard < MEMLOCK_MIN {
        return Err(PreflightError::LockedMemory { hard });
    }
    try_ring()
}

/// Raises the soft limit to the hard one, and returns the limit in effect.
pub(super) fn raise_limit(resource: Resource) -> u64 {
    let Ok((soft, hard)) = getrlimit(resource) else {
        return u64::MAX;
    };
    if soft < hard && setrlimit(resource, hard, hard).is_err() {
        return soft;
    }
    hard
}

fn try_ring() -> Result<(), PreflightError> {
    let Err(error) = locked_memory::try_ring() else {
        return Ok(());
    };
    let errno = Errno::from_raw(error.raw_os_error().unwrap_or_default());
    let setting = fs::read_to_string("/proc/sys/kernel/io_uring_disabled").unwrap_or_default();
    let setting = setting.trim();
    Err(match errno {
        Errno::EPERM if setting == "1" || setting == "2" => PreflightError::SwitchedOff {
            setting: setting.to_owned(),
        },
        Errno::EPERM | Errno::EACCES | Errno::ENOSYS => PreflightError::Forbidden { errno },
        errno => PreflightError::Setup { errno },
    })
}

/// Returns whether a kernel is known to be too old. A distribution may name all its kernels 5.10.0,
/// and give the real patch level in the version string or nowhere.
fn is_too_old(release: &str, version: &str) -> bool {
    let (major, minor, patch_min) = KERNEL_MIN;
    match kernel_version(release) {
        Some(kernel) if kernel == (major, minor) => {
            let series = format!("{major}.{minor}.");
            let named = [release, version].into_iter();
            let rests = named.flat_map(|text| text.split(&series).skip(1));
            let patches = rests.filter_map(|rest| {
                let digits = rest.split(|c: char| !c.is_ascii_digit()).next();
                digits?.parse::<u32>().ok()
            });
            let patch = patches.max();
            patch.is_some_and(|patch| (1..patch_min).contains(&patch))
        }
        Some(kernel) => kernel < FOLLOWING_KERNEL_MIN,
        None => false,
    }
}

/// Major and minor of the kernel that runs.
pub(super) fn running_kernel() -> Option<(u32, u32)> {
    kernel_version(&uname().ok()?.release().to_string_lossy())
}

/// Major and minor of a kernel's release, such as `6.18.44-generic`.
pub(super) fn kernel_version(release: &str) -> Option<(u32, u32)> {
    let mut numbers = release.split(|c: char| !c.is_ascii_digit());
    Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
}

/// The cores that this process may use: its affinity mask, limited to the cgroup's CPU quota
/// (rounded down, at least one). Their number is the default shard count.
pub fn available_cpus() -> Vec<usize> {
    let mut cpus = allowed_cpus();
    let quota = std::thread::available_parallelism().map_or(cpus.len(), NonZeroUsize::get);
    cpus.truncate(quota.max(1));
    cpus
}

/// Returns the online CPUs of this process's cpuset. They may exceed the affinity mask, which by
/// default excludes isolated CPUs.
pub fn pinnable_cpus() -> Vec<usize> {
    // The kernel reduces a full mask to the permitted CPUs. A new thread keeps the caller's mask.
    let probe = std::thread::Builder::new().spawn(|| {
        let mut all = CpuSet::new();
        (0..CpuSet::count()).try_for_each(|cpu| all.set(cpu)).ok()?;
        sched_setaffinity(Pid::from_raw(0), &all).ok()?;
        Some(allowed_cpus())
    });
    let probed = probe.ok().and_then(|probe| probe.join().ok().flatten());
    probed.unwrap_or_else(allowed_cpus)
}

/// Returns the CPUs in the calling thread's affinity mask, in ascending order.
pub fn allowed_cpus() -> Vec<usize> {
    let mut cpus: Vec<usize> = core_affinity::get_core_ids()
        .unwrap_or_default()
        .into_iter()
        .map(|core| core.id)
        .collect();
    cpus.sort_unstable();
    cpus
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kernel_versions() {
        let cases = [
            ("6.18.44-fc-v595", Some((6, 18))),
            ("5.8.0", Some((5, 8))),
            ("5.10-rc1", Some((5, 10))),
            ("4.19.112+", Some((4, 19))),
            ("odd", None),
        ];
        for (release, version) in cases {
            assert_eq!(kernel_version(release), version, "{release}");
        }
    }

    #[test]
    fn kernels_whose_io_uring_finds_no_files_are_rejected() {
        let old_debian = "#1 SMP Debian 5.10.158-2 (2022-12-13)";
        let debian = "#1 SMP Debian 5.10.162-1 (2023-01-21)";
        let cases = [
            ("4.19.0-27-amd64", "", true),
            ("5.8.0", "", true),
            ("5.10.161", "", true),
            ("5.10.162", "", false),
            ("5.10.228-219.884.amzn2.x86_64", "#1 SMP", false),
            ("5.10.0-20-amd64", old_debian, true),
            ("5.10.0-21-amd64", debian, false),
            ("5.10.0-216.0.0.115.oe2203sp4.x86_64", "#1 SMP", false),
            ("5.11.22", "", true),
            ("5.11.0-49-generic", "#55-Ubuntu SMP", true),
            ("5.12.0", "", false),
            ("5.14.0-427.el9.x86_64", "", false),
            ("6.18.44-fc-v595", "", false),
            ("odd", "", false),
        ];
        for (release, version, rejected) in cases {
            assert_eq!(is_too_old(release, version), rejected, "{release}");
        }
    }

    #[test]
    fn the_readme_names_the_first_kernel() {
        let readme = include_str!("../../../README.md");
        let (major, minor, patch) = KERNEL_MIN;
        let told = format!("Linux {major}.{minor}.{patch} or later");
        assert!(readme.contains(&told), "{told}");
    }

    #[test]
    fn this_machine_passes_and_has_cores() {
        preflight_client().unwrap();
        assert!(!available_cpus().is_empty());
    }

    #[test]
    fn each_fault_is_one_sentence_that_says_what_to_do() {
        let faults = [
            PreflightError::LockedMemory { hard: 65536 },
            PreflightError::OpenFiles { hard: 256 },
            PreflightError::Threads {
                limit: 20,
                place: "RLIMIT_NPROC",
                needed: 25,
            },
            PreflightError::SwitchedOff {
                setting: "2".to_owned(),
            },
            PreflightError::Forbidden {
                errno: Errno::EPERM,
            },
            PreflightError::KernelTooOld {
                release: "4.19.0".to_owned(),
            },
        ];
        for fault in faults {
            let text = fault.to_string();
            assert!(!text.contains('\n') && !text.contains("  "), "{text}");
            assert!(text.contains(": "), "what to do is missing: {text}");
        }
    }
}
