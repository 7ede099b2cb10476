//! The bytes of the records for mirrors.

use std::sync::Arc;

use ringlog_protocol::MirrorSpec;
use ringlog_protocol::types::{
    ByteReader, MirrorPhase, MirrorStop, SourceCommit, TopicIdPartition,
};

use super::{Reader, RecordError, Writer};
use crate::metadata::{MirrorImage, MirrorRecord, MirroredTopic, PromotedTopic};

pub(super) const MIRROR: u64 = 23;
const REMOVE_MIRROR: u64 = 24;
pub(super) const TOPIC: u64 = 25;
const STOP: u64 = 26;
const SOURCE_EPOCH: u64 = 27;
const ACL: u64 = 28;
const SOURCE_BROKERS: u64 = 29;
const PROMOTED_TOPIC: u64 = 30;
const SOURCE_COMMIT: u64 = 31;

/// The version of a mirror or topic that uses a field of release 0.5.0. The others keep version 0.
pub(super) const VERSION_WAIVERS: u64 = 1;

pub(super) const FIRST_KIND: u64 = MIRROR;
pub(super) const LAST_KIND: u64 = SOURCE_COMMIT;

impl Writer {
    pub(super) fn mirror_record(&mut self, record: &MirrorRecord) {
        match record {
            MirrorRecord::Mirror(mirror) => self.mirror(mirror),
            MirrorRecord::Remove(name) => {
                self.kind(REMOVE_MIRROR);
                self.string(name);
            }
            MirrorRecord::Topic(topic_id, topic) => {
                let is_extended = !topic.catching_up.is_empty();
                self.kind_and_version(TOPIC, if is_extended { VERSION_WAIVERS } else { 0 });
                self.id(&topic_id.0);
                self.string(&topic.mirror);
                self.id(&topic.source_topic_id.0);
                self.signed(topic.created_at);
                self.unsigned(topic.stops.len() as u64);
                for (&partition, &stop) in &topic.stops {
                    self.signed(partition.into());
                    self.unsigned(stop as u64);
                }
                if is_extended {
                    self.list_of(topic.catching_up.iter(), |out, &it| out.signed(it.into()));
                }
            }
            MirrorRecord::Stop(of, stop) => {
                self.kind(STOP);
                self.mirrored_partition(of);
                self.unsigned(*stop as u64);
            }
            MirrorRecord::SourceEpoch(name, epoch) => {
                self.kind(SOURCE_EPOCH);
                self.string(name);
                self.signed(i64::from(*epoch));
            }
            MirrorRecord::SourceBrokers(name, addresses) => {
                self.kind(SOURCE_BROKERS);
                self.string(name);
                self.list_of(addresses.iter(), |out, it| out.string(it));
            }
            MirrorRecord::Promoted(topic_id, topic) => {
                self.kind(PROMOTED_TOPIC);
                self.id(&topic_id.0);
                self.signed(topic.leader_epoch.into());
                self.list_of(topic.ends.iter(), |out, &it| out.signed(it));
                self.id(&topic.exact_copy_of.0);
            }
            MirrorRecord::Commit(commit) => {
                self.kind(SOURCE_COMMIT);
                self.signed(commit.producer_id);
                self.signed(commit.producer_epoch.into());
                self.string(&commit.transactional_id);
            }
            MirrorRecord::Acl {
                mirror,
                acl,
                is_copied,
            } => {
                self.acl(ACL, acl);
                self.string(mirror);
                self.unsigned(u64::from(*is_copied));
            }
        }
    }

    fn mirror(&mut self, mirror: &MirrorImage) {
        let is_extended = mirror.spec.needs_upgrade()
            || !mirror.trusted.is_empty()
            || !mirror.split_topics.is_empty()
            || !mirror.start_offsets.is_empty();
        self.kind_and_version(MIRROR, if is_extended { VERSION_WAIVERS } else { 0 });
        self.string(&mirror.name);
        self.unsigned(mirror.epoch);
        self.unsigned(mirror.phase as u64);
        self.string(&mirror.source_cluster_id);
        self.mirror_spec(&mirror.spec);
        self.signed(mirror.gaps_accepted_at);
        self.optional_unsigned(mirror.verified_end_sum);
        self.unsigned(mirror.is_restored.into());
        if is_extended {
            self.optional_string(mirror.spec.skippable_topics.as_deref());
            self.list_of(mirror.trusted.iter(), Self::mirrored_partition);
            self.optional_string(mirror.spec.excluded_topics.as_deref());
            self.list_of(mirror.split_topics.iter(), |out, it| out.string(it));
            self.list_of(mirror.start_offsets.iter(), |out, (of, &offset)| {
                out.mirrored_partition(of);
                out.signed(offset);
            });
        }
    }

    fn mirrored_partition(&mut self, of: &TopicIdPartition) {
        self.id(&of.topic_id.0);
        self.signed(of.partition.into());
    }

    fn mirror_spec(&mut self, spec: &MirrorSpec) {
        self.string(&spec.bootstrap_servers);
        self.string(&spec.topics);
        self.optional_string(spec.groups.as_deref());
        self.optional_string(spec.source_config.as_deref());
        self.optional_unsigned(spec.rate_limit);
        self.optional_unsigned(spec.sync_interval_ms);
        self.signed(spec.replication_factor.unwrap_or(-1).into());
        self.unsigned(spec.configs.len() as u64);
        for (key, value) in &spec.configs {
            self.string(key);
            self.string(value);
        }
        self.unsigned(spec.copies_acls.into());
    }

    fn list_of<T>(
        &mut self,
        items: impl ExactSizeIterator<Item = T>,
        write: impl Fn(&mut Self, T),
    ) {
        self.unsigned(items.len() as u64);
        items.for_each(|it| write(self, it));
    }

    fn optional_unsigned(&mut self, value: Option<u64>) {
        self.unsigned(value.is_some().into());
        if let Some(value) = value {
            self.unsigned(value);
        }
    }
}

impl Reader<'_> {
    pub(super) fn mirror_record(
        &mut self,
        kind: u64,
        version: u64,
    ) -> Result<MirrorRecord, RecordError> {
        Ok(match kind {
            MIRROR => MirrorRecord::Mirror(Arc::new(self.mirror(version)?)),
            REMOVE_MIRROR => MirrorRecord::Remove(self.string()?),
            TOPIC => MirrorRecord::Topic(self.topic_id()?, self.mirrored_topic(version)?),
            STOP => MirrorRecord::Stop(self.mirrored_partition()?, self.mirror_stop()?),
            SOURCE_EPOCH => MirrorRecord::SourceEpoch(self.string()?, self.signed("epoch")?),
            SOURCE_BROKERS => MirrorRecord::SourceBrokers(
                self.string()?,
                self.list_of(|it| Ok(it.string()?.to_string()))?,
            ),
            PROMOTED_TOPIC => MirrorRecord::Promoted(
                self.topic_id()?,
                PromotedTopic {
                    leader_epoch: self.signed("leader_epoch")?,
                    ends: self.list_of(|it| it.signed::<i64>("end"))?,
                    exact_copy_of: self.topic_id()?,
                },
            ),
            SOURCE_COMMIT => MirrorRecord::Commit(SourceCommit {
                producer_id: self.signed("producer_id")?,
                producer_epoch: self.signed("producer_epoch")?,
                transactional_id: self.string()?.to_string(),
            }),
            ACL => MirrorRecord::Acl {
                acl: self.acl()?,
                mirror: self.string()?,
                is_copied: self.boolean("is_copied")?,
            },
            _ => return Err(RecordError::UnknownType(kind)),
        })
    }

    fn mirror(&mut self, version: u64) -> Result<MirrorImage, RecordError> {
        let mut mirror = MirrorImage {
            name: self.string()?,
            epoch: self.unsigned()?,
            phase: self.mirror_phase()?,
            source_cluster_id: self.string()?.to_string(),
            spec: self.mirror_spec()?,
            gaps_accepted_at: self.signed("gaps_accepted_at")?,
            verified_end_sum: self.optional_unsigned("verified_end_sum")?,
            is_restored: self.boolean("is_restored")?,
            trusted: Default::default(),
            split_topics: Default::default(),
            start_offsets: Default::default(),
        };
        if version >= VERSION_WAIVERS {
            mirror.spec.skippable_topics = self.optional_string()?.map(|it| it.to_string());
            mirror.trusted = self.list_of(Self::mirrored_partition)?;
            mirror.spec.excluded_topics = self.optional_string()?.map(|it| it.to_string());
            mirror.split_topics = self.list_of(|it| Ok(it.string()?.to_string()))?;
            mirror.start_offsets =
                self.list_of(|it| Ok((it.mirrored_partition()?, it.signed("start_offset")?)))?;
        }
        Ok(mirror)
    }

    fn mirrored_partition(&mut self) -> Result<TopicIdPartition, RecordError> {
        Ok(TopicIdPartition {
            topic_id: self.topic_id()?,
            partition: self.signed("partition")?,
        })
    }

    fn mirror_spec(&mut self) -> Result<MirrorSpec, RecordError> {
        let mut spec = MirrorSpec::default();
        spec.bootstrap_servers = self.string()?.to_string();
        spec.topics = self.string()?.to_string();
        spec.groups = self.optional_string()?.map(|it| it.to_string());
        spec.source_config = self.optional_string()?.map(|it| it.to_string());
        spec.rate_limit = self.optional_unsigned("rate_limit")?;
        spec.sync_interval_ms = self.optional_unsigned("sync_interval_ms")?;
        spec.replication_factor = match self.signed::<i16>("replication_factor")? {
            -1 => None,
            factor => Some(factor),
        };
        spec.configs = (0..self.count()?)
            .map(|_| Ok((self.string()?.to_string(), self.string()?.to_string())))
            .collect::<Result<_, RecordError>>()?;
        spec.copies_acls = self.boolean("copies_acls")?;
        Ok(spec)
    }

    fn mirrored_topic(&mut self, version: u64) -> Result<MirroredTopic, RecordError> {
        Ok(MirroredTopic {
            mirror: self.string()?,
            source_topic_id: self.topic_id()?,
            created_at: self.signed("created_at")?,
            stops: (0..self.count()?)
                .map(|_| Ok((self.signed("partition")?, self.mirror_stop()?)))
                .collect::<Result<_, RecordError>>()?,
            catching_up: match version {
                VERSION_WAIVERS.. => self.list_of(|it| it.signed::<i32>("partition"))?,
                _ => Default::default(),
            },
        })
    }

    fn mirror_phase(&mut self) -> Result<MirrorPhase, RecordError> {
        match self.unsigned()? {
            0 => Ok(MirrorPhase::Running),
            1 => Ok(MirrorPhase::Paused),
            2 => Ok(MirrorPhase::Promoting),
            3 => Ok(MirrorPhase::Promoted),
            _ => Err(RecordError::Invalid("phase")),
        }
    }

    fn mirror_stop(&mut self) -> Result<MirrorStop, RecordError> {
        let number = self.unsigned()?;
        let found = MirrorStop::ALL.into_iter().find(|it| *it as u64 == number);
        found.ok_or(RecordError::Invalid("stop"))
    }

    fn list_of<T, C: FromIterator<T>>(
        &mut self,
        read: impl Fn(&mut Self) -> Result<T, RecordError>,
    ) -> Result<C, RecordError> {
        (0..self.count()?).map(|_| read(self)).collect()
    }

    fn optional_unsigned(&mut self, field: &'static str) -> Result<Option<u64>, RecordError> {
        self.boolean(field)?.then(|| self.unsigned()).transpose()
    }

    fn boolean(&mut self, field: &'static str) -> Result<bool, RecordError> {
        match self.unsigned()? {
            0 => Ok(false),
            1 => Ok(true),
            _ => Err(RecordError::Invalid(field)),
        }
    }
}

#[cfg(test)]
mod tests {
    use ringlog_config::security::acl::{Acl, AclOperation, PatternType, Permission, ResourceType};
    use ringlog_protocol::types::TopicId;

    use super::*;
    use crate::metadata::MetadataRecord;

    const PARTITION: TopicIdPartition = TopicIdPartition {
        topic_id: TopicId([7; 16]),
        partition: 1,
    };

    fn check(record: MirrorRecord, parts: &[&[u8]]) {
        let (record, bytes) = (MetadataRecord::Mirror(record), parts.concat());
        assert_eq!(record.encode(), bytes);
        assert_eq!(MetadataRecord::decode(&bytes), Ok(record));
        assert!((0..bytes.len()).all(|size| MetadataRecord::decode(&bytes[..size]).is_err()));
    }

    #[test]
    fn mirror_records_have_golden_bytes() {
        let mut spec = MirrorSpec::new("h:1", "t");
        spec.source_config = Some("/p".into());
        spec.rate_limit = Some(5);
        spec.replication_factor = Some(3);
        spec.configs = [("k".into(), "v".into())].into();
        spec.copies_acls = true;
        let mut mirror = MirrorImage {
            name: "m".into(),
            epoch: 9,
            phase: MirrorPhase::Promoting,
            source_cluster_id: "c".into(),
            spec,
            gaps_accepted_at: 4,
            verified_end_sum: Some(7),
            is_restored: false,
            trusted: [].into(),
            split_topics: [].into(),
            start_offsets: [].into(),
        };
        let spec = b"\x03h:1\x01t\x00\x03/p\x01\x05\x00\x06\x01\x01k\x01v\x01";
        let head = [1, 23, 0, 1, b'm', 9, 2, 1, b'c'];
        check(
            MirrorRecord::Mirror(mirror.clone().into()),
            &[&head, spec, &[8, 1, 7, 0]],
        );
        mirror.spec.skippable_topics = Some("s".into());
        mirror.trusted.insert(PARTITION);
        mirror.spec.excluded_topics = Some("e".into());
        mirror.split_topics.insert("u".into());
        mirror.start_offsets.insert(PARTITION, 5);
        let topics = [&b"\x02e\x01\x01u\x01"[..], &[7; 16], &[2, 10]].concat();
        let waivers = [&b"\x02s\x01"[..], &[7; 16], &[2]].concat();
        check(
            MirrorRecord::Mirror(mirror.into()),
            &[
                &[1, 23, 1],
                &head[3..],
                spec,
                &[8, 1, 7, 0],
                &waivers,
                &topics,
            ],
        );
        check(MirrorRecord::Remove("m".into()), &[&[1, 24, 0, 1, b'm']]);
    }

    #[test]
    fn the_records_of_a_promotion_have_golden_bytes() {
        let topic = PromotedTopic {
            leader_epoch: 3,
            ends: [0, 5].into(),
            exact_copy_of: TopicId([8; 16]),
        };
        check(
            MirrorRecord::Promoted(PARTITION.topic_id, topic),
            &[&[1, 30, 0], &[7; 16], &[6, 2, 0, 10], &[8; 16]],
        );
        let commit = SourceCommit {
            producer_id: 4,
            producer_epoch: 1,
            transactional_id: "x".into(),
        };
        check(MirrorRecord::Commit(commit), &[&[1, 31, 0, 8, 2, 1, b'x']]);
    }

    #[test]
    fn the_records_of_a_mirrors_parts_have_golden_bytes() {
        let of = PARTITION;
        let mut topic = MirroredTopic {
            mirror: "m".into(),
            source_topic_id: TopicId([8; 16]),
            created_at: 3,
            stops: [(1, MirrorStop::RecordsExpired)].into(),
            catching_up: [].into(),
        };
        let fields = [&[7; 16][..], b"\x01m", &[8; 16], &[6, 1, 2, 4]].concat();
        check(
            MirrorRecord::Topic(of.topic_id, topic.clone()),
            &[&[1, 25, 0], &fields],
        );
        topic.catching_up.insert(3);
        check(
            MirrorRecord::Topic(of.topic_id, topic),
            &[&[1, 25, 1], &fields, &[1, 6]],
        );
        let stop = MirrorRecord::Stop(of, MirrorStop::OldFormat);
        check(stop, &[&[1, 26, 0], &[7; 16], &[2, 6]]);
        let epoch = MirrorRecord::SourceEpoch("m".into(), 5);
        check(epoch, &[&[1, 27, 0, 1, b'm', 10]]);
        let brokers = MirrorRecord::SourceBrokers("m".into(), vec!["h:1".into()]);
        check(brokers, &[&[1, 29, 0], b"\x01m\x01\x03h:1"]);
        let acl = MirrorRecord::Acl {
            mirror: "m".into(),
            acl: Acl {
                resource_type: ResourceType::Topic,
                pattern_type: PatternType::Literal,
                name: "t".into(),
                principal: "U:a".into(),
                host: "*".into(),
                operation: AclOperation::Read,
                permission: Permission::Allow,
            },
            is_copied: true,
        };
        check(
            acl,
            &[&[1, 28, 0, 2, 3], b"\x01t\x03U:a\x01*\x03\x03\x01m\x01"],
        );
    }
}
