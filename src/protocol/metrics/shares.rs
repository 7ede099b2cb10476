//! The figures of share partitions, for `/share-groups` and the metrics labelled by share group.

use std::collections::BTreeMap;
use std::ops::AddAssign;

use serde::{Deserialize, Serialize};

use super::names::{SHARE_GROUP_BACKLOG, SHARE_GROUP_IN_FLIGHT, SHARE_PARTITIONS_OMITTED};
use super::prometheus::{Text, full_name};
use crate::types::{Offset, PartitionIndex};

/// The most bytes of JSON in one scrape. Clients choose group IDs, so without a limit they would
/// decide the size of the page.
const SCRAPE_SIZE_MAX: usize = 4 << 20;

/// The most bytes of one partition's JSON, without its names.
const PARTITION_SIZE: usize = 576;

/// The most bytes that one byte of a name takes in JSON.
const ESCAPED_SIZE: usize = 6;

/// Records by what happened to them, since the partition's leader loaded the share partition.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ShareCounts {
    /// Includes `redelivered`.
    pub delivered: u64,
    /// Delivered with a delivery count above 1.
    pub redelivered: u64,
    pub accepted: u64,
    pub released: u64,
    pub rejected: u64,
    /// Offsets that a consumer acknowledged as having no record.
    pub gaps: u64,
    pub lock_expired: u64,
    /// Archived after `group.share.delivery.count.limit` failed deliveries.
    pub delivery_limit_reached: u64,
    /// Written to the group's dead-letter topic.
    #[serde(default)]
    pub dead_lettered: u64,
}

impl AddAssign for ShareCounts {
    fn add_assign(&mut self, other: ShareCounts) {
        self.delivered += other.delivered;
        self.redelivered += other.redelivered;
        self.accepted += other.accepted;
        self.released += other.released;
        self.rejected += other.rejected;
        self.gaps += other.gaps;
        self.lock_expired += other.lock_expired;
        self.delivery_limit_reached += other.delivery_limit_reached;
        self.dead_lettered += other.dead_lettered;
    }
}

/// One share group's progress in one partition.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SharePartitionMetrics {
    pub group: String,
    pub topic: String,
    pub partition: PartitionIndex,
    /// All records below it are finished.
    pub start_offset: Offset,
    pub high_watermark: Offset,
    /// Unfinished offsets below the high watermark, including those in flight.
    pub backlog: u64,
    /// Offsets that members hold.
    pub in_flight: u64,
    pub waiting_fetches: u64,
    /// Offsets that have yet to be written to the dead-letter topic.
    #[serde(default)]
    pub dead_letters_pending: u64,
    #[serde(flatten)]
    pub counts: ShareCounts,
}

/// The response to `GET /share-groups`: the share partitions that one broker has loaded.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ShareScrape {
    /// Sorted by group, topic and partition.
    pub partitions: Vec<SharePartitionMetrics>,
    /// Share partitions that did not fit into the response.
    pub omitted: usize,
    #[serde(skip)]
    size: usize,
}

impl ShareScrape {
    /// Adds a partition, or counts it if the scrape is full.
    pub fn push(&mut self, partition: SharePartitionMetrics) {
        let names_size = ESCAPED_SIZE * partition.group.len() + partition.topic.len();
        let size = self.size + PARTITION_SIZE + names_size;
        if size > SCRAPE_SIZE_MAX {
            self.omitted += 1;
        } else {
            self.size = size;
            self.partitions.push(partition);
        }
    }

    pub fn merge(&mut self, other: ShareScrape) {
        self.omitted += other.omitted;
        other.partitions.into_iter().for_each(|it| self.push(it));
        self.partitions.sort_by(|a, b| {
            (&a.group, &a.topic, a.partition).cmp(&(&b.group, &b.topic, b.partition))
        });
    }

    /// Returns the text to append to [`prometheus_text`](super::prometheus_text).
    pub fn text(&self) -> String {
        let mut sums: BTreeMap<(&str, &str), [u64; 2]> = BTreeMap::new();
        for it in &self.partitions {
            let sum = sums.entry((&it.group, &it.topic)).or_default();
            *sum = [sum[0] + it.backlog, sum[1] + it.in_flight];
        }
        let mut text = Text::default();
        for (index, metric) in [SHARE_GROUP_BACKLOG, SHARE_GROUP_IN_FLIGHT]
            .iter()
            .enumerate()
        {
            text.head(metric, "gauge");
            let name = full_name(metric, false);
            for (&(group, topic), sum) in &sums {
                text.sample(&name, &[("group", group), ("topic", topic)], sum[index]);
            }
        }
        text.head(&SHARE_PARTITIONS_OMITTED, "gauge");
        let name = full_name(&SHARE_PARTITIONS_OMITTED, false);
        text.sample(&name, &[], self.omitted);
        text.out
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scrape_is_bounded_and_counts_what_it_omits() {
        let mut scrape = ShareScrape::default();
        for partition in 0..100 {
            scrape.push(SharePartitionMetrics {
                group: "\u{1}".repeat(30_000),
                partition,
                backlog: 2,
                ..SharePartitionMetrics::default()
            });
        }
        assert_eq!((scrape.partitions.len(), scrape.omitted), (23, 77));
        let json = serde_json::to_string(&scrape).expect("JSON");
        assert!(json.len() <= SCRAPE_SIZE_MAX, "{} bytes", json.len());
        let text = scrape.text();
        assert!(text.contains("topic=\"\"} 46\n"));
        assert!(text.ends_with("ringlog_share_group_metrics_omitted 77\n"));
    }
}
