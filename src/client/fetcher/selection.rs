//! The partitions that are fetched from one broker.
//!
//! Finding them takes a scan of the assignment. Later fetches reuse the result until its [`Stamp`]
//! is outdated, and visit only the partitions that a response names.

use std::collections::BTreeMap;
use std::sync::Arc;

use ringlog_protocol::types::{PartitionIndex, TopicId};

use super::poll::Wanted;

/// The versions of the inputs of a scan.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Stamp {
    pub(super) assignment: u64,
    pub(super) metadata: u64,
}

/// Owned by the broker's entry in the fetcher, or by its fetch in flight.
pub(super) struct Selection {
    pub(super) stamp: Stamp,
    /// In the order of a full request.
    pub(super) wanted: Vec<Wanted>,
    /// The indexes in `wanted` whose positions the last response advanced. `None` before the first.
    pub(super) advanced: Option<Vec<usize>>,
    /// The indexes in `wanted`, sorted by topic name and partition.
    sorted: Vec<usize>,
    topic_names: BTreeMap<TopicId, Arc<str>>,
}

impl Selection {
    pub(super) fn new(stamp: Stamp, wanted: Vec<Wanted>) -> Selection {
        let mut sorted: Vec<usize> = (0..wanted.len()).collect();
        sorted.sort_by_key(|&index| &wanted[index].partition);
        let topics = wanted.chunk_by(|a, b| a.topic_id == b.topic_id);
        let topic_names = topics
            .map(|parts| (parts[0].topic_id, Arc::clone(&parts[0].partition.topic)))
            .collect();
        Selection {
            stamp,
            wanted,
            advanced: None,
            sorted,
            topic_names,
        }
    }

    pub(super) fn has_topic_ids(&self) -> bool {
        !self.topic_names.contains_key(&TopicId::ZERO)
    }

    pub(super) fn topic_name(&self, topic_id: TopicId) -> Option<&str> {
        self.topic_names.get(&topic_id).map(|name| &**name)
    }

    /// Returns a partition's index in `wanted`.
    pub(super) fn find(&self, topic: &str, partition: PartitionIndex) -> Option<usize> {
        let found = self.sorted.binary_search_by(|&index| {
            let key = &self.wanted[index].partition;
            (&*key.topic, key.partition).cmp(&(topic, partition))
        });
        Some(self.sorted[found.ok()?])
    }
}
