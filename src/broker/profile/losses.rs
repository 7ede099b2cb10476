//! Notices when a connection loses packets.
//!
//! The kernel holds back the requests that follow a lost packet until it is sent again. They keep
//! their arrival times, so they seem to wait in the socket for the request before them.

use std::cell::Cell;
use std::ops::Range;
use std::time::Duration;

use ringlog_protocol::types::Monotonic;

/// A shorter wait in the socket is not worth a system call.
const WAIT_MIN: Duration = Duration::from_millis(1);

/// A connection with requests is sampled this often, so that an old loss explains no new wait.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(10);

/// The samples of one connection's count of lost packets.
#[derive(Default)]
pub(super) struct Losses {
    count: Cell<u32>,
    sampled_at: Cell<Monotonic>,
    /// The latest sample in which the count had changed.
    noticed_at: Cell<Monotonic>,
}

impl Losses {
    /// Takes a sample if one is due after a request that has waited in the socket for `unread`.
    /// The requests that wait together share one.
    #[inline]
    pub(super) fn observe(
        &self,
        unread: &Range<Monotonic>,
        now: Monotonic,
        read_count: impl FnOnce() -> Option<u32>,
    ) {
        let sampled_at = self.sampled_at.get();
        let has_waited = unread.end.since(unread.start) >= WAIT_MIN && sampled_at < unread.start;
        if has_waited || now >= sampled_at + SAMPLE_INTERVAL {
            self.sampled_at.set(now);
            if read_count().is_some_and(|count| self.count.replace(count) != count) {
                self.noticed_at.set(now);
            }
        }
    }

    pub(super) fn are_noticed_after(&self, arrival: Monotonic) -> bool {
        self.noticed_at.get() > arrival
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_loss_explains_only_the_requests_that_waited_when_it_was_noticed() {
        let (losses, mut sample_count) = (Losses::default(), 0);
        let ms = |ms: u64| Monotonic(ms * 1_000_000);
        for (unread_ms, count, is_lossy) in [
            (100..100, 0, false),
            (200..400, 1, true),
            (300..401, 1, true),
            (500..700, 1, false),
            // The periodic sample takes a loss that delayed no request.
            (20_000..20_000, 2, true),
            (21_000..21_200, 2, false),
        ] {
            let unread = ms(unread_ms.start)..ms(unread_ms.end);
            losses.observe(&unread, ms(unread_ms.end + 1), || {
                sample_count += 1;
                Some(count)
            });
            assert_eq!(
                losses.are_noticed_after(unread.start),
                is_lossy,
                "{unread_ms:?}"
            );
        }
        assert_eq!(sample_count, 4);
    }
}
