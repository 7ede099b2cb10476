//! Finds the mount and the block devices under each log directory.

use std::collections::BTreeSet;
use std::io::{self, Error};
use std::path::{Path, PathBuf};

use super::tree::{Tree, name_of};

const MOUNTINFO: &str = "/proc/self/mountinfo";

pub(super) struct LogDir {
    /// As in the configuration.
    pub(super) path: PathBuf,
    pub(super) mount: io::Result<Mount>,
    /// The devices from the mounted one down to the physical ones. `None` without a block device.
    pub(super) disks: Option<Vec<Disk>>,
}

pub(super) struct Mount {
    pub(super) file_system: String,
    /// The options of the mount and of its superblock, separated by commas.
    pub(super) options: String,
    /// As `major:minor`.
    pub(super) device_number: String,
    /// The sysfs directory of the mounted disk, partition or volume.
    pub(super) device: Option<PathBuf>,
}

/// A block device with a request queue, which a partition is not.
#[derive(Clone)]
pub(super) struct Disk {
    /// Its sysfs directory.
    pub(super) path: PathBuf,
    /// The devices directly under a volume, an array or a multipath NVMe namespace.
    pub(super) lower: Vec<PathBuf>,
}

impl Disk {
    pub(super) fn is_lowest(&self) -> bool {
        self.lower.is_empty()
    }
}

pub(super) fn log_dirs(tree: &Tree, paths: &[PathBuf]) -> Vec<LogDir> {
    let log_dirs = paths.iter().map(|path| {
        let mount = mount_of(tree, path);
        let device = mount.as_ref().ok().and_then(|it| it.device.as_ref());
        LogDir {
            path: path.clone(),
            disks: device.and_then(|device| stack(tree, device)),
            mount,
        }
    });
    log_dirs.collect()
}

/// The directory need not exist yet, because the broker creates it.
fn mount_of(tree: &Tree, directory: &Path) -> io::Result<Mount> {
    let directory = std::path::absolute(directory)?;
    let mut resolved = directory.ancestors().filter_map(|above| {
        let rest = directory.strip_prefix(above).ok()?;
        Some(tree.resolve(above).ok()?.join(rest))
    });
    let resolved = resolved.next().unwrap_or_else(|| directory.clone());
    let text = tree.read(MOUNTINFO)?;
    // proc_pid_mountinfo(5): ID, parent, major:minor, root, mount point, options, optional fields,
    // "-", type, source, superblock options.
    let mounts = text.lines().filter_map(|line| {
        let (head, tail) = line.split_once(" - ")?;
        let head: [&str; 6] = *head.split(' ').collect::<Vec<_>>().first_chunk()?;
        let tail: [&str; 3] = *tail.split(' ').collect::<Vec<_>>().first_chunk()?;
        let point = unescape(head[4]);
        let is_above = resolved.starts_with(&point);
        is_above.then_some((point.len(), head, tail))
    });
    // Of several mounts on one point, the last one is on top.
    let (_, head, [file_system, source, options]) = mounts
        .max_by_key(|mount| mount.0)
        .ok_or_else(|| Error::other(format!("{MOUNTINFO} lists no mount for the directory")))?;
    // Btrfs reports an anonymous device number, so only its source names the device.
    let by_source = || {
        let source = source.starts_with("/dev/").then(|| unescape(source))?;
        let source = tree.resolve(&source).unwrap_or_else(|_| source.into());
        let path = Path::new("/sys/class/block").join(name_of(&source));
        tree.resolve(path).ok()
    };
    let device = tree.resolve(format!("/sys/dev/block/{}", head[2])).ok();
    Ok(Mount {
        file_system: file_system.to_owned(),
        options: format!("{},{options}", head[5]),
        device_number: head[2].to_owned(),
        device: device.or_else(by_source),
    })
}

fn unescape(field: &str) -> String {
    let escapes = [
        ("\\040", " "),
        ("\\011", "\t"),
        ("\\012", "\n"),
        ("\\134", "\\"),
    ];
    (escapes.iter()).fold(field.to_owned(), |text, (from, to)| text.replace(from, to))
}

/// Returns the disk that `device` is, or is a partition of.
fn whole_disk(tree: &Tree, device: &Path) -> Option<PathBuf> {
    let device = tree.resolve(device).ok()?;
    let mut candidates = device.ancestors().take(2);
    let disk = candidates.find(|it| tree.exists(it.join("queue")))?;
    Some(disk.to_owned())
}

fn stack(tree: &Tree, device: &Path) -> Option<Vec<Disk>> {
    let mut pending = vec![whole_disk(tree, device)?];
    let mut seen = BTreeSet::new();
    let mut disks = Vec::new();
    while let Some(path) = pending.pop() {
        if !seen.insert(path.clone()) {
            continue;
        }
        let slaves = tree.list(path.join("slaves")).into_iter();
        let slaves = slaves.map(|name| path.join("slaves").join(name));
        let lower = slaves.chain(nvme_paths(tree, &name_of(&path)));
        let lower: Vec<PathBuf> = lower.filter_map(|it| whole_disk(tree, &it)).collect();
        pending.extend(lower.iter().cloned());
        disks.push(Disk { path, lower });
    }
    Some(disks)
}

/// With native multipath, `nvme0n1` is virtual. Its queues belong to hidden devices such as
/// `nvme0c3n1`, one for each controller.
fn nvme_paths(tree: &Tree, name: &str) -> Vec<PathBuf> {
    let numbers = name.strip_prefix("nvme").and_then(|it| it.split_once('n'));
    let Some((subsystem, namespace)) = numbers else {
        return Vec::new();
    };
    let (prefix, suffix) = (format!("nvme{subsystem}c"), format!("n{namespace}"));
    let names = tree.list("/sys/block").into_iter();
    let paths = names.filter(|it| it.starts_with(&prefix) && it.ends_with(&suffix));
    paths.map(|it| Path::new("/sys/block").join(it)).collect()
}
