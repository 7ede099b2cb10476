//! Ringlog's Kafka client, without the broker. Start at [`client`].
//!
//! The modules are those of the crate `ringlog`, with the same promise of compatibility. A program
//! can change between the two by renaming its dependency.

#![forbid(unsafe_code)]

/// Record batch v2: parsing, validation, iteration, building and compression.
///
/// See the [overview](ringlog_base::batch).
pub mod batch {
    pub use ringlog_base::batch::{
        BatchBuilder, BatchError, BatchHeader, BatchIter, BatchOptions, BatchView, CRC_START,
        Codec, Compression, ControlRecord, CrcCheck, DECOMPRESSED_SIZE_MAX, Decompressor,
        HEAD_SIZE, HEADER_SIZE, Header, Headers, LOG_OVERHEAD, LeaderChange, NO_LEADER_EPOCH,
        NO_SEQUENCE, NO_TIMESTAMP, ProduceLimits, Producer, Record, RecordIter, ScanEnd,
        TimestampType, ValidatedBatch, control_batch, faulty_records, validate_produce,
        with_log_append_time,
    };
}

/// Kafka client: connections, producer, fetcher and admin calls.
///
/// See the [overview](ringlog_clients::client).
pub mod client {
    pub use ringlog_clients::client::{
        AcknowledgeType, AcknowledgementMode, Acks, AclBinding, AclFilter, AclOperation,
        AclPatternType, AclPermission, AclResource, AclResourceType, AcquireMode, Admin, Assignor,
        AutoOffsetReset, Backoff, BatchReport, BrokerAddress, BrokerView, BytesSerde, Client,
        ClientError, ClientOptions, ClientProperties, ClientQuota, ClientRole, ClientSecurity,
        ClusterView, CommittedOffset, ConfigEdit, ConfigEntry, ConfigSynonym, ConfigTarget,
        Connection, Consumer, ConsumerError, ConsumerOptions, ConsumerRecord, Delivery,
        Deserializer, Election, FencedProducer, FetchOptions, FetchedPartition, Fetcher,
        GroupDescription, GroupError, GroupListing, GroupMember, GroupMetadata, GroupOffset,
        GroupProtocol, IntegerSerde, Isolation, JsonSerde, ListenerResult, LogDirView, LongSerde,
        MirrorPromotion, NewTopic, OffsetReset, OffsetSpec, Offsets, OnBatch, OpenTransaction,
        PartitionChanges, PartitionLag, PartitionResults, PartitionView, Partitioner,
        PendingCommit, PendingHeader, PendingRecord, Producer, ProducerBuilder,
        ProducerInterceptor, ProducerOptions, ProducerRecord, ProducerView, QuorumMember,
        QuorumView, QuotaEntity, QuotaFilter, QuotaName, Reassignment, RebalanceListener,
        RecordMetadata, ReplicaView, RoundRobinPartitioner, ScramCredentialInfo, ScramMechanism,
        ScramUser, SecurityAdminError, SerdeError, Serializer, ShareConsumer, ShareConsumerOptions,
        ShareProgress, ShareRecord, StartOffset, StringSerde, TopicProducer, TopicResult,
        TopicView, TransactionAdminError, TransactionDescription, TransactionError,
        TransactionErrorKind, TransactionFilter, TransactionListing, TypedProducer, murmur2,
        partition_for_key,
    };
}

/// Loads and validates a broker's configuration.
pub mod config {
    pub use ringlog_settings::config::{
        AckClass, BrokerConfig, CleanupPolicy, ConfigError, ConfigErrors, FetchPath, HostPort, Key,
        Kind, Listener, MemoryBudget, MetricsListener, Place, Scope, Secret, Setting, Settings,
        Source, StoredCompression, Support, TimestampType, TopicConfig, Valid, Value,
    };
}

/// The reactor on which a client runs, and the signal that stops a broker.
pub mod io {
    pub use ringlog_runtime::io::uring::ShardError;
    pub use ringlog_runtime::io::{
        Reactor, ReactorOptions, Shards, StartError, StopSignal, Task, start,
    };
}

/// Offsets, epochs, IDs, error codes and time.
///
/// See the [overview](ringlog_base::types).
pub mod types {
    pub use ringlog_base::types::{
        DirectoryId, ErrorCode, FILE_NAME_SIZE_MAX, KafkaErrorCode, LeaderEpoch, Monotonic, NodeId,
        Offset, PartitionIndex, ProducerEpoch, ProducerId, ShardId, TOPIC_NAME_SIZE_MAX, Timestamp,
        TopicId, TopicIdPartition, TopicPartition,
    };
}
