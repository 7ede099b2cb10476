//! The routes that modelled disks and producers settle on.

use super::*;

/// A disk's rate in MB/s and its shortest wait in ms, through the journal and past it.
#[derive(Clone, Copy)]
struct Model([(f64, f64); 2]);

const FAST: Model = Model([(600.0, 0.3), (200.0, 1.0)]);
const LOW_BANDWIDTH: Model = Model([(60.0, 1.0), (105.0, 3.0)]);
const FEW_OPERATIONS: Model = Model([(60.0, 1.0), (20.0, 3.0)]);
const HIGH_LATENCY: Model = Model([(600.0, 20.0), (600.0, 60.0)]);

#[derive(Default)]
struct Rig {
    router: Router,
    now: Monotonic,
    /// The disk has half its rate for 150 ms in each second.
    is_uneven: bool,
}

impl Rig {
    /// Offers `offered` MB/s for five minutes, with at most `count` batches in flight. Returns the
    /// percentage of the time in which the journal took them.
    fn run(&mut self, disk: Model, size: usize, count: usize, offered: f64) -> u64 {
        let (end, mut journal_time) = (self.now + Duration::from_secs(300), Duration::ZERO);
        let round_trip = Duration::from_secs_f64(disk.0[0].1 / 1e3);
        self.router.ring_size.set(32 << 20);
        // The first batch finds no queue.
        self.router.waited(self.now, round_trip, Some(round_trip));
        while self.now < end {
            let is_journaled = self.router.wants_journal(size);
            let (capacity, wait_ms) = disk.0[usize::from(!is_journaled)];
            let is_slow = self.is_uneven && self.now.0 / 1_000_000 % 1_000 >= 850;
            let capacity = if is_slow { capacity / 2.0 } else { capacity };
            let window_kb = (size * count) as f64 / 1e3;
            let rate = offered.min(capacity).min(window_kb / wait_ms);
            let wait_ms = if rate < offered {
                window_kb / rate
            } else {
                wait_ms
            };
            let time = Duration::from_secs_f64(size as f64 / rate / 1e6);
            self.now = self.now + time;
            journal_time += time * u32::from(is_journaled);
            self.router.waited(
                self.now,
                Duration::from_secs_f64(wait_ms / 1e3),
                Some(round_trip),
            );
        }
        journal_time.as_secs() / 3
    }
}

#[test]
fn each_load_takes_the_route_that_serves_it_best() {
    for (name, disk, size, count, offered, expected) in [
        ("a fast disk", FAST, 32_000, 40, 1e9, 100..=100),
        (
            "the disk is the limit",
            LOW_BANDWIDTH,
            16_000,
            80,
            1e9,
            0..=2,
        ),
        (
            "only one write of each byte fits",
            LOW_BANDWIDTH,
            16_000,
            80,
            80.0,
            0..=2,
        ),
        (
            "both writes fit",
            LOW_BANDWIDTH,
            16_000,
            80,
            40.0,
            100..=100,
        ),
        (
            "operations are the limit",
            FEW_OPERATIONS,
            16_000,
            80,
            1e9,
            98..=100,
        ),
        (
            "latency is the limit",
            HIGH_LATENCY,
            16_000,
            80,
            1e9,
            100..=100,
        ),
        ("one large batch at a time", FAST, 100_000, 1, 1e9, 99..=100),
        ("bulk", FAST, 130_000, 40, 1e9, 0..=0),
        (
            "light, but too much for two writes",
            LOW_BANDWIDTH,
            130_000,
            40,
            62.0,
            0..=2,
        ),
    ] {
        let percentage = Rig::default().run(disk, size, count, offered);
        assert!(expected.contains(&percentage), "{name}: {percentage} %");
    }
}

#[test]
fn the_journal_returns_when_the_load_falls() {
    let mut rig = Rig::default();
    assert!(rig.run(LOW_BANDWIDTH, 16_000, 80, 1e9) <= 2);
    assert!(rig.run(LOW_BANDWIDTH, 16_000, 80, 10.0) >= 99);
}

#[test]
fn bulk_is_still_written_once_after_a_pause() {
    let (router, wait) = (Router::default(), Duration::from_millis(5));
    for millisecond in (1..500).chain(5_000..5_500) {
        assert!(!router.wants_journal(500_000), "{millisecond} ms");
        router.waited(
            Monotonic(0) + Duration::from_millis(millisecond),
            wait,
            None,
        );
    }
}

#[test]
fn the_journal_is_judged_only_after_its_ring_has_grown() {
    let (router, size) = (Router::default(), 60_000);
    router.waited(Monotonic(0), Duration::from_millis(1), None);
    let first_bypassed = (1..3_000).find(|&millisecond| {
        router.ring_grew(if millisecond < 2_000 { size } else { 0 });
        let now = Monotonic(0) + Duration::from_millis(millisecond);
        router.waited(now, Duration::from_millis(20), None);
        !router.wants_journal(size as usize)
    });
    assert!(first_bypassed > Some(2_000), "{first_bypassed:?}");
}

#[test]
fn bulk_is_written_twice_only_where_that_saves_round_trips() {
    let narrow = Model([(45.0, 20.0), (90.0, 60.0)]);
    for (name, disk, count, offered, expected) in [
        ("latency is the limit", HIGH_LATENCY, 40, 1e9, 99..=100),
        ("bandwidth is the limit", narrow, 40, 1e9, 0..=4),
        ("the producer is the limit", HIGH_LATENCY, 40, 50.0, 0..=2),
        ("the ring is too small", HIGH_LATENCY, 115, 1e9, 0..=0),
    ] {
        let percentage = Rig::default().run(disk, 130_000, count, offered);
        assert!(expected.contains(&percentage), "{name}: {percentage} %");
    }
}

#[test]
fn bulk_leaves_the_journal_when_the_disk_is_throttled() {
    let mut rig = Rig::default();
    rig.run(HIGH_LATENCY, 130_000, 40, 1e9);
    assert!(rig.router.allows_backlog(u64::MAX));
    let throttled = Model([(30.0, 20.0), (60.0, 60.0)]);
    assert!(rig.run(throttled, 130_000, 40, 1e9) <= 6);
}

#[test]
fn slow_moments_do_not_end_a_bypass_that_carries_more() {
    let mut rig = Rig {
        is_uneven: true,
        ..Rig::default()
    };
    let percentage = rig.run(Model([(60.0, 1.0), (70.0, 3.0)]), 16_000, 80, 1e9);
    assert!(percentage <= 2, "{percentage} %");
}

#[test]
fn a_bypass_ends_if_it_only_lengthens_the_waits() {
    let router = Router::default();
    router.waited(Monotonic(0), Duration::from_millis(1), None);
    let bypassed = (1..4_000).filter(|&millisecond| {
        let is_bypassed = !router.wants_journal(60_000);
        let wait = Duration::from_millis(if is_bypassed { 25 } else { 10 });
        router.waited(
            Monotonic(0) + Duration::from_millis(millisecond),
            wait,
            None,
        );
        is_bypassed
    });
    assert!((1..500).contains(&bypassed.count()));
}

#[test]
fn a_route_that_has_won_returns_soon_after_a_lull() {
    let mut rig = Rig::default();
    rig.run(LOW_BANDWIDTH, 16_000, 80, 1e9);
    for _ in 0..3 {
        rig.now = rig.now + Duration::from_secs(1);
        rig.router.waited(rig.now, Duration::from_millis(1), None);
    }
    assert!(rig.run(LOW_BANDWIDTH, 16_000, 80, 1e9) <= 2);
}
