//! Collects the metrics of groups. Lag needs the high watermarks of partitions on other shards.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::metrics::{GroupScrape, ShardGauge};
use crate::shard::core::{Core, Shard};
use crate::shard::gauges::gauge;
use crate::types::{Offset, TopicIdPartition};

pub(in crate::shard) type HighWatermarks = BTreeMap<TopicIdPartition, Offset>;

impl Shard {
    /// Returns the metrics of this broker's groups; none from shards that have stopped.
    pub(crate) async fn scrape_groups(&self) -> GroupScrape {
        let mut scrape = GroupScrape::default();
        if self.group_partitions().next().is_none() {
            return scrape;
        }
        let mut high_watermarks = HighWatermarks::new();
        for reply in self.core.ask_all(async |core| core.high_watermarks()) {
            if let Some(of_shard) = reply.await {
                high_watermarks.extend(of_shard);
            }
        }
        let high_watermarks = Arc::new(high_watermarks);
        for reply in self
            .core
            .ask_all(async move |core| core.scrape_groups(&high_watermarks).await)
        {
            if let Some(of_shard) = reply.await {
                scrape.merge(of_shard);
            }
        }
        scrape
    }
}

impl Core {
    pub(in crate::shard) fn high_watermarks(&self) -> HighWatermarks {
        let replicas = self.replicas.all().into_iter();
        replicas
            .map(|replica| (replica.partition(), replica.high_watermark()))
            .collect()
    }

    pub(in crate::shard) async fn scrape_groups(&self, ends: &HighWatermarks) -> GroupScrape {
        let mut scrape = GroupScrape::default();
        for host in self.groups.hosts.all() {
            host.inspect(|coordinator| scrape.extend(coordinator.metrics(ends)));
            self.reactor.yield_now().await;
        }
        scrape
    }

    pub(in crate::shard) fn set_group_gauges(&self) {
        let (mut memory_size, mut unavailable_count) = (0, 0);
        for host in self.groups.hosts.all() {
            match host.inspect(|coordinator| coordinator.memory_size()) {
                Some(size) => memory_size += size,
                None => unavailable_count += 1,
            }
        }
        self.metrics
            .set_gauge(ShardGauge::GroupMemoryBytes, gauge(memory_size));
        self.metrics
            .set_gauge(ShardGauge::UnavailableCoordinators, unavailable_count);
    }
}
