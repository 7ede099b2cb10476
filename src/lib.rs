//! Ringlog is a Kafka-compatible broker for Linux. It runs one thread (a *shard*) per core, each
//! with its own io_uring reactor, and assigns every partition to one shard.
//!
//! This crate contains the broker, a Kafka client and the `ringlog` command line.
//!
//! # What to build on
//!
//! - [`server::Broker`] runs a broker inside your process; an [`io::StopSignal`] stops it.
//! - [`config::Settings`] and [`config::BrokerConfig`] load and validate its configuration.
//! - [`client`] produces, fetches and administers topics. It runs on an [`io::Reactor`].
//! - [`batch`] builds, validates and reads record batches.
//! - [`profile`] explains why a broker's slowest requests were slow.
//! - [`types`] defines offsets, IDs and Kafka error codes.
//!
//! The other modules implement the broker. They are public so that tests, benchmarks and tools can
//! use them, but they are low-level and assume knowledge of `docs/architecture.md`.
//!
//! # Compatibility
//!
//! Public items in every module stay source-compatible: they keep their paths and signatures, a
//! moved item is re-exported, and a renamed item keeps an alias. New releases add items, and may
//! add fields or variants to types marked `#[non_exhaustive]`. The wording of errors and log
//! messages can change, so match on types and error codes instead.
//!
//! # Modules
//!
//! A module imports only from lower layers; `tests/tidy.rs` enforces this.
//!
//! | Layer | Module | Contents |
//! |---|---|---|
//! | 0 | [`types`] | Offsets, epochs, IDs, error codes and time |
//! | 1 | [`assignor`] | Range, round-robin and sticky partition assignors (private) |
//! | 1 | [`batch`] | Record batch v2: parsing, validation, iteration, building and compression |
//! | 1 | [`config`] | Configuration keys, properties files and validation |
//! | 1 | [`metrics`] | Counters, gauges, histograms and request stages |
//! | 2 | [`io`] | Real and simulated disk, network, shard messaging, clocks and tasks |
//! | 2 | [`protocol`] | API table, field layouts, length checks and framing |
//! | 2 | [`log_state`] | Producer state, leader epochs, and index and checkpoint formats |
//! | 2 | [`security`] | TLS settings, SASL mechanisms and the ACL authorizer |
//! | 3 | [`log`] | Partition logs: segments, appends, reads, indexes and recovery |
//! | 3 | [`fetch_session`] | Incremental fetch sessions and their cache |
//! | 3 | [`share_partition`] | In-flight records and sessions of share groups (private) |
//! | 3 | [`metadata`] | Metadata records, images and deltas |
//! | 3 | [`remote`] | Formats and fencing of partitions in an object store (private) |
//! | 3 | [`purgatory`] | Delayed produce and fetch operations |
//! | 3 | [`client`] | Kafka client: connections, producer, fetcher and admin calls |
//! | 3 | [`http`] | Minimal HTTP server for `/metrics` and `/status` |
//! | 4 | [`partition`] | Partition leader state machine: sequences and high watermark |
//! | 4 | [`controller`] | Turns admin and producer ID requests into metadata records |
//! | 4 | [`coordinator`] | Coordinator runtime and the group coordinator (private) |
//! | 4 | [`quorum`] | Raft quorum that replicates the metadata of a cluster (private) |
//! | 4 | [`inspect`] | Offline reading and verification of log files |
//! | 4 | [`profile`] | Slow requests with their causes, and profiling windows |
//! | 5 | [`shard`] | Per-core driver that performs I/O for the state machines |
//! | 6 | [`server`] | Listeners, connections, dispatch and one handler per API |
//! | 7 | [`sim`] | Deterministic simulation of the broker, with clients and invariant checks |
//! | 8 | [`cli`] | The `ringlog` command line |

pub(crate) mod assignor;
pub mod batch;
pub mod cli;
pub mod client;
pub mod config;
pub mod controller;
pub(crate) mod coordinator;
pub mod fetch_session;
pub mod http;
pub mod inspect;
pub mod io;
pub mod log;
pub mod log_state;
pub mod metadata;
pub mod metrics;
pub mod partition;
pub mod profile;
pub mod protocol;
pub mod purgatory;
pub(crate) mod quorum;
pub(crate) mod remote;
pub mod security;
pub mod server;
pub mod shard;
pub(crate) mod share_partition;
pub mod sim;
pub mod types;
