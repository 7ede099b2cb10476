//! Hosts that deny io_uring or pinning, hide kernel files, or have low limits.

use std::ffi::CStr;
use std::io::Result;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;
use std::ptr::null;

use nix::errno::Errno;
use nix::libc;
use nix::sched::{CloneFlags, unshare};
use nix::sys::resource::{Resource, setrlimit};
use nix::sys::signal::Signal;

use crate::broker::directory;
use crate::fake_host::{Findings, stdout_of};
use crate::harness::seccomp::{fail_with, forbid, has_io_uring};
use crate::monitoring::metrics::{free_address, page};
use crate::process::{BrokerProcess, command, start_in_vain};
use crate::program::{Ran, ringlog};
use crate::records::batch;
use crate::topics::{create, produce, values, works};

/// Restricts a child process, with plain system calls only.
type Host = fn() -> Result<()>;

fn on(host: Host, mut command: Command) -> Command {
    // SAFETY: see `Host`.
    unsafe { command.pre_exec(host) };
    command
}

fn without_io_uring() -> Result<()> {
    forbid(libc::SYS_io_uring_setup)
}

fn with_little_locked_memory() -> Result<()> {
    Ok(setrlimit(Resource::RLIMIT_MEMLOCK, 64 << 10, 64 << 10)?)
}

/// Covers directories with empty ones, in a new mount namespace.
fn hide(paths: &[&CStr]) -> Result<()> {
    unshare(CloneFlags::CLONE_NEWNS)?;
    let mount = |path: &CStr, flags| {
        let kind = c"tmpfs".as_ptr();
        // SAFETY: the strings outlive the call.
        Errno::result(unsafe { libc::mount(kind, path.as_ptr(), kind, flags, null()) }).map(drop)
    };
    mount(c"/", libc::MS_REC | libc::MS_PRIVATE)?;
    Ok(paths.iter().try_for_each(|path| mount(path, 0))?)
}

fn without_kernel_files() -> Result<()> {
    hide(&[c"/sys", c"/proc/sys/kernel/random"])
}

fn can_hide() -> bool {
    let is_possible = on(without_kernel_files, Command::new("true"))
        .status()
        .is_ok();
    if !is_possible {
        crate::small_disk::skipped();
    }
    is_possible
}

/// Starts a broker, runs `test`, stops the broker and returns its warnings.
fn warnings(
    host: Host,
    data: &Path,
    more: &[&str],
    test: impl FnOnce(&mut BrokerProcess),
) -> String {
    let log = tempfile::NamedTempFile::new().unwrap();
    let start = on(host, command(data, more));
    let mut broker = BrokerProcess::spawn(start, "warn", log.reopen().unwrap().into());
    test(&mut broker);
    broker.signal(Signal::SIGTERM);
    assert!(broker.wait().success());
    std::fs::read_to_string(log).unwrap()
}

/// Checks that a broker works on the `expected` driver, and returns its warnings.
fn check_driver(host: Host, setting: &str, expected: &str) -> String {
    let pages = free_address();
    let more = [setting, "shards=1", &format!("metrics.listener={pages}")];
    warnings(host, directory().path(), &more, |broker| {
        assert!(broker.banner_line("I/O driver").ends_with(expected));
        works(&mut broker.connect(), "t");
        let gauge = page(pages).sum("ringlog_io_driver_epoll", &[]);
        assert_eq!(gauge, f64::from(expected == "epoll"));
    })
}

#[test]
fn each_denial_of_io_uring_is_explained_and_only_auto_falls_back() {
    if !has_io_uring() {
        return;
    }
    let hosts: [(Host, &[&str]); 5] = [
        (without_io_uring, &["io_uring", "seccomp"]),
        (|| forbid(libc::SYS_io_uring_enter), &["seccomp"]),
        (|| forbid(libc::SYS_io_uring_register), &["seccomp"]),
        (
            || fail_with(libc::SYS_io_uring_setup, libc::ENOSYS),
            &["CONFIG_IO_URING"],
        ),
        (
            with_little_locked_memory,
            &["RLIMIT_MEMLOCK", "65536", "ulimit -l"],
        ),
    ];
    for (host, advice) in hosts {
        start_in_vain(directory().path(), &["io.driver=io_uring"], host).check(advice);
        let log = check_driver(host, "io.driver=auto", "epoll");
        let lines = Vec::from_iter(log.lines().filter(|it| it.contains("epoll driver")));
        assert_eq!(lines.len(), 1, "{log}");
        assert!(advice.iter().all(|it| lines[0].contains(it)), "{log}");
    }
}

#[test]
fn the_configured_driver_causes_no_warning() {
    let mut log = check_driver(|| Ok(()), "io.driver=epoll", "epoll");
    if has_io_uring() {
        log += &check_driver(|| Ok(()), "io.driver=auto", "io_uring");
    }
    assert!(!log.contains("epoll driver"), "{log}");
}

#[test]
fn format_and_tune_check_run_without_io_uring() {
    let data = directory();
    let setting = format!("log.dirs={}", data.path().display());
    let run = |line: &str| {
        let mut command = on(without_io_uring, ringlog());
        command
            .args(line.split(' '))
            .args(["-o", &setting])
            .output()
            .unwrap()
    };
    Ran::from(run("format")).done();
    assert!(data.path().join("meta.properties").exists());
    let findings = Findings::parse(&stdout_of(run("tune check --json")));
    assert_eq!(findings.field("io.driver", "status"), "manual");
    assert!(
        findings
            .field("io.driver", "current")
            .starts_with("epoll: ")
    );
}

#[test]
fn records_survive_a_kill_under_all_restrictions_at_once() {
    if !can_hide() {
        return;
    }
    let host: Host = || {
        // With one CPU for its one shard, the broker wants to pin it.
        let mut cpus = nix::sched::CpuSet::new();
        cpus.set(nix::sched::sched_getcpu()?)?;
        nix::sched::sched_setaffinity(nix::unistd::Pid::from_raw(0), &cpus)?;
        without_kernel_files()?;
        with_little_locked_memory()?;
        setrlimit(Resource::RLIMIT_NOFILE, 1024, 1024)?;
        forbid(libc::SYS_sched_setaffinity)?;
        without_io_uring()
    };
    let data = directory();
    let mut broker = BrokerProcess::start_after(data.path(), &["shards=0"], host);
    let topic = create(&mut broker.connect(), "t", 1, &[]);
    produce(&mut broker.connect(), &topic, 0, &batch(&["a", "b"]));
    broker.kill();
    let log = warnings(host, data.path(), &["shards=0"], |broker| {
        assert_eq!(values(&mut broker.connect(), &topic, 0), ["a", "b"]);
    });
    for part in ["epoll driver", "cannot be pinned", "boot_id"] {
        assert!(log.contains(part), "{part}: {log}");
    }
}

#[test]
fn listed_cpus_need_the_right_to_pin_but_no_sysfs() {
    let cpus = format!("shard.cpus={}", ringlog_io::available_cpus()[0]);
    let data = directory();
    let failed = start_in_vain(data.path(), &[&cpus], || {
        forbid(libc::SYS_sched_setaffinity)
    });
    failed.check(&["sched_setaffinity", "shard.cpus=none"]);
    if can_hide() && has_io_uring() {
        check_driver(without_kernel_files, &cpus, "io_uring");
    }
}

#[test]
fn without_a_boot_id_every_marker_of_a_failed_flush_stays() {
    if !can_hide() {
        return;
    }
    let data = directory();
    BrokerProcess::start(data.path(), &[]).kill();
    for name in [
        "ringlog-flush-failed.unknown",
        "ringlog-flush-failed.of-the-host",
    ] {
        std::fs::write(data.path().join(name), "").unwrap();
        start_in_vain(data.path(), &[], without_kernel_files).check(&[name, "remove"]);
        std::fs::remove_file(data.path().join(name)).unwrap();
    }
    let broker = BrokerProcess::start_after(data.path(), &[], without_kernel_files);
    works(&mut broker.connect(), "t");
}

#[test]
fn only_the_default_number_of_shards_follows_the_memory_limit() {
    if ringlog_io::available_cpus().len() < 2 {
        return eprintln!("skipped: needs two CPUs");
    }
    if !can_hide() {
        return;
    }
    // The limit is 128 MiB in both versions of cgroups.
    let host: Host = || {
        hide(&[c"/sys/fs/cgroup"])?;
        std::fs::create_dir("/sys/fs/cgroup/memory")?;
        std::fs::write("/sys/fs/cgroup/memory/memory.limit_in_bytes", "134217728")?;
        std::fs::write("/sys/fs/cgroup/memory.max", "134217728")
    };
    for (setting, expected) in [("shards=0", " 1 shards"), ("shards=2", " 2 shards")] {
        let log = warnings(host, directory().path(), &[setting], |broker| {
            assert!(broker.banner_line(" shards, ").contains(expected));
        });
        assert_eq!(
            log.contains("to fit the memory limit"),
            setting == "shards=0",
            "{log}"
        );
    }
}
