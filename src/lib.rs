//! Ringlog is a Kafka-compatible broker for Linux. It runs one thread (a *shard*) per core, each
//! with its own io_uring reactor, and assigns every partition to one shard.
//!
//! This crate has the broker and a Kafka client. A program that needs only the client builds faster
//! with `ringlog-client`, which has the same paths.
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
//! # Compatibility
//!
//! A program that uses what this documentation shows keeps working in later releases, unless the
//! changelog gives an upgrade step. New releases add items, and may add fields or variants to types
//! marked `#[non_exhaustive]`. The wording of errors and log messages can change, so match on types
//! and error codes instead.
//!
//! The promise does not cover hidden items, such as raw requests, the workspace's other crates, or
//! the types of dependencies.

#![forbid(unsafe_code)]

#[doc(inline)]
pub use ringlog_client::{batch, client, config, io, types};

/// The counters, gauges and histograms of a [`server::Broker`].
pub mod metrics {
    pub use ringlog_protocol::metrics::{
        ApiSnapshot, Counter, Distribution, Gauge, HistogramSnapshot, Metric, Snapshot, Stage,
        Summary, Unit,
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
}

/// A broker inside your process.
pub mod server {
    pub use ringlog_broker::server::{Broker, BrokerInfo, StartError};
    pub use ringlog_broker::shard::{LogDirState, ShardError};
}
