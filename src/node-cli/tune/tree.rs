//! Access to sysfs and procfs, or to a copy of them under another directory.
//!
//! Every path that enters or leaves this module is absolute as the inspected host sees it.

use std::fs::{self, File};
use std::io::{self, Error, ErrorKind, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Component, Path, PathBuf};

use anyhow::{Context, Result, ensure};
use nix::libc;

/// In bytes. The largest file is `mountinfo` on a host with thousands of containers.
const FILE_SIZE_MAX: u64 = 16 << 20;

/// The highest CPU number that Linux can be built for.
const CPU_MAX: usize = 8191;

/// The last components of the files that `apply` and `undo` may write.
const TUNABLES: [&str; 15] = [
    "scaling_governor",
    "power/pm_qos_resume_latency_us",
    "smp_affinity_list",
    "queue/scheduler",
    "transparent_hugepage/enabled",
    "transparent_hugepage/defrag",
    "sys/kernel/numa_balancing",
    "sys/vm/zone_reclaim_mode",
    "sys/vm/swappiness",
    "sys/net/ipv4/tcp_rmem",
    "sys/net/ipv4/tcp_wmem",
    "sys/net/ipv4/tcp_slow_start_after_idle",
    "sys/net/core/rmem_max",
    "sys/net/core/wmem_max",
    "sys/net/core/somaxconn",
];

/// Returns whether `tune` may write this file. `write_cache` and `cache_type` are deliberately
/// absent, because they decide whether flushes reach a disk.
pub(super) fn is_tunable(path: &Path) -> bool {
    (path.starts_with("/sys") || path.starts_with("/proc"))
        && !path.components().any(|it| it == Component::ParentDir)
        && TUNABLES.iter().any(|name| path.ends_with(name))
}

/// The root directory of the inspected host.
pub(super) struct Tree {
    root: PathBuf,
}

impl Tree {
    pub(super) fn open(root: &Path) -> Result<Tree> {
        let name = root.display();
        let root = fs::canonicalize(root).with_context(|| format!("cannot open --root {name}"))?;
        ensure!(root.is_dir(), "--root {name} is not a directory");
        Ok(Tree { root })
    }

    pub(super) fn of_this_host() -> Tree {
        Tree { root: "/".into() }
    }

    pub(super) fn is_this_host(&self) -> bool {
        self.root == Path::new("/")
    }

    /// Returns where `path` is on this machine, without following links.
    pub(super) fn locate(&self, path: &Path) -> PathBuf {
        self.root.join(path.strip_prefix("/").unwrap_or(path))
    }

    /// Follows links. A link out of the root is an error, so a copy never affects this host.
    pub(super) fn resolve(&self, path: impl AsRef<Path>) -> io::Result<PathBuf> {
        let target = fs::canonicalize(self.locate(path.as_ref()))?;
        match target.strip_prefix(&self.root) {
            Ok(inside) => Ok(Path::new("/").join(inside)),
            Err(_) => Err(Error::other("a link leads out of --root")),
        }
    }

    pub(super) fn exists(&self, path: impl AsRef<Path>) -> bool {
        self.resolve(path).is_ok()
    }

    /// Returns the text of a file without surrounding white space. The error names the file.
    pub(super) fn read(&self, path: impl AsRef<Path>) -> io::Result<String> {
        let path = path.as_ref();
        let mut bytes = Vec::new();
        let read = self.resolve(path).and_then(|resolved| {
            // A FIFO in a copied tree must not block.
            let mut options = File::options();
            let options = options.read(true).custom_flags(libc::O_NONBLOCK);
            let file = options.open(self.locate(&resolved))?;
            file.take(FILE_SIZE_MAX).read_to_end(&mut bytes)
        });
        read.map_err(|error| {
            let message = format!("cannot read {}: {error}", path.display());
            Error::new(error.kind(), message)
        })?;
        Ok(String::from_utf8_lossy(&bytes).trim().to_owned())
    }

    /// Returns a setting in the form in which it is written: of `a [b] c`, only `b`.
    pub(super) fn value(&self, path: impl AsRef<Path>) -> io::Result<String> {
        let text = self.read(&path)?;
        let selected = text.split_once('[').and_then(|it| it.1.split_once(']'));
        let words = selected.map_or(&*text, |it| it.0).split_whitespace();
        let value = words.collect::<Vec<_>>().join(" ");
        if value.is_empty() || value.contains(char::is_control) {
            Err(unexpected(path.as_ref()))
        } else {
            Ok(value)
        }
    }

    pub(super) fn number(&self, path: impl AsRef<Path>) -> io::Result<u64> {
        let value = self.value(&path)?;
        value.parse().map_err(|_| unexpected(path.as_ref()))
    }

    /// Reads a list such as `0-3,8`, and returns its CPUs in ascending order.
    pub(super) fn cpus(&self, path: impl AsRef<Path>) -> io::Result<Vec<usize>> {
        parse_cpus(&self.read(&path)?).ok_or_else(|| unexpected(path.as_ref()))
    }

    /// Returns the sorted names in a directory; none if it cannot be read.
    pub(super) fn list(&self, path: impl AsRef<Path>) -> Vec<String> {
        let entries = self.resolve(path);
        let entries = entries.and_then(|path| fs::read_dir(self.locate(&path)));
        let entries = entries.into_iter().flatten().flatten();
        let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
        let mut names: Vec<String> = names.collect();
        names.sort();
        names
    }

    /// Returns whether the file's mode forbids writing. The kernel enforces that for root too.
    pub(super) fn is_read_only(&self, path: &Path) -> bool {
        fs::metadata(self.locate(path)).is_ok_and(|it| it.permissions().readonly())
    }

    /// Writes a setting and checks that it took effect.
    pub(super) fn set(&self, path: &Path, value: &str) -> io::Result<()> {
        let resolved = self.resolve(path)?;
        if !is_tunable(&resolved) {
            return Err(Error::other("it is not a setting that Ringlog tunes"));
        }
        if self.is_read_only(&resolved) {
            return Err(Error::new(ErrorKind::PermissionDenied, "it is read-only"));
        }
        let mut options = File::options();
        let options = options.write(true).truncate(true);
        let mut file = (options.custom_flags(libc::O_NONBLOCK)).open(self.locate(&resolved))?;
        file.write_all(format!("{value}\n").as_bytes())?;
        match self.value(&resolved)? {
            now if now == value => Ok(()),
            now => Err(Error::other(format!("the kernel kept the value {now}"))),
        }
    }
}

/// The error for a file whose contents have an unknown format.
pub(super) fn unexpected(path: &Path) -> Error {
    let message = format!("{} has unexpected contents", path.display());
    Error::new(ErrorKind::InvalidData, message)
}

/// Returns the last component of a path.
pub(super) fn name_of(path: &Path) -> String {
    let name = path.file_name().unwrap_or_default();
    name.to_string_lossy().into_owned()
}

fn parse_cpus(text: &str) -> Option<Vec<usize>> {
    let mut cpus = std::collections::BTreeSet::new();
    for entry in text.split_terminator(',') {
        let (first, last) = entry.split_once('-').unwrap_or((entry, entry));
        let (first, last): (usize, usize) = (first.parse().ok()?, last.parse().ok()?);
        if first > last || last > CPU_MAX {
            return None;
        }
        cpus.extend(first..=last);
    }
    Some(cpus.into_iter().collect())
}

#[cfg(test)]
mod tests {
    use ringlog_broker::server::cpu_list_text;

    use super::*;

    #[test]
    fn cpu_lists_survive_formatting_and_invalid_ones_are_rejected() {
        let mut random = fastrand::Rng::with_seed(37);
        for _ in 0..200 {
            let cpus: Vec<usize> = (0..random.usize(0..70)).filter(|_| random.bool()).collect();
            assert_eq!(parse_cpus(&cpu_list_text(&cpus)), Some(cpus));
        }
        for text in ["x", "3-1", "1,,2", "-1", "0-99999999999", "(null)"] {
            assert_eq!(parse_cpus(text), None, "{text}");
        }
    }

    #[test]
    fn only_listed_kernel_settings_are_tunable() {
        assert!(is_tunable(Path::new("/sys/block/sda/queue/scheduler")));
        for path in [
            "/sys/block/sda/queue/write_cache",
            "/sys/block/vda/cache_type",
            "/etc/queue/scheduler",
            "/sys/../etc/queue/scheduler",
        ] {
            assert!(!is_tunable(Path::new(path)), "{path}");
        }
    }
}
