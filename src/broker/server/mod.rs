//! The client-facing server: listeners, connections, dispatch, and one handler file per API.
//!
//! Shard 0 accepts connections and hands each to the shard with the fewest. That shard reads its
//! requests, asks the shards that own the partitions, and responds in order, until the connection
//! ends or moves. [`Broker`] starts all shards on this machine; [`run_shard`] runs one shard, on
//! either backend of [`ringlog_runtime::io`].

mod acceptor;
mod activity;
mod answer;
mod audit;
mod authentication;
mod authorization;
mod broker;
mod connection;
mod connection_memory;
mod connections;
mod controller_listener;
mod cpu_layout;
mod creators;
mod delegation_tokens;
mod descriptor_share;
mod dispatch;
mod failed_batches;
mod fetch_pace;
mod follower_memory;
mod frame_buffer;
mod handlers;
mod handshakes;
mod host_limits;
mod listeners;
mod loggers;
mod metadata_listings;
mod missing_authorizer;
mod monitor;
mod moves;
mod node;
mod origin;
mod pages;
mod peer_allowance;
mod produce_window;
mod profiling;
mod quotas;
mod replication_stream;
mod request_memory;
mod response_memory;
mod revocation;
mod security;
mod session;
mod shard_body;
mod share_page;
mod telemetry;
mod unsent_responses;
mod zero_copy;

pub use authorization::Resource;
pub use broker::{Broker, BrokerInfo, StartError};
pub use cpu_layout::{CpuLayout, HostCpus, cpu_list_text};
pub use loggers::Loggers;
pub use shard_body::{BrokerPlan, run_shard};
