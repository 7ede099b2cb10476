//! `ringlog tune link`, on loopback.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::thread::{self, JoinHandle};

use serde_json::Value;

use crate::broker::TestBroker;
use crate::eventually;
use crate::program::{Ran, ringlog};

const CODE: &str = "open-sesame";

/// Keeps a measurement short, and lets it wait for a loaded machine.
const BRIEFLY: &str = "--seconds 0.1 --timeout 60";

fn link(arguments: &str) -> Command {
    let mut command = ringlog();
    command.args(["tune", "link"]);
    command.args(arguments.split_whitespace());
    command.env_remove("RINGLOG_LINK_CODE");
    command
}

fn run(arguments: &str) -> Ran {
    link(arguments).output().unwrap().into()
}

/// A `--listen` process. It is killed when dropped.
struct Listener {
    child: Child,
    stdout: BufReader<ChildStdout>,
}

impl Listener {
    fn spawn(arguments: &str) -> Listener {
        let mut command = link(&format!("--listen 127.0.0.1:0 {arguments}"));
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();
        let stdout = BufReader::new(child.stdout.take().unwrap());
        Listener { child, stdout }
    }

    /// Starts a listener that knows [`CODE`], and returns it with its address.
    fn start(timeout_seconds: u32) -> (Listener, SocketAddr) {
        let arguments = format!("--code {CODE} --json --timeout {timeout_seconds}");
        let mut listener = Listener::spawn(&arguments);
        let announced: Value = serde_json::from_str(&listener.line()).unwrap();
        assert_eq!(announced["code"], Value::Null);
        let address = announced["address"].as_str().unwrap().parse().unwrap();
        (listener, address)
    }

    fn line(&mut self) -> String {
        let mut line = String::new();
        self.stdout.read_line(&mut line).unwrap();
        line
    }

    fn wait(mut self) -> Ran {
        let status = eventually("the listener exits", || self.child.try_wait().unwrap());
        Ran {
            code: status.code(),
            stdout: io::read_to_string(&mut self.stdout).unwrap(),
            stderr: io::read_to_string(self.child.stderr.take().unwrap()).unwrap(),
        }
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Forwards one connection until the caller has sent 1 MB, which is within the first transfer.
/// The thread then returns the sockets, which stay open until they are dropped.
fn relay(listener: SocketAddr) -> (SocketAddr, JoinHandle<[TcpStream; 2]>) {
    let socket = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = socket.local_addr().unwrap();
    let relay = thread::spawn(move || {
        let near = socket.accept().unwrap().0;
        let far = TcpStream::connect(listener).unwrap();
        thread::scope(|scope| {
            scope.spawn(|| io::copy(&mut &far, &mut &near));
            let forwarded = io::copy(&mut (&near).take(1_000_000), &mut &far);
            far.shutdown(Shutdown::Read).unwrap();
            assert_eq!(forwarded.unwrap(), 1_000_000);
        });
        [near, far]
    });
    (address, relay)
}

#[test]
fn the_printed_command_measures_both_directions() {
    let mut listener = Listener::spawn("--timeout 60");
    assert!(listener.line().starts_with("Listening on 127.0.0.1:"));
    let printed = listener.line();
    let arguments = printed.trim().strip_prefix("ringlog tune link ").unwrap();
    let text = run(&format!("{arguments} {BRIEFLY}")).done();
    assert!(text.starts_with("Round trip to 127.0.0.1:"), "{text}");
    let throughput = text.lines().find(|it| it.starts_with("Throughput"));
    assert_eq!(throughput.unwrap().matches("MB/s").count(), 2, "{text}");
    assert!(text.contains("\nLimited by "), "{text}");
    listener.wait().done();
}

#[test]
fn json_has_the_counters_and_buffers_for_a_stated_rate() {
    let (listener, address) = Listener::start(60);
    let mut command = link(&format!("{address} {BRIEFLY} --json --rate 1000GB/s"));
    let ran = Ran::from(command.env("RINGLOG_LINK_CODE", CODE).output().unwrap());
    let report: Value = serde_json::from_str(&ran.done()).unwrap();
    let number = |path: &str| report.pointer(path).and_then(Value::as_u64).expect(path);
    assert!(number("/round_trip/min_us") <= number("/round_trip/median_us"));
    for direction in ["outbound", "inbound"] {
        let segments = number(&format!("/{direction}/segments"));
        assert!(number(&format!("/{direction}/retransmissions")) <= segments);
        assert!(report[direction]["limited_by"].is_string(), "{report}");
    }
    // Twice the bytes of one round trip, at 1 MB per microsecond.
    let needed = (number("/round_trip/min_us") * 2_000_000).min(1 << 30);
    for host in ["local", "remote"] {
        let mut advice = report["recommendations"].as_array().unwrap().iter();
        let advice = advice.find(|it| it["host"] == host && it["setting"] == "net.ipv4.tcp_wmem");
        let size = advice.map_or(number(&format!("/{host}/tcp_wmem/2")), |it| {
            let sizes = it["recommended"].as_str().unwrap();
            sizes.rsplit(' ').next().unwrap().parse().unwrap()
        });
        assert!(size >= needed, "{report}");
    }
    listener.wait().done();
}

#[test]
fn the_listener_rejects_other_callers_and_then_serves_the_right_one() {
    let (listener, address) = Listener::start(60);
    run(&format!("{address} --code open-barley {BRIEFLY}")).failed("the codes differ");
    let mut stranger = TcpStream::connect(address).unwrap();
    stranger.write_all(b"G").unwrap();
    assert_eq!(io::read_to_string(stranger).unwrap(), "");
    run(&format!("{address} --code {CODE} {BRIEFLY}")).done();
    let ran = listener.wait();
    for text in [": wrong code.", ": it speaks another protocol."] {
        assert!(ran.stderr.contains(text), "{}", ran.stderr);
    }
    ran.done();
}

#[test]
fn the_listener_gives_up_after_its_wait_or_too_many_rejections() {
    let ran = Listener::spawn("--wait 0.1").wait();
    ran.failed("no host with the code connected");

    let (listener, address) = Listener::start(1);
    let _silent = TcpStream::connect(address).unwrap();
    for _ in 1..20 {
        TcpStream::connect(address).unwrap();
    }
    let ran = listener.wait();
    ran.failed("after 20 rejected connections");
    ran.failed("no code within 0.5 s");
}

#[test]
fn a_port_that_is_not_a_listeners_is_explained() {
    let broker = TestBroker::start(&[]);
    let address = broker.address();
    run(&format!("{address} --code {CODE} {BRIEFLY}")).failed("as a Kafka broker's port does");
    run(&format!("--listen {address}")).failed("the port is in use");

    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = silent.local_addr().unwrap();
    run(&format!("{address} --code {CODE} --timeout 1")).failed("did not respond within 1 s");
}

#[test]
fn a_connection_that_breaks_midway_fails_on_both_hosts() {
    let (listener, address) = Listener::start(60);
    let (address, relay) = relay(address);
    let caller = thread::spawn(move || run(&format!("{address} --code {CODE} --timeout 60")));
    drop(relay.join().unwrap());
    caller.join().unwrap().failed("closed the connection; see");
    listener.wait().failed("closed the connection; see");
}

#[test]
fn a_peer_that_stalls_midway_is_given_up() {
    let (_listener, address) = Listener::start(60);
    let (address, relay) = relay(address);
    let ran = run(&format!("{address} --code {CODE} --seconds 60 --timeout 5"));
    ran.failed("made no progress for 5 s");
    relay.join().unwrap();
}

#[test]
fn there_is_no_default_target_and_limits_are_checked() {
    for (arguments, message) in [
        ("", "<HOST:PORT|--listen <HOST:PORT>>"),
        ("127.0.0.1:0", "--code"),
        ("--listen :0", "expected a host and a port"),
        ("--listen 127.0.0.1:0 --code short", "expected 8 to 256"),
        ("--listen 127.0.0.1:0 --wait 2h", "expected 0.1 to 3600"),
        ("--listen 127.0.0.1:0 --seconds 1", "cannot be used with"),
        ("127.0.0.1:0 --code 12345678 --seconds 61", "0.1 to 60"),
    ] {
        let ran = run(arguments);
        assert_eq!(ran.code, Some(2), "{arguments}");
        assert!(ran.stderr.contains(message), "{}", ran.stderr);
    }
}
