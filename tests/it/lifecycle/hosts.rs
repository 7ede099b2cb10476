//! Host properties that affect startup: locked memory, CPUs and IP versions.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, TcpStream};
use std::os::fd::AsRawFd;
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};

use nix::libc;
use nix::sched::{CloneFlags, CpuSet, sched_getaffinity, unshare};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use nix::unistd::Pid;

use crate::broker::{TestBroker, directory};
use crate::harness::seccomp::{fail_with, has_io_uring};
use crate::monitoring::metrics::free_address;
use crate::process::{BrokerProcess, command, start_in_vain};
use crate::program::{Ran, ringlog};
use crate::topics::works;
use crate::wire::Wire;

const CAP_IPC_LOCK: libc::c_ulong = 14;

const NOBODY: u32 = 65534;

const LOOPBACKS: [IpAddr; 2] = [
    IpAddr::V4(Ipv4Addr::LOCALHOST),
    IpAddr::V6(Ipv6Addr::LOCALHOST),
];

/// Returns a `pre_exec` hook that subjects root to a locked memory limit.
fn limit_locked_memory(kib: u64) -> impl FnMut() -> std::io::Result<()> {
    move || {
        setrlimit(Resource::RLIMIT_MEMLOCK, kib << 10, kib << 10)?;
        // SAFETY: the call takes only numbers.
        match unsafe { libc::prctl(libc::PR_CAPBSET_DROP, CAP_IPC_LOCK, 0, 0, 0) } {
            0 => Ok(()),
            _ => Err(std::io::Error::last_os_error()),
        }
    }
}

/// Returns whether the kernel charges rings to RLIMIT_MEMLOCK: 7.0 does, 6.1 and 7.3 do not.
fn rings_are_charged() -> bool {
    let create_ring = || {
        setrlimit(Resource::RLIMIT_MEMLOCK, 0, 0)?;
        let mut params = [0u64; 15];
        // SAFETY: `params` has the size of `struct io_uring_params`.
        match unsafe { libc::syscall(libc::SYS_io_uring_setup, 1u32, params.as_mut_ptr()) } {
            -1 => Err(std::io::Error::last_os_error()),
            _ => Ok(()),
        }
    };
    // SAFETY: the hook makes only plain system calls.
    let ran = unsafe {
        Command::new("true")
            .uid(NOBODY)
            .pre_exec(create_ring)
            .status()
    };
    ran.is_err_and(|error| error.raw_os_error() == Some(libc::ENOMEM))
}

/// The limit is shared by all processes of a user, so the cases must not run in parallel. Only as
/// root are the brokers of other tests exempt from it.
#[test]
fn many_shards_fit_the_locked_memory_limit_or_the_error_names_one_that_does() {
    const DEFAULT_KIB: u64 = 8192;
    let (_, hard) = getrlimit(Resource::RLIMIT_MEMLOCK).unwrap();
    // SAFETY: the call only returns a number.
    let is_root = unsafe { libc::geteuid() } == 0;
    if !is_root || hard < DEFAULT_KIB << 10 || ringlog_io::available_cpus().len() < 2 {
        eprintln!("skipped: needs root, two CPUs and an RLIMIT_MEMLOCK of at least 8 MiB");
        return;
    }
    if !has_io_uring() {
        return;
    }
    let shards = ["shards=32", "io.driver=io_uring"];
    let runs_with = |kib| {
        let directory = directory();
        let broker =
            BrokerProcess::start_after(directory.path(), &shards, limit_locked_memory(kib));
        works(&mut broker.connect(), "t");
    };
    runs_with(DEFAULT_KIB);
    runs_with(1024);
    if rings_are_charged() {
        let failed = start_in_vain(directory().path(), &shards, limit_locked_memory(512));
        failed.check(&["RLIMIT_MEMLOCK", "is 512 KiB", "shards=32"]);
        let (_, advice) = failed.stderr.split_once("ulimit -l ").unwrap();
        runs_with(advice.split('`').next().unwrap().parse().unwrap());
    }
}

#[test]
fn shards_keep_no_buffers_pinned() {
    if !has_io_uring() {
        return;
    }
    let release = std::fs::read_to_string("/proc/sys/kernel/osrelease").unwrap();
    if release.starts_with("5.") {
        eprintln!("skipped: buffers stay registered before Linux 6.0");
        return;
    }
    let directory = directory();
    let broker = BrokerProcess::start(directory.path(), &[]);
    works(&mut broker.connect(), "t");
    let status = std::fs::read_to_string(format!("/proc/{}/status", broker.pid())).unwrap();
    let pinned = status.lines().find_map(|line| line.strip_prefix("VmPin:"));
    assert_eq!(pinned.map(str::trim), Some("0 kB"));
}

/// The kernel reports iowait only for the whole host, so this reads the shard's system call.
#[test]
fn an_idle_shard_sleeps_without_iowait() {
    const IORING_ENTER_NO_IOWAIT: u64 = 1 << 7;
    if !has_io_uring() {
        return;
    }
    let directory = directory();
    let broker = BrokerProcess::start(directory.path(), &["shards=1"]);
    works(&mut broker.connect(), "t");
    let sleeps_without_iowait = |task: std::fs::DirEntry| {
        let read = |name| std::fs::read_to_string(task.path().join(name)).unwrap_or_default();
        let call = read("syscall");
        let fields: Vec<_> = call.split(" 0x").collect();
        let flags = || u64::from_str_radix(fields[4], 16).unwrap();
        read("comm") == "shard-0\n"
            && match fields[0].parse() {
                Ok(libc::SYS_io_uring_enter) => flags() & IORING_ENTER_NO_IOWAIT != 0,
                number => number == Ok(libc::SYS_ppoll),
            }
    };
    crate::eventually("the shard sleeps without iowait", || {
        let tasks = std::fs::read_dir(format!("/proc/{}/task", broker.pid())).unwrap();
        tasks.flatten().any(sleeps_without_iowait).then_some(())
    });
}

#[test]
fn client_commands_need_neither_io_uring_nor_locked_memory() {
    let broker = TestBroker::start(&[]);
    let hosts: [fn() -> std::io::Result<()>; 3] = [
        || fail_with(libc::SYS_io_uring_setup, libc::EPERM),
        || fail_with(libc::SYS_io_uring_setup, libc::ENOSYS),
        || Ok(setrlimit(Resource::RLIMIT_MEMLOCK, 64 << 10, 64 << 10)?),
    ];
    let (input, records) = (tempfile::NamedTempFile::new().unwrap(), "a\nb\n");
    std::fs::write(&input, records).unwrap();
    for (index, host) in hosts.into_iter().enumerate() {
        let run = |line: String| {
            let mut command = ringlog();
            command.args(format!("{line} -b {}", broker.address()).split(' '));
            command.stdin(input.reopen().unwrap());
            // SAFETY: the hook makes only plain system calls.
            Ran::from(unsafe { command.pre_exec(host) }.output().unwrap()).done()
        };
        run(format!("topic create t{index}"));
        run(format!("produce -t t{index}"));
        assert_eq!(run(format!("consume -t t{index} -e")), records);
    }
}

#[test]
fn a_flame_graph_needs_no_writable_temporary_directory() {
    let (directory, pages) = (directory(), free_address());
    let mut start = command(directory.path(), &[&format!("metrics.listener={pages}")]);
    start.env("TMPDIR", "/proc");
    let _broker = BrokerProcess::spawn(start, "error", Stdio::inherit());
    let file = directory.path().join("cpu.svg");
    let mut profile = ringlog();
    profile.args(format!("profile --url http://{pages} --seconds 1 --flame").split(' '));
    Ran::from(profile.arg(&file).output().unwrap()).done();
    assert!(std::fs::read_to_string(file).unwrap().contains("<svg"));
}

#[test]
fn an_idle_broker_with_32_shards_and_8_log_directories_has_at_most_200_threads() {
    let directory = directory();
    let paths = (0..8).map(|index| format!("{}/{index}", directory.path().display()));
    let log_dirs = format!("log.dirs={}", Vec::from_iter(paths).join(","));
    // A host with one CPU allows only 16.
    let shards = format!("shards={}", 32.min(16 * ringlog_io::available_cpus().len()));
    let mut broker = BrokerProcess::start(directory.path(), &[&shards, &log_dirs]);
    // On epoll, each shard also keeps a thread for each log directory.
    let is_epoll = broker.banner_line("I/O driver").ends_with("epoll");
    let count_max = if is_epoll { 200 + 32 * 8 } else { 200 };
    works(&mut broker.connect(), "t");
    crate::eventually("the threads of the startup have exited", || {
        let tasks = std::fs::read_dir(format!("/proc/{}/task", broker.pid())).unwrap();
        (tasks.count() <= count_max).then_some(())
    });
}

/// Returns `None` if the thread has exited.
fn affinity(thread: Pid) -> Option<Vec<usize>> {
    let mask = sched_getaffinity(thread).ok()?;
    let cpus = 0..CpuSet::count();
    Some(cpus.filter(|&cpu| mask.is_set(cpu).unwrap()).collect())
}

/// Starts a broker and returns the affinity mask of each shard.
fn shard_masks(settings: &[&str]) -> Vec<Vec<usize>> {
    let directory = directory();
    let broker = BrokerProcess::start(directory.path(), settings);
    let mut masks = BTreeMap::<usize, Vec<usize>>::new();
    for task in std::fs::read_dir(format!("/proc/{}/task", broker.pid())).unwrap() {
        let task = task.unwrap();
        // Kernel workers come and go.
        let name = std::fs::read_to_string(task.path().join("comm")).unwrap_or_default();
        let Some(shard) = name.trim().strip_prefix("shard-") else {
            continue;
        };
        // A shard's helper threads inherit its name but are never pinned.
        let mask = affinity(Pid::from_raw(
            task.file_name().to_str().unwrap().parse().unwrap(),
        ));
        let Some(mask) = mask else { continue };
        let narrowest = masks.entry(shard.parse().unwrap()).or_insert(mask.clone());
        if mask.len() < narrowest.len() {
            *narrowest = mask;
        }
    }
    masks.into_values().collect()
}

#[test]
fn shards_are_pinned_only_if_they_fill_the_mask_or_cpus_are_listed() {
    let all = affinity(Pid::from_raw(0)).unwrap();
    let one_per_cpu = format!("shards={}", all.len());
    let singles: Vec<_> = all.iter().map(|&cpu| vec![cpu]).collect();
    let mut pinned = shard_masks(&[&one_per_cpu]);
    pinned.sort();
    assert_eq!(pinned, singles);
    assert_eq!(shard_masks(&["shards=1"]), [&all[..]]);
    let unpinned = shard_masks(&[&one_per_cpu, "shard.cpus=none"]);
    assert_eq!(unpinned, vec![all.clone(); all.len()]);
    let last = all[all.len() - 1];
    let listed = format!("shard.cpus={last}");
    assert_eq!(shard_masks(&["shards=0", &listed]), [[last]]);
    assert_eq!(shard_masks(&["shards=2", &listed]), [[last], [last]]);
    let failed = start_in_vain(directory().path(), &["shard.cpus=1023"], || Ok(()));
    failed.check(&["shard.cpus", "CPU 1023", "choose from"]);
}

/// Runs `test` in a new network namespace that has only the loopback interface.
fn in_network_namespace(test: fn()) {
    let run = move || {
        if unshare(CloneFlags::CLONE_NEWNET).is_err() {
            eprintln!("skipped: cannot create a network namespace");
            return;
        }
        let socket = std::os::unix::net::UnixDatagram::unbound().unwrap();
        // SAFETY: zeros are a valid `ifreq`, and the request outlives the call.
        unsafe {
            let mut request: libc::ifreq = std::mem::zeroed();
            request.ifr_name[..2].copy_from_slice(&b"lo".map(|byte| byte as libc::c_char));
            request.ifr_ifru.ifru_flags = libc::IFF_UP as libc::c_short;
            assert_eq!(
                libc::ioctl(socket.as_raw_fd(), libc::SIOCSIFFLAGS, &request),
                0
            );
        }
        match TcpListener::bind("[::1]:0") {
            Ok(_) => test(),
            Err(_) => eprintln!("skipped: the host has no IPv6"),
        }
    };
    std::thread::spawn(run).join().unwrap();
}

#[test]
fn wildcard_listeners_accept_ipv4_and_ipv6() {
    in_network_namespace(|| {
        for host in ["0.0.0.0", "[::]"] {
            let broker = TestBroker::start(&[
                &format!("listeners=PLAINTEXT://{host}:0"),
                &format!("metrics.listener={host}:0"),
                "advertised.listeners=PLAINTEXT://localhost:0",
            ]);
            let metrics_port = broker.info().metrics_address.unwrap().port();
            for (index, ip) in LOOPBACKS.into_iter().enumerate() {
                let address = SocketAddr::new(ip, broker.address().port());
                works(&mut Wire::connect(address), &format!("t{index}"));
                TcpStream::connect((ip, metrics_port)).unwrap();
            }
        }
    });
}

#[test]
fn a_wildcard_listener_that_shares_its_port_keeps_to_its_ip_version() {
    in_network_namespace(|| {
        for (four, six) in [
            ("0.0.0.0", "[::]"),
            ("0.0.0.0", "[::1]"),
            ("127.0.0.1", "[::]"),
        ] {
            let broker = TestBroker::start(&[
                &format!("listeners=FOUR://{four}:9092,SIX://{six}:9092"),
                "advertised.listeners=FOUR://four.example:1,SIX://six.example:1",
                "listener.security.protocol.map=FOUR:PLAINTEXT,SIX:PLAINTEXT",
            ]);
            for (ip, advertised) in LOOPBACKS.into_iter().zip(["four.example", "six.example"]) {
                let request = kafka_protocol::messages::MetadataRequest::default();
                let response = Wire::connect(SocketAddr::new(ip, 9092)).call(12, &request);
                assert_eq!(response.brokers[0].host.as_str(), advertised);
            }
            drop(broker);
        }
    });
}
