//! Collects the metrics of groups. Lag needs the high watermarks of partitions on other shards.

use std::collections::BTreeMap;
use std::sync::Arc;

use ringlog_protocol::StrBytes;
use ringlog_protocol::metrics::GroupScrape;
use ringlog_protocol::types::{Offset, TopicIdPartition};

use super::groups::GroupCoordinators;
use crate::shard::kernel::core::{Core, Shard};
use crate::shard::kernel::features::Feature;

pub(in crate::shard) type HighWatermarks = BTreeMap<TopicIdPartition, Offset>;

impl Shard {
    /// Returns the metrics of this broker's groups; none from shards that have stopped.
    pub(crate) async fn scrape_groups(&self) -> GroupScrape {
        let mut scrape = GroupScrape::default();
        if self.group_partitions().next().is_none() {
            return scrape;
        }
        let mut high_watermarks = HighWatermarks::new();
        for reply in self.core.ask_all(async |core| high_watermarks_of(&core)) {
            if let Some(of_shard) = reply.await {
                high_watermarks.extend(of_shard);
            }
        }
        let high_watermarks = Arc::new(high_watermarks);
        for reply in self
            .core
            .ask_all(async move |core| scrape_groups(&core, &high_watermarks).await)
        {
            if let Some(of_shard) = reply.await {
                scrape.merge(of_shard);
            }
        }
        scrape
    }
}

pub(in crate::shard) fn high_watermarks_of(core: &Core) -> HighWatermarks {
    let replicas = core.open_replicas().into_iter();
    replicas
        .map(|replica| (replica.partition(), replica.high_watermark()))
        .collect()
}

pub(in crate::shard) async fn scrape_groups(core: &Core, ends: &HighWatermarks) -> GroupScrape {
    let mut scrape = GroupScrape::default();
    for host in GroupCoordinators::of(core).hosts.all() {
        let mut next = Some(StrBytes::new());
        while let Some(first) = next {
            next = host
                .inspect(|it| it.scrape(first, ends, &mut scrape))
                .flatten();
            core.reactor().yield_now().await;
        }
    }
    scrape
}
