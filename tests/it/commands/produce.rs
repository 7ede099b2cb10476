//! `ringlog produce`, as somebody types it.

use std::io::{BufRead, BufReader, Seek, Write};
use std::process::{Child, Command, Stdio};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::broker::{TestBroker, directory};
use crate::eventually;
use crate::process::BrokerProcess;
use crate::program::ringlog;
use crate::topics::{create, values};

/// Records that fill the client's memory but for a rest, in which smaller ones have room.
const LARGE_COUNT: usize = 112;
const LARGE_SIZE: usize = 300_000;

/// Input that a client still reads while its memory is full.
const INPUT_SIZE: usize = 36_000_000;

/// More than a record may have for the client.
const TOO_LARGE_SIZE: usize = (1 << 20) + 1000;

/// More bytes than the client reads before it sends the first of them.
const READ_AHEAD_SIZE: usize = 4 << 20;

fn client_command(server: &str, arguments: &[&str]) -> Command {
    let mut command = ringlog();
    command.args(arguments).args(["--bootstrap-server", server]);
    command
}

#[test]
fn what_is_stored_before_a_signal_is_the_beginning_of_the_input() {
    let broker = TestBroker::start(&[]);
    let server = broker.address().to_string();
    // Nothing is acknowledged until this is set back.
    create(
        &mut broker.connect(),
        "t",
        1,
        &[("min.insync.replicas", "2")],
    );
    let mut input = Vec::new();
    for number in 0..LARGE_COUNT {
        let filling = "x".repeat(LARGE_SIZE - 3);
        writeln!(input, "{number:03}{filling}").unwrap();
    }
    for number in 0.. {
        if input.len() >= INPUT_SIZE {
            break;
        }
        writeln!(input, "{number}").unwrap();
    }
    let mut file = tempfile::tempfile().unwrap();
    file.write_all(&input).unwrap();
    file.rewind().unwrap();
    let mut producing = client_command(&server, &["produce", "-t", "t"])
        .stdin(file.try_clone().unwrap())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    // Both have one position in it.
    eventually("the input is read", || {
        (file.stream_position().unwrap() == input.len() as u64).then_some(())
    });

    kill(Pid::from_raw(producing.id() as i32), Signal::SIGTERM).unwrap();
    let alter = ["topic", "alter", "t", "--set", "min.insync.replicas=1"];
    assert!(client_command(&server, &alter).status().unwrap().success());
    eventually("the client ends", || producing.try_wait().unwrap());
    let ended = producing.wait_with_output().unwrap();
    let stderr = String::from_utf8(ended.stderr).unwrap();
    assert_eq!(ended.status.code(), Some(128 + 15), "{stderr}");

    let read = client_command(&server, &["consume", "-t", "t", "-e"]).output();
    let stored = read.unwrap().stdout;
    let count = stored.iter().filter(|&&byte| byte == b'\n').count();
    let told = format!("stopped by SIGTERM, before the end of the input: {count} records were");
    assert!(stderr.contains(&told), "{stderr}");
    assert!(stored.len() >= (LARGE_COUNT - 1) * LARGE_SIZE);
    assert!(input.starts_with(&stored), "something was left out");
}

/// Or whoever sends the lost record again loses all that came behind it.
#[test]
fn whoever_sends_the_rest_again_learns_that_it_was_not_sent() {
    let broker = TestBroker::start(&[]);
    let server = broker.address().to_string();
    let limit = [("max.message.bytes", "1000")];
    create(&mut broker.connect(), "t", 1, &limit);
    let end = |mut producing: Child| {
        eventually("it ends", || producing.try_wait().unwrap());
        let ended = producing.wait_with_output().unwrap();
        assert_eq!(ended.status.code(), Some(1));
        String::from_utf8(ended.stderr).unwrap()
    };
    let start = || {
        let mut producing = client_command(&server, &["produce", "-t", "t"])
            .stdin(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let input = producing.stdin.take().unwrap();
        (producing, input)
    };

    // Too large for the topic: the broker refuses it.
    let (producing, mut input) = start();
    writeln!(input, "a\nb\n{}", "x".repeat(5000)).unwrap();
    let said = end(producing);
    let told = "records delivered: 2, failed: 1; the rest of the input was not sent: ";
    assert!(said.contains(told), "{said}");
    assert!(said.contains("t-0: MESSAGE_TOO_LARGE"), "{said}");

    // Too large for the client: it is not sent at all.
    let (producing, mut input) = start();
    write!(input, "a\n{}", "x".repeat(TOO_LARGE_SIZE)).unwrap();
    let said = end(producing);
    let told = "records delivered: 1, failed: 0; the rest of the input was not sent: ";
    assert!(said.contains(told), "{said}");
    assert!(said.contains("a record exceeds"), "{said}");
}

#[test]
fn after_a_signal_it_says_what_it_waits_for_and_a_second_one_gives_up() {
    let directory = directory();
    let broker = BrokerProcess::start(directory.path(), &[]);
    let mut wire = broker.connect();
    let topic = create(&mut wire, "t", 1, &[]);
    let mut producing = client_command(&broker.address().to_string(), &["produce", "-t", "t"])
        .stdin(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut input = producing.stdin.take().unwrap();
    input.write_all(b"a\n").unwrap();
    eventually("it is connected", || {
        (values(&mut wire, &topic, 0) == ["a"]).then_some(())
    });
    broker.signal(Signal::SIGSTOP);
    let record = b"record\n";
    let rest = record.repeat(READ_AHEAD_SIZE / record.len());
    input.write_all(&rest).unwrap();

    let pid = Pid::from_raw(producing.id() as i32);
    let mut said = BufReader::new(producing.stderr.take().unwrap());
    let mut line = String::new();
    kill(pid, Signal::SIGINT).unwrap();
    said.read_line(&mut line).unwrap();
    assert!(line.contains("waiting up to 120000 ms for"), "{line}");
    kill(pid, Signal::SIGINT).unwrap();
    let ended = eventually("the client ends", || producing.try_wait().unwrap());
    assert_eq!(ended.code(), Some(128 + Signal::SIGINT as i32));
    line.clear();
    said.read_line(&mut line).unwrap();
    assert_eq!(line, "ringlog: exiting immediately after a second signal\n");
}
