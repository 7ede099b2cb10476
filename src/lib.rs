//! Ringlog is a Kafka-compatible broker for Linux. It runs one thread (a *shard*) per core, each
//! with its own io_uring reactor, and assigns every partition to one shard.
//!
//! This crate re-exports the broker, a Kafka client and the `ringlog` command line from the other
//! crates of the workspace. A program that needs only the client builds faster with
//! `ringlog-client`, which has the same paths.
//!
//! # What to build on
//!
//! - [`server::Broker`] runs a broker inside your process; an [`io::StopSignal`] stops it.
//! - [`config::Settings`] and [`config::BrokerConfig`] load and validate its configuration.
//! - [`client`] produces, consumes and administers a cluster. It runs on an [`io::Reactor`].
//! - [`batch`] builds, validates and reads record batches.
//! - [`profile`] explains why a broker's slowest requests were slow.
//! - [`types`] defines offsets, IDs and Kafka error codes.
//!
//! The other modules implement the broker. They are public so that tests, benchmarks and tools can
//! use them, but they are low-level. `docs/architecture.md` has their map.
//!
//! # Compatibility
//!
//! Public items in every module stay source-compatible: they keep their paths and signatures, a
//! moved item is re-exported, and a renamed item keeps an alias. New releases add items, and may
//! add fields or variants to types marked `#[non_exhaustive]`. The wording of errors and log
//! messages can change, so match on types and error codes instead.
//!
//! The promise covers what this crate exports by name. It does not cover other items of the crates
//! behind it, or fields and methods that are hidden from this documentation.

#![forbid(unsafe_code)]

#[doc(inline)]
pub use ringlog_client::{batch, client, config, for_request_type, io, protocol, security, types};

/// The `ringlog` command line.
pub mod cli {
    #[doc(hidden)]
    pub use ringlog_commands::cli::fuzzing;
    pub use ringlog_commands::cli::main;
    #[doc(hidden)]
    pub use ringlog_launcher::cli::image::enter_image_volume;
    #[doc(hidden)]
    pub use ringlog_launcher::cli::{
        LocalCluster, LocalOptions, ManArgs, PropertyArgs, PropertyOption, convert_durations,
        disk_probe, draw_flame_graph, escape_control, export_krb5_config, parse_arguments,
        parse_milliseconds, parse_seconds, prepare_sampling, systemd, wait_for_stacks,
    };
}

/// Turns requests, elections and balancing into metadata records.
///
/// See the [overview](ringlog_control::controller).
pub mod controller {
    pub use ringlog_control::controller::{
        AlterConfigs, AlterResource, AlterResult, ConfigChange, ConfigOperation, Controller,
        ControllerReply, ControllerRequest, CreatePartitions, CreatePartitionsResult,
        CreateTopicResult, CreateTopics, DeleteTopicResult, DeleteTopics, DirectorySpace,
        GrownTopic, LogsAhead, ManualAssignment, NewTopic, Outcome, PRODUCER_ID_BLOCK_SIZE,
        ProducerIdBlock, RECORDS_PER_REQUEST_MAX, TopicReference, bootstrap_records,
    };
}

/// Incremental fetch sessions and their cache.
///
/// See the [overview](ringlog_machines::fetch_session).
pub mod fetch_session {
    pub use ringlog_machines::fetch_session::{
        EVICTION_AGE_MIN, FINAL_EPOCH, FetchContext, FetchSession, INITIAL_EPOCH, IncrementalFetch,
        PARTITIONS_MAX, PartitionAnswer, SessionCache,
    };
}

/// Minimal HTTP server and client for the metrics listener.
///
/// See the [overview](ringlog_runtime::http).
pub mod http {
    pub use ringlog_runtime::http::{
        CONNECTIONS_MAX, HEAD_SIZE_MAX, Handler, Method, REQUEST_TIME_MAX, Request, Response,
        Status, serve,
    };
}

/// Offline reading and verification of log files.
///
/// See the [overview](ringlog_storage::inspect).
pub mod inspect {
    pub use ringlog_storage::inspect::{
        BatchWalk, FileKind, Files, Finding, PartitionOptions, ReadAt, Report, Severity,
        StoredBatch, Summary, read_small_file, verify_log_directory, verify_partition,
        written_at_most,
    };
}

/// Partition logs: segments, appends, reads, indexes and recovery.
///
/// See the [overview](ringlog_storage::log).
pub mod log {
    pub use ringlog_storage::log::{
        AdoptionError, AppendPlan, BatchToAppend, BrokenRule, CHECKPOINT_FILE, COLD_READ_SIZE,
        COLD_READ_SIZE_MIN, CheckpointEntry, DELETED_SUFFIX, DamageReport, DirectoryFault,
        DirectoryOptions, DirectoryState, FLUSH_FAILED_PREFIX, FlushFault, Judgement, KafkasLog,
        LEADER_EPOCH_CHECKPOINT, Landmark, Landmarks, Log, LogConfig, LogDirectory, LogError,
        LogProgress, MAGIC_END, OnProgress, OpenLog, PARTITION_METADATA, ReadBatches, ReadOutcome,
        ReadRequest, ReadSource, RecoveryReport, Remainder, Rest, RestBounds, RestWalk, ScanStop,
        SmallWrites, TailBudget, TimestampOffset, Turn, UnwrittenBytes, VerifyPace, adopt,
        check_failed_flush, discontinuity, examine, mark_place, may_be_of_flush, note_failed_flush,
        parse_segment_name, replay_batch, segment_path, written_at_most,
    };

    /// The extensions of a segment's files.
    pub mod extension {
        pub use ringlog_storage::log::extension::{DELETED, INDEX, LOG, SNAPSHOT, TIME_INDEX};
    }
}

/// Producer state, leader epochs, and index and checkpoint formats.
///
/// See the [overview](ringlog_formats::log_state).
pub mod log_state {
    pub use ringlog_formats::log_state::{
        AbortedTransaction, BatchMetadata, EpochEntry, FORMAT_VERSION, FormatError,
        FoundCheckpoints, LeaderEpochCache, LogState, MetaProperties, OffsetIndexEntry,
        ProducerBatch, ProducerEntry, ProducerState, RecoveryCheckpoint, SNAPSHOT_SIZE_MAX,
        SequenceCheck, TimeIndexEntry, decode_offsets, decode_partition_metadata, encode_offsets,
        encode_partition_metadata, format_version,
    };
}

/// Metadata records, images and deltas.
///
/// See the [overview](ringlog_machines::metadata).
pub mod metadata {
    pub use ringlog_machines::metadata::{
        ApplyError, BrokerImage, CLUSTER_METADATA_TOPIC, ConfigRecord, ConfigResource,
        ConfigResourceType, CursorError, Endpoint, FeatureRecord, GROUP_METADATA_TOPIC,
        MetadataDelta, MetadataImage, MetadataRecord, PagedTopic, PartitionImage, PartitionRecord,
        ProducerIdsRecord, RecordError, RegisterBroker, RemoveTopicRecord, TRANSACTION_STATE_TOPIC,
        TopicCursor, TopicImage, TopicPage, TopicRecord, collision_key, is_internal_topic, kraft,
        owner_shard, validate_topic_name,
    };
}

/// Counters, gauges, histograms and request stages.
///
/// See the [overview](ringlog_base::metrics).
pub mod metrics {
    pub use ringlog_base::metrics::{
        ApiSnapshot, Broker, CONTENT_TYPE, Counter, Distribution, ExtraCounter, ExtraGauge,
        ExtraStage, Gauge, HistogramSnapshot, Metric, ShardMetrics, ShareCounts,
        SharePartitionMetrics, ShareScrape, Snapshot, Stage, StageClock, Summary, Unit,
        prometheus_text,
    };

    /// The name, unit and description of each metric.
    pub mod names {
        pub use ringlog_base::metrics::names::{
            BUILD_INFO, Counter, Distribution, ExtraCounter, ExtraGauge, FAMILIES, Gauge,
            LOG_DIRECTORY_FREE, LOG_DIRECTORY_ONLINE, Metric, REQUEST_ERRORS, REQUEST_TIME,
            STAGE_TIME, UPTIME, Unit,
        };
    }
}

/// Leader and follower state machines: sequences, ISR and high watermark.
///
/// See the [overview](ringlog_machines::partition).
pub mod partition {
    pub use ringlog_machines::partition::{
        Acks, BatchSummary, Effect, Event, Isolation, Leader, LeaderPolicy, OffsetAnswer,
        OffsetSpec, ProduceOutcome, Progress, Ticket,
    };
}

/// Slow requests with their causes, and profiling windows.
///
/// See the [overview](ringlog_broker::profile).
pub mod profile {
    pub use ringlog_broker::profile::{
        Activity, ApiProfile, BrokerListener, Cause, CauseCount, CauseTime, ClientReport, Disk,
        DiskLoad, DiskUsage, Event, Finding, FollowerDelay, Followers, Incident, Level, Limit,
        LinkUsage, Origin, Percentile, Profile, ProfileClient, ProfileError, Requester, Resource,
        STAGE_COLOURS, ShardUsage, SlowRequest, SlowRequests, Spread, Stacks, StageTime, Stall,
        Tail, Usage, Verdict, WINDOW_TIME_MAX, Waits, WindowId, find_listeners,
    };
    #[doc(hidden)]
    pub use ringlog_broker::profile::{CAUSE_COLOURS, Picture, Work};
}

/// Delayed produce and fetch operations.
///
/// See the [overview](ringlog_machines::purgatory).
pub mod purgatory {
    pub use ringlog_machines::purgatory::{
        DelayedFetch, DelayedProduce, FetchStep, TICK, TimerId, TimingWheel,
    };
}

/// Listeners, connections, dispatch and one handler per API.
///
/// See the [overview](ringlog_broker::server).
pub mod server {
    #[doc(hidden)]
    pub use ringlog_broker::server::authorization;
    pub use ringlog_broker::server::{Broker, BrokerInfo, BrokerPlan, StartError, run_shard};
}

/// Per-core driver that performs I/O for the state machines.
///
/// See the [overview](ringlog_broker::shard).
pub mod shard {
    pub use ringlog_broker::shard::{
        Broken, BrokenPromise, DeleteRecordsItem, DescribedLogDir, EpochEnd, EpochEndItem,
        FetchItem, FetchLimits, FetchOutcome, FetchWait, Formatted, Incoming, ListOffsetsItem,
        ListedOffset, LogDirState, LogSize, Opened, ProduceItem, ProduceOutcome, RangeItem,
        RangeRead, RecordsRange, ServerEvent, ServerStart, Shard, ShardError, ShardPlan, TopicView,
    };
}

/// Deterministic simulation of the broker, with clients and invariant checks.
///
/// See the [overview](ringlog_simulator::sim).
pub mod sim {
    pub use ringlog_simulator::sim::{
        ClusterOptions, ClusterOutcome, Fault, FaultSet, Invariant, Outcome, SeedOptions, Tally,
        Violation, faults_of, run_cluster_seed, run_seed, run_store_operator_seed,
        run_transaction_seed,
    };
}
