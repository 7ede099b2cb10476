//! `ringlog cluster local`.

use std::fs::{self, File};
use std::net::SocketAddr;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::{Mutex, MutexGuard, PoisonError};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::broker::directory;
use crate::cluster_harness::{SMALL, wait_for};
use crate::program::{Ran, ringlog};

fn command_in(directory: &Path, arguments: &str) -> Command {
    let mut command = ringlog();
    command.current_dir(directory).stdin(Stdio::null());
    command.args(arguments.split_whitespace());
    command
}

fn output(directory: &Path, arguments: &str) -> String {
    let output = command_in(directory, arguments).output().unwrap();
    String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
}

/// Runs the tests' clusters one at a time, because two can choose the same free ports.
fn lock_ports() -> MutexGuard<'static, ()> {
    static PORTS: Mutex<()> = Mutex::new(());
    PORTS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A process whose output goes to a file. It is killed when dropped.
struct Running {
    child: Child,
    log: PathBuf,
}

impl Running {
    fn start(directory: &Path, arguments: &str, ready_text: &str) -> Running {
        let log = directory.join(format!("output-{}", fastrand::u64(..)));
        let file = File::create(&log).unwrap();
        let mut command = command_in(directory, arguments);
        command.stdout(file.try_clone().unwrap()).stderr(file);
        let child = command.spawn().unwrap();
        let mut running = Running { child, log };
        running.wait_for(ready_text);
        running
    }

    fn local(directory: &Path, arguments: &str) -> Running {
        let arguments = format!("cluster local {arguments} -o {}", SMALL.join(" -o "));
        Running::start(directory, &arguments, "Ctrl-C")
    }

    fn text(&self) -> String {
        fs::read_to_string(&self.log).unwrap()
    }

    fn wait_for(&mut self, expected: &str) {
        wait_for(expected, || {
            let (status, text) = (self.child.try_wait().unwrap(), self.text());
            assert!(text.contains(expected) || status.is_none(), "{text}");
            text.contains(expected).then_some(())
        });
    }

    /// Returns the text after each `prefix`, up to `end`.
    fn fields(&self, prefix: &str, end: char) -> Vec<String> {
        let text = self.text();
        let rests = text.split(prefix).skip(1);
        let fields = rests.map(|rest| rest.split(end).next().unwrap().to_owned());
        fields.collect()
    }

    fn node_pids(&self) -> Vec<Pid> {
        let pids = self.fields(": pid ", ',').into_iter();
        pids.map(|it| Pid::from_raw(it.parse().unwrap())).collect()
    }

    fn interrupt(&mut self) {
        kill(Pid::from_raw(self.child.id().cast_signed()), Signal::SIGINT).unwrap();
        let status = wait_for("the exit", || self.child.try_wait().unwrap());
        assert!(status.success(), "{}", self.text());
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // It may have ended.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn is_running(pid: &Pid) -> bool {
    fs::read_to_string(format!("/proc/{pid}/stat")).is_ok_and(|stat| !stat.contains(") Z "))
}

#[test]
fn a_local_cluster_survives_a_killed_node_and_keeps_its_data() {
    let _ports = lock_ports();
    let directory = directory();
    let directory = directory.path();
    let mut cluster = Running::local(directory, "--ids 111,222,333 --port 0");
    let servers = cluster.fields("bootstrap servers: ", '\n').remove(0);
    assert!(
        servers
            .split(',')
            .all(|it| it.parse::<SocketAddr>().is_ok())
    );
    let client = |arguments: &str| output(directory, &format!("{arguments} -b {servers}"));
    client("topic create t");
    let pids = cluster.node_pids();
    assert_eq!(pids.len(), 3);
    let error = output(directory, "cluster local");
    assert!(error.contains("in use by another process"), "{error}");

    kill(pids[0], Signal::SIGKILL).unwrap();
    cluster.wait_for("node 111 has ended");
    fs::write(directory.join("input"), "kept\n").unwrap();
    let mut produce = command_in(directory, &format!("produce -t t -b {servers}"));
    produce.stdin(File::open(directory.join("input")).unwrap());
    assert!(produce.status().unwrap().success());

    let restart = cluster.fields("restart: ", '\n').remove(0);
    let (_, arguments) = restart.split_once(" start ").unwrap();
    Running::start(directory, &format!("start {arguments}"), " listens on ").interrupt();
    cluster.interrupt();
    assert!(!pids.iter().any(is_running));
    let file = directory.join("ringlog-cluster/node-222/server.properties");
    let text = fs::read_to_string(file).unwrap();
    assert_eq!(text.matches("shards=1").count(), 1, "{text}");
    assert!(!text.contains("replica"), "{text}");

    let error = output(directory, "cluster local --nodes 5");
    assert!(error.contains("nodes [111, 222, 333]"), "{error}");
    let error = output(directory, "cluster local --secure");
    assert!(error.contains("without authentication"), "{error}");
    let mut cluster = Running::local(directory, "--nodes 3");
    assert!(client("consume -t t -o beginning -c 1").starts_with("kept\n"));
    cluster.interrupt();
}

/// Runs a command with a client properties file, and with `input` on standard input.
fn client(directory: &Path, file: &str, arguments: &str, input: &str) -> Ran {
    fs::write(directory.join("input"), input).unwrap();
    let mut command = command_in(directory, arguments);
    command.env("RINGLOG_COMMAND_CONFIG", file);
    command.stdin(File::open(directory.join("input")).unwrap());
    command.output().unwrap().into()
}

#[test]
fn a_secure_cluster_authenticates_authorizes_and_restarts() {
    const ADMIN: &str = "ringlog-cluster/client.properties";
    let _ports = lock_ports();
    let directory = directory();
    let directory = directory.path();
    let mut cluster = Running::local(directory, "--secure --port 0");
    let root = directory.join("ringlog-cluster");
    for file in [
        "client.properties",
        "initial-credentials",
        "node-1/keystore.pem",
        "node-1/server.properties",
    ] {
        let mode = fs::metadata(root.join(file)).unwrap().mode();
        assert_eq!(mode & 0o777, 0o600, "{file}");
    }
    let properties = fs::read_to_string(directory.join(ADMIN)).unwrap();
    let password = properties.rsplit('"').nth(1).unwrap();
    let write_file = |name: &str, password_of_alice: &str| {
        let text = properties.replace("\"admin\"", "\"alice\"");
        let text = text.replace(password, password_of_alice);
        fs::write(directory.join(name), text).unwrap();
    };
    write_file("alice", "pä55 word");
    write_file("wrong", "guess");

    let admin = |arguments: &str| client(directory, ADMIN, arguments, "").done();
    admin("topic create orders");
    admin("topic create payroll");
    admin("acl add --allow User:alice --producer --consumer --topic orders --group g");
    client(directory, ADMIN, "user set alice", "pä55 word\n").done();
    let servers = cluster.fields("bootstrap servers: ", '\n').remove(0);
    for server in servers.split(',') {
        wait_for("every broker to know alice", || {
            let ran = client(directory, "alice", &format!("topic list -b {server}"), "");
            ran.stderr.is_empty().then_some(())
        });
    }
    let alice = |arguments: &str| client(directory, "alice", arguments, "kept\n");
    alice("produce -t orders").done();
    alice("produce -t payroll").failed("TOPIC_AUTHORIZATION_FAILED");
    alice("user set mallory").failed("CLUSTER_AUTHORIZATION_FAILED");
    client(directory, "wrong", "topic list", "").failed("authentication");
    let plaintext = format!("topic list -b {servers}");
    client(directory, "/dev/null", &plaintext, "").failed("ringlog: ");
    cluster.interrupt();

    fs::remove_dir_all(root.join("node-3/data")).unwrap();
    let mut cluster = Running::local(directory, "");
    assert!(cluster.text().contains("export RINGLOG_COMMAND_CONFIG=/"));
    assert_eq!(alice("consume -t orders --group g -c 1").done(), "kept\n");
    assert_eq!(admin("user list --json").lines().count(), 2);
    assert!(admin("cluster status").contains("127.0.0.1"));
    cluster.interrupt();
    let log = fs::read_to_string(root.join("node-1/server.log")).unwrap();
    assert!(
        log.contains("CONTROLLER uses SSL (mutual TLS); ACLs"),
        "{log}"
    );
    assert!(!log.contains(password) && !cluster.text().contains(password));
}

#[test]
fn the_nodes_end_when_their_parent_is_killed() {
    let _ports = lock_ports();
    let directory = directory();
    let mut cluster = Running::local(directory.path(), "--nodes 1 --port 0 --dir here");
    let pids = cluster.node_pids();
    assert!(is_running(&pids[0]));
    cluster.child.kill().unwrap();
    wait_for("the node to end", || (!is_running(&pids[0])).then_some(()));
}

#[test]
fn invalid_options_create_nothing() {
    let directory = directory();
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let taken = format!("--port {}", taken.local_addr().unwrap().port());
    for (arguments, expected) in [
        ("--nodes 0", "1..=16"),
        ("--ids 1,1", "lists a node twice"),
        ("--nodes 2 --ids 1,2,3", "--ids lists 3"),
        ("--port 65500", "choose a lower port"),
        ("--secure --port 65400", "choose a lower port"),
        (&taken, "choose another --port"),
        ("--port 0 --dir a,b", "comma"),
        ("-o node.id=4", "cannot set node.id"),
        ("-o num.partition=4", "did you mean `num.partitions`"),
    ] {
        let error = output(directory.path(), &format!("cluster local {arguments}"));
        assert!(error.contains(expected), "{arguments}: {error}");
    }
    assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 0);
}
