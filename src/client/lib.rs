//! Ringlog's Kafka client, without the broker. Start at [`client`].
//!
//! The modules are those of the crate `ringlog`, with the same promise of compatibility. A program
//! can change between the two by renaming its dependency.

#![forbid(unsafe_code)]

pub use ringlog_base::for_request_type;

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

/// Configuration keys, properties files and validation.
///
/// See the [overview](ringlog_settings::config).
pub mod config {
    pub use ringlog_settings::config::{
        AckClass, BrokerConfig, BrokerLevel, CleanupPolicy, ConfigError, ConfigErrors,
        ConfigSource, Described, DescribedSynonym, DynamicBrokerConfig, FetchPath, HostPort,
        InvalidBrokerConfig, InvalidTopicConfig, Key, Kind, Listener, MemoryBudget,
        MetricsListener, Overrides, Place, Scope, Secret, Setting, Settings, Source,
        StoredCompression, Support, Synonym, TimestampType, TopicConfig, TopicDescription,
        VALUE_SIZE_MAX, Valid, Value, decode_properties, document, kafka_names, properties, table,
    };
}

/// Real and simulated disk, network, shard messaging, clocks and tasks.
///
/// See the [overview](ringlog_runtime::io).
pub mod io {
    pub use ringlog_runtime::io::{
        Accepted, Acquire, BufferFiller, Closer, Descriptors, DeviceFlush, DirEntry, Disk,
        DiskFacts, DiskSpace, File, FileLock, FileSystem, IoClass, Listener, Mailbox, Mesh,
        MeshBuilder, Notified, Notify, OneshotReceiver, OneshotSender, OpenOptions, Permit,
        Reactor, ReactorLoad, ReactorOptions, Reader, Semaphore, SentBytes, Shards, SocketBuffers,
        StartError, StopSignal, Stream, Task, WRITE_UNIT, WriteBuffer, WriteCache, Writer,
        available_cpus, oneshot, preflight, preflight_client, preflight_threads, start,
    };

    /// See the [overview](ringlog_runtime::io::sim).
    pub mod sim {
        pub use ringlog_runtime::io::sim::{
            DiskFault, FaultCounts, FaultPlan, Handle, MachineId, PACKET_DELAY_MAX, ProcessId,
            Random, SLOW_DISK_FACTOR, STUCK_DISK_DURATION_MAX, SimCloser, SimFile, SimFileLock,
            SimListener, SimMesh, SimMeshBuilder, SimOptions, SimReader, SimSocket, SimStream,
            SimWriter, Simulation,
        };
    }

    /// See the [overview](ringlog_runtime::io::uring).
    pub mod uring {
        pub use ringlog_runtime::io::uring::{
            DmaMemory, Handle, PreflightError, ShardError, Shards, StartError, UringCloser,
            UringFile, UringFileLock, UringListener, UringMesh, UringMeshBuilder, UringReader,
            UringSocket, UringStream, UringWriter, available_cpus, preflight, preflight_client,
            preflight_threads, start,
        };
    }
}

/// API table, field layouts, length checks and framing.
///
/// See the [overview](ringlog_base::protocol).
pub mod protocol {
    pub use ringlog_base::protocol::{
        API_TABLE, APIS, Api, ApiKey, ApiRow, ApiSpec, BalanceView, BrokerLoadView,
        CLUSTER_OPERATIONS, CheckedBody, DECODED_SIZE_FLOOR, DECODED_SIZE_RATIO_MAX, EncodeError,
        FEATURES, FRAME_PREFIX_SIZE, Fault, Feature, FetchResponseParts, FetchTopicParts,
        FetchedPartition, FrameError, FramePiece, Header, Incoming, MalformedFrame,
        MirrorPartitionView, MirrorSpec, MirrorView, MoveView, OPERATIONS_NOT_ASKED, OnDisconnect,
        OrderingClass, Parsed, ProduceRequestParts, ProduceTopicParts, ProducedPartition,
        REQUEST_HEADER_SIZE_MIN, RemoteLog, RequestHeader, StrBytes, TOPIC_OPERATIONS, Unencodable,
        api_versions_response, check_request, check_response, coordinator_partition,
        decode_request, decode_response, decoded_size_limit, describe_configs_response,
        encode_described_configs, encode_request, encode_request_frame, encode_response, from_uuid,
        hostile, is_client_software_valid, java_hash, layout, messages, parse_request,
        request_frame_size, response_correlation_id, response_frame_size, to_uuid,
        unknown_version_reply,
    };
}

/// TLS settings, SASL mechanisms and the ACL authorizer.
///
/// See the [overview](ringlog_settings::security).
pub mod security {
    pub use ringlog_settings::security::SecurityError;
    #[doc(hidden)]
    pub use ringlog_settings::security::fuzzing;

    /// See the [overview](ringlog_settings::security::tls).
    pub mod tls {
        pub use ringlog_settings::security::tls::{ServerTls, client_config, generate};
    }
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
