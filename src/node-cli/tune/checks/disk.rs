//! The I/O scheduler and the write cache of the disks, and which of them has the journals.

use std::path::Path;

use super::setting::compare;
use crate::tune::finding::{Advice, Finding};
use crate::tune::host::Host;
use crate::tune::storage::{Disk, LogDir};
use crate::tune::tree::{Tree, name_of, unexpected};

const WRITE_BACK: &str = "write back";
const WRITE_THROUGH: &str = "write through";

pub(super) fn check(host: &Host) -> Vec<Finding> {
    let without_disk = host.log_dirs.iter().filter(|it| it.disks.is_none());
    let without_disk = without_disk.map(|log_dir| {
        let advice = Advice {
            check: "disk.device",
            subject: log_dir.path.display().to_string(),
            recommended: "a block device".to_owned(),
            reason: "The scheduler, the write cache and the interrupts can be checked only for a \
                     block device.",
        };
        advice.unknown("sysfs shows no block device under the directory")
    });
    let lowest = host.disks.iter().filter(|disk| disk.is_lowest());
    without_disk
        .chain(lowest.map(|disk| scheduler(host.tree, &disk.path)))
        .chain(host.disks.iter().map(|disk| write_cache(host.tree, disk)))
        .chain(host.log_dirs.iter().map(|it| journal(host, it)))
        .collect()
}

fn rotates(tree: &Tree, disk: &Path) -> bool {
    let name = name_of(disk);
    // Virtual disks claim to rotate whatever backs them, and their host schedules the requests.
    let is_virtual = ["vd", "xvd", "loop"].iter().any(|it| name.starts_with(it));
    !is_virtual && tree.number(disk.join("queue/rotational")).ok() == Some(1)
}

fn journal(host: &Host, log_dir: &LogDir) -> Finding {
    let advice = Advice {
        check: "disk.journal",
        subject: log_dir.path.display().to_string(),
        recommended: "shard.journal.dir on another disk, where that pays".to_owned(),
        reason: "A journal's own disk pays beside a rotating one, and beside one that is over \
                 half busy with several hundred partitions or needs a low p99.",
    };
    let Some(disks) = &log_dir.disks else {
        return advice.not_applicable("sysfs shows no block device under the directory");
    };
    let Some(journal_dir) = &host.journal_dir else {
        return if disks.iter().any(|it| rotates(host.tree, &it.path)) {
            advice.judge(false, "in the log directory, on a rotating disk")
        } else {
            advice.not_applicable("in the log directory; whether to move it depends on the load")
        };
    };
    let Some(journal_disks) = &journal_dir.disks else {
        return advice.unknown("sysfs shows no block device under shard.journal.dir");
    };
    let is_shared = |disk: &&Disk| journal_disks.iter().any(|it| it.path == disk.path);
    match disks.iter().find(is_shared) {
        Some(disk) => advice.judge(false, format!("both are on {}", name_of(&disk.path))),
        None => advice.judge(true, journal_dir.path.display().to_string()),
    }
}

fn scheduler(tree: &Tree, disk: &Path) -> Finding {
    let (name, rotates) = (name_of(disk), rotates(tree, disk));
    let (wanted, reason) = if rotates {
        (
            "mq-deadline",
            "A rotating disk needs its requests sorted to limit seeks, and deadlines so that \
             none starves.",
        )
    } else {
        (
            "none",
            "The broker limits its own outstanding I/O. On a solid-state or virtual disk, a \
             scheduler only adds a lock and a queue.",
        )
    };
    let advice = Advice {
        check: "disk.scheduler",
        subject: name,
        recommended: wanted.to_owned(),
        reason,
    };
    if (tree.value(disk.join("queue/zoned"))).is_ok_and(|model| model != "none") {
        return advice.not_applicable("a zoned device may need its scheduler to order writes");
    }
    let path = disk.join("queue/scheduler");
    let current = match tree.value(&path) {
        Ok(current) if current.contains(' ') => return advice.unknown(unexpected(&path)),
        Ok(current) => current,
        Err(error) => return advice.unreadable(&error, "the device has no scheduler"),
    };
    if rotates && !tree.read(&path).is_ok_and(|all| all.contains(wanted)) {
        return advice.judge(false, format!("{current}; the kernel offers no `{wanted}`"));
    }
    compare(advice, &path, current, wanted.to_owned())
}

/// Returns what a SCSI, SATA or virtio disk itself reports. NVMe has no such file.
fn reported_cache(tree: &Tree, disk: &Path) -> Option<String> {
    let scsi = disk.join("device/scsi_disk");
    let scsi = (tree.list(&scsi).first()).map(|name| scsi.join(name));
    let directory = scsi.as_deref().unwrap_or(disk);
    tree.value(directory.join("cache_type")).ok()
}

/// Only reports. Writing "write through" would stop flushes without disabling the cache.
fn write_cache(tree: &Tree, disk: &Disk) -> Finding {
    let advice = Advice {
        check: "disk.write_cache",
        subject: name_of(&disk.path),
        recommended: format!("{WRITE_BACK}, unless the device has no volatile cache"),
        reason: "The kernel sends flushes only to a write-back device. Declaring a volatile cache \
                 write-through loses acknowledged records at a power failure.",
    };
    let mode_of = |disk: &Path| tree.value(disk.join("queue/write_cache"));
    match mode_of(&disk.path).as_deref() {
        Ok(WRITE_BACK) => advice.judge(true, WRITE_BACK),
        Ok(WRITE_THROUGH) => {
            let reported = reported_cache(tree, &disk.path);
            let mut lower = disk.lower.iter();
            let lower = lower.find(|it| mode_of(it).is_ok_and(|mode| mode == WRITE_BACK));
            let cached = if reported.is_some_and(|it| it.starts_with(WRITE_BACK)) {
                Some(&disk.path)
            } else {
                lower
            };
            let detail = match cached.map(|it| name_of(it)) {
                Some(name) => format!("but {name} has a write-back cache that is not flushed"),
                None => "so no flushes are sent; the device must have power-loss protection or \
                         no cache"
                    .to_owned(),
            };
            advice.judge(cached.is_none(), format!("{WRITE_THROUGH}, {detail}"))
        }
        Ok(_) => advice.unknown(unexpected(&disk.path.join("queue/write_cache"))),
        Err(error) => advice.unknown(error),
    }
}
