//! Options of `mkfs` and `mount` on real file systems: the warnings, and durability rule 5.

use std::fs::{self, File};
use std::path::Path;
use std::process::Command;

use crate::broker::directory;
use crate::fake_host::{Findings, stdout_of};
use crate::process::{BrokerProcess, command};
use crate::program::ringlog;
use crate::records::batch;
use crate::small_disk::{SmallDisk, runs, skipped};
use crate::storage::file_systems::{LoopDevice, stop};
use crate::topics::{
    PRODUCE_VERSION, Topic, create, delete_records_in, produce, produce_in, start_offset, values,
};

const SIZE: u64 = 96 << 20;

/// Without a journal, acknowledgements depend on the segments' flushes.
const NO_JOURNAL: &[&str] = &["shard.journal.bytes=0"];

const SLOWER: &str = "each file is synced separately";
const HIDES_FAILURES: &str = "failed flush as a success";

/// Starts a broker without capabilities and with the `hidden` directories empty, as in a container.
/// Returns its warnings about the file system, except the one about the kernel's version.
fn warnings(disk: &SmallDisk, hidden: &str) -> String {
    let script = format!(
        "for it in {hidden}; do mount -t tmpfs tmpfs $it; done; \
         exec setpriv --bounding-set -all,+ipc_lock \"$@\""
    );
    let broker = command(&disk.path(), &[]);
    let mut confined = Command::new("unshare");
    confined.args(["-m", "sh", "-ec", &script, "sh"]);
    confined.arg(broker.get_program()).args(broker.get_args());
    let log = tempfile::NamedTempFile::new().unwrap();
    stop(BrokerProcess::spawn(
        confined,
        "warn",
        log.reopen().unwrap().into(),
    ));
    let logged = fs::read_to_string(log.path()).unwrap();
    let is_caveat = |line: &&str| line.contains(": with ") && !line.contains("XFS before");
    logged.lines().filter(is_caveat).collect()
}

fn tune_check(disk: &SmallDisk) -> [String; 2] {
    let mut check = ringlog();
    let setting = format!("log.dirs={}/not/created", disk.path().display());
    check.args(["tune", "check", "--json", "-o", &setting]);
    let findings = Findings::parse(&stdout_of(check.output().unwrap()));
    ["status", "current"].map(|field| findings.field("fs.options", field))
}

fn check_reported(disk: Option<SmallDisk>, setting: &str, effect: &str) {
    let Some(disk) = disk else { return };
    let logged = warnings(&disk, "");
    assert!(
        logged.contains(setting) && logged.contains(effect),
        "{setting}: {logged}"
    );
    assert_eq!(tune_check(&disk), ["manual", setting]);
}

#[test]
fn default_file_systems_have_no_caveat_even_without_sysfs() {
    let disks = [SmallDisk::mount(SIZE), SmallDisk::xfs(4096)];
    for disk in disks.iter().flatten() {
        assert_eq!(warnings(disk, ""), "");
        assert_eq!(warnings(disk, "/sys/dev/block /sys/fs/ext4"), "");
        assert_eq!(tune_check(disk), ["ok", "no harmful option"]);
    }
}

#[test]
fn unreadable_options_are_reported() {
    if let Some(disk) = SmallDisk::mount(SIZE) {
        let logged = warnings(&disk, "/proc/fs");
        assert!(
            logged.contains("/proc/fs/ext4") && logged.contains(SLOWER),
            "{logged}"
        );
    }
}

#[test]
fn harmful_options_are_reported() {
    let disk = SmallDisk::make(SIZE, &["-O", "fast_commit"], "loop");
    check_reported(disk, "fast_commit", HIDES_FAILURES);
    let disk = SmallDisk::mount_with(SIZE, "loop,data=writeback,journal_async_commit");
    check_reported(disk, "journal_async_commit", HIDES_FAILURES);
    let disk = SmallDisk::mount_with(SIZE, "loop,barrier=0");
    check_reported(disk, "nobarrier", "power loss");
    check_reported(SmallDisk::xfs(16384), "blocks of 16384 bytes", SLOWER);
}

#[test]
fn an_external_journal_is_reported() {
    let scratch = directory();
    let image = scratch.path().join("journal");
    File::create(&image).unwrap().set_len(8 << 20).unwrap();
    let Some(device) = LoopDevice::attach(&image) else {
        return skipped();
    };
    let format = ["-q", "-b", "4096", "-O", "journal_dev", &device.0];
    assert!(runs(Command::new("mke2fs").args(format)));
    let journal = format!("device={}", device.0);
    let disk = SmallDisk::make(SIZE, &["-b", "4096", "-J", &journal], "loop");
    check_reported(disk, "an external ext4 journal", HIDES_FAILURES);
}

/// Appends records that rewrite units and cross their boundaries.
fn append(broker: &BrokerProcess, topic: &Topic, sent: &mut Vec<String>) {
    let mut wire = broker.connect();
    for _ in 0..20 {
        let value = format!("{:0300}", sent.len());
        produce(&mut wire, topic, 0, &batch(&[&value]));
        sent.push(value);
    }
}

/// Lets `change` work on a stopped broker's directory, and checks that later writes to a segment, a
/// checkpoint and the metadata log survive. Each gets its own power loss, because any sync of
/// another file could save it.
fn check_durable_after(disk: &SmallDisk, settings: &[&str], change: impl Fn(&Path)) {
    let data = tempfile::tempdir_in(disk.path()).unwrap();
    let start = || BrokerProcess::start(data.path(), settings);
    let changed = |broker| {
        stop(broker);
        change(data.path());
        assert!(runs(Command::new("sync").arg("-f").arg(data.path())));
        start()
    };
    let after_power_loss = |mut broker: BrokerProcess| {
        broker.kill();
        disk.lose_memory();
        start()
    };
    let (broker, mut sent) = (start(), Vec::new());
    let topic = create(&mut broker.connect(), "t", 1, &[]);
    append(&broker, &topic, &mut sent);

    let broker = changed(broker);
    append(&broker, &topic, &mut sent);
    let broker = after_power_loss(broker);
    let kept = values(&mut broker.connect(), &topic, 0);
    assert!(kept == sent, "{} of {} records", kept.len(), sent.len());

    let broker = changed(broker);
    let deleted = delete_records_in(&mut broker.connect(), 2, "t", 0, 7);
    assert_eq!(deleted, (0, 7));
    let broker = after_power_loss(broker);
    assert_eq!(start_offset(&mut broker.connect(), &topic, 0), 7);

    let broker = changed(broker);
    let created = create(&mut broker.connect(), "u", 1, &[]);
    let broker = after_power_loss(broker);
    assert_eq!(start_offset(&mut broker.connect(), &created, 0), 0);
}

fn back_up(data: &Path) {
    let backup = tempfile::tempdir_in(data.parent().unwrap()).unwrap().keep();
    let mut copy = Command::new("cp");
    assert!(runs(
        copy.args(["-a", "--reflink=always"]).args([data, &backup])
    ));
}

#[test]
fn writes_after_a_reflinked_backup_are_durable() {
    if let Some(disk) = SmallDisk::xfs(4096) {
        check_durable_after(&disk, NO_JOURNAL, back_up);
        check_durable_after(&disk, &[], back_up);
    }
}

#[test]
fn a_checkpoint_after_a_reflinked_copy_of_a_running_broker_is_durable() {
    let Some(disk) = SmallDisk::xfs(4096) else {
        return;
    };
    let data = disk.path().join("data");
    let mut broker = BrokerProcess::start(&data, NO_JOURNAL);
    let topic = create(&mut broker.connect(), "t", 1, &[]);
    append(&broker, &topic, &mut Vec::new());
    let delete_before = |offset| delete_records_in(&mut broker.connect(), 2, "t", 0, offset);
    assert_eq!(delete_before(2), (0, 2));
    back_up(&data);
    assert!(runs(Command::new("sync").arg("-f").arg(&data)));
    assert_eq!(delete_before(7), (0, 7));
    broker.kill();
    disk.lose_memory();
    let broker = BrokerProcess::start(&data, NO_JOURNAL);
    assert_eq!(start_offset(&mut broker.connect(), &topic, 0), 7);
}

#[test]
fn writes_after_a_reflinked_backup_are_durable_with_large_blocks() {
    if let Some(disk) = SmallDisk::xfs(16384) {
        check_durable_after(&disk, NO_JOURNAL, back_up);
        check_durable_after(&disk, &[], back_up);
    }
}

/// ext4 honours the attribute only with `nodelalloc`.
#[test]
fn writes_are_durable_if_only_a_partition_journals_its_data() {
    let Some(disk) = SmallDisk::mount_with(SIZE, "loop,nodelalloc,commit=300") else {
        return;
    };
    check_durable_after(&disk, NO_JOURNAL, |data| {
        let partition = data.strip_prefix(disk.path()).unwrap().join("t-0");
        for name in ["00000000000000000000.log", "ringlog-checkpoint"] {
            // Like `chattr +j`, which needs CAP_SYS_RESOURCE.
            let request = format!("sif {}/{name} flags 0x84000", partition.display());
            let mut debugfs = Command::new("debugfs");
            debugfs.args(["-w", "-R", &request]);
            disk.while_unmounted(|image| assert!(runs(debugfs.arg(image))));
        }
    });
}

/// XFS buffers those writes to a reflinked file that cover part of a block.
#[test]
fn buffered_writes_survive_a_kill_and_recovery_makes_them_durable() {
    let Some(disk) = SmallDisk::xfs(16384) else {
        return;
    };
    let data = disk.path().join("data");
    let (broker, mut sent) = (BrokerProcess::start(&data, NO_JOURNAL), Vec::new());
    let topic = create(
        &mut broker.connect(),
        "t",
        1,
        &[("flush.before.ack", "false")],
    );
    append(&broker, &topic, &mut sent);
    stop(broker);
    back_up(&data);
    let mut broker = BrokerProcess::start(&data, NO_JOURNAL);
    let mut wire = broker.connect();
    for size in (1..40_000).step_by(1_111) {
        let value = format!("{size:0size$}");
        let response = produce_in(&mut wire, PRODUCE_VERSION, 1, &topic, 0, &batch(&[&value]));
        assert_eq!(response.error_code, 0);
        sent.push(value);
    }
    broker.kill();
    for _ in 0..2 {
        let mut broker = BrokerProcess::start(&data, NO_JOURNAL);
        assert!(values(&mut broker.connect(), &topic, 0) == sent);
        broker.kill();
        disk.lose_memory();
    }
}
