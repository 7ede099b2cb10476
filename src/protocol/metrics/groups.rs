//! The metrics that are labelled by consumer group.

use std::sync::Arc;

use super::names::{GROUP_LAG, GROUP_MEMBERS, GROUP_REBALANCES, GROUPS_OMITTED};
use super::prometheus::{Text, full_name};

/// The most bytes of group samples in one scrape. Clients choose group IDs, so without a limit
/// they would decide the size of the page.
const SAMPLES_SIZE_MAX: usize = 8 << 20;

/// The bytes of a sample without its label values.
const SAMPLE_SIZE: usize = 64;

#[derive(Clone, Debug)]
pub struct GroupMetrics {
    pub group_id: String,
    pub member_count: usize,
    /// Since the coordinator loaded the group.
    pub rebalance_count: u64,
    /// The records after the committed offsets, by topic.
    pub lags: Vec<(Arc<str>, i64)>,
}

/// The groups of one scrape.
#[derive(Default, Debug)]
pub struct GroupScrape {
    groups: Vec<GroupMetrics>,
    size: usize,
    omitted_count: usize,
}

impl GroupScrape {
    /// Adds groups until the scrape is full, and counts the rest.
    pub fn extend(&mut self, mut groups: impl ExactSizeIterator<Item = GroupMetrics>) {
        while self.size < SAMPLES_SIZE_MAX
            && let Some(group) = groups.next()
        {
            let topics: usize = group.lags.iter().map(|(topic, _)| topic.len()).sum();
            self.size += (2 + group.lags.len()) * (SAMPLE_SIZE + group.group_id.len()) + topics;
            if self.size <= SAMPLES_SIZE_MAX {
                self.groups.push(group)
            } else {
                self.omitted_count += 1
            }
        }
        self.omitted_count += groups.len();
    }

    pub fn merge(&mut self, other: GroupScrape) {
        self.omitted_count += other.omitted_count;
        self.extend(other.groups.into_iter());
    }

    /// Returns the text to append to [`prometheus_text`](super::prometheus_text).
    pub fn text(&self) -> String {
        let mut text = Text::default();
        text.head(&GROUP_LAG, "gauge");
        let name = full_name(&GROUP_LAG, false);
        for group in &self.groups {
            for (topic, lag) in &group.lags {
                text.sample(&name, &[("group", &group.group_id), ("topic", topic)], lag);
            }
        }
        text.head(&GROUP_MEMBERS, "gauge");
        let name = full_name(&GROUP_MEMBERS, false);
        for group in &self.groups {
            text.sample(&name, &[("group", &group.group_id)], group.member_count);
        }
        text.head(&GROUP_REBALANCES, "counter");
        let name = full_name(&GROUP_REBALANCES, true);
        for group in &self.groups {
            text.sample(&name, &[("group", &group.group_id)], group.rebalance_count);
        }
        text.head(&GROUPS_OMITTED, "gauge");
        text.sample(&full_name(&GROUPS_OMITTED, false), &[], self.omitted_count);
        text.out
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scrape_is_bounded_and_counts_what_it_omits() {
        let group = |_| GroupMetrics {
            group_id: "\"".repeat(30_000),
            member_count: 0,
            rebalance_count: 0,
            lags: Vec::new(),
        };
        let mut scrape = GroupScrape::default();
        scrape.extend((0..1000).map(group));
        assert_eq!((scrape.groups.len(), scrape.omitted_count), (139, 861));
        let text = scrape.text();
        assert!(text.contains("ringlog_group_members{group=\"\\\"\\\""));
        assert!(text.ends_with("ringlog_group_metrics_omitted 861\n"));
    }
}
