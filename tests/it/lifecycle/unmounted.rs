//! Directories below a mount point that a private `/etc/fstab` lists, and that is not mounted.

use std::ffi::CString;
use std::fs;
use std::os::unix::ffi::OsStringExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::ptr::null;

use nix::errno::Errno;
use nix::libc;
use nix::sched::{CloneFlags, unshare};
use tempfile::TempDir;

use crate::broker::directory;
use crate::cluster::format::THREE;
use crate::cluster_harness::TestCluster;
use crate::process::{BrokerProcess, command, start_in_vain};
use crate::program::{Ran, ringlog};
use crate::records::batch;
use crate::topics::{create, produce, values};

const ABSENT: &str = "is listed in /etc/fstab but not mounted";

struct Host {
    root: TempDir,
    /// The empty mount point.
    disk: PathBuf,
}

impl Host {
    /// Returns `None` if this user cannot have a private `/etc/fstab`.
    fn new() -> Option<Host> {
        let root = directory();
        let disk = root.path().join("disk");
        fs::create_dir(&disk).unwrap();
        let entry = format!("/dev/absent {} ext4 nofail 0 0\n", disk.display());
        fs::write(root.path().join("fstab"), entry).unwrap();
        let host = Host { root, disk };
        if host.on(&mut Command::new("true")).status().is_err() {
            crate::small_disk::skipped();
            return None;
        }
        Some(host)
    }

    /// Returns the steps that give a child process the private file.
    fn enter(&self) -> impl FnMut() -> std::io::Result<()> + Send + Sync + 'static {
        let fstab = self.root.path().join("fstab").into_os_string();
        let fstab = CString::new(fstab.into_vec()).unwrap();
        move || {
            unshare(CloneFlags::CLONE_NEWNS)?;
            let private = libc::MS_REC | libc::MS_PRIVATE;
            for (path, flags) in [(c"/", private), (c"/etc/fstab", libc::MS_BIND)] {
                // SAFETY: the strings outlive the call.
                let result =
                    unsafe { libc::mount(fstab.as_ptr(), path.as_ptr(), null(), flags, null()) };
                Errno::result(result)?;
            }
            Ok(())
        }
    }

    fn on<'a>(&self, command: &'a mut Command) -> &'a mut Command {
        // SAFETY: the steps are plain system calls.
        unsafe { command.pre_exec(self.enter()) }
    }

    fn run(&self, command: &mut Command) -> Ran {
        Ran::from(self.on(command).output().unwrap())
    }

    fn is_untouched(&self) -> bool {
        fs::read_dir(&self.disk).unwrap().next().is_none()
    }
}

fn log_dirs(paths: &[&Path]) -> String {
    let paths = Vec::from_iter(paths.iter().map(|it| it.display().to_string()));
    format!("log.dirs={}", paths.join(","))
}

#[test]
fn a_single_node_starts_below_an_absent_mount_only_after_an_explicit_format() {
    let Some(host) = Host::new() else { return };
    let data = host.disk.join("data");
    let other = host.root.path().join("other");
    start_in_vain(&data, &[], host.enter()).check(&[ABSENT, "ringlog format"]);
    start_in_vain(&other, &[&log_dirs(&[&other, &data])], host.enter()).check(&[ABSENT]);
    assert!(host.is_untouched() && !other.exists());

    let formatted = host.run(ringlog().args(["format", "-o", &log_dirs(&[&data])]));
    assert_eq!(formatted.code, Some(0), "{}", formatted.stderr);
    BrokerProcess::start_after(&data, &[], host.enter());
}

#[test]
fn journals_stay_in_the_log_directory_while_their_disk_is_absent() {
    let Some(host) = Host::new() else { return };
    let data = host.root.path().join("data");
    let journals = format!("shard.journal.dir={}", host.disk.display());
    let mut broker = BrokerProcess::start_after(&data, &[&journals], host.enter());
    let topic = create(&mut broker.connect(), "t", 1, &[]);
    produce(&mut broker.connect(), &topic, 0, &batch(&["kept"]));
    broker.kill();
    assert!(host.is_untouched());
    let broker = BrokerProcess::start(&data, &[&journals]);
    assert_eq!(values(&mut broker.connect(), &topic, 0), ["kept"]);
}

#[test]
fn an_empty_store_below_an_absent_mount_is_unavailable() {
    let Some(host) = Host::new() else { return };
    let settings = [
        "remote.log.storage.system.enable=true",
        "remote.log.manager.task.interval.ms=100",
        &format!("remote.log.storage.url=file://{}", host.disk.display()),
    ];
    let mut start = command(&host.root.path().join("data"), &settings);
    host.on(&mut start);
    let log = host.root.path().join("log");
    let broker = BrokerProcess::spawn(start, "warn", fs::File::create(&log).unwrap().into());
    let tiered = [("remote.storage.enable", "true")];
    create(&mut broker.connect(), "t", 1, &tiered);
    crate::eventually("the store's failure is logged", || {
        let text = fs::read_to_string(&log).unwrap();
        text.contains(ABSENT).then_some(())
    });
    assert!(host.is_untouched());
}

#[test]
fn the_image_and_a_local_cluster_format_nothing_below_an_absent_mount() {
    let Some(host) = Host::new() else { return };
    let data = host.disk.join("data");
    let cluster = TestCluster::new(&THREE, &[]);
    // Without the check, both commands fail for another reason instead of running.
    let taken = std::net::TcpListener::bind(cluster.controller_address(1)).unwrap();
    cluster.configure(1, &log_dirs(&[&data]));
    host.run(&mut cluster.command(1, "image run"))
        .failed(ABSENT);
    drop(taken);
    let mut local = ringlog();
    local.args([
        "cluster",
        "local",
        "-o",
        "shard.journal.dir=/dev/null/x",
        "--dir",
    ]);
    host.run(local.arg(&data)).failed(ABSENT);
    assert!(host.is_untouched());
}
