//! The real broker, driven over TCP as its users drive it: in this process, or as the `ringlog`
//! binary where start-up, signals and kill -9 are the matter.
//!
//! | file | what is in it |
//! |---|---|
//! | `wire` | a synchronous connection: raw frames, requests in, responses out |
//! | `broker`, `process` | a broker in this process, and as a process |
//! | `cluster_harness` | a cluster of processes that can be killed, paused and wiped |
//! | `consumers` | Ringlog's own consumer, with a listener that records its calls |
//! | `share_worker` | a share consumer that sends the requests that a test dictates |
//! | `small_disk` | file systems that can be filled and broken |
//! | `fake_host` | sysfs and procfs trees for `ringlog tune` |
//! | `extremes` | request bodies with every field at its extremes |
//! | `exposition` | a strict reader of what Prometheus scrapes |
//! | `topics`, `records` | what tests say often: create, produce, fetch; batches, broken ones too |
//! | the rest | tests, by what they are about |
//!
//! A test waits for what it wants to see, never for time to pass; [`DEADLINE`] is when it gives up.

#![allow(
    clippy::disallowed_methods,
    clippy::print_stderr,
    reason = "a client of the broker: it has threads, files, clocks and sockets of its own"
)]

mod broker;
mod cluster_harness;
mod consumers;
mod exposition;
mod extremes;
mod fake_host;
#[allow(
    dead_code,
    unreachable_pub,
    unused_imports,
    reason = "tests use some of the messages"
)]
#[path = "../../src/protocol/latest/mod.rs"]
mod latest;
mod process;
mod records;
mod share_worker;
mod small_disk;
mod topics;
mod transactional_producer;
mod transactor;
mod wire;

mod acls;
mod api_versions;
mod audit_log;
mod authorization;
mod bad_bodies;
mod bad_frames;
mod client_properties;
mod client_quotas;
mod cluster;
mod cluster_admin;
mod cluster_commands;
mod cluster_failures;
mod cluster_format;
mod cluster_local;
mod cluster_metrics;
mod cluster_start;
mod command_line;
mod compaction;
mod config_changes;
mod config_commands;
mod config_load;
mod configs;
mod connection_moves;
mod connections;
mod consume_command;
mod consume_group_command;
mod consumer_groups;
mod consumer_positions;
mod controller_listener;
mod cordon;
mod corruption;
mod create_partitions;
mod create_topics;
mod delete_records;
mod describe_log_dirs;
mod describe_producers;
mod describe_topic_partitions;
mod directories;
mod disk_errors;
mod fetch;
mod fetch_sessions;
mod fetch_wait;
mod file_systems;
mod formats;
mod full_disk;
mod group_commands;
mod group_configs;
mod group_coordinator;
mod heavy_requests;
mod hostile_requests;
mod hosts;
mod idempotence;
mod journal;
mod kafka_configurations;
mod kafkas_directories;
mod kill;
mod leader_epochs;
mod list_offsets;
mod listeners;
mod log_dir_moves;
mod log_files;
mod log_output;
mod loggers;
mod man_command;
mod metadata;
mod metrics;
mod odd_values;
mod offsets_topic;
mod pipelining;
mod produce;
mod produce_command;
mod produce_errors;
mod profile;
mod profile_cluster;
mod quotas;
mod read_committed;
mod recreate;
mod replication;
mod replication_regressions;
mod restart;
mod retention;
mod sasl;
mod scram_credentials;
mod secure_cluster;
mod secure_listeners;
mod security_commands;
mod security_config;
mod share_commands;
mod share_consumer;
mod share_dead_letters;
mod share_failover;
mod share_fetch;
mod share_groups;
mod share_logs;
mod share_state;
mod sim_command;
mod slow_readers;
mod startup;
mod stop;
mod stored_batches;
mod streams_groups;
mod tiering;
mod tiering_configs;
mod tiering_failures;
mod tiering_restore;
mod tiering_visibility;
mod tls;
mod tls_rotation;
mod top;
mod topic_commands;
mod transaction_commands;
mod transactions;
mod tune_apply;
mod tune_check;
mod tune_io;
mod upgrades;
mod waiting_members;
mod zero_copy;

use std::time::{Duration, Instant};

/// When a test gives up waiting: far more than anything here takes.
const DEADLINE: Duration = Duration::from_secs(30);

/// How often a condition is looked at that nothing announces.
const LOOK_INTERVAL: Duration = Duration::from_millis(5);

/// Waits until `look` sees something.
fn eventually<T>(what: &str, mut look: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + DEADLINE;
    loop {
        if let Some(seen) = look() {
            return seen;
        }
        assert!(Instant::now() < deadline, "waited in vain: {what}");
        std::thread::sleep(LOOK_INTERVAL);
    }
}
