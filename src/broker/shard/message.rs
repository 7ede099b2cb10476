//! What shards say to each other, and the items of requests for partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::activity::Sample;
use super::balance::{ShardLoad, Step, StepResult};
use super::cluster::load::MeasuredReplicas;
use super::coordinators::group_metrics::HighWatermarks;
use super::directories::DirectoryPlan;
use super::error::ShardError;
use super::fetch::query::{FetchQuery, PartitionRead, RangeChunk, RangeQuery};
use super::fetch::watch::WatcherHandle;
use super::metadata::controller_log::Job;
use super::metadata::image::OpenedLogs;
use super::profiling::{ProfileCommand, ProfileReply};
use super::replicas::describe::{LogSize, Producers, RemoteLogs};
use super::replicas::enlistment::Transaction;
use super::replicas::leader_epochs::EpochEnd;
use super::replicas::list_offsets::OffsetQuery;
use super::replicas::moves::{MoveProgress, MoveRequest};
use super::replicas::produce::Produced;
use super::replication::condition::{NodeCondition, ShardReport};
use super::replication::push::receiver::{StreamId, StreamNotice};
use super::replication::push::sender::moves::FormerLane;
use super::replication::status::ReplicaStatus;
use super::share::message::{ShareNotice, ShareReply, ShareRequest};
use super::startup::lifecycle::ServerStart;
use crate::batch::{TransactionMarker, ValidatedBatch};
use crate::controller::{ClusterReply, ControllerResponse, LogEndReport};
use crate::coordinator::Failure;
use crate::coordinator::groups::{GroupRequest, GroupResponse};
use crate::coordinator::share::{ShareStateRequest, ShareStateResponse};
use crate::coordinator::transactions::{TransactionRequest, TransactionResponse};
use crate::fetch_session::FetchSession;
use crate::io::{Accepted, OneshotSender};
use crate::log::{CheckpointEntry, ReplicationOffsets};
use crate::metadata::{MetadataDelta, MetadataImage};
use crate::metrics::{GroupScrape, Snapshot, StageClock};
use crate::partition::{Isolation, OffsetSpec};
use crate::protocol::mirror::BrokerReport;
use crate::quorum::{QuorumReply, QuorumRequest};
use crate::types::{KafkaErrorCode, LeaderEpoch, Offset, Timestamp, TopicIdPartition};

/// Between two shards, FIFO.
pub(super) enum Message {
    Request {
        call: u64,
        request: Request,
    },
    Reply {
        call: u64,
        reply: Reply,
    },
    /// A partition that a fetch watches has more to read, or is gone.
    Wake {
        fetch: u64,
    },
    Stream(StreamId, StreamNotice),
    /// A lane of a partition that has left the receiving shard got no successor.
    CloseLane(FormerLane),
    Share(ShareNotice),
    /// A connection for the receiving shard to serve.
    Connection(Incoming),
    /// A log directory has failed: [`DirectoryFault`](crate::log::DirectoryFault) says it already,
    /// and those who wait are to hear of it.
    DirectoryFailed,
    /// The last message: the receiving shard ends.
    End,
}

pub(super) enum Request {
    Produce {
        items: Vec<ProduceItem>,
        acks: i16,
        timeout: Duration,
        clock: StageClock,
        transaction: Option<Arc<Transaction>>,
    },
    /// A marker, and how long it may wait for the high watermark.
    Marker(TopicIdPartition, TransactionMarker, Duration),
    /// A transactional offset commit for the coordinator of a partition of `__consumer_offsets`.
    GroupTransaction(TopicIdPartition, Box<(Transaction, GroupRequest)>),
    Fetch {
        query: FetchQuery,
        watch: Option<WatcherHandle>,
    },
    Share(ShareRequest),
    /// The shard that has this fetch session gives it away.
    GiveFetchSession {
        id: i32,
        is_follower: bool,
    },
    ReadRanges {
        queries: Vec<RangeQuery>,
    },
    ListOffsets {
        items: Vec<OffsetQuery>,
    },
    /// What each log takes: of all logs of the shard (`None`), or of these partitions.
    LogSizes {
        asked: Option<Arc<BTreeSet<TopicIdPartition>>>,
    },
    Producers {
        partitions: Vec<TopicIdPartition>,
    },
    DeleteRecords {
        /// Each with the time that followers have to delete the records too.
        items: Vec<(DeleteRecordsItem, Duration)>,
    },
    MoveReplicas {
        items: Vec<MoveRequest>,
    },
    /// The running moves between log directories.
    Moves,
    EpochEnds {
        items: Vec<EpochEndItem>,
    },
    /// Where the logs of these partitions without a leader end.
    LogEnds(Vec<TopicIdPartition>),
    Controller(Job),
    Quorum(QuorumRequest),
    /// For the coordinator of a partition of `__consumer_offsets`.
    Group(TopicIdPartition, Box<GroupRequest>),
    /// For the coordinator of a partition of `__share_group_state`.
    ShareState(TopicIdPartition, Box<ShareStateRequest>),
    /// For the coordinator of a partition of `__transaction_state`.
    Transaction(TopicIdPartition, Box<TransactionRequest>),
    ShardMove(Box<Step>),
    Command(Command),
}

/// What shard 0 tells the shards to do.
pub(super) enum Command {
    /// Open the log directories, and read the journals of the previous process.
    OpenDirectories(Arc<[DirectoryPlan]>),
    /// After `OpenLogs`.
    StartJournals,
    OpenLogs {
        image: Arc<MetadataImage>,
        /// What may be in a directory that is offline: not to be made anew.
        missing: Arc<BTreeSet<TopicIdPartition>>,
        /// Set in a cluster.
        broker_epoch: Option<i64>,
    },
    /// In a cluster, before `ApplyImage`: delete the partitions of the deleted topics.
    DeleteTopics(Arc<MetadataDelta>),
    /// Open what is new, and serve by this image.
    ApplyImage {
        image: Arc<MetadataImage>,
        delta: Arc<MetadataDelta>,
    },
    /// It is published: delete and reconfigure what has to be.
    SettleImage {
        image: Arc<MetadataImage>,
        delta: Arc<MetadataDelta>,
    },
    /// The broker serves clients from now on.
    StartServer(ServerStart),
    /// During a controlled shutdown: let the Produce requests finish that it would interrupt.
    FinishProduces,
    DrainConnections,
    /// Of the logs in one directory, by its place in `log.dirs`; so with the next two.
    CheckpointEntries {
        directory: usize,
    },
    /// The high watermarks of the logs in a directory.
    ReplicationOffsets {
        directory: usize,
    },
    /// Move the starts of the logs to what is to be kept.
    ApplyRetention {
        directory: usize,
    },
    /// Drop what lies below the starts of the logs.
    DropOldSegments {
        directory: usize,
    },
    /// Replied to once the controller knows the faults that recovery found.
    AwaitFaultReports,
    ReplicaStates,
    ReplicaLoads,
    MirrorReport,
    CheckHealth(NodeCondition),
    StopLogs,
    /// Replied to after one interval.
    Activity,
    /// The load since the last such command.
    ShardLoad {
        has_partitions: bool,
    },
    Metrics,
    Profile(ProfileCommand),
    HighWatermarks,
    ScrapeGroups(Arc<HighWatermarks>),
}

pub(super) enum Reply {
    Produce(Produced),
    Marker(Result<(), KafkaErrorCode>),
    Fetch(Vec<PartitionRead>),
    Share(ShareReply),
    FetchSession(Option<Box<FetchSession>>),
    Ranges(Vec<Result<RangeChunk, KafkaErrorCode>>),
    ListOffsets(Vec<OffsetResult>),
    LogSizes(Vec<LogSize>, RemoteLogs),
    Producers(Vec<Producers>),
    /// Where each log starts now.
    RecordsDeleted(Vec<Result<Offset, KafkaErrorCode>>),
    ReplicasMoving(Vec<KafkaErrorCode>),
    Moves(Vec<(TopicIdPartition, MoveProgress)>),
    EpochEnds(Vec<Result<EpochEnd, KafkaErrorCode>>),
    Controller(Result<ControllerResponse, KafkaErrorCode>),
    Cluster(Result<ClusterReply, KafkaErrorCode>),
    Quorum(Result<QuorumReply, KafkaErrorCode>),
    LogEnds(Vec<Option<LogEndReport>>),
    FaultsReported,
    ReplicaStates(Vec<ReplicaStatus>),
    ReplicaLoads(MeasuredReplicas),
    MirrorReport(BrokerReport),
    Health(ShardReport),
    Opened(Result<OpenedLogs, ShardError>),
    Applied(Result<(), ShardError>),
    Settled,
    /// The shard takes connections.
    ServerStarted,
    Drained,
    CheckpointEntries(Vec<CheckpointEntry>),
    ReplicationOffsets(ReplicationOffsets),
    /// How many logs start further on.
    RetentionApplied(usize),
    OldSegmentsDropped,
    Stopped(Result<EntriesByDirectory, ShardError>),
    Activity(Box<Sample>),
    ShardLoad(ShardLoad),
    ShardMove(StepResult),
    Metrics(Box<Snapshot>),
    Group(Box<Result<GroupResponse, Failure>>),
    ShareState(Box<Result<ShareStateResponse, Failure>>),
    Transaction(Box<Result<TransactionResponse, Failure>>),
    HighWatermarks(HighWatermarks),
    Groups(GroupScrape),
    Profile(ProfileReply),
}

/// What a shard has to say for the checkpoint files of each log directory, by its place in
/// `log.dirs`.
pub(super) type EntriesByDirectory = BTreeMap<usize, Vec<CheckpointEntry>>;

/// A connection on its way to its shard.
pub struct Incoming {
    pub accepted: Accepted,
    /// Of the client, an IPv4 one as such; the connection is counted for it.
    pub ip: IpAddr,
    /// The place in `listeners` of the one that it came by.
    pub listener: usize,
}

/// What happens on a shard that its server part must handle.
pub enum ServerEvent {
    /// A connection that this shard serves from now on.
    Connection(Incoming),
    /// The broker stops: answer what was read, then tell.
    Drain(OneshotSender<()>),
}

/// A validated batch for one partition.
#[derive(Clone, Debug)]
pub struct ProduceItem {
    pub partition: TopicIdPartition,
    pub batch: ValidatedBatch,
}

/// A read of one partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FetchItem {
    pub partition: TopicIdPartition,
    pub fetch_offset: Offset,
    /// -1: the client does not know.
    pub current_leader_epoch: LeaderEpoch,
    /// -1: the client does not know.
    pub last_fetched_epoch: LeaderEpoch,
    /// Bytes of records; a first batch that is larger is still returned.
    pub size_max: usize,
}

/// What one owner may return for a fetch, bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FetchLimits {
    /// Of records in the answer.
    pub size_max: usize,
    /// Of records from memory that the answer holds from the start; the others it reads when it
    /// comes to them.
    pub taken_size_max: usize,
    /// Of records that are read from disk and that the answer holds from the start. What comes out
    /// larger is promised; further partitions that are on disk return nothing this time.
    pub cold_size_max: usize,
}

/// Batches that an answer has promised and does not hold.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RecordsRange {
    pub partition: TopicIdPartition,
    /// Of the first batch.
    pub offset: Offset,
    /// Bytes of the first batch that were read before.
    pub skipped_size: usize,
    /// Behind the last batch.
    pub end_offset: Offset,
    /// Of all batches but for what is skipped, bytes; never 0.
    pub size: usize,
    /// What is best read at once, bytes: the first batch, where it is known to be a large one.
    pub preferred_size: usize,
}

/// A read of the beginning of a range.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RangeItem {
    pub range: RecordsRange,
    /// Bytes; a first batch that is larger is cut.
    pub size_max: usize,
}

/// What was read of a range, from its beginning on.
#[derive(Clone, Debug)]
pub struct RangeRead {
    pub pieces: Vec<Bytes>,
    /// What is left of it.
    pub rest: Option<RecordsRange>,
}

/// The largest epoch that both logs may share, and where it ends on the leader (KIP-595).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DivergingEpoch {
    pub epoch: LeaderEpoch,
    pub end_offset: Offset,
}

/// A question for an offset of one partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ListOffsetsItem {
    pub partition: TopicIdPartition,
    pub current_leader_epoch: LeaderEpoch,
    pub spec: OffsetSpec,
    /// How far the log is looked at.
    pub isolation: Isolation,
}

/// The answer: -1 for what there is not.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OffsetResult {
    pub error: KafkaErrorCode,
    pub timestamp: Timestamp,
    pub offset: Offset,
    pub leader_epoch: LeaderEpoch,
}

impl OffsetResult {
    /// There is no such offset, which is no error.
    pub const NONE: OffsetResult = OffsetResult {
        error: KafkaErrorCode::NONE,
        timestamp: -1,
        offset: -1,
        leader_epoch: -1,
    };

    pub fn failed(error: KafkaErrorCode) -> OffsetResult {
        OffsetResult {
            error,
            ..OffsetResult::NONE
        }
    }
}

/// What lies before an offset of one partition is to be deleted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DeleteRecordsItem {
    pub partition: TopicIdPartition,
    /// -1: the high watermark.
    pub before_offset: Offset,
}

/// Where did a leader epoch of one partition end?
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct EpochEndItem {
    pub partition: TopicIdPartition,
    /// -1: the client does not know.
    pub current_leader_epoch: LeaderEpoch,
    pub leader_epoch: LeaderEpoch,
}
