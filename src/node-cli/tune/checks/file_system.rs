//! The type and the options of each log directory's file system. Nothing is remounted.

use std::path::Path;

use ringlog_io::{Caveat, FileSystem, FileSystemSetup, KernelFiles, MountEntry};

use crate::tune::finding::{Advice, Finding};
use crate::tune::host::Host;
use crate::tune::storage::{LogDir, Mount};
use crate::tune::tree::{Tree, name_of};

impl KernelFiles for Tree {
    fn text(&self, path: &str) -> Option<String> {
        self.read(path).ok()
    }

    fn names(&self, path: &str) -> Vec<String> {
        self.list(path)
    }
}

pub(super) fn check(host: &Host) -> Vec<Finding> {
    let directories = host.log_dirs.iter().chain(&host.journal_dir);
    let of_each = directories.map(|it| findings(host.tree, it));
    of_each.flatten().collect()
}

fn findings(tree: &Tree, log_dir: &LogDir) -> [Finding; 2] {
    let kind = Advice {
        check: "fs.type",
        subject: log_dir.path.display().to_string(),
        recommended: "xfs, or ext4 with a journal".to_owned(),
        reason: "Power-safe topics keep their guarantee only on these file systems, where one \
                 device flush also covers many partitions.",
    };
    let options = Advice {
        check: "fs.options",
        subject: kind.subject.clone(),
        recommended: "the defaults of mkfs and mount".to_owned(),
        reason: "Some options stop flushes or hide their failures, which can lose acknowledged \
                 records. Others keep partitions from sharing a flush.",
    };
    match &log_dir.mount {
        Ok(mount) => {
            let setup = read_setup(tree, mount, &log_dir.path);
            [
                judge_type(tree, mount, &setup, kind),
                judge_options(tree, &setup, options),
            ]
        }
        Err(error) => [kind.unknown(error), options.unknown(error)],
    }
}

fn read_setup(tree: &Tree, mount: &Mount, directory: &Path) -> FileSystemSetup {
    let entry = MountEntry {
        file_system: match &*mount.file_system {
            "ext2" | "ext3" | "ext4" => FileSystem::Ext4,
            "xfs" => FileSystem::Xfs,
            _ => FileSystem::Other(0),
        },
        device: &mount.device_number,
        device_name: mount.device.as_deref().map(name_of),
        options: &mount.options,
    };
    // A directory that the broker creates inherits its parent's attributes.
    let directory = Path::new(".").join(directory);
    let existing = directory.ancestors().find(|it| it.is_dir());
    FileSystemSetup::read(tree, &entry, existing.filter(|_| tree.is_this_host()))
}

fn judge_type(tree: &Tree, mount: &Mount, setup: &FileSystemSetup, advice: Advice) -> Finding {
    if setup.caveats().contains(&Caveat::OldXfs) {
        let release = tree.read("/proc/sys/kernel/osrelease").unwrap_or_default();
        let advice = Advice {
            recommended: "Linux 6.0 or later, or ext4 with a journal".to_owned(),
            reason: "Without Linux commit 7d839e325af2, XFS can report a failed flush as a \
                     success, so a failing disk can lose acknowledged records.",
            ..advice
        };
        return advice.judge(false, format!("xfs on Linux {release}"));
    }
    if mount.file_system != "ext4" {
        return advice.judge(mount.file_system == "xfs", &mount.file_system);
    }
    match setup.journal {
        Some(false) => advice.judge(false, "ext4 without a journal"),
        Some(true) => advice.judge(true, "ext4 with a journal"),
        None => advice.unknown("ext4; cannot read /sys/fs/ext4 or /proc/fs/ext4"),
    }
}

fn judge_options(tree: &Tree, setup: &FileSystemSetup, mut advice: Advice) -> Finding {
    let mut caveats = setup.caveats();
    caveats.retain(|caveat| match caveat {
        // `fs.type` reports these.
        Caveat::OtherFileSystem | Caveat::NoJournal | Caveat::NoCleanFlush | Caveat::OldXfs => {
            false
        }
        // A copy of procfs and sysfs has no file system to query.
        Caveat::Unreadable(_) => tree.is_this_host(),
        _ => true,
    });
    if caveats.is_empty() {
        return advice.judge(true, "no harmful option");
    }
    let settings: Vec<String> = caveats.iter().map(|it| it.setting()).collect();
    if caveats.iter().all(|it| matches!(it, Caveat::Unreadable(_))) {
        return advice.unknown(settings.join(", "));
    }
    let messages: Vec<String> = caveats.iter().map(Caveat::to_string).collect();
    advice.recommended = format!("{} ({})", advice.recommended, messages.join("; "));
    advice.judge(false, settings.join(", "))
}
