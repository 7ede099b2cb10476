//! Finds the directories of this process's cgroups, in version 1 or 2.

use std::fs;
use std::path::{Path, PathBuf};

pub(super) struct Cgroups {
    root: PathBuf,
    /// In the format of `/proc/self/cgroup`.
    list: String,
}

impl Cgroups {
    pub(super) fn of_this_process() -> Cgroups {
        let list = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
        Cgroups::new(Path::new("/sys/fs/cgroup"), &list)
    }

    pub(super) fn new(root: &Path, list: &str) -> Cgroups {
        Cgroups {
            root: root.to_owned(),
            list: list.to_owned(),
        }
    }

    /// Returns the cgroups that may have `controller`, and their ancestors. A container may see
    /// its own cgroup mounted at the root, which is the last ancestor.
    pub(super) fn directories(&self, controller: &str) -> Vec<PathBuf> {
        let lines = self.list.lines();
        let mut directories = Vec::new();
        for (names, cgroup) in lines.filter_map(|it| it.split_once(':')?.1.split_once(':')) {
            // Version 2 has no name, and is mounted at the root.
            if let Some(mount) = names.split(',').find(|it| ["", controller].contains(it)) {
                let ancestors = Path::new(cgroup.trim_start_matches('/')).ancestors();
                directories.extend(ancestors.map(|it| self.root.join(mount).join(it)));
            }
        }
        directories
    }

    /// Returns the lowest number in the files called `names` of those directories.
    pub(super) fn lowest_limit(&self, controller: &str, names: &[&str]) -> Option<u64> {
        let directories = self.directories(controller);
        let files = directories
            .iter()
            .flat_map(|directory| names.iter().map(|name| directory.join(name)));
        files
            .filter_map(|file| fs::read_to_string(file).ok()?.trim().parse().ok())
            .min()
    }
}
