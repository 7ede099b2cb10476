//! The start: what keeps a broker from it is said in one sentence, what it is and what to do, with
//! exit code 1; a broker that has started serves everyone.

use std::net::TcpListener;
use std::os::unix::process::CommandExt;
use std::path::Path;

use kafka_protocol::messages::ApiVersionsRequest;
use nix::libc;
use nix::sys::prctl::set_thp_disable;
use nix::sys::resource::{Resource, setrlimit};
use nix::sys::signal::Signal;

use crate::broker::{TestBroker, directory};
use crate::harness::seccomp::forbid;
use crate::monitoring::metrics::free_address;
use crate::process::{BrokerProcess, Failed, command, start_in_vain};
use crate::storage::formats::{FORMAT_1, copy_of};
use crate::topics::{create, works};

type Before = fn() -> std::io::Result<()>;

fn in_vain(directory: &Path, more: &[&str]) -> Failed {
    start_in_vain(directory, more, || Ok(()))
}

fn name(path: &Path) -> &str {
    path.to_str().unwrap()
}

#[test]
fn whoever_connects_first_is_served() {
    for _ in 0..10 {
        let broker = TestBroker::start(&["shards=4"]);
        // Connections go to the shards in turn.
        let mut wires = [(); 8].map(|()| broker.connect());
        for wire in &mut wires {
            assert_eq!(wire.call(0, &ApiVersionsRequest::default()).error_code, 0);
        }
    }
}

#[test]
fn a_directory_of_another_cluster_or_node() {
    let directory = directory();
    let mine = ["cluster.id=first", "node.id=1"];
    BrokerProcess::start(directory.path(), &mine).kill();
    let path = name(directory.path());
    let failed = in_vain(directory.path(), &["cluster.id=second", "node.id=1"]);
    failed.check(&[path, "first", "second", "cluster.id", "log.dirs"]);
    let failed = in_vain(directory.path(), &["cluster.id=first", "node.id=22"]);
    failed.check(&[path, "node 1", "22", "node.id", "log.dirs"]);
    BrokerProcess::start(directory.path(), &mine);
}

#[test]
fn a_directory_that_another_process_uses() {
    let directory = directory();
    let mut first = BrokerProcess::start(directory.path(), &[]);
    let failed = in_vain(directory.path(), &[]);
    failed.check(&[name(directory.path()), "in use", "log.dirs"]);
    assert!(first.is_running());
    works(&mut first.connect(), "t");
}

#[test]
fn a_directory_in_which_a_flush_has_failed() {
    let directory = directory();
    BrokerProcess::start(directory.path(), &[]).kill();
    let boot_id = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap();
    let marker = |id: &str| directory.path().join(format!("ringlog-flush-failed.{id}"));
    let now = marker(boot_id.trim());
    std::fs::write(&now, "").unwrap();
    let failed = in_vain(directory.path(), &[]);
    failed.check(&[name(&now), "an earlier flush failed", "reboot the machine"]);
    std::fs::remove_file(&now).unwrap();
    let unknown = marker("unknown");
    std::fs::write(&unknown, "").unwrap();
    in_vain(directory.path(), &[]).check(&[name(&unknown), "boot ID is unknown"]);
    std::fs::remove_file(&unknown).unwrap();
    let earlier = marker("of-an-earlier-start");
    std::fs::write(&earlier, "").unwrap();
    BrokerProcess::start(directory.path(), &[]);
    assert!(!earlier.exists(), "it has no meaning any more");
}

#[test]
fn a_port_in_use() {
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let listener = format!("PLAINTEXT://{}", taken.local_addr().unwrap());
    let directory = directory();
    let failed = in_vain(directory.path(), &[&format!("listeners={listener}")]);
    failed.check(&[&listener, "in use", "choose another"]);
}

#[test]
fn the_same_port_right_after_kill_9() {
    let directory = directory();
    let listeners = format!("listeners=PLAINTEXT://{}", free_address());
    BrokerProcess::start(directory.path(), &[&listeners]).kill();
    for round in 0..10 {
        let mut broker = BrokerProcess::start(directory.path(), &[&listeners]);
        works(&mut broker.connect(), &format!("t{round}"));
        broker.kill();
    }
}

#[test]
fn a_port_in_use_by_another_broker() {
    let (first_directory, second_directory) = (directory(), directory());
    let first = BrokerProcess::start(first_directory.path(), &[]);
    let listeners = format!("listeners=PLAINTEXT://{}", first.address());
    let failed = in_vain(second_directory.path(), &[&listeners]);
    failed.check(&[&first.address().to_string(), "in use"]);
}

#[test]
fn an_address_of_another_host() {
    let directory = directory();
    let failed = in_vain(directory.path(), &["listeners=PLAINTEXT://192.0.2.1:0"]);
    failed.check(&["192.0.2.1", "address of this host"]);
}

#[test]
fn more_shards_than_the_cores_can_serve() {
    let directory = directory();
    let cores = std::thread::available_parallelism().unwrap().get();
    let shards = format!("shards={}", cores * 16 + 1);
    let failed = start_in_vain(directory.path(), &[&shards], || Ok(()));
    failed.check(&[&shards, "remove the line"]);
}

#[test]
fn too_few_open_files() {
    let directory = directory();
    let failed = start_in_vain(directory.path(), &[], || {
        setrlimit(Resource::RLIMIT_NOFILE, 256, 256).map_err(Into::into)
    });
    failed.check(&["RLIMIT_NOFILE", "256", "ulimit -n"]);
}

/// Without a descriptor for its flush a log would end as one whose disk has failed.
#[test]
fn too_few_open_files_for_the_partitions() {
    let directory = directory();
    let mut broker = BrokerProcess::start(directory.path(), &[]);
    create(&mut broker.connect(), "t", 500, &[]);
    broker.kill();
    let failed = start_in_vain(directory.path(), &[], || {
        setrlimit(Resource::RLIMIT_NOFILE, 1024, 1024).map_err(Into::into)
    });
    failed.check(&["500 partitions", "RLIMIT_NOFILE", "1024", "ulimit -n 2000"]);
    let broker = BrokerProcess::start(directory.path(), &[]);
    works(&mut broker.connect(), "more");
}

/// Starts and stops a broker, and returns its log. `before` runs in the child before the binary.
fn log_of_run(directory: &Path, more: &[&str], before: Before) -> String {
    let log = tempfile::NamedTempFile::new().unwrap();
    let mut command = command(directory, more);
    // SAFETY: the tests make only plain system calls there.
    unsafe { command.pre_exec(before) };
    let mut broker = BrokerProcess::spawn(command, "info", log.reopen().unwrap().into());
    broker.signal(Signal::SIGTERM);
    assert!(broker.wait().success());
    std::fs::read_to_string(log).unwrap()
}

#[test]
fn an_unavailable_fast_path_is_logged_as_a_warning() {
    let directory = directory();
    let cases: [(Before, &str, &str); 4] = [
        (|| forbid(libc::SYS_mincore), "auto", "mincore is blocked"),
        (|| forbid(libc::SYS_sendfile), "auto", "sendfile is blocked"),
        (|| forbid(libc::SYS_splice), "splice", "splice is blocked"),
        (|| Ok(set_thp_disable(true)?), "auto", "huge pages"),
    ];
    for (before, path, expected) in cases {
        let log = log_of_run(directory.path(), &[&format!("fetch.path={path}")], before);
        let is_expected = |line: &str| line.contains("WARN") && line.contains(expected);
        assert!(log.lines().any(is_expected), "{expected}: {log}");
    }
    for path in ["fetch.path=auto", "fetch.path=splice"] {
        let log = log_of_run(directory.path(), &[path], || Ok(()));
        assert!(!log.contains("is blocked"), "{log}");
    }
}

#[test]
fn upgrade_notices_appear_only_for_data_of_an_older_release() {
    let notices = |directory: &Path| {
        let log = log_of_run(directory, &["offsets.retention.minutes=60"], || Ok(()));
        ["older release", "offsets.retention.minutes"].map(|text| log.contains(text))
    };
    let new = directory();
    assert_eq!(notices(new.path()), [false, false]);
    assert_eq!(notices(new.path()), [false, false]);
    let old = copy_of(Path::new(FORMAT_1));
    assert_eq!(notices(old.path()), [true, true]);
    assert_eq!(notices(old.path()), [false, false]);

    let file = new.path().join("meta.properties");
    let text = std::fs::read_to_string(&file).unwrap();
    let (identity, _) = text.split_once("ringlog.").unwrap();
    for (release, is_older) in [
        ("", true),
        ("ringlog.release=0.0.9\n", true),
        ("ringlog.release=100.0.0\n", false),
    ] {
        std::fs::write(&file, format!("{identity}{release}ringlog.format=2\n")).unwrap();
        assert_eq!(notices(new.path()), [is_older, false], "{release}");
    }
}

/// The profile for containers: valid JSON, each call once, and the calls without which nothing
/// starts. `tests/packaging/check-service` compares it with the calls that a broker makes.
#[test]
fn the_containers_profile_lets_io_uring_through() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/tuning/seccomp.json");
    let profile = std::fs::read_to_string(path).unwrap();
    let profile: serde_json::Value = serde_json::from_str(&profile).unwrap();
    assert_eq!(profile["defaultAction"], "SCMP_ACT_ERRNO");
    let mut allowed = std::collections::BTreeSet::new();
    for rule in profile["syscalls"].as_array().unwrap() {
        let is_plain = rule["args"].is_null() && rule["action"] == "SCMP_ACT_ALLOW";
        for name in rule["names"].as_array().unwrap() {
            let name = name.as_str().unwrap();
            assert!(!is_plain || allowed.insert(name), "{name} twice");
        }
    }
    for name in [
        "io_uring_setup",
        "io_uring_enter",
        "io_uring_register",
        "fdatasync",
        "flock",
    ] {
        assert!(allowed.contains(name), "{name} is not allowed");
    }
}

#[test]
fn a_directory_with_something_else_in_it() {
    let directory = directory();
    let precious = directory.path().join("precious.txt");
    std::fs::write(&precious, "mine").unwrap();
    let failed = in_vain(directory.path(), &[]);
    failed.check(&[name(directory.path()), "precious.txt", "log.dirs"]);
    assert_eq!(std::fs::read_to_string(precious).unwrap(), "mine");
}

#[test]
fn a_directory_that_cannot_be_made() {
    let directory = directory();
    let file = directory.path().join("file");
    std::fs::write(&file, "").unwrap();
    let below = file.join("data");
    in_vain(&below, &[]).check(&[name(&below), "log.dirs"]);
}

#[test]
fn misspelt_keys_and_values_out_of_range() {
    let directory = directory();
    let cases = [
        (
            "log.segmnt.bytes=1048576",
            ["log.segmnt.bytes", "log.segment.bytes"],
        ),
        ("num.partition=3", ["num.partition", "num.partitions"]),
        ("num.partitions=0", ["num.partitions", "1"]),
        ("num.partitions=many", ["num.partitions", "many"]),
        ("listeners=SSL://127.0.0.1:0", ["listeners", "key store"]),
    ];
    for (setting, told) in cases {
        in_vain(directory.path(), &[setting]).check(&told);
    }
}
