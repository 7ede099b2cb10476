//! The broker as a service: systemd's protocols, its sandbox, and a user of its own.

use std::fs;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::fs::{MetadataExt, chown, symlink};
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use nix::libc;
use nix::sys::resource::{Resource, setrlimit};
use nix::sys::signal::Signal;

use crate::DEADLINE;
use crate::broker::directory;
use crate::cluster::format::THREE;
use crate::cluster_harness::{CLUSTER_ID, TestCluster};
use crate::process::{BrokerProcess, command};
use crate::program::{Ran, ringlog};
use crate::topics::works;

/// The socket of sd_notify(3).
struct Notifications(UnixDatagram);

impl Notifications {
    /// A name that starts with `@` is abstract.
    fn of(command: &mut Command, name: &str) -> Notifications {
        let address = match name.strip_prefix('@') {
            Some(name) => SocketAddr::from_abstract_name(name),
            None => SocketAddr::from_pathname(name),
        };
        let socket = UnixDatagram::bind_addr(&address.unwrap()).unwrap();
        socket.set_read_timeout(Some(DEADLINE)).unwrap();
        command.env("NOTIFY_SOCKET", name);
        Notifications(socket)
    }

    /// Returns the next notification that has this line.
    fn find(&self, line: &str) -> Option<String> {
        let mut buffer = [0; 4096];
        let mut all = std::iter::from_fn(|| {
            let size = self.0.recv(&mut buffer).ok()?;
            Some(String::from_utf8(buffer[..size].to_vec()).unwrap())
        });
        all.find(|text| text.lines().any(|it| it == line))
    }
}

#[test]
fn readiness_and_shutdown_are_reported() {
    let (data, run) = (directory(), tempfile::tempdir().unwrap());
    let mut start = command(data.path(), &[]);
    let socket = Notifications::of(&mut start, run.path().join("notify").to_str().unwrap());
    let mut broker = BrokerProcess::spawn(start, "error", Stdio::inherit());
    let ready = socket.find("READY=1").unwrap();
    assert!(
        ready.ends_with(&format!("STATUS=Serving on {}", broker.address())),
        "{ready}"
    );
    broker.signal(Signal::SIGTERM);
    assert!(socket.find("STOPPING=1").is_some());
    assert!(broker.wait().success());
}

#[test]
fn the_first_node_of_a_cluster_starts_without_the_others() {
    let cluster = TestCluster::new(&THREE, &[]);
    cluster.format(1, CLUSTER_ID);
    let mut start = cluster.command(1, "start");
    let socket = Notifications::of(&mut start, &format!("@first-{}", std::process::id()));
    let mut node = start.stderr(Stdio::null()).spawn().unwrap();
    let ready = socket.find("READY=1");
    node.kill().unwrap();
    node.wait().unwrap();
    assert!(ready.unwrap().contains("Waiting for the metadata quorum"));
}

#[test]
fn a_failed_startup_is_never_ready_and_only_the_journal_gets_priorities() {
    for (inode_offset, warning, error) in [(0, "<4>2", "<3>ringlog: "), (1, "2", "ringlog: ")] {
        let log = tempfile::NamedTempFile::new().unwrap();
        let file = log.as_file().metadata().unwrap();
        let mut start = command(&log.path().join("data"), &[]);
        let config = tempfile::NamedTempFile::new().unwrap();
        fs::write(&config, "unheard.of=1").unwrap();
        start.arg("-c").arg(config.path());
        let name = format!("@failed-{}-{inode_offset}", std::process::id());
        let socket = Notifications::of(&mut start, &name);
        let stream = format!("{}:{}", file.dev(), file.ino() + inode_offset);
        start
            .env("JOURNAL_STREAM", stream)
            .env("RINGLOG_LOG", "warn");
        assert!(
            !start
                .stderr(log.reopen().unwrap())
                .status()
                .unwrap()
                .success()
        );
        let text = fs::read_to_string(log).unwrap();
        assert!(text.starts_with(warning), "{text}");
        assert!(text.lines().last().unwrap().starts_with(error), "{text}");
        socket.0.set_nonblocking(true).unwrap();
        assert_eq!(socket.find("READY=1"), None);
    }
}

#[test]
fn a_read_only_sandbox_is_named() {
    let probe = Command::new("unshare").args(["-m", "true"]).output();
    if !probe.is_ok_and(|it| it.status.success()) {
        return eprintln!("skipped: cannot create a mount namespace");
    }
    let directory = directory();
    let start = command(directory.path(), &[]);
    let mut sandbox = Command::new("unshare");
    sandbox.args([
        "-m",
        "sh",
        "-c",
        r#"mount --bind -r "$0" "$0" && exec "$@""#,
    ]);
    sandbox
        .arg(directory.path())
        .arg(start.get_program())
        .args(start.get_args());
    let ran = Ran::from(sandbox.env("RINGLOG_LOG", "error").output().unwrap());
    ran.failed(&format!("ReadWritePaths={}", directory.path().display()));
}

/// Returns a user ID without processes, if this process is root's.
fn unused_user() -> Option<u32> {
    // SAFETY: the call only returns a number.
    if unsafe { libc::geteuid() } != 0 {
        eprintln!("skipped: needs root");
        return None;
    }
    Some(1_000_000 + std::process::id())
}

fn owned_by_root(directory: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory).unwrap().map(Result::unwrap) {
        let metadata = entry.metadata().unwrap();
        found.extend((metadata.uid() == 0).then(|| entry.path()));
        if metadata.is_dir() {
            found.extend(owned_by_root(&entry.path()));
        }
    }
    found.sort();
    found
}

#[test]
fn root_gives_only_its_new_files_to_the_owner_of_the_log_directory() {
    let Some(user) = unused_user() else { return };
    let (base, elsewhere) = (directory(), directory());
    let [one, two] = ["one", "new/two"].map(|name| base.path().join(name));
    let (link, older) = (one.join(".link"), one.join(".older"));
    let secret = elsewhere.path().join("secret");
    fs::create_dir(&one).unwrap();
    fs::write(&secret, "").unwrap();
    // Time passes, so that the file is older than the next command.
    BrokerProcess::start(&elsewhere.path().join("data"), &[]).kill();
    chown(&one, Some(user), Some(user)).unwrap();

    let mut broker = BrokerProcess::start(&one, &[]);
    works(&mut broker.connect(), "t");
    let target = elsewhere.path().join("new");
    fs::write(&target, "").unwrap();
    symlink(&target, &link).unwrap();
    fs::hard_link(&secret, &older).unwrap();
    broker.signal(Signal::SIGTERM);
    assert!(broker.wait().success());

    let both = format!("log.dirs={},{}", one.display(), two.display());
    Ran::from(ringlog().args(["format", "-o", &both]).output().unwrap()).done();
    assert!(two.join("meta.properties").exists());
    assert_eq!(owned_by_root(base.path()), [link, older]);
    assert_eq!(target.metadata().unwrap().uid(), 0);
}

#[test]
fn the_broker_runs_with_the_thread_limit_that_it_asks_for() {
    let Some(user) = unused_user() else { return };
    let directory = tempfile::tempdir().unwrap();
    chown(&directory, Some(user), Some(user)).unwrap();
    let plain = command(directory.path(), &[]);
    // The user may have no access to the program's directory.
    let program = fs::File::open(plain.get_program()).unwrap();
    let start = |limit| {
        let mut start = Command::new("/proc/self/fd/0");
        start.stdin(program.try_clone().unwrap());
        start.args(plain.get_args()).uid(user).gid(user);
        // SAFETY: the hook makes one plain system call.
        unsafe { start.pre_exec(move || Ok(setrlimit(Resource::RLIMIT_NPROC, limit, limit)?)) };
        start
    };
    let stderr = Ran::from(start(10).output().unwrap()).stderr;
    let (_, rest) = stderr.split_once("the broker needs ").expect(&stderr);
    let needed = rest.split(' ').next().unwrap().parse().unwrap();
    let mut broker = BrokerProcess::spawn(start(needed), "error", Stdio::inherit());
    crate::topics::create(&mut broker.connect(), "many", 32, &[]);
    works(&mut broker.connect(), "t");
    broker.signal(Signal::SIGTERM);
    assert!(broker.wait().success());
}
