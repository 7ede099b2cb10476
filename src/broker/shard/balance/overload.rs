//! Notices within a fraction of a second that a shard with folded partitions is overloaded.
//!
//! The shard adds up the CPU time that it uses beyond an allowed share. That share is lower while
//! messages queue: producers that wait for their responses, and for followers, can be limited by a
//! shard that is idle half of the time. A queue alone also forms when another process has the core,
//! which spreading would not help. Background work does not count.

use std::time::Duration;

use ringlog_protocol::types::Monotonic;

use super::driver::Balance;
use crate::shard::kernel::core::Core;
use crate::shard::kernel::features::Feature;

/// The shortest time over which the shard is measured.
const WINDOW: Duration = Duration::from_millis(50);

const ALLOWED_PERCENT: u32 = 70;
const ALLOWED_PERCENT_WITH_QUEUE: u32 = 40;
const EXCESS_MAX: Duration = Duration::from_millis(100);
const QUEUE_DELAY_MIN: Duration = Duration::from_millis(1);

/// Lives on the shard that it watches.
pub(super) struct OverloadWatch {
    /// The start of the window, and the shard's CPU time then.
    began_at: Monotonic,
    busy_time: Duration,
    excess: Duration,
    /// A message to the shard has been delayed since `excess` was last zero.
    has_queue: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Verdict {
    Calm,
    /// The queue is worth measuring.
    Busy,
    Overloaded,
}

impl OverloadWatch {
    pub(super) fn new(now: Monotonic, busy_time: Duration) -> OverloadWatch {
        OverloadWatch {
            began_at: now,
            busy_time,
            excess: Duration::ZERO,
            has_queue: false,
        }
    }

    fn end_window(&mut self, now: Monotonic, busy_time: Duration) -> Verdict {
        let ended = std::mem::replace(self, OverloadWatch::new(now, busy_time));
        let (time, used) = (
            now.since(ended.began_at),
            busy_time.saturating_sub(ended.busy_time),
        );
        let percent = if ended.has_queue {
            ALLOWED_PERCENT_WITH_QUEUE
        } else {
            ALLOWED_PERCENT
        };
        let excess = (ended.excess + used).saturating_sub(time * percent / 100);
        if excess >= EXCESS_MAX {
            return Verdict::Overloaded;
        }
        (self.excess, self.has_queue) = (excess, ended.has_queue && !excess.is_zero());
        if used > time * ALLOWED_PERCENT_WITH_QUEUE / 100 {
            Verdict::Busy
        } else {
            Verdict::Calm
        }
    }
}

/// Returns whether this shard has folded partitions, and must now report an overload.
pub(super) fn check(core: &Core) -> bool {
    let mut watch = Balance::of(core).overload.borrow_mut();
    let Some(watch) = watch.as_mut() else {
        return false;
    };
    let now = core.reactor().now();
    let verdict = (now >= watch.began_at + WINDOW)
        .then(|| watch.end_window(now, core.reactor().foreground_time().unwrap_or_default()));
    core.report_work_from(watch.began_at + WINDOW);
    if verdict == Some(Verdict::Busy) {
        core.notify(core.reactor().shard(), move |core| {
            if let Some(watch) = Balance::of(core).overload.borrow_mut().as_mut() {
                watch.has_queue |= core.reactor().now().since(now) >= QUEUE_DELAY_MIN;
            }
        });
    }
    verdict == Some(Verdict::Overloaded)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Repeats windows with these percentages of CPU time, and returns the time of the overload.
    fn overload_ms(percentages: &[u32], has_queue: bool) -> Option<u64> {
        let mut watch = OverloadWatch::new(Monotonic(0), Duration::ZERO);
        percentages.iter().cycle().take(200).find_map(|&percent| {
            let busy_time = watch.busy_time + WINDOW * percent / 100;
            let verdict = watch.end_window(watch.began_at + WINDOW, busy_time);
            watch.has_queue |= has_queue && verdict == Verdict::Busy;
            (verdict == Verdict::Overloaded).then_some(watch.began_at.0 / 1_000_000)
        })
    }

    #[test]
    fn an_overload_needs_a_saturated_shard_or_a_busy_one_with_a_queue() {
        assert_eq!(overload_ms(&[100], true), Some(200));
        assert_eq!(overload_ms(&[100], false), Some(350));
        assert_eq!(overload_ms(&[100, 100, 0, 0], true), Some(700));
        assert_eq!(overload_ms(&[100, 100, 0, 0], false), None);
        assert_eq!(overload_ms(&[100, 100, 0, 0, 0, 0], true), None);
    }
}
