//! Estimates how long each broker needs to copy what its replicas outside the ISRs lack.
//!
//! That is the outage if a partition needs such a replica: its lag, divided by the rate at which
//! the broker copies. The leaders measure both, so a broker that hangs cannot hide its lag.
//!
//! **Invariant:** a lag is unknown, and never 0, while any of those replicas has not been measured.

use std::collections::BTreeMap;
use std::time::Duration;

use ringlog_protocol::balance::BalanceView;
use ringlog_protocol::types::NodeId;

use super::draft::all_partitions;
use super::request::BrokerLag;
use crate::Controller;

impl BrokerLag {
    /// Returns `None` if the broker lacks records and copies none.
    fn catch_up_ms(self) -> Option<u64> {
        if self.bytes == 0 {
            return Some(0);
        }
        let rate = self.bytes_per_second;
        (rate > 0).then(|| self.bytes.saturating_mul(1000).div_ceil(rate))
    }
}

impl Controller {
    /// Counts each broker's replicas outside the ISRs, except those that a reassignment is adding.
    fn out_of_sync_counts(&self) -> BTreeMap<NodeId, usize> {
        let mut counts = BTreeMap::new();
        for (of, state) in all_partitions(&self.image) {
            for id in state.replicas.iter().filter(|id| !state.isr.contains(id)) {
                if !self.image.partition_extra(of).adding.contains(id) {
                    *counts.entry(*id).or_default() += 1;
                }
            }
        }
        counts
    }

    /// Returns `None` unless the leaders have measured as many replicas as are out of sync.
    fn lag_of(&self, id: NodeId, out_of_sync_count: usize) -> Option<BrokerLag> {
        let mut total = BrokerLag::default();
        if out_of_sync_count == 0 {
            return Some(total);
        }
        let leaders = self.image.brokers().map(|it| it.node_id);
        let leaders = leaders.filter(|it| self.image.is_active(*it));
        for lag in leaders.filter_map(|it| self.health(it)?.lags.get(&id)) {
            total += *lag;
        }
        (self.image.is_active(id) && total.replica_count >= out_of_sync_count).then_some(total)
    }

    /// Returns the time of each active or degraded broker, or `None` for one that is unknown.
    pub fn catch_up_times(&self) -> BTreeMap<NodeId, Option<Duration>> {
        let counts = self.out_of_sync_counts();
        let ids = self.image.brokers().map(|it| it.node_id);
        let ids =
            ids.filter(|id| self.image.is_active(*id) || self.image.degradation(*id).is_some());
        let time_of = |id: NodeId| {
            let lag = self.lag_of(id, counts.get(&id).copied().unwrap_or(0))?;
            lag.catch_up_ms().map(Duration::from_millis)
        };
        ids.map(|id| (id, time_of(id))).collect()
    }

    pub(super) fn describe_lags(&self, view: &mut BalanceView) {
        let counts = self.out_of_sync_counts();
        for broker in &mut view.brokers {
            broker.out_of_sync_count = counts.get(&broker.node_id).copied().unwrap_or(0);
            let lag = self.lag_of(broker.node_id, broker.out_of_sync_count);
            broker.lag_bytes = lag.map(|it| it.bytes);
            broker.catch_up_ms = lag.and_then(BrokerLag::catch_up_ms);
        }
    }
}
