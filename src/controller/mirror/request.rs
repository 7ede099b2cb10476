//! Requests that change a mirror. They travel between nodes as JSON.

use ringlog_config::Overrides;
use ringlog_config::security::acl::Acl;
use ringlog_protocol::MirrorSpec;
use ringlog_protocol::types::{
    KafkaErrorCode, LeaderEpoch, MirrorStop, Offset, Release, SourceCommit, Timestamp, TopicId,
    TopicIdPartition,
};
use ringlog_state::metadata::MetadataImage;
use serde::{Deserialize, Serialize};

use crate::ClusterReply;

/// A repetition has no further effect.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct MirrorRequest {
    pub name: String,
    pub change: MirrorChange,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum MirrorChange {
    Create {
        spec: Box<MirrorSpec>,
        source_cluster_id: String,
        /// The source's topics that match.
        topics: Vec<String>,
        /// The start offsets of the topics that have no copy yet, by the source's topic ID.
        #[serde(default)]
        start_offsets: Vec<(TopicIdPartition, Offset)>,
    },
    Split {
        into: String,
        topics: String,
    },
    Pause,
    Resume {
        gaps_accepted_at: Option<Timestamp>,
        #[serde(default)]
        trusted: Vec<TopicIdPartition>,
        #[serde(default)]
        skipped: Vec<TopicIdPartition>,
    },
    ForcePromotion,
    Delete,
    /// Changes nothing. Its sender has applied all earlier changes when it gets the response.
    Barrier,
    /// Rejected unless the mirror still has this epoch.
    Step(u64, MirrorStep),
}

/// All but `FinishPromotion` need a running mirror.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum MirrorStep {
    CreateTopic {
        name: String,
        /// Random.
        topic_id: TopicId,
        source_topic_id: TopicId,
        partition_count: i32,
        source_replica_count: usize,
        /// 0 if it is unknown.
        #[serde(default)]
        source_min_isr: u32,
        configs: Overrides,
        created_at: Timestamp,
    },
    /// Raises a topic's partition count to this number.
    Grow(TopicId, i32),
    /// Sets these keys, and leaves the others.
    Configure(TopicId, Overrides),
    /// Each ACL with whether the source has it.
    Acls(Vec<(Acl, bool)>),
    Stop(TopicIdPartition, MirrorStop),
    /// These partitions have reached the source's end.
    CaughtUp(Vec<TopicIdPartition>),
    SourceEpoch(LeaderEpoch),
    SourceBrokers(Vec<String>),
    /// After a restore, every partition has matched the source.
    ConfirmCopies,
    BeginPromotion {
        /// The partitions that were found complete, in order.
        verified: Vec<TopicIdPartition>,
        end_sum: u64,
    },
    /// Every partition is sealed.
    FinishPromotion(SealedMirror),
}

/// Release 0.4.0 sends and reads only `source_epoch`.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SealedMirror {
    pub source_epoch: LeaderEpoch,
    pub ends: Vec<(TopicIdPartition, Offset)>,
    /// Oldest first.
    pub commits: Vec<SourceCommit>,
}

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{message}")]
pub struct MirrorRejection {
    pub code: KafkaErrorCode,
    pub message: String,
}

impl MirrorRejection {
    pub fn new(code: KafkaErrorCode, message: impl ToString) -> MirrorRejection {
        let message = message.to_string();
        MirrorRejection { code, message }
    }

    pub fn invalid(message: impl ToString) -> MirrorRejection {
        MirrorRejection::new(KafkaErrorCode::INVALID_REQUEST, message)
    }

    /// Nothing has changed, and a later attempt may succeed.
    pub fn not_ready(message: impl ToString) -> MirrorRejection {
        MirrorRejection::new(KafkaErrorCode::OPERATION_NOT_ATTEMPTED, message)
    }

    /// Fails until every node can read what release 0.5.0 stores. `what` begins a sentence.
    pub fn unless_finalized(image: &MetadataImage, what: &str) -> Result<(), MirrorRejection> {
        let finalized = image.check_finalized(Release::V0_5, what);
        finalized.map_err(|it| MirrorRejection::new(KafkaErrorCode::UNSUPPORTED_VERSION, it))
    }

    pub fn not_found() -> MirrorRejection {
        let message = "The mirror does not exist; `ringlog mirror status` lists all mirrors.";
        MirrorRejection::new(KafkaErrorCode::RESOURCE_NOT_FOUND, message)
    }
}

impl From<KafkaErrorCode> for MirrorRejection {
    fn from(code: KafkaErrorCode) -> MirrorRejection {
        MirrorRejection::new(code, code)
    }
}

impl From<MirrorRejection> for ClusterReply {
    fn from(rejection: MirrorRejection) -> ClusterReply {
        ClusterReply::Rejected {
            code: rejection.code.code(),
            message: rejection.message,
        }
    }
}
