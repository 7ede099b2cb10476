//! How much memory this process may use: the smaller of RAM and its cgroup's limit.

use nix::sys::sysinfo::sysinfo;

use super::cgroups::Cgroups;

/// Returns the limit in bytes, or `None` if the system reports neither figure.
pub fn memory_limit() -> Option<u64> {
    let ram = sysinfo().ok().map(|info| info.ram_total());
    let cgroup = cgroup_limit(&Cgroups::of_this_process());
    ram.into_iter().chain(cgroup).min()
}

fn cgroup_limit(cgroups: &Cgroups) -> Option<u64> {
    let names = ["memory.max", "memory.high", "memory.limit_in_bytes"];
    cgroups.lowest_limit("memory", &names)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn limit(files: &[(&str, &str)], cgroups: &str) -> Option<u64> {
        let root = tempfile::tempdir().unwrap();
        for (name, text) in files {
            let path = root.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        cgroup_limit(&Cgroups::new(root.path(), cgroups))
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
