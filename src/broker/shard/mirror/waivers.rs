//! Resumes a mirror with waivers for single partitions, and says which offsets they give up.

use ringlog_controller::{MirrorChange, MirrorRejection};
use ringlog_protocol::mirror::ResumedPartitions;
use ringlog_protocol::types::{PartitionIndex, TopicIdPartition, TopicPartition};

use super::commands::{CHECK_TIME_MAX, change_mirror};
use super::listing::Lookup;
use super::round::{Followed, Round};
use super::source::SourceError;

impl Followed {
    /// Returns a sentence about each skip.
    pub(super) async fn resume_partitions(
        &self,
        resumed: &ResumedPartitions,
    ) -> Result<Vec<String>, MirrorRejection> {
        let core = &self.shard.core;
        MirrorRejection::unless_finalized(&core.image(), "A waiver for one partition")?;
        let change = MirrorChange::Resume {
            gaps_accepted_at: resumed.accepts_gaps.then(|| core.reactor().wall_clock()),
            trusted: self.resolve(&resumed.trusted)?,
            skipped: self.resolve(&resumed.skipped)?,
        };
        let skips = core
            .reactor()
            .timeout(CHECK_TIME_MAX, self.describe_skips(&resumed.skipped));
        let skips = skips.await.ok_or(SourceError::TimedOut)??;
        change_mirror(core, &self.mirror.name, change).await?;
        Ok(skips)
    }

    fn resolve(
        &self,
        names: &[(String, PartitionIndex)],
    ) -> Result<Vec<TopicIdPartition>, MirrorRejection> {
        let image = self.shard.image();
        let find = |topic: &str, partition| {
            let topic_id = image.topic_by_name(topic)?.topic_id;
            let of = TopicIdPartition {
                topic_id,
                partition,
            };
            image.partition(of)?;
            (image.mirrored_topic(topic_id)?.mirror == self.mirror.name).then_some(of)
        };
        let resolved = names.iter().map(|(topic, index)| {
            let message = || format!("The mirror has no partition {topic:.249}-{index}.");
            find(topic, *index).ok_or_else(|| MirrorRejection::invalid(message()))
        });
        resolved.collect()
    }

    async fn describe_skips(
        &self,
        names: &[(String, PartitionIndex)],
    ) -> Result<Vec<String>, MirrorRejection> {
        let mut skips = Vec::new();
        if names.is_empty() {
            return Ok(skips);
        }
        let source = self.connect().await?;
        let mut listing = Round::begin(self, &source).await?.listing;
        listing
            .topics
            .retain(|name, _| names.iter().any(|it| it.0 == *name));
        let starts = source.offsets(&listing, Lookup::LogStart).await?;
        let statuses = self.shard.gather_mirror_reports().await.partitions;
        for ((topic, index), of) in names.iter().zip(self.resolve(names)?) {
            let key = TopicPartition::new(topic.as_str(), *index);
            let unknown = || MirrorRejection::not_ready(format!("no leader reports {key}"));
            let (&start, status) = starts
                .get(&key)
                .zip(statuses.get(&of))
                .ok_or_else(unknown)?;
            if status.end < start {
                skips.push(format!(
                    "{key} gives up offsets {} to {}, and deletes its earlier records. It also \
                     skips what expires until it has caught up.",
                    status.end,
                    start - 1
                ));
            }
        }
        Ok(skips)
    }
}
