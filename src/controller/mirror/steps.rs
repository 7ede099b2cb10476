//! The changes by which a mirror follows its source and is promoted.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use ringlog_config::Overrides;
use ringlog_config::security::acl::Acl;
use ringlog_protocol::types::{
    KafkaErrorCode, MirrorPhase, PartitionIndex, Release, TopicId, TopicIdPartition,
};
use ringlog_state::metadata::{
    ConfigResourceType, MIN_ISR_KEY, MetadataRecord, MirrorImage, MirrorRecord, MirroredTopic,
    SecurityRecord, TopicImage,
};

use super::commands::{Decided, successor};
use super::request::{MirrorRejection, MirrorStep};
use crate::{
    AlterResource, ConfigChange, ConfigOperation, Controller, DirectorySpace, GrownTopic, NewTopic,
    SecurityRequest,
};

/// A promotion changes all of a mirror's partitions in one entry of the metadata log.
pub(super) const PARTITIONS_MAX: usize = 20_000;

pub(super) fn outdated() -> MirrorRejection {
    MirrorRejection::not_ready("The mirror or its topics have changed meanwhile.")
}

impl Controller {
    pub(super) fn decide_mirror_step(
        &self,
        mirror: &MirrorImage,
        epoch: u64,
        step: MirrorStep,
        directories: &[DirectorySpace],
    ) -> Decided {
        let phase = match step {
            MirrorStep::FinishPromotion(_) => MirrorPhase::Promoting,
            _ => MirrorPhase::Running,
        };
        if (mirror.epoch, mirror.phase) != (epoch, phase) {
            return Err(outdated());
        }
        match step {
            MirrorStep::CreateTopic {
                name,
                topic_id,
                source_topic_id,
                partition_count,
                source_replica_count,
                source_min_isr,
                configs,
                created_at,
            } => {
                let factor = self.mirrored_factor(source_replica_count);
                let mut topic = NewTopic {
                    partition_count,
                    replication_factor: mirror.spec.replication_factor.unwrap_or(factor),
                    configs: configs.into_iter().map(|it| (it.0, Some(it.1))).collect(),
                    ..NewTopic::with_defaults(name, topic_id)
                };
                self.keep_min_isr(&mut topic, source_min_isr);
                let mirrored = MirroredTopic {
                    mirror: Arc::clone(&mirror.name),
                    source_topic_id,
                    created_at,
                    stops: Default::default(),
                    catching_up: Default::default(),
                };
                self.create_mirrored_topic(&topic, mirrored, directories)
            }
            MirrorStep::Grow(id, count) => self.grow_mirrored_topic(mirror, id, count, directories),
            MirrorStep::Configure(id, configs) => self.configure_mirrored(mirror, id, configs),
            MirrorStep::Acls(acls) => self.mirror_acls(mirror, acls),
            MirrorStep::Stop(of, stop) => {
                let (_, mirrored) = self.topic_of_mirror(mirror, of.topic_id)?;
                self.image.partition(of).ok_or_else(outdated)?;
                let is_new = !mirrored.stops.contains_key(&of.partition);
                let record = MetadataRecord::Mirror(MirrorRecord::Stop(of, stop));
                Ok(Vec::from_iter(is_new.then_some(record)))
            }
            MirrorStep::SourceEpoch(epoch) => {
                let is_new = epoch > self.image.mirror_source_epoch(&mirror.name);
                let record = MirrorRecord::SourceEpoch(Arc::clone(&mirror.name), epoch);
                Ok(Vec::from_iter(
                    is_new.then_some(MetadataRecord::Mirror(record)),
                ))
            }
            MirrorStep::SourceBrokers(addresses) => self.record_source_brokers(mirror, addresses),
            MirrorStep::CaughtUp(partitions) => Ok(self.end_catching_up(mirror, partitions)),
            MirrorStep::ConfirmCopies => Ok(vec![successor(mirror, |it| it.is_restored = false)]),
            MirrorStep::BeginPromotion { verified, end_sum } => {
                self.begin_promotion(mirror, verified, end_sum)
            }
            MirrorStep::FinishPromotion(sealed) => self.finish_promotion(mirror, sealed),
        }
    }

    pub(super) fn record_source_brokers(
        &self,
        mirror: &MirrorImage,
        addresses: Vec<String>,
    ) -> Decided {
        if addresses == self.image.mirror_source_brokers(&mirror.name) {
            return Ok(Vec::new());
        }
        MirrorRejection::unless_finalized(&self.image, "Storing the source's brokers")?;
        let record = MirrorRecord::SourceBrokers(Arc::clone(&mirror.name), addresses);
        Ok(vec![MetadataRecord::Mirror(record)])
    }

    /// Gives a new topic its source's min ISR, unless it gets as much or the mirror sets one.
    fn keep_min_isr(&self, topic: &mut NewTopic, source_min_isr: u32) {
        let factor = topic.replication_factor as usize;
        let brokers = Vec::from_iter(self.image.brokers().map(|it| it.node_id));
        let own = self.image.lowest_min_isr(&brokers, topic.topic_id, factor);
        let is_set = topic.configs.iter().any(|it| it.0 == MIN_ISR_KEY);
        if !is_set && own < factor.min(source_min_isr as usize) {
            let value = Some(source_min_isr.to_string());
            topic.configs.push((MIN_ISR_KEY.to_owned(), value));
        }
    }

    pub(super) fn topic_of_mirror(
        &self,
        mirror: &MirrorImage,
        topic_id: TopicId,
    ) -> Result<(&Arc<TopicImage>, &MirroredTopic), MirrorRejection> {
        let mirrored = self.image.mirrored_topic(topic_id);
        let mirrored = mirrored.filter(|it| it.mirror == mirror.name);
        self.image
            .topic(topic_id)
            .zip(mirrored)
            .ok_or_else(outdated)
    }

    fn check_mirror_size(&self, mirror: &str, added_count: usize) -> Result<(), MirrorRejection> {
        let count = self.image.partitions_of_mirror(mirror).count();
        if count.saturating_add(added_count) <= PARTITIONS_MAX {
            return Ok(());
        }
        let message = format!("A mirror has at most {PARTITIONS_MAX} partitions. Use several.");
        Err(MirrorRejection::new(
            KafkaErrorCode::POLICY_VIOLATION,
            message,
        ))
    }

    fn create_mirrored_topic(
        &self,
        topic: &NewTopic,
        mirrored: MirroredTopic,
        directories: &[DirectorySpace],
    ) -> Decided {
        let existing = self.image.topic_by_name(&topic.name);
        let existing = existing.and_then(|it| self.image.mirrored_topic(it.topic_id));
        if existing.is_some_and(|it| it.mirror == mirrored.mirror) {
            return Ok(Vec::new());
        }
        self.check_mirror_target(&topic.name)?;
        self.check_mirror_size(&mirrored.mirror, topic.partition_count as usize)?;
        // A delayed repetition must not bring back a deleted topic's ID.
        if self.image.topic(topic.topic_id).is_some()
            || self.image.deleted_in_order().any(|it| it == topic.topic_id)
        {
            return Err(outdated());
        }
        let mut records = Vec::new();
        self.create_topic(topic, &mut records, &mut self.directory_placer(directories))
            .map_err(|it| MirrorRejection::new(it.0, it.1))?;
        records.push(self.with_first_copies(topic.topic_id, mirrored, 0..topic.partition_count));
        Ok(records)
    }

    fn grow_mirrored_topic(
        &self,
        mirror: &MirrorImage,
        topic_id: TopicId,
        count: i32,
        directories: &[DirectorySpace],
    ) -> Decided {
        let (topic, mirrored) = self.topic_of_mirror(mirror, topic_id)?;
        let added_count = (count as usize).saturating_sub(topic.partitions.len());
        self.check_mirror_size(&mirror.name, added_count)?;
        let grown = GrownTopic {
            name: topic.name.to_string(),
            count,
            assignments: None,
        };
        if added_count == 0 {
            return Ok(Vec::new());
        }
        let mut records = Vec::new();
        self.grow(
            &grown,
            topic,
            &mut records,
            &mut self.directory_placer(directories),
        )
        .map_err(|it| MirrorRejection::new(it.0, it.1))?;
        let added = topic.partitions.len() as i32..count;
        records.push(self.with_first_copies(topic_id, mirrored.clone(), added));
        Ok(records)
    }

    fn with_first_copies(
        &self,
        topic_id: TopicId,
        mut topic: MirroredTopic,
        added: Range<PartitionIndex>,
    ) -> MetadataRecord {
        if self.image.finalized_release() >= Release::V0_5 {
            topic.catching_up.extend(added);
        }
        MetadataRecord::Mirror(MirrorRecord::Topic(topic_id, topic))
    }

    fn end_catching_up(
        &self,
        mirror: &MirrorImage,
        done: Vec<TopicIdPartition>,
    ) -> Vec<MetadataRecord> {
        let done = BTreeSet::from_iter(done);
        self.edit_mirrored_topics(mirror, |topic_id, topic| {
            topic.catching_up.retain(|&partition| {
                !done.contains(&TopicIdPartition {
                    topic_id,
                    partition,
                })
            });
        })
    }

    fn configure_mirrored(&self, mirror: &MirrorImage, id: TopicId, configs: Overrides) -> Decided {
        let operations = configs.into_iter().map(|(name, value)| ConfigOperation {
            name,
            operation: 0,
            value: Some(value),
        });
        let resource = AlterResource {
            resource_type: ConfigResourceType::Topic as i8,
            name: self.topic_of_mirror(mirror, id)?.0.name.to_string(),
            change: ConfigChange::Each(operations.collect()),
        };
        self.alter_resource(&resource, None)
            .map_err(|it| MirrorRejection::new(it.0, it.1))
    }

    /// An ACL that already exists here is not the mirror's, which therefore never removes it.
    fn mirror_acls(&self, mirror: &MirrorImage, acls: Vec<(Acl, bool)>) -> Decided {
        let copied: BTreeSet<&Acl> = self.image.acls_of_mirror(&mirror.name).collect();
        let (mut changes, mut ownership) = (Vec::new(), Vec::new());
        for (acl, is_copied) in acls {
            if is_copied && !self.image.acls().contains(&acl) {
                changes.push(vec![SecurityRecord::AddAcl(acl.clone())]);
            } else if !is_copied && copied.contains(&acl) {
                changes.push(vec![SecurityRecord::RemoveAcl(acl.clone())]);
            } else {
                continue;
            }
            let mirror = Arc::clone(&mirror.name);
            ownership.push(MetadataRecord::Mirror(MirrorRecord::Acl {
                mirror,
                acl,
                is_copied,
            }));
        }
        let (mut records, results) = self.decide_security(SecurityRequest::Change {
            changes,
            validate_only: false,
        });
        if let Some((code, message)) = results.into_iter().find_map(Result::err) {
            return Err(MirrorRejection::new(
                KafkaErrorCode::from_code(code),
                message,
            ));
        }
        records.extend(ownership);
        Ok(records)
    }
}
