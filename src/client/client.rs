//! A Kafka client, which runs on a [`Reactor`](crate::io::Reactor).
//!
//! Everything runs on one shard. Handles are cheap clones of an `Rc`, and each connection has a
//! reader task and a writer task. Dropping the last handle of an object ends its tasks.
//!
//! | type | what it is |
//! |---|---|
//! | [`Connection`] | pipelined requests over one socket, with in-order responses and deadlines |
//! | [`Client`] | partition leaders: metadata cache, refresh, connections |
//! | [`Producer`], [`TopicProducer`] | batches records; idempotent by default; transactions |
//! | [`Fetcher`] | batches of assigned partitions, by long poll |
//! | [`Consumer`] | records of assigned or subscribed partitions; groups and commits |
//! | [`ShareConsumer`] | records of a share group, acknowledged one by one |
//! | [`Serializer`], [`Deserializer`] | typed keys and values, with [`TypedProducer`] |
//! | [`Admin`] | topics, settings, offsets, groups, transactions, brokers, quorum, reassignments |
//! | [`ClientProperties`] | options from Kafka's client properties |
//! | [`ClientSecurity`] | TLS and SASL settings |
//!
//! # Non-obvious
//! - **Invariant: a response goes to the oldest request in flight**, and must have that request's
//!   correlation ID. Anything else ends the connection, because no later data can be trusted.
//! - A request that misses its deadline also ends its connection, because its late response could
//!   be confused with later ones.
//! - Long polls and produce requests must not share a connection (responses arrive in order), so
//!   each [`Producer`] and each [`Fetcher`] opens its own, one per broker.

pub use ringlog_protocol::{
    Api, BalanceView, BrokerLoadView, MirrorPartitionView, MirrorSpec, MirrorView, MoveView,
};

pub use crate::admin::{Admin, NewTopic, OffsetSpec, TopicResult};
pub use crate::admin_cluster::{BrokerView, QuorumMember, QuorumView};
pub use crate::admin_mirror::MirrorPromotion;
pub use crate::admin_producers::ProducerView;
pub use crate::admin_replicas::{Election, PartitionChanges, Reassignment};
pub use crate::admin_security::{
    AclBinding, AclFilter, AclOperation, AclPatternType, AclPermission, AclResource,
    AclResourceType, ClientQuota, QuotaEntity, QuotaFilter, QuotaName, ScramCredentialInfo,
    ScramMechanism, ScramUser, SecurityAdminError,
};
pub use crate::admin_topics::{LogDirView, ReplicaView};
pub use crate::backoff::Backoff;
pub use crate::cluster_view::{BrokerAddress, ClusterView, PartitionView, TopicView};
pub use crate::configs::{ConfigEdit, ConfigEntry, ConfigSynonym, ConfigTarget};
pub use crate::connection::Connection;
pub use crate::consumer::{
    AcknowledgeType, AcknowledgementMode, AcquireMode, Assignor, AutoOffsetReset, CommittedOffset,
    Consumer, ConsumerError, ConsumerOptions, ConsumerRecord, GroupMetadata, GroupProtocol,
    ListenerResult, Offsets, PendingCommit, RebalanceListener, ShareConsumer, ShareConsumerOptions,
    ShareRecord,
};
pub use crate::error::ClientError;
pub use crate::fetcher::{
    FetchOptions, FetchedPartition, Fetcher, Isolation, OffsetReset, StartOffset,
};
pub use crate::group_admin::{
    GroupDescription, GroupError, GroupListing, GroupMember, GroupOffset, PartitionLag,
    PartitionResults, ShareProgress,
};
pub use crate::options::ClientOptions;
pub use crate::producer::{
    Acks, BatchReport, Delivery, OnBatch, Partitioner, PendingHeader, PendingRecord, Producer,
    ProducerBuilder, ProducerInterceptor, ProducerOptions, ProducerRecord, RecordMetadata,
    RoundRobinPartitioner, TopicProducer, TransactionError, TransactionErrorKind, murmur2,
    partition_for_key,
};
pub use crate::properties::{ClientProperties, ClientRole};
pub use crate::routing::Client;
pub use crate::security::ClientSecurity;
pub use crate::serialization::{
    BytesSerde, Deserializer, IntegerSerde, JsonSerde, LongSerde, SerdeError, Serializer,
    StringSerde, TypedProducer,
};
pub use crate::transaction_admin::{
    FencedProducer, OpenTransaction, TransactionAdminError, TransactionDescription,
    TransactionFilter, TransactionListing,
};

// For the broker, the command line and the monitor.
#[doc(hidden)]
pub use crate::{
    admin_cluster::{BrokerFlags, COPY_HOLD_TAG, DEGRADED_TAG, IMPAIRED_TAG, OWNER_SHARD_TAG},
    admin_features::FeatureView,
    admin_metrics::BOUND_METRICS_LISTENER,
    admin_offsets::list_offsets_at,
    fetch_session::FetchSession,
    group_admin::Total,
};
