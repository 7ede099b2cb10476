//! How much memory this process may use: the smaller of RAM and its cgroup's limit.

use std::fs;
use std::path::Path;

use nix::sys::sysinfo::sysinfo;

/// Returns the limit in bytes, or `None` if the system reports neither figure.
pub(crate) fn memory_limit() -> Option<u64> {
    let ram = sysinfo().ok().map(|info| info.ram_total());
    let cgroups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let cgroup = cgroup_limit(Path::new("/sys/fs/cgroup"), &cgroups);
    ram.into_iter().chain(cgroup).min()
}

/// Returns the lowest limit of the process's cgroup and its ancestors, in cgroup version 1 or 2.
/// A container may see its own cgroup mounted at the root, which is the last ancestor.
fn cgroup_limit(root: &Path, cgroups: &str) -> Option<u64> {
    let mut files = Vec::new();
    for line in cgroups.lines() {
        let mut fields = line.splitn(3, ':').skip(1);
        let (Some(controllers), Some(cgroup)) = (fields.next(), fields.next()) else {
            continue;
        };
        let (mount, names): (_, &[&str]) = if controllers.is_empty() {
            (root.to_owned(), &["memory.max", "memory.high"])
        } else if controllers.split(',').any(|name| name == "memory") {
            (root.join("memory"), &["memory.limit_in_bytes"])
        } else {
            continue;
        };
        for directory in Path::new(cgroup.trim_start_matches('/')).ancestors() {
            files.extend(names.iter().map(|name| mount.join(directory).join(name)));
        }
    }
    let limit_in = |file| fs::read_to_string(file).ok()?.trim().parse().ok();
    files.iter().filter_map(limit_in).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limit(files: &[(&str, &str)], cgroups: &str) -> Option<u64> {
        let root = tempfile::tempdir().unwrap();
        for (name, text) in files {
            let path = root.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        cgroup_limit(root.path(), cgroups)
    }

    #[test]
    fn lowest_limit_of_the_cgroup_and_its_ancestors_applies() {
        let unlimited = ("a/b/memory.max", "max\n");
        let parent = ("a/memory.max", "2000\n");
        let sibling = ("c/memory.max", "5\n");
        assert_eq!(limit(&[unlimited, sibling], "0::/a/b\n"), None);
        assert_eq!(
            limit(&[unlimited, parent, sibling], "0::/a/b\n"),
            Some(2000)
        );
        let high = ("a/b/memory.high", "1000\n");
        assert_eq!(limit(&[parent, high], "0::/a/b\n"), Some(1000));
    }

    #[test]
    fn container_sees_its_limit_at_the_root() {
        assert_eq!(limit(&[("memory.max", "300\n")], "0::/\n"), Some(300));
        let version_1 = [("memory/memory.limit_in_bytes", "400\n")];
        let cgroups = "5:cpu,cpuacct:/docker/1\n4:memory:/docker/1\n0::/\n";
        assert_eq!(limit(&version_1, cgroups), Some(400));
    }
}
