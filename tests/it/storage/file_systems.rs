//! Log directories on partitions, in memory and on overlayfs, and with files of other programs.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use nix::sys::signal::Signal;

use crate::admin::recreate::delete;
use crate::broker::directory;
use crate::commands::log_files::log;
use crate::process::{BrokerProcess, start_in_vain};
use crate::records::batch;
use crate::small_disk::{runs, skipped, unmount};
use crate::storage::formats::{SETTINGS, copy_of};
use crate::storage::kafkas_directories::{self, SAMPLE};
use crate::topics::{Topic, create, produce, values, works};

/// A mounted file system; unmounted when dropped.
struct Mount(PathBuf);

impl Mount {
    /// Runs `mount` with `arguments`. Returns `None`, and prints why, where that is not possible.
    fn new(arguments: &[impl AsRef<OsStr>], at: PathBuf) -> Option<Mount> {
        fs::create_dir_all(&at).unwrap();
        if !runs(Command::new("mount").args(arguments).arg(&at)) {
            eprintln!("skipped: cannot mount {}", at.display());
            return None;
        }
        Some(Mount(at))
    }

    /// Mounts an overlay on `lower` that cannot rename lower directories, like Docker's.
    fn overlay(lower: &Path, scratch: &Path) -> Option<Mount> {
        let [upper, work] = ["upper", "work"].map(|name| {
            fs::create_dir_all(scratch.join(name)).unwrap();
            scratch.join(name).display().to_string()
        });
        let lower = lower.display();
        let options = format!("lowerdir={lower},upperdir={upper},workdir={work},redirect_dir=off");
        Mount::new(
            &["-t", "overlay", "-o", &options, "overlay"],
            scratch.join("merged"),
        )
    }
}

impl Drop for Mount {
    fn drop(&mut self) {
        unmount(&self.0);
    }
}

/// A loop device; detached when dropped.
pub(super) struct LoopDevice(pub(super) String);

impl LoopDevice {
    pub(super) fn attach(image: &Path) -> Option<LoopDevice> {
        let mut losetup = Command::new("losetup");
        losetup.args(["--find", "--show", "--partscan"]).arg(image);
        let output = losetup.output().ok().filter(|done| done.status.success())?;
        let name = String::from_utf8(output.stdout).unwrap();
        Some(LoopDevice(name.trim().to_owned()))
    }
}

impl Drop for LoopDevice {
    fn drop(&mut self) {
        runs(Command::new("losetup").args(["--detach", &self.0]));
    }
}

pub(super) fn stop(mut broker: BrokerProcess) {
    broker.signal(Signal::SIGTERM);
    assert!(broker.wait().success());
}

/// Creates topic `t` with one record in each of two partitions.
fn fill(broker: &BrokerProcess) -> Topic {
    let mut wire = broker.connect();
    let topic = create(&mut wire, "t", 2, &[]);
    for partition in 0..2 {
        produce(&mut wire, &topic, partition, &batch(&["kept"]));
    }
    topic
}

fn check_records_survive_a_kill(data: &Path) {
    let mut broker = BrokerProcess::start(data, &[]);
    let topic = fill(&broker);
    broker.kill();
    let broker = BrokerProcess::start(data, &[]);
    assert_eq!(values(&mut broker.connect(), &topic, 1), ["kept"]);
    stop(broker);
}

/// Partitions of loop devices have major 259, like NVMe. On a host without NVMe the first one is
/// 259:0, which has no `queue` in sysfs.
#[test]
fn a_directory_on_a_partition_with_minor_number_zero() {
    let scratch = directory();
    let image = scratch.path().join("image");
    File::create(&image).unwrap().set_len(257 << 20).unwrap();
    let Some(device) = LoopDevice::attach(&image) else {
        return skipped();
    };
    let partition = format!("{}p1", device.0);
    let is_added = runs(Command::new("addpart").args([&device.0, "1", "2048", "524288"]));
    if !is_added || !runs(Command::new("mkfs.ext4").args(["-q", &partition])) {
        eprintln!("skipped: cannot create {partition}");
        return;
    }
    if let Some(mount) = Mount::new(&[&partition], scratch.path().join("disk")) {
        check_records_survive_a_kill(&mount.0);
    }
}

fn check_runs_in_memory(data: &Path) {
    check_records_survive_a_kill(data);
    let scratch = directory();
    let log = scratch.path().join("log");
    let stderr = File::create(&log).unwrap().into();
    stop(BrokerProcess::start_with(data, &[], "warn", stderr));
    let logged = fs::read_to_string(log).unwrap();
    for part in [
        "WARN",
        "tmpfs",
        "nothing is durable",
        data.to_str().unwrap(),
    ] {
        assert!(logged.contains(part), "{part}: {logged}");
    }
}

#[test]
fn a_directory_on_tmpfs_runs_with_a_warning() {
    match tempfile::tempdir_in("/dev/shm") {
        Ok(data) => check_runs_in_memory(data.path()),
        Err(_) => eprintln!("skipped: /dev/shm is not writable"),
    }
}

/// Neither reports any free blocks, and ramfs rejects O_DIRECT.
#[test]
fn a_directory_in_memory_without_a_size_limit_runs_with_a_warning() {
    let scratch = directory();
    for kind in ["ramfs", "tmpfs"] {
        let arguments = ["-t", kind, "-o", "size=0", kind];
        if let Some(mount) = Mount::new(&arguments, scratch.path().join(kind)) {
            check_runs_in_memory(&mount.0);
        }
    }
}

fn names(directory: &Path) -> Vec<String> {
    let entries = fs::read_dir(directory).unwrap();
    let names = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap());
    names.collect()
}

#[test]
fn a_topic_from_the_lower_layer_of_an_overlay_can_be_deleted() {
    let (lower, scratch) = (directory(), directory());
    let broker = BrokerProcess::start(lower.path(), &[]);
    let topic = fill(&broker);
    stop(broker);
    let Some(mount) = Mount::overlay(lower.path(), scratch.path()) else {
        return;
    };
    let mut broker = BrokerProcess::start(&mount.0, &[]);
    delete(&mut broker.connect(), &topic);
    let left = names(&mount.0);
    assert!(!left.iter().any(|name| name.starts_with("t-")), "{left:?}");
    works(&mut broker.connect(), "t");
    broker.kill();
    works(&mut BrokerProcess::start(&mount.0, &[]).connect(), "u");
}

/// Such a directory is left by a crash between the deletion's metadata record and its removal.
#[test]
fn a_deleted_partition_in_the_lower_layer_is_marked_as_stray() {
    let (lower, scratch) = (directory(), directory());
    let broker = BrokerProcess::start(lower.path(), &[]);
    let topic = fill(&broker);
    stop(broker);
    let saved = copy_of(&lower.path().join("t-0"));
    let broker = BrokerProcess::start(lower.path(), &[]);
    delete(&mut broker.connect(), &topic);
    stop(broker);
    fs::create_dir(saved.path().join("nested")).unwrap();
    fs::write(saved.path().join("nested/file"), "kept").unwrap();
    crate::storage::formats::copy(saved.path(), &lower.path().join("t-0"));
    let Some(mount) = Mount::overlay(lower.path(), scratch.path()) else {
        return;
    };
    works(&mut BrokerProcess::start(&mount.0, &[]).connect(), "t");
    let mut strays = names(&mount.0);
    strays.retain(|name| name.ends_with("-stray"));
    assert_eq!(strays.len(), 1, "{strays:?}");
    let files = |path: &Path| {
        crate::storage::formats::contents(path)
            .into_values()
            .collect::<Vec<_>>()
    };
    assert!(files(&mount.0.join(&strays[0])) == files(saved.path()));
}

#[test]
fn a_kafka_directory_in_the_lower_layer_is_imported() {
    let (lower, scratch) = (copy_of(Path::new(SAMPLE)), directory());
    let Some(mount) = Mount::overlay(lower.path(), scratch.path()) else {
        return;
    };
    for round in 0..2 {
        let broker = BrokerProcess::start(&mount.0, &SETTINGS);
        kafkas_directories::check(&mut broker.connect(), round);
        stop(broker);
    }
}

const FOREIGN_FILES: [&str; 7] = [
    ".gitkeep",
    ".DS_Store",
    "aquota.user",
    ".snapshot/hourly.0/meta.properties",
    ".Trash-1000/files/old",
    "@eaDir/index",
    "lost+found/#12",
];

fn add_foreign_files(data: &Path) {
    for name in FOREIGN_FILES {
        let path = data.join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, name).unwrap();
    }
}

fn check_foreign_files_are_ignored(data: &Path) {
    for name in FOREIGN_FILES {
        assert_eq!(fs::read_to_string(data.join(name)).unwrap(), name);
    }
    let verified = log("verify", &[], data);
    assert_eq!(verified.code, Some(0), "{}", verified.stdout);
}

#[test]
fn files_of_tools_and_storage_systems_are_ignored_in_a_new_directory() {
    let data = directory();
    add_foreign_files(data.path());
    check_records_survive_a_kill(data.path());
    check_foreign_files_are_ignored(data.path());
}

#[test]
fn files_of_tools_and_storage_systems_are_ignored_in_a_kafka_directory() {
    let data = copy_of(Path::new(SAMPLE));
    add_foreign_files(data.path());
    let broker = BrokerProcess::start(data.path(), &SETTINGS);
    kafkas_directories::check(&mut broker.connect(), 0);
    stop(broker);
    check_foreign_files_are_ignored(data.path());
}

#[test]
fn hidden_broker_data_without_meta_properties_is_not_formatted_over() {
    for name in [".hidden-0", ".kafka_cleanshutdown"] {
        let data = directory();
        fs::create_dir(data.path().join(name)).unwrap();
        start_in_vain(data.path(), &[], || Ok(())).check(&["is not empty", name]);
    }
}
