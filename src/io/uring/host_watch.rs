//! Observes from outside the causes of stalls that a shard cannot see itself.
//!
//! No shard does this, because reading the files of a cgroup can block.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

use ringlog_protocol::types::{Monotonic, ShardId};

use super::cgroups::Cgroups;
use super::wakes::locked;

/// Covers the longest profiling window.
const TICK_COUNT_MAX: usize = 20 << 10;

/// A thread that wakes less late was not paused.
const LATE_MIN: Duration = Duration::from_millis(20);

/// The longest period of a CPU quota.
const QUOTA_PERIOD_MAX: Duration = Duration::from_secs(1);

static STORES: Mutex<Vec<Weak<MappedStore>>> = Mutex::new(Vec::new());

/// The process's activity between two ticks of the watchdog.
#[derive(Clone, Debug, Default)]
pub struct HostTick {
    pub span: Range<Monotonic>,
    /// How late the watchdog itself woke.
    pub late: Duration,
    /// How long a cgroup's CPU quota throttled the process.
    pub throttled: Duration,
    /// Bytes from and to block devices.
    pub read_size: u64,
    pub written_size: u64,
    /// A cgroup's lowest limit on the bytes per second to a device, if the process has written.
    pub write_limit: Option<u64>,
    /// The shards that were storing to a mapped file at the end, with its path.
    pub storing: Vec<(ShardId, Arc<Path>)>,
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

struct Entry {
    span: Range<Instant>,
    tick: HostTick,
}

/// The throttling by one cgroup's quota.
#[derive(Default)]
struct Throttling {
    total: Duration,
    grew_at: Option<Instant>,
}

/// The history of the process, and its totals at the last tick.
pub(super) struct HostWatch {
    /// The ticks in which something happened, the oldest first.
    entries: VecDeque<Entry>,
    at: Instant,
    /// When the watchdog should wake next.
    due_at: Instant,
    /// By the path of `cpu.stat`.
    throttling: BTreeMap<PathBuf, Throttling>,
    io_sizes: [u64; 2],
}

impl HostWatch {
    pub(super) fn new(interval: Duration) -> HostWatch {
        let at = Instant::now();
        let mut watch = HostWatch {
            entries: VecDeque::new(),
            at,
            due_at: at + interval,
            throttling: BTreeMap::new(),
            io_sizes: [0; 2],
        };
        watch.measure();
        watch
    }

    /// Records a tick of the watchdog, which then sleeps for `interval`.
    pub(super) fn tick(&mut self, interval: Duration) {
        self.record();
        self.due_at = self.at + interval;
    }

    /// Returns the history up to this moment, on a clock that showed `now` at `instant`.
    pub(super) fn ticks(&mut self, instant: Instant, now: Monotonic) -> Vec<HostTick> {
        // A stall may have ended since the last tick.
        self.record();
        let convert =
            |at: Instant| now.before(instant.duration_since(at)) + at.duration_since(instant);
        let ticks = self.entries.iter().map(|it| HostTick {
            span: convert(it.span.start)..convert(it.span.end),
            ..it.tick.clone()
        });
        ticks.collect()
    }

    fn record(&mut self) {
        let mut tick = self.measure();
        let span = self.at..Instant::now();
        self.at = span.end;
        tick.late = span.end.duration_since(self.due_at.max(span.start));
        let is_stalled = tick.late >= LATE_MIN || !tick.throttled.is_zero();
        let has_io = tick.read_size > 0 || tick.write_limit.is_some();
        if is_stalled || has_io || !tick.storing.is_empty() {
            if self.entries.len() == TICK_COUNT_MAX {
                self.entries.pop_front();
            }
            self.entries.push_back(Entry { span, tick });
        }
    }

    fn measure(&mut self) -> HostTick {
        let cgroups = Cgroups::of_this_process();
        let mut tick = HostTick {
            throttled: self.throttled_time(&cgroups, Instant::now()),
            ..HostTick::default()
        };
        if let Ok(text) = fs::read_to_string("/proc/self/io") {
            let sizes = ["read_bytes: ", "write_bytes: "].map(|it| field(&text, it).unwrap_or(0));
            tick.read_size = sizes[0].saturating_sub(self.io_sizes[0]);
            tick.written_size = sizes[1].saturating_sub(self.io_sizes[1]);
            self.io_sizes = sizes;
        }
        if tick.written_size > 0 {
            tick.write_limit = write_limit(&cgroups);
        }
        let stores = Vec::from_iter(locked(&STORES).iter().filter_map(Weak::upgrade));
        let running = stores.iter().filter(|it| it.is_running.load(Relaxed));
        tick.storing = running.map(|it| (it.shard, Arc::clone(&it.path))).collect();
        tick
    }

    /// Returns the largest increase in the process's cgroups, and in those that it has just left.
    fn throttled_time(&mut self, cgroups: &Cgroups, now: Instant) -> Duration {
        let files = stat_files(cgroups);
        for file in &files {
            self.throttling.entry(file.clone()).or_default();
        }
        let (mut longest, previous_at) = (Duration::ZERO, self.at);
        self.throttling.retain(|file, known| {
            let text = fs::read_to_string(file).unwrap_or_default();
            let total = field(&text, "throttled_usec ").map(Duration::from_micros);
            let total = total.or(field(&text, "throttled_time ").map(Duration::from_nanos));
            let total = total.unwrap_or(known.total);
            longest = longest.max(total.saturating_sub(known.total));
            // The kernel counts a throttling when it ends. Leaving the cgroup ends it uncounted.
            let is_recent = |at: &Instant| previous_at.duration_since(*at) <= QUOTA_PERIOD_MAX;
            let has_left = !files.contains(file);
            if let Some(at) = known.grew_at.filter(|at| has_left && is_recent(at)) {
                longest = longest.max(now.duration_since(at));
            }
            if std::mem::replace(&mut known.total, total) < total {
                known.grew_at = Some(now);
            }
            !has_left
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

/// Version 1 lists `8:0 1000`, and version 2 `8:0 rbps=max wbps=1000 riops=max wiops=max`.
fn write_limit(cgroups: &Cgroups) -> Option<u64> {
    let directories = cgroups.directories("blkio");
    let names = ["blkio.throttle.write_bps_device", "io.max"];
    let files = directories
        .iter()
        .flat_map(|it| names.map(|name| it.join(name)));
    let text: String = files.filter_map(|it| fs::read_to_string(it).ok()).collect();
    let words = text.split_whitespace();
    words
        .filter_map(|it| it.trim_start_matches("wbps=").parse().ok())
        .min()
}

/// Returns `cpu.stat` of each cgroup that can have a quota. The host's root cgroup has none, and
/// its statistics are the costliest to read.
fn stat_files(cgroups: &Cgroups) -> BTreeSet<PathBuf> {
    let limits = ["cpu.max", "cpu.cfs_quota_us"];
    let directories = cgroups.directories("cpu").into_iter();
    let limited = directories.filter(|it| limits.iter().any(|name| it.join(name).exists()));
    limited.map(|it| it.join("cpu.stat")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the throttled milliseconds of ticks. Each has its time in ms, the total of the
    /// parent cgroup, and whether the process is below that. Both versions must agree.
    fn throttled_ms<const N: usize>(ticks: [(u64, u64, bool); N]) -> [u128; N] {
        let versions = [
            ("0::/a/b\n", "a", "cpu.max", "throttled_usec N000"),
            (
                "3:cpuset:/c\n2:cpu,cpuacct:/a/b\n",
                "cpu/a",
                "cpu.cfs_quota_us",
                "throttled_time N000000",
            ),
        ];
        let [one, other] = versions.map(|(list, parent, limit, line)| {
            let root = tempfile::tempdir().unwrap();
            let parent = root.path().join(parent);
            fs::create_dir_all(&parent).unwrap();
            fs::write(parent.join(limit), "").unwrap();
            let mut watch = HostWatch::new(Duration::ZERO);
            watch.throttling.clear();
            let began = watch.at;
            ticks.map(|(at_ms, total_ms, is_inside)| {
                let text = line.replace('N', &total_ms.to_string());
                fs::write(parent.join("cpu.stat"), text).unwrap();
                let cgroups = Cgroups::new(root.path(), if is_inside { list } else { "0::/\n" });
                let now = began + Duration::from_millis(at_ms);
                let time = watch.throttled_time(&cgroups, now);
                watch.at = now;
                time.as_millis()
            })
        });
        assert_eq!(one, other);
        one
    }

    #[test]
    fn throttling_of_a_parent_cgroup_counts_until_the_process_has_left() {
        let ticks = [
            (0, 5, true),
            (2000, 5, true),
            (2250, 7, false),
            (2500, 9, false),
        ];
        assert_eq!(throttled_ms(ticks), [5, 0, 2, 0]);
    }

    #[test]
    fn the_lowest_write_limit_of_either_version_counts() {
        let root = tempfile::tempdir().unwrap();
        let cgroups = Cgroups::new(root.path(), "7:blkio:/a\n0::/a/b\n");
        assert_eq!(write_limit(&cgroups), None);
        for (file, text, expected) in [
            ("a/b/io.max", "8:0 rbps=5 wbps=max riops=5 wiops=5\n", None),
            (
                "a/io.max",
                "8:0 rbps=max wbps=900 riops=max wiops=max\n",
                Some(900),
            ),
            (
                "blkio/a/blkio.throttle.write_bps_device",
                "8:0 950\n8:16 700\n",
                Some(700),
            ),
        ] {
            let file = root.path().join(file);
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, text).unwrap();
            assert_eq!(write_limit(&cgroups), expected, "{text}");
        }
    }

    #[test]
    fn throttling_that_ends_by_leaving_the_cgroup_counts() {
        let ticks = [(400, 398, true), (1600, 398, false), (1850, 398, false)];
        assert_eq!(throttled_ms(ticks), [398, 1200, 0]);
    }

    #[test]
    fn the_history_has_a_pause_that_the_watchdog_has_yet_to_see() {
        let (mut watch, pause) = (HostWatch::new(Duration::ZERO), Duration::from_secs(2));
        watch.at -= pause;
        watch.due_at = watch.at;
        let now = Monotonic(0) + Duration::from_secs(10);
        let ticks = watch.ticks(Instant::now(), now);
        assert!(ticks[0].late >= pause && ticks[0].span.contains(&now.before(pause / 2)));
        watch.tick(Duration::ZERO);
        let late: Duration = watch.entries.iter().map(|it| it.tick.late).sum();
        assert!(
            late <= watch.at - watch.entries[0].span.start,
            "it counts once"
        );
    }
}
