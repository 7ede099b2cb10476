//! What the write path decides from the disk's latency and its load, without I/O or shared state.
//!
//! No decision changes a guarantee.

use std::time::Duration;

use super::estimate::{Awaited, DiskEstimate};

/// The window holds what the disk makes durable in this time. A longer target raises other clients'
/// p99, and a permanently shorter one costs throughput on some disks.
const HELD_TIME_WANTED: Duration = Duration::from_millis(10);

/// The target while an acknowledgement waits for a log that makes only small writes. It is half the
/// usual one, because that log waits for both the current and the next flush.
pub(super) const HELD_TIME_BESIDE_SMALL: Duration = Duration::from_millis(5);

/// In each turnover, a window grows by these bytes or shrinks by this fraction. The windows of one
/// disk therefore become equal (Chiu and Jain, 1989).
const GROWTH: usize = 256 << 10;
const SHRINKING: usize = 4;

/// The growth on a disk whose own latency sets the target. Its window turns over less often.
const HIGH_LATENCY_GROWTH: usize = 1 << 20;

/// What the writes that leave a window say about its size.
#[derive(Clone, Copy, Debug)]
pub(super) enum Pressure {
    /// They have missed [`held_time_wanted`].
    Late,
    /// They were in time, and a log waits for space.
    Wanted,
    None,
}

/// Returns the target for a disk that misses the usual one even without a queue. A smaller window
/// would shorten no wait there.
fn high_latency_target(latency: Option<Duration>) -> Option<Duration> {
    Some(2 * latency?).filter(|it| *it > HELD_TIME_WANTED)
}

/// Returns how long a write should stay in the window.
pub(super) fn held_time_wanted(
    disk: DiskEstimate,
    awaited: Awaited,
    is_beside_small: bool,
) -> Duration {
    high_latency_target(disk.of(awaited)).unwrap_or(if is_beside_small {
        HELD_TIME_BESIDE_SMALL
    } else {
        HELD_TIME_WANTED
    })
}

/// Returns the size of a window after `released` bytes have left it.
pub(super) fn window_size(
    disk: DiskEstimate,
    size: usize,
    released: usize,
    pressure: Pressure,
) -> usize {
    let growth = high_latency_target(disk.longest()).map_or(GROWTH, |_| HIGH_LATENCY_GROWTH);
    match pressure {
        Pressure::Late => size.saturating_sub(released / SHRINKING),
        Pressure::Wanted => size + growth * released / size,
        Pressure::None => size,
    }
}

/// Returns whether overlapping a flush with the next write is worth the CPU time of a sync.
pub(super) fn has_long_flushes(disk: DiskEstimate) -> bool {
    disk.longest() >= Some(HELD_TIME_WANTED)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_disk_gets_its_targets_its_growth_and_its_kind_of_flush() {
        // The round trip and a durable append in ms, and whether the window was at its floor.
        for (name, (round_trip, append, was_at_floor), expected) in [
            ("local", (0, 1, true), ([10, 10, 5], 256, false)),
            (
                "local with a queue",
                (0, 40, false),
                ([10, 10, 5], 256, false),
            ),
            ("slow flushes", (0, 40, true), ([10, 80, 80], 1024, true)),
            ("2 ms", (2, 30, false), ([10, 12, 12], 1024, false)),
            ("20 ms", (20, 45, true), ([40, 120, 120], 1024, true)),
        ] {
            let disk = DiskEstimate::default()
                .with_round_trip(Some(Duration::from_millis(round_trip)))
                .with(
                    Awaited::FileSystem,
                    Duration::from_millis(append),
                    was_at_floor,
                );
            let writes = [
                (Awaited::Device, false),
                (Awaited::FileSystem, false),
                (Awaited::FileSystem, true),
            ];
            let targets = writes.map(|it| held_time_wanted(disk, it.0, it.1).as_millis());
            let [late, wanted, idle] = [Pressure::Late, Pressure::Wanted, Pressure::None]
                .map(|it| window_size(disk, 4 << 20, 4 << 20, it) >> 10);
            assert_eq!((late, idle), (3072, 4096), "{name}");
            assert_eq!(
                (targets, wanted - idle, has_long_flushes(disk)),
                expected,
                "{name}"
            );
        }
    }
}
