//! How much a shard leaves to a disk at a time.
//!
//! A flush takes as long as what was written since the last one, whoever wrote it, and a write
//! waits for those before it. A disk that is given more than keeps it busy makes nobody faster and
//! everybody wait (design decision 21). So there is a window: logs that find it closed wait their
//! turn, and write in one piece what they have gathered by then.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::VecDeque;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use ringlog_base::types::Monotonic;
use ringlog_settings::config::FULL_BUDGET_SHARDS_MAX;

use super::disk_budget::DiskBudget;
use super::estimate::{Awaited, DiskEstimate, Periods};
use super::policy::{self, HELD_TIME_BESIDE_SMALL, Pressure};
use crate::log::LogDirectory;
use crate::log::log::LogInner;
use crate::log::plan::RoundPlan;
use crate::log::segment::WRITE_SIZE_MAX;
use crate::log::segment::align_down;

/// So long after a small write that had to wait, another is expected.
const SMALL_WRITES_EXPECTED: Duration = Duration::from_secs(1);

/// Its size at first, and the least, bytes.
const SIZE_INITIAL: usize = 4 << 20;
const SIZE_MIN: usize = 1 << 20;

/// The smallest part of a divided window, in bytes. Bulk writes must not pass for small ones.
const DIVIDED_SIZE_MIN: usize = 2 * SMALL_WRITE_SIZE_MAX;

/// So many writes have room at the same time.
const WRITES_MIN: usize = 4;

/// Writes up to this size, bytes, go ahead of larger ones that wait...
pub(in crate::log) const SMALL_WRITE_SIZE_MAX: usize = 64 << 10;

/// ... as long as so many bytes are with the disk beyond the window.
const SMALL_WRITES_SIZE_MAX: usize = 4 << 20;

/// A log counts as making only small writes after this many in a row. One write, or the mean size,
/// would misclassify busy logs.
pub(in crate::log) const SMALL_LOG_WRITES: u32 = 16;

/// Room in the window, and since when.
#[derive(Clone, Copy, Debug)]
pub(in crate::log) struct WindowShare {
    pub(in crate::log) size: usize,
    pub(in crate::log) since: Monotonic,
    /// Of a log that writes a little at a time, and has an acknowledgement waiting for it.
    pub(in crate::log) is_of_small_log: bool,
    pub(super) awaited: Awaited,
}

impl WindowShare {
    /// The share of several writes, since the first of them.
    pub(in crate::log) fn and(self, other: Option<WindowShare>) -> WindowShare {
        other.map_or(self, |other| WindowShare {
            size: self.size + other.size,
            since: self.since.min(other.since),
            is_of_small_log: self.is_of_small_log,
            awaited: self.awaited.max(other.awaited),
        })
    }
}

/// When a small write last had to wait for what others had left to the disk, on any shard: each has
/// a window of its own, but the disk is one. Clones are the same.
#[derive(Clone, Debug, Default)]
pub struct SmallWrites {
    /// [`Monotonic`]; 0 is never.
    last_waited: Arc<AtomicU64>,
    /// The windows of a disk also measure its latency together.
    periods: Arc<Periods>,
}

impl SmallWrites {
    fn waited(&self, now: Monotonic) {
        self.last_waited.store(now.0, Ordering::Relaxed);
    }

    fn are_expected(&self, now: Monotonic) -> bool {
        let last = self.last_waited.load(Ordering::Relaxed);
        last > 0 && now.since(Monotonic(last)) < SMALL_WRITES_EXPECTED
    }
}

/// A write is in it until it is as durable as its log's acknowledgements: until it was flushed in
/// class P, until it has completed in class K.
pub(in crate::log) struct WriteWindow {
    /// Before it is divided among the writing shards.
    size: Cell<usize>,
    size_max: usize,
    used: Cell<usize>,
    /// While the disk is the limit: the bytes that all shards share when their size is the least.
    planned_size_min: Cell<Option<usize>>,
    estimate: Cell<DiskEstimate>,
    pub(super) shared: OnceCell<Arc<DiskBudget>>,
    /// This shard is counted in [`DiskBudget::writer_count`].
    is_writer: Cell<bool>,
    small_writes: SmallWrites,
    /// In the order in which they came, each once.
    waiting: RefCell<VecDeque<Weak<LogInner>>>,
}

impl WriteWindow {
    pub(in crate::log) fn new(size_max: usize, small_writes: SmallWrites) -> WriteWindow {
        assert!(
            size_max as u64 >= WRITE_SIZE_MAX,
            "one write of {WRITE_SIZE_MAX} bytes must be possible"
        );
        WriteWindow {
            size: Cell::new(SIZE_INITIAL.min(size_max)),
            size_max,
            used: Cell::new(0),
            planned_size_min: Cell::new(None),
            estimate: Cell::default(),
            shared: OnceCell::new(),
            is_writer: Cell::new(false),
            small_writes,
            waiting: RefCell::default(),
        }
    }

    /// A disk with slow flushes shows only the bandwidth that its windows allow, hence the floor.
    pub(in crate::log) fn follow(&self, rounds: Option<RoundPlan>) {
        self.planned_size_min
            .set(rounds.map(|it| it.window_size_min().max(SIZE_MIN)));
    }

    fn writer_count(&self) -> usize {
        let shared = self.shared.get();
        shared.map_or(1, |it| it.writer_count.load(Ordering::Relaxed))
    }

    /// Returns this shard's part of a per-shard size: all of it unless many shards are writing.
    fn divided(&self, size: usize) -> usize {
        size * FULL_BUDGET_SHARDS_MAX / self.writer_count().max(FULL_BUDGET_SHARDS_MAX)
    }

    /// Returns the bytes that this shard may have outstanding now.
    fn limit(&self) -> usize {
        let size = self.size.get();
        // A second shard may start to write at any moment.
        let planned = self.planned_size_min.get().map_or(usize::MAX, |total| {
            total.saturating_mul(size) / SIZE_MIN / self.writer_count().max(2)
        });
        let limit = self.divided(size).min(planned);
        limit.clamp(DIVIDED_SIZE_MIN, self.size_max)
    }

    /// Returns the free bytes that a write needs. A planned window may be smaller than a few
    /// writes, and must not run empty between them.
    fn needed(&self, size: usize) -> usize {
        match self.planned_size_min.get() {
            Some(_) => size.min(self.limit() / WRITES_MIN),
            None => size,
        }
    }

    fn set_used(&self, used: usize) {
        self.used.set(used);
        let is_writer = used > SMALL_WRITE_SIZE_MAX;
        if let Some(shared) = self.shared.get()
            && self.is_writer.replace(is_writer) != is_writer
        {
            if is_writer {
                shared.writer_count.fetch_add(1, Ordering::Relaxed);
            } else {
                shared.writer_count.fetch_sub(1, Ordering::Relaxed);
            }
        }
    }

    /// Bytes of one write at most, so that others have room beside it.
    pub(in crate::log) fn write_size_max(&self) -> u64 {
        let limit = self.limit();
        // A small part of a divided window holds fewer writes; other shards keep the disk busy.
        let size = (limit.max(SIZE_MIN) / WRITES_MIN).min(limit);
        align_down(size as u64).min(WRITE_SIZE_MAX)
    }

    /// Takes room for a write; `false` makes the log wait its turn. Small ones do not wait behind
    /// large ones of others.
    pub(in crate::log) fn take(&self, log: &Rc<LogInner>, size: usize) -> bool {
        let beyond = if size <= SMALL_WRITE_SIZE_MAX && !log.core.borrow().placement.is_bulk {
            self.divided(SMALL_WRITES_SIZE_MAX)
        } else {
            0
        };
        let used = self.used.get();
        if used > 0 && used + self.needed(size) > self.limit() + beyond {
            self.enqueue(log);
            return false;
        }
        self.set_used(used + size);
        true
    }

    /// Makes a log wait after all others, unless it waits already.
    pub(in crate::log) fn enqueue(&self, log: &Rc<LogInner>) {
        if !log.waits_for_window.replace(true) {
            self.waiting.borrow_mut().push_back(Rc::downgrade(log));
        }
    }

    /// Returns whether a log waits for space.
    pub(in crate::log) fn is_wanted(&self) -> bool {
        !self.waiting.borrow().is_empty()
    }

    pub(in crate::log) fn expects_small_writes(&self, now: Monotonic) -> bool {
        self.small_writes.are_expected(now)
    }

    /// Gives room back; whether it is somebody's turn now.
    pub(in crate::log) fn release(
        &self,
        share: WindowShare,
        now: Monotonic,
        round_trip: Option<Duration>,
    ) -> bool {
        self.estimate.update(|it| it.with_round_trip(round_trip));
        self.set_used(self.used.get() - share.size);
        let is_wanted = self.is_wanted();
        let held = now.since(share.since);
        if share.is_of_small_log && held > HELD_TIME_BESIDE_SMALL {
            self.small_writes.waited(now);
        }
        let gives_way = !share.is_of_small_log && self.small_writes.are_expected(now);
        let target =
            |gives_way| policy::held_time_wanted(self.estimate.get(), share.awaited, gives_way);
        if share.size > SMALL_WRITE_SIZE_MAX {
            let is_at_floor = self.size.get() == SIZE_MIN;
            // The queue of another broker on the disk, with a similar target, stays below that.
            let is_shut = is_at_floor && held > 2 * target(false);
            let period = self.small_writes.periods.after_write(now, held, is_shut);
            self.estimate
                .update(|it| it.in_period(period).with(share.awaited, held, is_at_floor));
        }
        let pressure = if held > target(gives_way) {
            Pressure::Late
        } else if is_wanted {
            Pressure::Wanted
        } else {
            Pressure::None
        };
        self.adapt(share.size, pressure);
        is_wanted && self.has_room()
    }

    fn adapt(&self, released: usize, pressure: Pressure) {
        let size = self.size.get();
        let part = self.divided(size);
        // A divided window adapts at the same relative pace as a whole one.
        let released = released.saturating_mul(size) / part.max(DIVIDED_SIZE_MIN);
        let size_max = match self.shared.get() {
            Some(shared) if shared.is_window_max_set => {
                let count = self.writer_count();
                self.size_max * count.div_ceil(FULL_BUDGET_SHARDS_MAX).max(1)
            }
            _ => self.size_max,
        };
        let size = policy::window_size(self.estimate.get(), size, released, pressure);
        self.size.set(size.clamp(SIZE_MIN, size_max));
    }

    /// Whether a write of any size has room, so that who waits is called only for something.
    fn has_room(&self) -> bool {
        let used = self.used.get();
        used == 0 || used + self.needed(self.write_size_max() as usize) <= self.limit()
    }

    /// The logs whose turn it is: as many as would fill the room. To be called again afterwards,
    /// since not all of them may have something to write by now.
    pub(in crate::log) fn next(&self) -> Vec<Rc<LogInner>> {
        let mut next = Vec::new();
        if !self.has_room() {
            return next;
        }
        let mut room = self.limit().saturating_sub(self.used.get()) as u64;
        let mut waiting = self.waiting.borrow_mut();
        while room > 0
            && let Some(log) = waiting.pop_front()
        {
            if let Some(log) = log.upgrade() {
                log.waits_for_window.set(false);
                room = room.saturating_sub(log.core.borrow().unsubmitted_bytes());
                next.push(log);
            }
        }
        next
    }
}

impl LogDirectory {
    pub(in crate::log) fn estimate(&self) -> DiskEstimate {
        self.write_window()
            .estimate
            .get()
            .with_round_trip(self.disk().round_trip())
    }

    #[doc(hidden)]
    pub fn write_window_size(&self) -> usize {
        self.write_window().limit()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::write::disk_budget::tests::of_64_shards;

    const MIB: usize = 1 << 20;

    fn busy_windows(overrides: &[&str]) -> [WriteWindow; 64] {
        let budget = of_64_shards(overrides);
        std::array::from_fn(|_| {
            let window = WriteWindow::new(16 * MIB, SmallWrites::default());
            window.shared.get_or_init(|| Arc::clone(&budget));
            window.set_used(MIB);
            window
        })
    }

    /// Adapts the windows to a slow or a fast disk, and returns the sum of their limits.
    fn settle(windows: &[WriteWindow], pressure: Pressure) -> usize {
        for window in windows {
            for _ in 0..1100 {
                window.adapt(window.limit(), pressure);
            }
        }
        windows.iter().map(WriteWindow::limit).sum()
    }

    /// Keeps two shards' windows full for five minutes on a disk with one queue. Returns the rate
    /// in MB/s, and the mean time in the window in ms.
    fn saturate(latency_ms: u64, rate_mb: u64) -> (u64, u64) {
        let windows = [(); 2].map(|()| WriteWindow::new(16 * MIB, SmallWrites::default()));
        windows
            .iter()
            .for_each(|it| it.waiting.borrow_mut().push_back(Weak::new()));
        let (mut now, mut free_at) = (Monotonic(0), Monotonic(0));
        let (mut in_flight, mut total_size, mut weighted_ms) = (VecDeque::new(), 0, 0);
        while now < Monotonic(0) + Duration::from_secs(300) {
            for window in &windows {
                while window.has_room() {
                    let size = window.write_size_max() as usize;
                    window.set_used(window.used.get() + size);
                    free_at = free_at.max(now) + Duration::from_micros(size as u64 / rate_mb);
                    let share = WindowShare {
                        size,
                        since: now,
                        is_of_small_log: false,
                        awaited: Awaited::Device,
                    };
                    in_flight.push_back((
                        free_at + Duration::from_millis(latency_ms),
                        window,
                        share,
                    ));
                }
            }
            let (done_at, window, share) = in_flight.pop_front().unwrap();
            now = done_at;
            window.release(share, now, None);
            total_size += share.size as u64;
            weighted_ms += share.size as u64 * now.since(share.since).as_millis() as u64;
        }
        (total_size / 300_000_000, weighted_ms / total_size)
    }

    #[test]
    fn the_window_fills_a_disk_of_any_latency_and_keeps_its_queue_short() {
        for (latency_ms, rate_mb) in [(0, 400), (2, 600), (1, 50), (20, 125), (20, 600), (80, 250)]
        {
            let (rate, held_ms) = saturate(latency_ms, rate_mb);
            let floor_ms = latency_ms + 2 * SIZE_MIN as u64 / rate_mb / 1_000;
            let is_right = rate * 100 >= rate_mb * 85 && held_ms <= (floor_ms * 9 / 4).max(11);
            assert!(
                is_right,
                "{latency_ms} ms, {rate_mb} MB/s: {rate} MB/s in {held_ms} ms"
            );
        }
    }

    /// Keeps a window full from `now` on, with writes of the same duration. Returns its limits.
    fn turn_over(
        window: &WriteWindow,
        now: &mut Monotonic,
        (awaited, held_ms): (Awaited, u64),
        round_trip_ms: Option<u64>,
    ) -> [usize; 40] {
        window.waiting.borrow_mut().push_back(Weak::new());
        std::array::from_fn(|_| {
            let share = WindowShare {
                size: window.limit(),
                since: *now,
                is_of_small_log: false,
                awaited,
            };
            *now = *now + Duration::from_millis(held_ms);
            window.set_used(share.size);
            window.release(share, *now, round_trip_ms.map(Duration::from_millis));
            window.limit()
        })
    }

    #[test]
    fn the_window_opens_again_on_a_disk_that_stays_slower() {
        let window = &WriteWindow::new(16 * MIB, SmallWrites::default());
        let now = &mut Monotonic(0);
        turn_over(window, now, (Awaited::Device, 1), None);
        let limits = turn_over(window, now, (Awaited::Device, 40), None);
        assert!(
            limits.contains(&MIB) && limits[39] == 16 * MIB,
            "{limits:?}"
        );
    }

    #[test]
    fn another_shards_queue_does_not_pass_for_the_disks_latency() {
        let (periods, held) = (Periods::default(), Duration::from_millis(40));
        for count in 1..100 {
            let now = Monotonic(0) + held * count;
            assert_eq!(periods.after_write(now, held, count % 4 > 0), 0);
        }
    }

    #[test]
    fn a_distant_disk_without_a_queue_never_shrinks_the_window() {
        let window = &WriteWindow::new(16 * MIB, SmallWrites::default());
        // The measurements expire meanwhile.
        let now = &mut (Monotonic(0) + Duration::from_secs(28));
        let limits = [(Awaited::Device, 21), (Awaited::FileSystem, 62)]
            .map(|write| turn_over(window, now, write, Some(20)));
        assert!(limits.as_flattened().is_sorted(), "{limits:?}");
    }

    #[test]
    fn the_windows_of_64_busy_shards_hold_8_to_64_mib() {
        let windows = busy_windows(&[]);
        assert_eq!(windows[0].limit() * 64, 16 * MIB);
        assert_eq!(settle(&windows, Pressure::Late), 8 * MIB);
        assert_eq!(windows[0].write_size_max(), 128 << 10);
        assert_eq!(settle(&windows, Pressure::Wanted), 64 * MIB);
        assert_eq!(windows[0].write_size_max(), 256 << 10);
    }

    #[test]
    fn the_windows_of_a_busy_disk_shrink_to_its_bandwidth_and_can_still_grow() {
        let windows = &busy_windows(&[])[..8];
        let shared = windows[0].shared.get().unwrap();
        shared.writer_count.store(windows.len(), Ordering::Relaxed);
        assert_eq!(settle(windows, Pressure::Late), 4 * MIB);
        for window in windows {
            window.planned_size_min.set(Some(2 * MIB));
        }
        assert_eq!(settle(windows, Pressure::Late), 2 * MIB);
        assert!(settle(windows, Pressure::Wanted) > 8 * MIB);
    }

    #[test]
    fn one_busy_shard_among_64_has_its_whole_window() {
        let windows = busy_windows(&[]);
        for window in &windows[1..] {
            window.set_used(4096);
        }
        assert_eq!(settle(&windows[..1], Pressure::Wanted), 16 * MIB);
        assert_eq!(settle(&windows[..1], Pressure::Late), MIB);
    }

    #[test]
    fn every_shard_can_reach_an_explicit_maximum() {
        let windows = busy_windows(&["shard.write.window.max.bytes=16777216"]);
        assert_eq!(settle(&windows, Pressure::Wanted), 64 * 16 * MIB);
        assert_eq!(settle(&windows, Pressure::Late), 8 * MIB);
    }
}
