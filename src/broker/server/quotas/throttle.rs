//! A connection's quota buckets and its pauses.

use std::cell::{Cell, RefCell};
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use ringlog_protocol::types::Monotonic;
use ringlog_state::metadata::ClientQuotas;

use super::buckets::Bucket;

/// The longest pause after one request.
pub(in crate::server) const PAUSE_MAX: Duration = Duration::from_secs(300);

/// Pauses with a shorter break between them count as one in the profile.
const BREAK_MAX: Duration = Duration::from_millis(20);

/// The quota state of one connection.
#[derive(Default)]
pub(in crate::server) struct Throttle {
    paused_since: Cell<Monotonic>,
    paused_until: Cell<Monotonic>,
    pub(in crate::server) meter: RefCell<Option<Rc<Meter>>>,
}

impl Throttle {
    /// Continues the pauses of a connection that has moved. Its next request finds its buckets.
    pub(in crate::server) fn with_pauses(paused: Range<Monotonic>) -> Throttle {
        Throttle {
            paused_since: Cell::new(paused.start),
            paused_until: Cell::new(paused.end),
            meter: RefCell::default(),
        }
    }

    /// Delays the connection's next request for at least `time`.
    pub(in crate::server) fn pause(&self, now: Monotonic, time: Duration) {
        if now > self.paused_until.get() + BREAK_MAX {
            self.paused_since.set(now);
        }
        self.paused_until.update(|until| until.max(now + time));
    }

    /// Returns the latest series of pauses.
    pub(in crate::server) fn paused(&self) -> Range<Monotonic> {
        self.paused_since.get()..self.paused_until.get()
    }

    /// Returns how long the connection's next request must still wait.
    pub(in crate::server) fn time_left(&self, now: Monotonic) -> Duration {
        self.paused_until.get().since(now)
    }
}

/// The buckets of one user and client ID, valid until the quotas change.
pub(in crate::server) struct Meter {
    pub(in crate::server) quotas: Arc<ClientQuotas>,
    pub(in crate::server) client_id: String,
    pub(in crate::server) produce: Option<Arc<Bucket>>,
    pub(in crate::server) fetch: Option<Arc<Bucket>>,
    pub(in crate::server) request_time: Option<Arc<Bucket>>,
}

/// Rounds up, so that a paused client always gets a nonzero throttle time.
pub(in crate::server) fn throttle_time_ms(time: Duration) -> i32 {
    i32::try_from(time.min(PAUSE_MAX).as_micros().div_ceil(1000)).unwrap_or(i32::MAX)
}
