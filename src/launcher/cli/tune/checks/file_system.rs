//! The type and the mount options of each log directory's file system. Nothing is remounted.

use crate::cli::tune::finding::{Advice, Finding};
use crate::cli::tune::host::Host;
use crate::cli::tune::storage::{LogDir, Mount};
use crate::cli::tune::tree::{Tree, name_of};
use crate::io::xfs_hides_flush_errors;

/// The options that stop flushes, bypass direct I/O, or make every write synchronous.
const HARMFUL_OPTIONS: [&str; 4] = ["nobarrier", "barrier=0", "data=journal", "sync"];

pub(super) fn check(host: &Host) -> Vec<Finding> {
    let of_each = host.log_dirs.iter().map(|it| findings(host.tree, it));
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
        recommended: format!("none of {}", HARMFUL_OPTIONS.join(", ")),
        reason: "Without barriers, flushes do not reach the disk. Data journaling writes every \
                 record twice, and `sync` defeats group commit.",
    };
    match &log_dir.mount {
        Ok(mount) => [
            judge_type(tree, mount, kind),
            judge_options(tree, mount, options),
        ],
        Err(error) => [kind.unknown(error), options.unknown(error)],
    }
}

fn device_name(mount: &Mount) -> String {
    mount.device.as_deref().map(name_of).unwrap_or_default()
}

fn judge_type(tree: &Tree, mount: &Mount, advice: Advice) -> Finding {
    if mount.file_system == "xfs"
        && let Ok(release) = tree.read("/proc/sys/kernel/osrelease")
        && xfs_hides_flush_errors(&release)
    {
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
    match tree.read(format!("/sys/fs/ext4/{}/journal_task", device_name(mount))) {
        Ok(task) if task == "<none>" => advice.judge(false, "ext4 without a journal"),
        Ok(_) => advice.judge(true, "ext4 with a journal"),
        Err(error) => advice.unknown(format!("ext4; {error}")),
    }
}

fn judge_options(tree: &Tree, mount: &Mount, advice: Advice) -> Finding {
    // mountinfo omits the options that ext4 takes from its superblock.
    let of_ext4 = tree.read(format!("/proc/fs/ext4/{}/options", device_name(mount)));
    let of_ext4 = of_ext4.unwrap_or_default();
    let is_set = |option: &&str| {
        mount.options.iter().any(|it| it == option) || of_ext4.lines().any(|it| it == *option)
    };
    let harmful: Vec<&str> = HARMFUL_OPTIONS.into_iter().filter(is_set).collect();
    match harmful.is_empty() {
        true => advice.judge(true, "no harmful option"),
        false => advice.judge(false, harmful.join(", ")),
    }
}
