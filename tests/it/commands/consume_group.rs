//! `ringlog consume --group`.

use std::fs::File;
use std::io::{BufRead, BufReader, Read};
use std::process::{Child, Stdio};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::broker::TestBroker;
use crate::commands::consume::Running;
use crate::consumers::QUICK_GROUPS;
use crate::eventually;
use crate::program::ringlog;
use crate::records::batch;
use crate::topics::{create, produce};

const MEMBER: [&str; 5] = ["consume", "--group", "g", "-X", "heartbeat.interval.ms=50"];

fn start(broker: &TestBroker, more: &[&str]) -> Running {
    Running::start(broker.address(), &[&MEMBER, more].concat())
}

fn run(broker: &TestBroker, more: &[&str]) -> String {
    let mut running = start(broker, more);
    assert!(running.end().success(), "{}", running.told());
    running.printed()
}

fn spawn(broker: &TestBroker, stdout: Stdio) -> Child {
    ringlog()
        .args(MEMBER)
        .args(["-t", "t", "-b", &broker.address().to_string()])
        .stdout(stdout)
        .stderr(Stdio::null())
        .spawn()
        .unwrap()
}

fn interrupt(child: &Child) {
    kill(Pid::from_raw(child.id() as i32), Signal::SIGINT).unwrap();
}

fn exit_code(child: &mut Child) -> Option<i32> {
    eventually("the command ends", || child.try_wait().unwrap()).code()
}

#[test]
fn each_run_resumes_after_the_last_printed_record() {
    let broker = TestBroker::start(QUICK_GROUPS);
    let mut wire = broker.connect();
    let topic = create(&mut wire, "t", 1, &[]);
    produce(&mut wire, &topic, 0, &batch(&["a", "b", "c", "d"]));
    let full = File::options().write(true).open("/dev/full").unwrap();
    assert_eq!(exit_code(&mut spawn(&broker, full.into())), Some(1));
    assert_eq!(run(&broker, &["-c", "1"]), "a\n");
    assert_eq!(
        run(&broker, &["-c", "1", "-X", "enable.auto.commit=false"]),
        "b\n"
    );
    assert_eq!(
        run(&broker, &["-c", "2", "--group-protocol", "consumer"]),
        "b\nc\n"
    );
    assert_eq!(run(&broker, &["-e", "-o", "end"]), "d\n");
    assert_eq!(run(&broker, &["-e"]), "");
}

#[test]
fn two_members_share_a_topic_and_one_takes_over_after_ctrl_c() {
    for options in [
        ["--assignor", "cooperative-sticky"],
        ["--group-protocol", "consumer"],
    ] {
        let broker = TestBroker::start(QUICK_GROUPS);
        let mut wire = broker.connect();
        let topic = create(&mut wire, "t", 2, &[]);
        let mut write = |value| {
            for partition in 0..2 {
                produce(&mut wire, &topic, partition, &batch(&[value]));
            }
        };
        let reports = |running: &Running, text| {
            eventually(text, || running.told().contains(text).then_some(()));
        };
        let mut first = start(&broker, &options);
        reports(&first, "group `g`: assigned t-0, t-1\n");
        let second = start(&broker, &options);
        reports(&second, "group `g`: assigned t-");
        write("a");
        first.prints("a\n");
        second.prints("a\n");
        interrupt(&first.child);
        assert!(first.end().success(), "{}", first.told());
        write("b");
        second.prints("a\nb\nb\n");
    }
}

#[test]
fn a_closed_pipe_ends_an_idle_member() {
    let broker = TestBroker::start(QUICK_GROUPS);
    let mut wire = broker.connect();
    let topic = create(&mut wire, "t", 1, &[]);
    produce(&mut wire, &topic, 0, &batch(&["a"]));
    let mut child = spawn(&broker, Stdio::piped());
    let line = BufReader::new(child.stdout.take().unwrap()).lines().next();
    assert_eq!(line.unwrap().unwrap(), "a");
    assert_eq!(exit_code(&mut child), Some(0));
    produce(&mut wire, &topic, 0, &batch(&["b"]));
    assert_eq!(run(&broker, &["-e"]), "b\n");
}

#[test]
fn records_that_a_stalled_reader_did_not_take_are_not_committed() {
    let broker = TestBroker::start(QUICK_GROUPS);
    let mut wire = broker.connect();
    let topic = create(&mut wire, "t", 1, &[]);
    let values: Vec<String> = (0..400).map(|number| format!("{number:1000}")).collect();
    produce(&mut wire, &topic, 0, &batch(&values));
    let mut child = spawn(&broker, Stdio::piped());
    let mut pipe = child.stdout.take().unwrap();
    let mut printed = String::new();
    (&mut pipe).take(1).read_to_string(&mut printed).unwrap();
    interrupt(&child);
    assert_eq!(exit_code(&mut child), Some(0));
    pipe.read_to_string(&mut printed).unwrap();
    printed.truncate(printed.rfind('\n').map_or(0, |end| end + 1));
    let rest = run(&broker, &["-e"]);
    assert!(!rest.is_empty());
    assert!((printed + &rest).lines().eq(&values));
}

#[test]
fn invalid_options_are_explained() {
    let broker = TestBroker::start(QUICK_GROUPS);
    for (options, message) in [
        (["-o", "5"], "ringlog group reset-offsets"),
        (["-p", "0"], "cannot be used with"),
        (["--assignor", "uniform"], "expected range, roundrobin"),
    ] {
        let mut running = start(&broker, &options);
        assert!(!running.end().success());
        assert!(running.told().contains(message), "{}", running.told());
    }
}
