//! The two changes of a promotion: one ends the copying, and one makes the topics writable.

use std::collections::{BTreeMap, BTreeSet};

use ringlog_protocol::types::{LeaderEpoch, MirrorPhase, Release, TopicId, TopicIdPartition};
use ringlog_state::metadata::{MetadataRecord, MirrorImage, MirrorRecord, PromotedTopic};

use super::commands::{Decided, successor};
use super::request::SealedMirror;
use super::steps::outdated;
use crate::Controller;

/// A faulty source must not use up this cluster's leader epochs.
const SOURCE_EPOCH_MAX: LeaderEpoch = 1 << 30;

impl Controller {
    pub(super) fn begin_promotion(
        &self,
        mirror: &MirrorImage,
        verified: Vec<TopicIdPartition>,
        end_sum: u64,
    ) -> Decided {
        let partitions = self.image.partitions_of_mirror(&mirror.name);
        let mut topics = self.image.topics_of_mirror(&mirror.name);
        if partitions.map(|(_, of)| of).ne(verified) || topics.any(|it| !it.1.stops.is_empty()) {
            return Err(outdated());
        }
        Ok(vec![successor(mirror, |it| {
            (it.phase, it.verified_end_sum) = (MirrorPhase::Promoting, Some(end_sum));
        })])
    }

    /// The new epoch also passes all of this cluster's, so that a single node can recognize a
    /// metadata log from before the promotion.
    pub(super) fn finish_promotion(&self, mirror: &MirrorImage, sealed: SealedMirror) -> Decided {
        let source_epoch = sealed
            .source_epoch
            .max(self.image.mirror_source_epoch(&mirror.name));
        let leader_epoch = source_epoch
            .min(SOURCE_EPOCH_MAX)
            .max(self.latest_epoch.unwrap_or(0))
            .saturating_add(1);
        let partitions = self.image.partitions_of_mirror(&mirror.name);
        let mut records = Vec::from_iter(partitions.filter_map(|(_, of)| {
            let record = self.image.partition(of)?.led_in(of, leader_epoch);
            Some(MetadataRecord::Partition(record))
        }));
        // A leader omits the reset record only after it has seen this level.
        if self.image.finalized_release() >= Release::V0_5 {
            records.extend(self.record_handover(mirror, sealed, leader_epoch)?);
        }
        records.push(successor(mirror, |it| {
            (it.phase, it.is_restored) = (MirrorPhase::Promoted, false);
        }));
        Ok(records)
    }

    /// Returns the records that outlast the mirror.
    fn record_handover(
        &self,
        mirror: &MirrorImage,
        sealed: SealedMirror,
        leader_epoch: LeaderEpoch,
    ) -> Decided {
        let (ends, mut records) = (BTreeMap::from_iter(sealed.ends), Vec::new());
        let is_exact =
            mirror.has_verified_ends(ends.values().copied()) && mirror.start_offsets.is_empty();
        for (topic, mirrored) in self.image.topics_of_mirror(&mirror.name) {
            let topic_id = topic.topic_id;
            let indexes = (0..).take(topic.partitions.len());
            let ends = indexes.map(|partition| {
                ends.get(&TopicIdPartition {
                    topic_id,
                    partition,
                })
                .copied()
            });
            let promoted = PromotedTopic {
                leader_epoch,
                ends: ends.collect::<Option<_>>().ok_or_else(outdated)?,
                exact_copy_of: if is_exact {
                    mirrored.source_topic_id
                } else {
                    TopicId::ZERO
                },
            };
            records.push(MirrorRecord::Promoted(topic_id, promoted));
        }
        let known = BTreeSet::from_iter(self.image.source_commits());
        let commits = sealed.commits.into_iter().filter(|it| !known.contains(it));
        records.extend(commits.map(MirrorRecord::Commit));
        Ok(records.into_iter().map(MetadataRecord::Mirror).collect())
    }
}
