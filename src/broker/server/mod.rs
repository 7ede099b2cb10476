//! The client-facing server: listeners, connections, dispatch, and one handler file per API.
//!
//! Shard 0 accepts connections and hands each to the shard with the fewest. That shard reads its
//! requests, asks the shards that own the partitions, and responds in order, until the connection
//! ends or moves. [`Broker`] starts all shards on this machine; [`run_shard`] runs one shard, on
//! either backend of [`ringlog_io`].
//!
//! Each file or folder imports only those before it in `tests/tidy/server_order.rs`.

mod acceptor;
mod answer;
mod audit;
mod authentication;
mod broker;
mod call;
mod close_reason;
mod connection;
mod connection_memory;
mod connections;
mod creators;
mod dispatch;
mod frame_buffer;
mod handlers;
mod listeners;
mod monitor;
mod moves;
mod node;
mod process;
mod quotas;
mod replication_stream;
mod request_memory;
mod response_memory;
mod security;
mod session;
mod shard_body;
mod telemetry;

pub use broker::{Broker, StartError};
pub use call::authorization::Resource;
pub use process::cpu_layout::{CpuLayout, HostCpus, cpu_list_text};
pub use process::loggers::Loggers;
pub use shard_body::{BrokerInfo, BrokerPlan, run_shard};
