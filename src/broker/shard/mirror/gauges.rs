//! Computes the mirrors' gauges for a scrape.

use std::collections::BTreeMap;

use ringlog_protocol::metrics::{MirrorMetrics, mirrors_text};
use ringlog_protocol::types::MirrorPhase;

use crate::shard::kernel::core::Shard;

impl Shard {
    /// Returns the samples of every mirror that is not promoted, in Prometheus's text format.
    pub(crate) async fn scrape_mirrors(&self) -> String {
        let image = self.image();
        let active = image
            .mirrors()
            .filter(|it| it.phase != MirrorPhase::Promoted);
        let mut all: BTreeMap<_, _> = active
            .map(|it| (&*it.name, MirrorMetrics::default()))
            .collect();
        if !all.is_empty() {
            let report = self.mirror_report().await;
            for (of, status) in &report.partitions {
                if let Some(topic) = image.mirrored_topic(of.topic_id) {
                    all.entry(&*topic.mirror).or_default().add(status);
                }
            }
            for (name, metrics) in &mut all {
                let supervised = report.mirrors.get(*name);
                metrics.problem_count = supervised.map_or(0, |it| it.problems.len() as u64);
            }
        }
        mirrors_text(&all)
    }
}
