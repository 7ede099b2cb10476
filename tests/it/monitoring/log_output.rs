//! What the broker says goes to its standard error. When nothing can be written there, because the
//! disk below a redirected one is full or nobody reads a pipe, it works on unheard.

use std::fs::{File, OpenOptions};
use std::io::{ErrorKind, PipeWriter, Read, Write};
use std::os::fd::AsRawFd;
use std::os::unix::fs::OpenOptionsExt;
use std::process::{ExitStatus, Stdio};

use nix::libc;
use nix::sys::signal::Signal;

use crate::broker::directory;
use crate::process::BrokerProcess;
use crate::program::ringlog;
use crate::records::batch;
use crate::topics::{create, produce};
use crate::wire::Outcome;

/// Every write to it fails as on a full disk.
fn full_disk() -> File {
    OpenOptions::new().write(true).open("/dev/full").unwrap()
}

/// Starts a broker that says a lot, uses it and stops it.
fn live(stderr: Stdio) -> ExitStatus {
    let directory = directory();
    let mut broker = BrokerProcess::start_with(directory.path(), &[], "debug", stderr);
    let mut wire = broker.connect();
    let topic = create(&mut wire, "t", 1, &[]);
    produce(&mut wire, &topic, 0, &batch(&["a"]));
    broker.signal(Signal::SIGTERM);
    broker.wait()
}

#[test]
fn a_full_disk_below_the_log_output_ends_no_broker() {
    assert_eq!(live(full_disk().into()).code(), Some(0));
}

#[test]
fn a_closed_log_output_ends_no_broker() {
    let (reading, writing) = std::io::pipe().unwrap();
    drop(reading);
    assert_eq!(live(writing.into()).code(), Some(0));
}

/// Writes whole pages into a pipe until it takes no more, without waiting; how many bytes.
fn fill(pipe: &PipeWriter) -> usize {
    let path = format!("/proc/self/fd/{}", pipe.as_raw_fd());
    let mut options = OpenOptions::new();
    options.write(true).custom_flags(libc::O_NONBLOCK);
    let mut pipe = options.open(path).unwrap();
    let mut size = 0;
    loop {
        match pipe.write(&[b'.'; 4096]) {
            Ok(written) => size += written,
            Err(error) if error.kind() == ErrorKind::WouldBlock => return size,
            Err(error) => panic!("{error}"),
        }
    }
}

/// Sends bytes that are no request, so that the broker closes the connection.
fn send_garbage(broker: &BrokerProcess, bytes: &[u8]) {
    let mut wire = broker.connect();
    wire.write(bytes);
    assert!(matches!(wire.read(), Outcome::Closed));
}

/// Calls `act` while the log output is blocked, as after Ctrl-S in a terminal. Returns the log.
fn log_while_blocked(act: impl FnOnce(&BrokerProcess)) -> String {
    let (mut reading, writing) = std::io::pipe().unwrap();
    let directory = directory();
    let stderr = writing.try_clone().unwrap().into();
    let mut broker = BrokerProcess::start_with(directory.path(), &[], "info", stderr);
    fill(&writing);
    drop(writing);
    act(&broker);
    broker.signal(Signal::SIGTERM);
    let mut logged = String::new();
    reading.read_to_string(&mut logged).unwrap();
    assert_eq!(broker.wait().code(), Some(0));
    logged
}

#[test]
fn a_blocked_log_output_delays_no_request_and_loses_no_line() {
    let logged = log_while_blocked(|broker| {
        (0..20).for_each(|_| send_garbage(broker, &[0xff; 8]));
        let mut wire = broker.connect();
        let topic = create(&mut wire, "t", 1, &[]);
        produce(&mut wire, &topic, 0, &batch(&["a"]));
    });
    let logged = logged.replace("....", "");
    assert_eq!(logged.matches("connection closed").count(), 20, "{logged}");
    assert!(logged.ends_with("stopped cleanly\n"), "{logged}");
}

#[test]
fn probes_with_another_protocol_cause_one_warning_on_each_shard() {
    let logged = log_while_blocked(|broker| {
        for probe in [b"GET ", b"HEAD", b"\x16\x03\x01\x02"].repeat(10) {
            send_garbage(broker, probe);
        }
    });
    let logged = logged.replace("....", "");
    for protocol in ["speaks HTTP", "speaks TLS"] {
        let count = logged.matches(protocol).count();
        assert!((1..=2).contains(&count), "{logged}");
    }
    assert!(!logged.contains("frame size"), "{logged}");
}

#[test]
fn a_failure_that_cannot_be_told_is_still_one() {
    let status = ringlog()
        .args(["start", "-c", "/no/such/server.properties"])
        .stderr(full_disk())
        .status()
        .expect("the binary can be run");
    assert_eq!(status.code(), Some(1));
}

#[test]
fn a_log_output_that_is_no_terminal_has_no_colours() {
    let directory = directory();
    let log_dir = format!("log.dirs={}", directory.path().join("d").display());
    let output = ringlog()
        .args(["format", "-o", &log_dir, "-o", "zookeeper.connect=h:2181"])
        .env_remove("NO_COLOR")
        .env_remove("RINGLOG_LOG")
        .output()
        .expect("the binary can be run");
    let said = String::from_utf8(output.stderr).unwrap();
    assert!(said.contains(" WARN "), "{said:?}");
    assert!(!said.contains('\x1b'), "{said:?}");
}
