//! `/activity` on a real broker, and `ringlog top` with and without a terminal.

use std::fs::File;
use std::io::{Read, Write};
use std::net::SocketAddr;
use std::os::fd::{AsRawFd, FromRawFd};
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Child, Command, ExitStatus};
use std::ptr::{null, null_mut};
use std::thread;

use kafka_protocol::messages::ApiVersionsRequest;
use nix::libc;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use ringlog_protocol::encode_request;
use serde_json::Value;

use crate::broker::TestBroker;
use crate::eventually;
use crate::monitoring::metrics::{free_address, get, page, talk};
use crate::program::ringlog;
use crate::records::batch;
use crate::topics::{FETCH_VERSION, FetchOptions, create, fetch_in, fetch_request, produce};

fn listener(broker: &TestBroker) -> SocketAddr {
    broker.info().metrics_address.unwrap()
}

/// Repeats `load` until `measure` returns.
fn under_load<T: Send>(measure: impl FnOnce() -> T + Send, mut load: impl FnMut()) -> T {
    thread::scope(|scope| {
        let measuring = scope.spawn(measure);
        eventually("the measurement ends", || {
            load();
            measuring.is_finished().then_some(())
        });
        measuring.join().unwrap()
    })
}

/// Repeats `load` and measures until an interval satisfies `is_complete`.
fn activity(
    broker: &TestBroker,
    mut load: impl FnMut(),
    is_complete: impl Fn(&Value) -> bool,
) -> Value {
    let address = listener(broker);
    eventually("an interval contains the load", || {
        let json = under_load(|| get(address, "/activity"), &mut load);
        Some(serde_json::from_str(&json).unwrap()).filter(&is_complete)
    })
}

fn number(object: &Value, field: &str) -> u64 {
    object[field].as_u64().unwrap_or(0)
}

#[test]
fn activity_lists_what_is_busy_now_and_not_what_was_busy_before() {
    let broker = TestBroker::start(&[]);
    let (mut earlier, mut wire) = (broker.connect(), broker.connect());
    let old = create(&mut earlier, "old", 1, &[]);
    produce(&mut earlier, &old, 0, &batch(&["x".repeat(500_000)]));
    let (new, records) = (create(&mut wire, "new", 4, &[]), batch(&["a", "b"]));
    let load = || {
        let at = (3, produce(&mut wire, &new, 3, &records));
        fetch_in(&mut wire, FETCH_VERSION, &new, at, FetchOptions::default());
    };
    let activity = activity(&broker, load, |it| {
        number(&it["connections"][0], "requests") > 4
    });
    let list = |name: &str| activity[name].as_array().unwrap();
    assert_eq!(list("partitions").len(), 1, "{activity}");
    assert_eq!(list("connections").len(), 1, "{activity}");
    let (partition, connection) = (&list("partitions")[0], &list("connections")[0]);
    assert_eq!(partition["topic"], "new");
    assert_eq!(partition["partition"], 3);
    let (bytes_in, size) = (number(partition, "bytes_in"), records.len() as u64);
    assert_eq!(bytes_in, number(partition, "records_in") / 2 * size);
    assert!(bytes_in > 0 && bytes_in.abs_diff(number(partition, "bytes_out")) <= size);
    assert_eq!(connection["client_id"], "it");
    let shard = &list("shards")[number(connection, "shard") as usize];
    assert_eq!(connection["bytes_in"], shard["received_bytes"]);
    assert_eq!(connection["bytes_out"], shard["sent_bytes"]);
    assert!(number(shard, "cpu_us") > 0 && number(shard, "interval_us") >= 1_000_000);
    let owner = &list("shards")[number(partition, "shard") as usize];
    assert!(number(&owner["disk"], "operation_time_us") > 0);
    let has_stage = |api: &str, stage: &str| {
        let mut stages = list("stages").iter();
        stages.any(|it| it["api"] == api && it["stage"] == stage)
    };
    assert!(has_stage("Produce", "write") && has_stage("Fetch", "total"));
    assert!(!has_stage("CreateTopics", "total"));
}

#[test]
fn a_fetch_that_waits_for_its_minimum_counts_its_records_once() {
    let broker = TestBroker::start(&[]);
    let (mut producer, mut consumer) = (broker.connect(), broker.connect());
    let (topic, records) = (create(&mut producer, "t", 1, &[]), batch(&["a"]));
    let options = FetchOptions {
        max_wait_ms: crate::topics::LONG_WAIT_MS,
        min_bytes: 1 << 20,
        ..FetchOptions::default()
    };
    let request = fetch_request(FETCH_VERSION, &topic, &[(0, 0)], options);
    let _waiting = consumer.send(FETCH_VERSION, &request);
    eventually("the fetch waits", || {
        (page(listener(&broker)).sum("ringlog_parked_fetches", &[]) > 0.0).then_some(())
    });
    let mut total = 0;
    let load = || {
        produce(&mut producer, &topic, 0, &records);
        total += records.len() as u64;
    };
    let activity = activity(&broker, load, |it| {
        number(&it["partitions"][0], "records_in") > 5
    });
    let bytes_out = number(&activity["partitions"][0], "bytes_out");
    assert!(bytes_out > 0 && bytes_out <= total, "{activity}");
}

#[test]
fn measurements_beyond_the_limit_are_rejected() {
    let broker = TestBroker::start(&[]);
    let address = listener(&broker);
    let request = move || talk(address, b"GET /activity HTTP/1.1\r\n\r\n");
    let responses = eventually("the requests overlap", || {
        let requests = [(); 8].map(|()| thread::spawn(request));
        let responses = requests.map(|it| it.join().unwrap());
        let is_rejected = responses.iter().any(|(head, _)| head.contains(" 503 "));
        is_rejected.then_some(responses)
    });
    let served = responses.iter().filter(|(head, _)| head.contains(" 200 "));
    assert!(served.count() >= 4);
    let mut bodies = responses.iter().map(|(_, body)| body);
    assert!(bodies.any(|body| body.starts_with("4 other clients are measuring")));
}

fn top(address: SocketAddr) -> Command {
    let mut command = ringlog();
    command.args(["top", "--url", &format!("http://{address}")]);
    command
}

#[test]
fn without_a_terminal_top_prints_one_snapshot_with_escaped_client_ids() {
    let broker = TestBroker::start(&[]);
    let (mut wire, address) = (broker.connect(), listener(&broker));
    let request = ApiVersionsRequest::default();
    let frame = encode_request(0, 1, Some("a\x1b[2J\nb"), &request).unwrap();
    let mut load = || {
        wire.write(&frame);
        wire.read();
    };
    let text = eventually("a snapshot contains the load", || {
        let output = under_load(|| top(address).output().unwrap(), &mut load);
        assert!(output.status.success(), "{output:?}");
        let text = String::from_utf8(output.stdout).unwrap();
        text.contains("ApiVersions").then_some(text)
    });
    for part in ["\nCORE ", "\nApiVersions total ", "\na\\u{1b}[2J\\nb "] {
        assert!(text.contains(part), "no {part:?} in\n{text}");
    }
    assert!(!text.contains('\x1b'));
    let address = free_address();
    let output = top(address).arg("--once").output().unwrap();
    assert_eq!((output.status.code(), output.stdout.len()), (Some(1), 0));
    assert!(String::from_utf8_lossy(&output.stderr).contains(&address.to_string()));
}

/// `ringlog top` on a pseudoterminal of 80x24.
struct Session {
    child: Child,
    /// `None` after a hangup.
    master: Option<File>,
    output: Vec<u8>,
}

impl Session {
    fn start(address: SocketAddr) -> Session {
        let size = libc::winsize {
            ws_row: 24,
            ws_col: 80,
            ws_xpixel: 0,
            ws_ypixel: 0,
        };
        let (mut master, mut slave) = (0, 0);
        // SAFETY: the pointers are valid or null, and the new descriptors have no other owner.
        let [master, slave] = unsafe {
            let result = libc::openpty(&mut master, &mut slave, null_mut(), null(), &size);
            assert_eq!(result, 0);
            libc::fcntl(master, libc::F_SETFL, libc::O_NONBLOCK);
            // The duplicates are closed on exec.
            [master, slave].map(|it| File::from_raw_fd(it).try_clone().unwrap())
        };
        let mut command = top(address);
        command.env("TERM", "xterm");
        command.stdin(slave.try_clone().unwrap()).stdout(slave);
        let control_terminal = || {
            nix::unistd::setsid()?;
            // SAFETY: the call takes no pointer.
            unsafe { libc::ioctl(0, libc::TIOCSCTTY, 0) };
            Ok(())
        };
        // SAFETY: both calls are async-signal-safe.
        let child = unsafe { command.pre_exec(control_terminal) }
            .spawn()
            .unwrap();
        Session {
            child,
            master: Some(master),
            output: Vec::new(),
        }
    }

    /// Waits for `text` and takes the output up to its end.
    fn expect(&mut self, text: &str) -> String {
        let position = eventually(text, || {
            // Reading ends with an error: EAGAIN, or EIO after the child has exited.
            let _ = self.master.as_ref()?.read_to_end(&mut self.output);
            let mut windows = self.output.windows(text.len());
            windows.position(|it| it == text.as_bytes())
        });
        let taken = self.output.drain(..position + text.len());
        String::from_utf8_lossy(taken.as_slice()).into_owned()
    }

    fn press(&self, keys: &str) {
        let mut master = self.master.as_ref().unwrap();
        master.write_all(keys.as_bytes()).unwrap();
    }

    fn signal(&self, signal: Signal) {
        kill(Pid::from_raw(self.child.id() as i32), signal).unwrap();
    }

    fn is_raw(&self) -> bool {
        let master = self.master.as_ref().unwrap().as_raw_fd();
        // SAFETY: zero is valid for every field, and the pointer is valid.
        unsafe {
            let mut modes: libc::termios = std::mem::zeroed();
            assert_eq!(libc::tcgetattr(master, &mut modes), 0);
            modes.c_lflag & (libc::ICANON | libc::ECHO) == 0
        }
    }

    fn expect_restored(&mut self) {
        self.expect("\x1b[?1049l\x1b[?25h");
        assert!(!self.is_raw());
    }

    fn wait(&mut self) -> ExitStatus {
        eventually("top exits", || self.child.try_wait().unwrap())
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[test]
fn top_follows_a_broker_through_an_outage_and_a_restart() {
    let address = free_address();
    let setting = format!("metrics.listener={address}");
    let mut broker = TestBroker::start(&[&setting]);
    let mut session = Session::start(address);
    session.expect("LIVE");
    broker.stop();
    session.expect("Retrying");
    broker.start_again(&[&setting]);
    // Only changed cells are written, so redraw the whole screen until the word appears.
    eventually("the restart is shown", || {
        session.press("\x0c");
        session.expect("\x1b[2J");
        session.expect("quit").contains("RESTARTED").then_some(())
    });
    session.press("q");
    session.expect_restored();
    assert!(session.wait().success());
}

#[test]
fn keys_and_signals_restore_the_terminal() {
    let started = || {
        let mut session = Session::start(free_address());
        session.expect("Retrying");
        assert!(session.is_raw());
        session
    };
    for key in ["q", "\x03", "\x1b"] {
        let mut session = started();
        session.press(key);
        session.expect_restored();
        assert!(session.wait().success());
    }
    for signal in [Signal::SIGTERM, Signal::SIGINT, Signal::SIGHUP] {
        let mut session = started();
        session.signal(signal);
        session.expect_restored();
        assert_eq!(session.wait().signal(), Some(signal as i32));
    }
    let mut session = started();
    session.press("\x1a");
    session.expect_restored();
    eventually("top resumes", || {
        session.signal(Signal::SIGCONT);
        session.is_raw().then_some(())
    });
    session.expect("Retrying");
    session.master = None;
    assert!(!session.wait().success());
}
