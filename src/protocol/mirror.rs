//! Ringlog's tagged field for mirrors. Its values are JSON, and unknown fields are ignored.
//!
//! ListPartitionReassignments carries a query, and AlterPartitionReassignments an update. Kafka and
//! older releases skip the field, so their responses lack it.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::json_tag::JsonTag;
use crate::types::{CopyStatus, Offset, PartitionIndex, Timestamp, TopicIdPartition};

pub const TAG: JsonTag = JsonTag(10_101);

/// What a mirror copies, and from where.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct MirrorSpec {
    /// The source's `HOST:PORT` addresses, separated by commas.
    pub bootstrap_servers: String,
    /// A regular expression in RE2's syntax that must match a topic's whole name.
    pub topics: String,
    /// The same for the groups whose offsets follow. `None` selects all.
    pub groups: Option<String>,
    /// The absolute path, on every broker, of a file with the source's client properties.
    pub source_config: Option<String>,
    /// Bytes per second for the whole cluster.
    pub rate_limit: Option<u64>,
    /// The pause between two reads of the source's topics and groups. `None` is 2 s.
    pub sync_interval_ms: Option<u64>,
    /// The replication factor of the topics that the mirror creates. `None` is the source's, up to
    /// the number of brokers and at least `default.replication.factor`.
    pub replication_factor: Option<i16>,
    /// Topic settings that replace or add to the source's, except for `cleanup.policy` and
    /// `delete.retention.ms`.
    pub configs: BTreeMap<String, String>,
    /// Also copy the ACLs of the mirrored topics, of groups and of transactional IDs.
    pub copies_acls: bool,
    /// A pattern for topics that continue at the source's log start whenever it passes the copy.
    pub skippable_topics: Option<String>,
    /// A pattern for topics that are left out. An existing copy continues until it is deleted.
    pub excluded_topics: Option<String>,
}

impl MirrorSpec {
    pub fn new(bootstrap_servers: impl Into<String>, topics: impl Into<String>) -> MirrorSpec {
        MirrorSpec {
            bootstrap_servers: bootstrap_servers.into(),
            topics: topics.into(),
            ..MirrorSpec::default()
        }
    }

    /// Returns whether it has an option that release 0.4.0 lacks.
    #[doc(hidden)]
    pub fn needs_upgrade(&self) -> bool {
        self.skippable_topics.is_some() || self.excluded_topics.is_some()
    }

    /// Returns whether both reach the source at the same addresses, with the same properties.
    #[doc(hidden)]
    pub fn has_same_access(&self, other: &MirrorSpec) -> bool {
        self.bootstrap_servers == other.bootstrap_servers
            && self.source_config == other.source_config
    }
}

/// A mirror and its progress.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct MirrorView {
    pub name: String,
    /// `running`, `paused`, `promoting` or `promoted`.
    pub phase: String,
    pub spec: MirrorSpec,
    pub source_cluster_id: String,
    /// By topic and number. A promoted mirror has none.
    pub partitions: Vec<MirrorPartitionView>,
    /// The time since all groups' offsets were copied, if the supervising broker has done so.
    pub offsets_age_ms: Option<u64>,
    /// Up to 100 groups that have offsets of mirrored topics, and members at the source.
    pub active_source_groups: Vec<String>,
    /// Up to 100 groups with an offset that does not follow, because it is in use here.
    pub active_local_groups: Vec<String>,
    /// The groups with offsets of mirrored topics that the source shows, if all could be read.
    pub source_group_count: Option<usize>,
    /// Up to 100 groups that would skip records which they have not read at the source.
    pub skipping_groups: Vec<String>,
    /// Up to 100 messages about what cannot be copied, or what a promotion waits for.
    pub problems: Vec<String>,
    /// The source was written after the promotion began, so only a forced one can finish it.
    pub needs_force: bool,
}

/// A mirrored partition, as its leader reports it.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct MirrorPartitionView {
    pub topic: String,
    pub partition: PartitionIndex,
    /// `starting`, `copying`, `paused`, `retrying`, `stopped`, `sealing`, `sealed`, or `unknown` if
    /// no leader has reported.
    pub state: String,
    /// Why it is `retrying` or `stopped`.
    pub reason: Option<String>,
    /// The remedy for a stop.
    pub remedy: Option<String>,
    /// The high watermark here.
    pub end_offset: Option<Offset>,
    /// The source's high watermark when the leader last saw it.
    pub source_end_offset: Option<Offset>,
    /// The difference between the two, which includes gaps and markers.
    pub lag_records: Option<u64>,
    /// The time since the copy last had all of the source's records.
    pub lag_ms: Option<u64>,
    /// The transactions that a promotion would abort.
    pub open_transaction_count: usize,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum MirrorQuery {
    /// Returns a [`MirrorView`] of each mirror.
    Describe,
    /// Returns a [`MirrorOrigin`] for each mirror that is not promoted.
    Origins,
    /// Returns a sentence about each of up to 100 transactions that are open in a mirror.
    OpenTransactions(String),
    /// Returns sentences about the source's commits that cannot be repeated after a promotion.
    UnrepeatableCommits(String),
    /// Between brokers: returns a [`BrokerReport`].
    Report,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum MirrorUpdate {
    /// Returns `null`, or for `ResumePartitions` a sentence about each skip.
    Command(MirrorCommand),
    /// Between brokers: returns a [`CommitReport`].
    Offsets(MirroredCommit),
    /// Between brokers: returns `null` once no transaction can still commit to the partition.
    AbortWriters(LocalWriters),
}

/// This cluster's transactions that include a mirrored partition.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LocalWriters {
    pub partition: TopicIdPartition,
    /// The partitions of the transaction log that the receiver leads.
    pub coordinators: Vec<TopicIdPartition>,
}

/// Every command can be repeated.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct MirrorCommand {
    pub name: String,
    pub action: MirrorAction,
}

/// A new option needs a new variant, because an earlier release would ignore a new field.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum MirrorAction {
    Create(MirrorSpec),
    /// `Create`, with options that release 0.4.0 lacks.
    Define {
        spec: MirrorSpec,
        start: Option<MirrorStart>,
    },
    /// Moves the topics that match a pattern to a new mirror.
    Split {
        into: String,
        topics: String,
    },
    Pause,
    Resume {
        accepts_gaps: bool,
    },
    ResumePartitions(ResumedPartitions),
    Promote {
        is_forced: bool,
    },
    /// An unforced promotion in which these groups may skip records.
    PromoteWaiving(BTreeSet<String>),
    Delete,
}

/// Where the topics that a command adds begin, instead of at the source's log start.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum MirrorStart {
    Latest,
    Time(Timestamp),
}

/// `Resume`, with waivers for stopped partitions.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct ResumedPartitions {
    pub accepts_gaps: bool,
    /// They have no records that were written here.
    pub trusted: Vec<(String, PartitionIndex)>,
    /// They continue at the source's log start.
    pub skipped: Vec<(String, PartitionIndex)>,
}

/// Offsets of groups that the receiver coordinates.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct MirroredCommit {
    pub mirror_epoch: u64,
    pub groups: BTreeMap<String, Vec<MirroredOffset>>,
    /// Whether the sender can read [`CommitReport::Partitions`]. Release 0.4.0 cannot.
    #[serde(default)]
    pub wants_partitions: bool,
}

/// The offsets that a [`MirroredCommit`] has left unchanged.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(untagged)]
pub enum CommitReport {
    Groups(Vec<String>),
    /// By group.
    Partitions(BTreeMap<String, Vec<UncopiedOffset>>),
}

/// A group's offset that differs from the source's, because consumers here decide it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct UncopiedOffset {
    pub partition: TopicIdPartition,
    pub source: Offset,
    /// `None` without a commit, or while a transaction is changing it.
    pub local: Option<Offset>,
}

impl UncopiedOffset {
    /// Returns whether a consumer may miss records before `end`, where it starts by default.
    pub fn skips_records(&self, end: Offset) -> bool {
        self.source < self.local.unwrap_or(end)
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct MirroredOffset {
    pub partition: TopicIdPartition,
    pub offset: Offset,
    pub metadata: String,
}

/// The topics that a cluster copies from another, which must not copy them back.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct MirrorOrigin {
    pub cluster_id: String,
    pub pattern: String,
    pub topics: BTreeSet<String>,
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct BrokerReport {
    pub partitions: Vec<(TopicIdPartition, CopyStatus)>,
    /// By name, for the mirrors that the broker supervises.
    pub mirrors: BTreeMap<String, SupervisorReport>,
}

/// See [`MirrorView`] for the fields.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SupervisorReport {
    pub mirror_epoch: u64,
    pub offsets_age_ms: Option<u64>,
    pub active_source_groups: Vec<String>,
    pub active_local_groups: Vec<String>,
    pub source_group_count: Option<usize>,
    pub skipping_groups: Vec<String>,
    pub problems: Vec<String>,
    pub needs_force: bool,
}
