//! Observes from outside what a shard cannot tell about its own stalls.
//!
//! The watchdog's thread does this, because reading the files of a cgroup can block.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

use super::wakes::locked;
use crate::types::{Monotonic, ShardId};

/// Covers the longest profiling window.
const TICK_COUNT_MAX: usize = 16 << 10;

/// A thread that wakes less late was not paused.
const LATE_MIN: Duration = Duration::from_millis(20);

static STORES: Mutex<Vec<Weak<MappedStore>>> = Mutex::new(Vec::new());

/// What happened to the process between two ticks of the watchdog.
#[derive(Clone, Debug, Default)]
pub(crate) struct HostTick {
    pub(crate) span: Range<Monotonic>,
    /// How late the watchdog itself woke.
    pub(crate) late: Duration,
    /// How long a cgroup's CPU quota throttled the process.
    pub(crate) throttled: Duration,
    /// Bytes from and to block devices.
    pub(crate) read_size: u64,
    pub(crate) written_size: u64,
    /// The shards that were storing to a mapped file at the end, with its path.
    pub(crate) storing: Vec<(ShardId, Arc<Path>)>,
}

/// Shows whether a shard is storing to a mapped file, where a page fault can block it.
pub(super) struct MappedStore {
    shard: ShardId,
    path: Arc<Path>,
    is_running: AtomicBool,
}

impl MappedStore {
    pub(super) fn register(shard: ShardId, path: &Path) -> Arc<MappedStore> {
        let store = Arc::new(MappedStore {
            shard,
            path: path.into(),
            is_running: AtomicBool::new(false),
        });
        let mut stores = locked(&STORES);
        stores.retain(|it| it.strong_count() > 0);
        stores.push(Arc::downgrade(&store));
        store
    }

    pub(super) fn set_running(&self, is_running: bool) {
        self.is_running.store(is_running, Relaxed);
    }
}

/// The ticks in which something happened, the oldest first.
#[derive(Clone, Default)]
pub(super) struct HostLog(Arc<Mutex<VecDeque<Entry>>>);

struct Entry {
    span: Range<Instant>,
    tick: HostTick,
}

impl HostLog {
    /// Returns the ticks on the clock of a reactor whose time is `now`.
    pub(super) fn ticks(&self, now: Monotonic) -> Vec<HostTick> {
        let instant = Instant::now();
        let convert = |at| now.before(instant.duration_since(at));
        let entries = locked(&self.0);
        let ticks = entries.iter().map(|it| HostTick {
            span: convert(it.span.start)..convert(it.span.end),
            ..it.tick.clone()
        });
        ticks.collect()
    }
}

/// The totals of the previous tick.
pub(super) struct HostWatch {
    log: HostLog,
    at: Instant,
    /// By the path of `cpu.stat`.
    throttled: BTreeMap<PathBuf, Duration>,
    io_sizes: [u64; 2],
}

impl HostWatch {
    pub(super) fn new(log: HostLog) -> HostWatch {
        let mut watch = HostWatch {
            log,
            at: Instant::now(),
            throttled: BTreeMap::new(),
            io_sizes: [0; 2],
        };
        watch.measure();
        watch
    }

    /// Records a tick that was due `interval` after the previous one.
    pub(super) fn tick(&mut self, interval: Duration) {
        let mut tick = self.measure();
        let span = self.at..Instant::now();
        self.at = span.end;
        tick.late = (span.end - span.start).saturating_sub(interval);
        let is_stalled = tick.late >= LATE_MIN || !tick.throttled.is_zero();
        if is_stalled || tick.read_size > 0 || !tick.storing.is_empty() {
            let mut entries = locked(&self.log.0);
            if entries.len() == TICK_COUNT_MAX {
                entries.pop_front();
            }
            entries.push_back(Entry { span, tick });
        }
    }

    fn measure(&mut self) -> HostTick {
        let mut tick = HostTick::default();
        if let Ok(cgroups) = fs::read_to_string("/proc/self/cgroup") {
            tick.throttled =
                self.throttled_time(&stat_files(Path::new("/sys/fs/cgroup"), &cgroups));
        }
        if let Ok(text) = fs::read_to_string("/proc/self/io") {
            let sizes = ["read_bytes: ", "write_bytes: "].map(|it| field(&text, it).unwrap_or(0));
            tick.read_size = sizes[0].saturating_sub(self.io_sizes[0]);
            tick.written_size = sizes[1].saturating_sub(self.io_sizes[1]);
            self.io_sizes = sizes;
        }
        let stores = Vec::from_iter(locked(&STORES).iter().filter_map(Weak::upgrade));
        let running = stores.iter().filter(|it| it.is_running.load(Relaxed));
        tick.storing = running.map(|it| (it.shard, Arc::clone(&it.path))).collect();
        tick
    }

    /// Returns the largest increase in `files` and in the cgroups that the process has just left.
    fn throttled_time(&mut self, files: &BTreeSet<PathBuf>) -> Duration {
        for file in files {
            self.throttled.entry(file.clone()).or_default();
        }
        let mut longest = Duration::ZERO;
        self.throttled.retain(|file, known| {
            let text = fs::read_to_string(file).unwrap_or_default();
            let total = field(&text, "throttled_usec ").map(Duration::from_micros);
            let total = total.or(field(&text, "throttled_time ").map(Duration::from_nanos));
            let total = total.unwrap_or(*known);
            longest = longest.max(total.saturating_sub(std::mem::replace(known, total)));
            files.contains(file)
        });
        longest
    }
}

fn field(text: &str, name: &str) -> Option<u64> {
    text.lines()
        .find_map(|it| it.strip_prefix(name))?
        .parse()
        .ok()
}

/// Returns `cpu.stat` of the process's cgroup and its ancestors, in cgroup version 1 or 2.
fn stat_files(root: &Path, cgroups: &str) -> BTreeSet<PathBuf> {
    let mut files = BTreeSet::new();
    let lines = cgroups
        .lines()
        .filter_map(|it| it.split_once(':')?.1.split_once(':'));
    for (controllers, cgroup) in lines {
        let Some(mount) = controllers.split(',').find(|it| ["", "cpu"].contains(it)) else {
            continue;
        };
        let directories = Path::new(cgroup.trim_start_matches('/')).ancestors();
        let directories = directories.map(|it| root.join(mount).join(it));
        // The host's root cgroup has no quota, and its statistics are the costliest to read.
        let limit = if mount.is_empty() {
            "cpu.max"
        } else {
            "cpu.cfs_quota_us"
        };
        let limited = directories.filter(|it| it.join(limit).exists());
        files.extend(limited.map(|it| it.join("cpu.stat")));
    }
    files
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn throttling_of_a_parent_cgroup_counts_in_both_versions() {
        for (cgroups, parent, limit, line) in [
            ("0::/a/b\n", "a", "cpu.max", "throttled_usec N000"),
            (
                "3:cpuset:/c\n2:cpu,cpuacct:/a/b\n",
                "cpu/a",
                "cpu.cfs_quota_us",
                "throttled_time N000000",
            ),
        ] {
            let root = tempfile::tempdir().unwrap();
            let parent = root.path().join(parent);
            fs::create_dir_all(&parent).unwrap();
            fs::write(parent.join(limit), "").unwrap();
            let mut watch = HostWatch::new(HostLog::default());
            watch.throttled.clear();
            let steps = [
                ("5", cgroups),
                ("5", cgroups),
                ("7", "0::/\n"),
                ("9", "0::/\n"),
            ];
            let increases = steps.map(|(ms, cgroups)| {
                fs::write(parent.join("cpu.stat"), line.replace('N', ms)).unwrap();
                watch
                    .throttled_time(&stat_files(root.path(), cgroups))
                    .as_millis()
            });
            assert_eq!(increases, [5, 0, 2, 0], "{cgroups}");
        }
    }
}
