//! `ringlog consume`, as somebody types it.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{Read, Write};
use std::net::SocketAddr;
use std::process::{Child, ExitStatus, Stdio};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tempfile::TempDir;

use crate::admin::recreate::delete;
use crate::broker::{TestBroker, directory};
use crate::eventually;
use crate::monitoring::metrics::free_address;
use crate::process::BrokerProcess;
use crate::program::ringlog;
use crate::records::{batch, changed};
use crate::storage::directories::{Two, filled, stop};
use crate::topics::{create, produce};

/// A command on topic `t` whose output goes to files; killed when dropped.
pub(crate) struct Running {
    pub(crate) child: Child,
    directory: TempDir,
}

impl Running {
    pub(crate) fn start(server: SocketAddr, arguments: &[&str]) -> Running {
        let directory = directory();
        let file = |name| File::create(directory.path().join(name)).unwrap();
        let child = ringlog()
            .args(arguments)
            .args(["-t", "t", "-b", &server.to_string()])
            .stdin(Stdio::piped())
            .stdout(file("printed"))
            .stderr(file("told"))
            .spawn()
            .expect("the binary can be run");
        Running { child, directory }
    }

    pub(crate) fn printed(&self) -> String {
        std::fs::read_to_string(self.directory.path().join("printed")).unwrap()
    }

    /// On standard error.
    pub(crate) fn told(&self) -> String {
        std::fs::read_to_string(self.directory.path().join("told")).unwrap()
    }

    pub(crate) fn prints(&self, expected: &str) {
        let is_printed = || (self.printed() == expected).then_some(());
        eventually("it is printed", is_printed);
    }

    pub(crate) fn end(&mut self) -> ExitStatus {
        eventually("it ends", || self.child.try_wait().unwrap())
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // It may have ended.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[test]
fn a_partition_that_cannot_be_read_hides_no_other() {
    let broker = TestBroker::start(&[]);
    let mut wire = broker.connect();
    let topic = create(&mut wire, "t", 3, &[]);
    for (partition, values) in [
        (0, &["a", "b", "c"][..]),
        (1, &["d"]),
        (2, &["e", "f", "g"]),
    ] {
        produce(&mut wire, &topic, partition, &batch(values));
    }
    let server = broker.address().to_string();
    // Partition 1 has no offset 2.
    let output = ringlog()
        .args(["consume", "-t", "t", "-e", "-o", "2", "-b", &server])
        .output()
        .expect("the binary can be run");
    let mut read: Vec<u8> = output.stdout;
    read.sort_unstable();
    assert_eq!(read, b"\n\ncg");
    let said = String::from_utf8(output.stderr).unwrap();
    assert!(said.contains("t-1 at offset 2"), "{said}");
    assert!(
        said.ends_with("ringlog: 1 of 3 partitions failed\n"),
        "{said}"
    );
    assert_eq!(output.status.code(), Some(1));
}

#[test]
fn with_an_end_in_sight_offline_partitions_do_not_hold_it_up_for_ever() {
    let two = Two::new();
    let broker = two.start();
    filled(&mut broker.connect());
    stop(broker);
    let online = Two::partitions_in(&two.first());
    let offline = Two::partitions_in(&two.second());
    two.make_unusable();
    let broker = two.start();
    let server = broker.address().to_string();
    // Both at once: each waits until the cluster has had its time.
    let consuming = ["0", "beginning"].map(|start| {
        ringlog()
            .args(["consume", "-t", "t", "-e", "-o", start, "-b", &server])
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .expect("the binary can be run")
    });
    for mut consuming in consuming {
        eventually("it ends", || consuming.try_wait().unwrap());
        let ended = consuming.wait_with_output().unwrap();
        assert_eq!(ended.status.code(), Some(1));
        let read = String::from_utf8(ended.stdout).unwrap();
        let read: BTreeSet<&str> = read.lines().collect();
        let expected: Vec<String> = online.iter().map(|number| format!("of {number}")).collect();
        assert_eq!(read, expected.iter().map(String::as_str).collect());
        let said = String::from_utf8(ended.stderr).unwrap();
        for partition in &offline {
            assert!(said.contains(&format!("t-{partition}: ")), "{said}");
        }
        assert!(said.ends_with("2 of 4 partitions failed\n"), "{said}");
    }
}

#[test]
fn a_topic_that_was_made_anew_is_read_from_its_beginning() {
    let broker = TestBroker::start(&[]);
    let mut wire = broker.connect();
    let lines = |name: &str, count: usize| -> Vec<String> {
        (0..count)
            .map(|number| format!("{name} {number}"))
            .collect()
    };
    let (old, new) = (lines("old", 100), lines("new", 50));
    let topic = create(&mut wire, "t", 1, &[]);
    produce(&mut wire, &topic, 0, &batch(&old));
    let reading = Running::start(broker.address(), &["consume"]);
    let mut expected = old.join("\n") + "\n";
    reading.prints(&expected);
    delete(&mut wire, &topic);
    let topic = create(&mut wire, "t", 1, &[]);
    produce(&mut wire, &topic, 0, &batch(&new));
    expected += &(new.join("\n") + "\n");
    reading.prints(&expected);
}

/// Or `consume -e > copy && ringlog topic delete` deletes what was not copied.
#[test]
fn an_added_partition_is_read_from_its_beginning() {
    let broker = TestBroker::start(&[]);
    let mut wire = broker.connect();
    let topic = create(&mut wire, "t", 1, &[]);
    produce(&mut wire, &topic, 0, &batch(&["a"]));
    let arguments = ["consume", "-o", "-1", "-X", "metadata.max.age.ms=50"];
    let consuming = Running::start(broker.address(), &arguments);
    consuming.prints("a\n");
    let server = broker.address().to_string();
    let mut adding = ringlog();
    adding.args(["topic", "add-partitions", "t", "-p", "2", "-b", &server]);
    assert!(adding.output().unwrap().status.success());
    produce(&mut wire, &topic, 1, &batch(&["b", "c"]));
    consuming.prints("a\nb\nc\n");
}

#[test]
fn a_signal_before_the_end_that_was_asked_for_is_an_error() {
    const BATCH_COUNT: usize = 10;
    const RECORD_COUNT: usize = 60;
    let broker = TestBroker::start(&[]);
    let mut wire = broker.connect();
    let topic = create(&mut wire, "t", 1, &[]);
    let records = vec!["x".repeat(10_000); RECORD_COUNT];
    for _ in 0..BATCH_COUNT {
        produce(&mut wire, &topic, 0, &batch(&records));
    }
    let server = broker.address().to_string();
    for (end, code) in [
        (&["-e"][..], 128 + 15),
        (&["-c", "1000"], 128 + 15),
        (&[], 0),
    ] {
        let mut reading = ringlog()
            .args(["consume", "-t", "t", "-b", &server])
            .args(end)
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .expect("the binary can be run");
        // More than a pipe holds: it waits until somebody reads the rest.
        reading
            .stdout
            .as_mut()
            .unwrap()
            .read_exact(&mut [0])
            .unwrap();
        kill(Pid::from_raw(reading.id() as i32), Signal::SIGTERM).unwrap();
        let ended = reading.wait_with_output().unwrap();
        let said = String::from_utf8(ended.stderr).unwrap();
        assert_eq!(ended.status.code(), Some(code), "{end:?}: {said}");
        let count = ended.stdout.iter().filter(|&&byte| byte == b'\n').count();
        assert!(count < BATCH_COUNT * RECORD_COUNT, "{end:?}");
        let told =
            format!("ringlog: stopped by SIGTERM, before the end: {count} records were printed\n");
        assert_eq!(said, if code == 0 { "" } else { &told });
    }
}

/// The CRC is right: nobody notices before they are unpacked.
#[test]
fn records_that_cannot_be_unpacked_hide_no_other_partition() {
    let mut broker = TestBroker::start(&[]);
    let mut wire = broker.connect();
    let topic = create(&mut wire, "t", 3, &[]);
    for (partition, value) in [(0, "a"), (1, "b"), (1, "c"), (2, "d")] {
        produce(&mut wire, &topic, partition, &batch(&[value]));
    }
    drop(wire);
    broker.stop();
    let path = broker.directory().join("t-1/00000000000000000000.log");
    let mut segment = std::fs::read(&path).unwrap();
    let last = segment.split_off(batch(&["b"]).len());
    // The count of headers, of which there are none.
    let last = changed(&last.into(), |last| *last.last_mut().unwrap() = 2);
    segment.extend(last);
    std::fs::write(&path, segment).unwrap();
    broker.start_again(&[]);
    let mut reading = Running::start(broker.address(), &["consume", "-e"]);
    assert_eq!(reading.end().code(), Some(1));
    let printed = reading.printed();
    let printed: BTreeSet<&str> = printed.lines().collect();
    let told = reading.told();
    assert_eq!(printed, BTreeSet::from(["a", "b", "d"]), "{told}");
    assert!(told.contains("t-1 at offset 1: corrupt batch"), "{told}");
    assert!(told.ends_with("1 of 3 partitions failed\n"), "{told}");
}

#[test]
fn who_finds_no_broker_any_more_says_so_once_or_ends() {
    let directory = directory();
    let address = free_address();
    let listener = format!("listeners=PLAINTEXT://{address}");
    let mut broker = BrokerProcess::start(directory.path(), &[&listener]);
    create(&mut broker.connect(), "t", 1, &[]);
    let mut writing = Running::start(address, &["produce"]);
    let mut input = writing.child.stdin.take().unwrap();
    input.write_all(b"a\n").unwrap();
    let reading = Running::start(address, &["consume"]);
    let mut ending = Running::start(address, &["consume", "-c", "9"]);
    reading.prints("a\n");
    ending.prints("a\n");
    broker.kill();
    input.write_all(b"b\n").unwrap();
    assert_eq!(ending.end().code(), Some(1));
    let told = ending.told();
    let expected = format!("ringlog: cannot reach a broker at {address}: ");
    assert!(
        told.starts_with(&expected) && told.lines().count() == 1,
        "{told}"
    );

    let told = |running: &Running, line: &str| {
        let is_told = || running.told().ends_with(&format!("{line}\n")).then_some(());
        eventually("it is told", is_told);
    };
    let lost = format!("cannot reach a broker at {address}; retrying");
    told(&reading, &lost);
    told(&writing, &lost);
    let _broker = BrokerProcess::start(directory.path(), &[&listener]);
    reading.prints("a\nb\n");
    for running in [&reading, &writing] {
        told(running, "reconnected to the cluster");
        let all = running.told();
        assert_eq!(all.lines().count(), 2, "{all}");
    }
    drop(input);
    assert!(writing.end().success());
}
