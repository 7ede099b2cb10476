//! Mirrors and their topics, as the metadata log stores them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use regex_lite::Regex;
use ringlog_config::regex::{Dialect, Pattern, PatternError};
use ringlog_config::security::acl::Acl;
use ringlog_protocol::mirror::MirrorSpec;
use ringlog_protocol::types::{
    LeaderEpoch, MirrorPhase, MirrorStop, Offset, PartitionIndex, SourceCommit, Timestamp, TopicId,
    TopicIdPartition,
};

use super::topic_name::{CLUSTER_METADATA_TOPIC, is_internal_topic};

/// The bytes of a compiled pattern, which may list a thousand names.
const COMPILED_SIZE_MAX: usize = 2 << 20;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MirrorImage {
    pub name: Arc<str>,
    /// Rises with every change of this value, and fences requests that rest on an earlier one.
    pub epoch: u64,
    pub phase: MirrorPhase,
    pub source_cluster_id: String,
    pub spec: MirrorSpec,
    /// The time of the latest `resume --accept-gaps`, or 0.
    pub gaps_accepted_at: Timestamp,
    /// The wrapping sum of the source's end offsets when a promotion began, unless it is forced.
    pub verified_end_sum: Option<u64>,
    /// The metadata may be a backup from before its promotion, so the logs may have records that
    /// were written here. It lasts until all of them match the source, or the mirror is promoted.
    pub is_restored: bool,
    /// While it is restored: the partitions that the operator has declared to be mere copies.
    pub trusted: BTreeSet<TopicIdPartition>,
    /// The topics that have moved to another mirror, and that this one never copies again.
    pub split_topics: BTreeSet<String>,
    /// Where copies begin, by the source's topic ID.
    pub start_offsets: BTreeMap<TopicIdPartition, Offset>,
}

impl MirrorImage {
    /// Returns the offset below which the operator wants no records of a source's partition.
    pub fn start_offset(&self, source_topic_id: TopicId, partition: PartitionIndex) -> Offset {
        let of = TopicIdPartition {
            topic_id: source_topic_id,
            partition,
        };
        self.start_offsets.get(&of).copied().unwrap_or(0)
    }

    /// Returns whether these end offsets are the source's when the promotion began. They must not
    /// be lower.
    pub fn has_verified_ends(&self, ends: impl Iterator<Item = Offset>) -> bool {
        self.verified_end_sum == Some(ends.fold(0, u64::wrapping_add_signed))
    }

    pub fn selection(&self) -> Result<TopicSelection, PatternError> {
        TopicSelection::new(&self.spec, self.split_topics.clone())
    }

    /// Returns whether a partition may have records that were written here.
    pub fn needs_proof(&self, of: TopicIdPartition) -> bool {
        self.is_restored && !self.trusted.contains(&of)
    }

    /// Returns whether a topic may always skip to the source's log start.
    pub fn allows_skips(&self, topic: &str) -> bool {
        let pattern = self
            .spec
            .skippable_topics
            .as_deref()
            .filter(|_| !self.is_restored);
        pattern.is_some_and(|it| mirror_pattern(it).is_ok_and(|it| it.is_match(topic)))
    }

    /// Returns whether a restore of the metadata must be recorded in this mirror.
    pub fn is_changed_by_restore(&self) -> bool {
        match self.phase {
            MirrorPhase::Running => true,
            MirrorPhase::Paused | MirrorPhase::Promoting => {
                !self.is_restored || !self.trusted.is_empty()
            }
            MirrorPhase::Promoted => false,
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MirroredTopic {
    pub mirror: Arc<str>,
    /// Zero if the source has no topic IDs.
    pub source_topic_id: TopicId,
    pub created_at: Timestamp,
    pub stops: BTreeMap<PartitionIndex, MirrorStop>,
    /// The partitions that may skip to the source's log start until they reach its end: first
    /// copies, and those of `resume --skip-to-start`. Empty until release 0.5.0 is finalized.
    pub catching_up: BTreeSet<PartitionIndex>,
}

impl MirroredTopic {
    /// Returns whether the source's topic of this name is still the one that was copied.
    pub fn is_copy_of(&self, source_topic_id: TopicId) -> bool {
        self.source_topic_id == TopicId::ZERO || self.source_topic_id == source_topic_id
    }
}

/// Where a topic stopped being a copy. It is kept until the topic is deleted.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PromotedTopic {
    /// The first epoch in which clients can write.
    pub leader_epoch: LeaderEpoch,
    /// Each partition's end offset at the promotion.
    pub ends: Arc<[Offset]>,
    /// The source's topic ID if the logs equalled that topic's up to `ends`, and otherwise zero.
    pub exact_copy_of: TopicId,
}

/// All of them need release 0.4.0 to be finalized.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum MirrorRecord {
    /// Creates or replaces a mirror. A promoted one releases its topics and ACLs.
    Mirror(Arc<MirrorImage>),
    Remove(Arc<str>),
    /// Makes a topic a mirrored one, or replaces its state.
    Topic(TopicId, MirroredTopic),
    Stop(TopicIdPartition, MirrorStop),
    /// The highest leader epoch that a mirror has seen at its source.
    SourceEpoch(Arc<str>, LeaderEpoch),
    /// Addresses that the source has advertised. It needs release 0.5.0 to be finalized.
    SourceBrokers(Arc<str>, Vec<String>),
    /// It needs release 0.5.0 to be finalized.
    Promoted(TopicId, PromotedTopic),
    /// A commit that producers can repeat here. It needs release 0.5.0 to be finalized.
    Commit(SourceCommit),
    /// Whether a mirror has created an ACL, and so removes it when the source does.
    Acl {
        mirror: Arc<str>,
        acl: Acl,
        is_copied: bool,
    },
}

/// The source's topics of which a mirror creates copies.
pub struct TopicSelection {
    included: Regex,
    excluded: Option<Regex>,
    split: BTreeSet<String>,
}

impl TopicSelection {
    pub fn new(spec: &MirrorSpec, split: BTreeSet<String>) -> Result<Self, PatternError> {
        Ok(TopicSelection {
            included: mirror_pattern(&spec.topics)?,
            excluded: spec
                .excluded_topics
                .as_deref()
                .map(mirror_pattern)
                .transpose()?,
            split,
        })
    }

    pub fn contains(&self, topic: &str) -> bool {
        self.included.is_match(topic)
            && !self.split.contains(topic)
            && self.excluded.as_ref().is_none_or(|it| !it.is_match(topic))
    }
}

/// Compiles a mirror's pattern for topics or groups.
pub fn mirror_pattern(regex: &str) -> Result<Regex, PatternError> {
    let pattern = Pattern::parse(regex, Dialect::Re2)?.without_captures();
    pattern.with_compiled_size_max(COMPILED_SIZE_MAX).whole()
}

/// Returns false for the topics that hold a cluster's own state.
pub fn can_be_mirrored(topic: &str) -> bool {
    !is_internal_topic(topic) && !matches!(topic, CLUSTER_METADATA_TOPIC | "__remote_log_metadata")
}
