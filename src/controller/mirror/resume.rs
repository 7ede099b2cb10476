//! Pauses mirrors after a restore, and resumes them with an operator's waivers.

use ringlog_protocol::types::{
    MirrorPhase, MirrorStop, Release, Timestamp, TopicId, TopicIdPartition,
};
use ringlog_state::metadata::{MetadataRecord, MirrorImage, MirrorRecord, MirroredTopic};

use super::commands::{Decided, successor};
use super::request::MirrorRejection;
use crate::Controller;

impl Controller {
    /// Returns a record for each of a mirror's topics that `edit` changes.
    pub(super) fn edit_mirrored_topics(
        &self,
        mirror: &MirrorImage,
        mut edit: impl FnMut(TopicId, &mut MirroredTopic),
    ) -> Vec<MetadataRecord> {
        let edited = self
            .image
            .topics_of_mirror(&mirror.name)
            .filter_map(|(topic, old)| {
                let mut new = old.clone();
                edit(topic.topic_id, &mut new);
                (new != *old).then_some(MetadataRecord::Mirror(MirrorRecord::Topic(
                    topic.topic_id,
                    new,
                )))
            });
        edited.collect()
    }

    /// Returns the records that mark mirrors as restored, and pause those that run. Waivers end,
    /// because they may be from before a promotion.
    pub fn pause_restored_mirrors(&self) -> Vec<MetadataRecord> {
        let mut records = Vec::new();
        for mirror in self.image.mirrors().filter(|it| it.is_changed_by_restore()) {
            records.extend(self.edit_mirrored_topics(mirror, |_, it| it.catching_up.clear()));
            records.push(successor(mirror, |it| {
                it.is_restored = true;
                it.trusted.clear();
                if it.phase == MirrorPhase::Running {
                    it.phase = MirrorPhase::Paused;
                }
            }));
        }
        records
    }

    pub(super) fn resume_mirror(
        &self,
        mirror: &MirrorImage,
        gaps_accepted_at: Option<Timestamp>,
        trusted: &[TopicIdPartition],
        skipped: &[TopicIdPartition],
    ) -> Decided {
        let mut next = mirror.clone();
        next.phase = MirrorPhase::Running;
        next.gaps_accepted_at = gaps_accepted_at.unwrap_or(mirror.gaps_accepted_at);
        next.trusted
            .extend(trusted.iter().filter(|_| mirror.is_restored));
        self.check_waivers(mirror, trusted, skipped)?;
        let mut unconfirmed = Vec::new();
        let mut records = self.edit_mirrored_topics(mirror, |topic_id, topic| {
            for (partition, stop) in std::mem::take(&mut topic.stops) {
                let of = TopicIdPartition {
                    topic_id,
                    partition,
                };
                unconfirmed.extend((stop == MirrorStop::Unconfirmed).then_some(of));
                topic
                    .catching_up
                    .extend(skipped.contains(&of).then_some(partition));
            }
        });
        // Unless partitions are named, accepting gaps also waives the comparisons that have failed.
        if gaps_accepted_at.is_some() && trusted.is_empty() && skipped.is_empty() {
            if self.image.finalized_release() >= Release::V0_5 {
                next.trusted.extend(unconfirmed);
            } else {
                next.is_restored &= unconfirmed.is_empty();
            }
        }
        if next != *mirror || !records.is_empty() {
            records.push(successor(&next, |_| ()));
        }
        Ok(records)
    }

    /// Accepts a waiver only for a stop that the operator can have seen, or as a repetition.
    fn check_waivers(
        &self,
        mirror: &MirrorImage,
        trusted: &[TopicIdPartition],
        skipped: &[TopicIdPartition],
    ) -> Result<(), MirrorRejection> {
        let waivers = trusted.iter().map(|of| (of, false));
        for (&of, is_skip) in waivers.chain(skipped.iter().map(|of| (of, true))) {
            MirrorRejection::unless_finalized(&self.image, "A waiver for one partition")?;
            let (topic, mirrored) = self.topic_of_mirror(mirror, of.topic_id)?;
            let stop = mirrored.stops.get(&of.partition);
            let can_skip = stop == Some(&MirrorStop::RecordsExpired)
                || mirrored.catching_up.contains(&of.partition);
            let fault = if !is_skip && mirror.needs_proof(of) && stop.is_none() {
                "is not stopped. Run `mirror resume` to compare it with the source first"
            } else if is_skip && mirror.needs_proof(of) && !trusted.contains(&of) {
                "may have records that were written here before the restore. Only if the mirror \
                 was never promoted, declare that with --trust-copy first"
            } else if is_skip && !can_skip {
                "is not stopped by expired records, so it has nothing to skip"
            } else {
                continue;
            };
            let message = format!("Partition {}-{} {fault}.", topic.name, of.partition);
            return Err(MirrorRejection::invalid(message));
        }
        Ok(())
    }
}
