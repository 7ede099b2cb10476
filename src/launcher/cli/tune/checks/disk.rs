//! The I/O scheduler and the write cache of the disks under the log directories.

use std::path::Path;

use super::setting::compare;
use crate::cli::tune::finding::{Advice, Finding};
use crate::cli::tune::host::Host;
use crate::cli::tune::storage::Disk;
use crate::cli::tune::tree::{Tree, name_of, unexpected};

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
        .collect()
}

fn scheduler(tree: &Tree, disk: &Path) -> Finding {
    let name = name_of(disk);
    // Virtual disks claim to rotate whatever backs them, and their host schedules the requests.
    let is_virtual = ["vd", "xvd", "loop"].iter().any(|it| name.starts_with(it));
    let rotates = !is_virtual && tree.number(disk.join("queue/rotational")).ok() == Some(1);
    let (wanted, reason) = match rotates {
        true => (
            "mq-deadline",
            "A rotating disk needs its requests sorted to limit seeks, and deadlines so that \
             none starves.",
        ),
        false => (
            "none",
            "The broker limits its own outstanding I/O. On a solid-state or virtual disk, a \
             scheduler only adds a lock and a queue.",
        ),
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
            let cached = match reported.is_some_and(|it| it.starts_with(WRITE_BACK)) {
                true => Some(&disk.path),
                false => lower,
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
