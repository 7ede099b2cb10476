//! Our own Kafka client, on [`ringlog_runtime::io`]: bench, the command line and other brokers use
//! it.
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

mod admin;
mod admin_balance;
mod admin_cluster;
mod admin_features;
mod admin_metrics;
mod admin_mirror;
mod admin_producers;
mod admin_replicas;
mod admin_security;
mod admin_topics;
mod backoff;
mod canonical_names;
mod cluster_view;
mod configs;
mod connection;
mod consumer;
mod coordinator;
mod error;
mod fetch_session;
mod fetcher;
mod group_admin;
mod options;
mod producer;
mod properties;
pub mod replica_session;
mod routing;
#[cfg(any(test, feature = "scripted-broker"))]
pub mod scripted;
mod security;
mod serialization;
#[cfg(test)]
mod tests;
mod throttle;
mod transaction_admin;

pub use admin::{Admin, NewTopic, OffsetSpec, TopicResult};
pub use admin_cluster::{BrokerFlags, COPY_HOLD_TAG, DEGRADED_TAG, IMPAIRED_TAG, OWNER_SHARD_TAG};
pub use admin_cluster::{BrokerView, QuorumMember, QuorumView};
pub use admin_features::FeatureView;
pub use admin_metrics::BOUND_METRICS_LISTENER;
pub use admin_mirror::MirrorPromotion;
pub use admin_producers::ProducerView;
pub use admin_replicas::{Election, PartitionChanges, Reassignment};
pub use admin_security::*;
pub use admin_topics::{LogDirView, ReplicaView};
pub use backoff::Backoff;
pub use cluster_view::{BrokerAddress, ClusterView, PartitionView, TopicView};
pub use configs::{ConfigEdit, ConfigEntry, ConfigSynonym, ConfigTarget};
pub use connection::Connection;
pub use consumer::{
    AcknowledgeType, AcknowledgementMode, AcquireMode, ShareConsumer, ShareConsumerOptions,
    ShareRecord,
};
pub use consumer::{
    Assignor, AutoOffsetReset, CommittedOffset, Consumer, ConsumerError, ConsumerOptions,
    ConsumerRecord, GroupMetadata, GroupProtocol, ListenerResult, Offsets, PendingCommit,
    RebalanceListener,
};
pub use error::ClientError;
pub use fetch_session::FetchSession;
pub use fetcher::{FetchOptions, FetchedPartition, Fetcher, Isolation, OffsetReset, StartOffset};
pub use group_admin::{
    GroupDescription, GroupError, GroupListing, GroupMember, GroupOffset, PartitionLag,
    PartitionResults, ShareProgress,
};
pub use options::ClientOptions;
pub use producer::{
    Acks, BatchReport, Delivery, OnBatch, Producer, ProducerOptions, ProducerRecord,
    RecordMetadata, TopicProducer, murmur2, partition_for_key,
};
pub use producer::{
    Partitioner, PendingHeader, PendingRecord, ProducerBuilder, ProducerInterceptor,
    RoundRobinPartitioner, TransactionError, TransactionErrorKind,
};
pub use properties::{ClientProperties, ClientRole};
pub use routing::Client;
pub use security::ClientSecurity;
pub use serialization::{
    BytesSerde, Deserializer, IntegerSerde, JsonSerde, LongSerde, SerdeError, Serializer,
    StringSerde, TypedProducer,
};
pub use transaction_admin::{
    FencedProducer, OpenTransaction, TransactionAdminError, TransactionDescription,
    TransactionFilter, TransactionListing,
};
