//! Limits the background bytes that are in flight to a disk.

use ringlog_protocol::metrics::{Distribution, Gauge};

use super::{Disk, IoClass};
use crate::{Permit, SharedPermit};

/// Parts of the budgets of a shard and of all shards.
type Permits = (Option<Permit>, Option<SharedPermit>);

impl Disk {
    pub(super) async fn budget(&self, class: IoClass, size: usize) -> Option<Permits> {
        self.acquire(class, size, true).await
    }

    /// One shard's reads may take all of a shared budget, because it may have all the partitions.
    pub(super) async fn read_budget(&self, class: IoClass, size: usize) -> Option<Permits> {
        let is_shared = self.shared_background.get().is_some();
        self.acquire(class, size, !is_shared).await
    }

    async fn acquire(&self, class: IoClass, size: usize, is_own: bool) -> Option<Permits> {
        if class == IoClass::Commit {
            return None;
        }
        let asked = self.reactor.now();
        self.metrics.adjust_gauge(Gauge::BackgroundWaiting, 1);
        let permit = if is_own {
            Some(self.background.acquire(size).await)
        } else {
            None
        };
        let shared = match self.shared_background.get() {
            Some(shared) => Some(shared.acquire(size.min(self.background.capacity())).await),
            None => None,
        };
        self.metrics.adjust_gauge(Gauge::BackgroundWaiting, -1);
        let waited = self.reactor.now().since(asked);
        self.metrics
            .record_time(Distribution::BackgroundWaitTime, waited);
        Some((permit, shared))
    }
}
