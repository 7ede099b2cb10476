//! Computes the gauges of replication and of the cluster for a scrape.

use ringlog_protocol::metrics::ReplicationScrape;

use super::node::cluster_node;
use crate::shard::kernel::core::Shard;
use crate::shard::kernel::gauges::gauge;

impl Shard {
    /// On shard 0: returns the current values, or `None` on a single node.
    pub(crate) async fn scrape_replication(&self) -> Option<ReplicationScrape> {
        if !self.is_cluster() {
            return None;
        }
        let replicas = self.replica_states().await;
        let image = self.image();
        let mut scrape = ReplicationScrape {
            active_controller: self.is_active_controller().into(),
            node_impaired: self.is_impaired().into(),
            node_isolated: self.is_isolated().into(),
            node_degraded: image
                .degradation(self.core.config().node_id)
                .is_some()
                .into(),
            cluster_degraded_brokers: gauge(image.degradations().count()),
            ..ReplicationScrape::default()
        };
        if let Some(plan) = cluster_node(&self.core).and_then(|it| it.balance_totals()) {
            scrape.balancer_moves = gauge(plan.move_count);
            scrape.balancer_stalled_moves = gauge(plan.stalled_move_count);
            scrape.balancer_remaining_bytes = gauge(plan.remaining_bytes);
            scrape.balancer_shared_rack_partitions = gauge(plan.shared_rack_partition_count);
        }
        if let Some(node) = cluster_node(&self.core).filter(|_| self.is_active_controller()) {
            scrape.catch_up_times = node.loader.controller.borrow().catch_up_times();
        }
        for broker in image.brokers() {
            if image.is_unfenced(broker.node_id) {
                scrape.cluster_active_brokers += 1
            } else {
                scrape.cluster_fenced_brokers += 1
            }
        }
        for partition in image.topics().flat_map(|topic| &topic.partitions) {
            scrape.cluster_offline_partitions += i64::from(partition.leader < 0);
        }
        for replica in replicas {
            let Some(state) = image.partition(replica.partition) else {
                continue;
            };
            if !replica.is_leader {
                let lag = replica.leader_high_watermark - replica.log_end_offset;
                scrape.replica_lag_max = scrape.replica_lag_max.max(lag);
                continue;
            }
            let extra = image.partition_extra(replica.partition);
            let factor = state.replicas.len() - extra.adding.len();
            scrape.leader_partitions += 1;
            scrape.under_replicated_partitions += i64::from(state.isr.len() < factor);
            scrape.under_min_isr_partitions += i64::from(replica.is_under_min_isr);
            scrape.reassigning_partitions += i64::from(extra.is_reassigning());
            for (follower, end) in replica.followers {
                if let Some(end) = end {
                    let lag = (replica.log_end_offset - end).max(0);
                    *scrape.follower_lags.entry(follower).or_default() += lag;
                }
            }
        }
        Some(scrape)
    }
}
