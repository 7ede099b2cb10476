//! Reports the segments whose future timestamps block retention by time.
//!
//! Each segment is logged once. One producer can affect thousands of partitions, so a shard also
//! limits its rate, and logs the remaining segments in later rounds.

use std::cell::Cell;
use std::time::Duration;

use ringlog_protocol::metrics::Gauge;
use ringlog_protocol::types::{Monotonic, Offset, date_time_text};
use ringlog_storage::log::FutureSegment;

use super::replica::Replica;
use crate::shard::kernel::core::Core;
use crate::shard::kernel::gauges::gauge;

/// A shard logs at most this many segments in the interval.
const WARNING_COUNT_MAX: u32 = 10;
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// The state of one replica.
#[derive(Default)]
pub(super) struct BlockedRetention {
    is_blocked: Cell<bool>,
    /// The base offset of the segment that was last logged.
    logged: Cell<Option<Offset>>,
}

/// The warnings of one shard in the current interval.
#[derive(Default)]
pub(super) struct BlockWarnings {
    interval_end: Cell<Monotonic>,
    count: Cell<u32>,
}

impl BlockWarnings {
    fn admit(&self, now: Monotonic) -> bool {
        if now >= self.interval_end.get() {
            self.interval_end.set(now + WARNING_INTERVAL);
            self.count.set(0);
        }
        self.count.update(|count| count.saturating_add(1));
        self.count.get() <= WARNING_COUNT_MAX
    }
}

/// Records what the latest round of retention has found in a partition.
pub(in crate::shard) fn record(core: &Core, replica: &Replica, blocker: Option<FutureSegment>) {
    let state = &replica.state.blocked_retention;
    state.is_blocked.set(blocker.is_some());
    let Some(blocker) = blocker.filter(|it| state.logged.get() != Some(it.base_offset)) else {
        return;
    };
    if !core.replicas.block_warnings.admit(core.reactor.now()) {
        return;
    }
    state.logged.set(Some(blocker.base_offset));
    logging::warn!(
        partition = %replica.log().partition(),
        segment = %format_args!("{:020}", blocker.base_offset),
        timestamp = %date_time_text(blocker.latest_time),
        "a timestamp in the future blocks retention by time for this segment and all later ones; \
         check the clocks of the producers and this broker, and set retention.bytes or delete the \
         segment's records"
    );
}

pub(in crate::shard) fn set_gauge(core: &Core) {
    let replicas = core.replicas.open.borrow();
    let blocked = (replicas.values()).filter(|it| it.state.blocked_retention.is_blocked.get());
    core.metrics
        .set_gauge(Gauge::RetentionBlockedPartitions, gauge(blocked.count()));
}
