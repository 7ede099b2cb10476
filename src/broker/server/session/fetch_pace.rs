//! Sizes the Fetch responses of a connection by how long its last one took.
//!
//! That time runs from the start of its reads to the client's next Fetch request, so it covers the
//! disk, the socket's buffers and the link. Only responses that left records unread are measured.

use std::time::Duration;

use ringlog_protocol::types::Monotonic;

/// A response should take no longer than this, which is far below the timeouts of clients.
const RESPONSE_TIME_MAX: Duration = Duration::from_secs(5);

/// A slow connection may still get this many bytes.
const SIZE_MIN: usize = 1 << 20;

#[derive(Clone, Copy, Default)]
pub(in crate::server) struct FetchPace {
    /// The start and the size of the response that is being measured.
    response: Option<(Monotonic, usize)>,
    /// Bytes that the last measured rate delivers in time; 0 before the first measurement.
    pub(in crate::server) proven_size: usize,
    /// Present once a response has taken too long.
    size_max: Option<usize>,
}

impl FetchPace {
    /// Returns the most bytes of records for the next response.
    pub(in crate::server) fn size_max(&self) -> usize {
        self.size_max.unwrap_or(usize::MAX)
    }

    /// Starts to measure a response with `size` bytes of records, whose reads began at `began`.
    pub(in crate::server) fn responding(self, began: Monotonic, size: usize) -> FetchPace {
        FetchPace {
            response: (size > 0).then_some((began, size)),
            ..self
        }
    }

    /// Ends the measurement, because the next request has arrived.
    pub(in crate::server) fn requested(self, now: Monotonic) -> FetchPace {
        let Some((began, size)) = self.response else {
            return self;
        };
        let time = now.since(began);
        let proven_size = (size as f64 * RESPONSE_TIME_MAX.div_duration_f64(time)) as usize;
        let size_max = if time > RESPONSE_TIME_MAX {
            Some(proven_size.max(SIZE_MIN))
        } else {
            self.size_max.map(|it| it.max(proven_size))
        };
        FetchPace {
            response: None,
            proven_size,
            size_max,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    fn after(pace: FetchPace, size: usize, time_ms: u64) -> FetchPace {
        let ended = Monotonic(0) + Duration::from_millis(time_ms);
        pace.responding(Monotonic(0), size).requested(ended)
    }

    #[test]
    fn only_a_late_response_lowers_the_limit_and_a_fast_one_raises_it() {
        let quick = after(FetchPace::default(), MIB, 1_000);
        assert_eq!((quick.proven_size, quick.size_max()), (5 * MIB, usize::MAX));
        let late = after(quick, 40 * MIB, 20_000);
        assert_eq!(late.size_max(), 10 * MIB);
        assert_eq!(after(late, MIB, 5_000).size_max(), 10 * MIB);
        assert_eq!(after(late, 0, 60_000).size_max(), 10 * MIB);
        assert_eq!(after(late, MIB, 60_000).size_max(), SIZE_MIN);
        assert_eq!(after(late, 10 * MIB, 500).size_max(), 100 * MIB);
        assert_eq!(after(late, MIB, 0).size_max(), usize::MAX);
    }
}
