//! Seeded simulations: the real floors on a simulated disk, beside models that say what must hold.
//! A failing seed is printed; `RINGLOG_SIM_SEED=<seed> cargo test --test sim` runs it alone.

#![allow(
    clippy::disallowed_methods,
    clippy::print_stderr,
    reason = "the trace of a failing seed is written to a real file; tests say what they have found"
)]

mod break_flags;
mod broker;
mod budgets;
mod cluster;
mod config_changes;
mod connection_rate;
mod connections;
mod corruption;
mod damage;
mod device_flush;
mod directories;
#[path = "../it/harness/exposition.rs"]
mod exposition;
mod fetch_sessions;
mod frames;
mod full_disk;
mod hanging_disk;
mod hung_disk_memory;
mod idle;
mod list_offsets;
mod log_dir_moves;
mod log_model;
mod log_starts;
mod metadata_changes;
mod offline_partitions;
mod one_log;
mod producer_expiry;
mod profile;
mod request_memory;
mod rules;
mod seeds;
mod slow_disk;
mod small_files;
mod stages;
mod stuck_names;
mod takeover;
mod tiered_seeds;
mod transactions;
mod two_crashes;
mod verification;
mod wall_clock;

use seeds::{from_env, reach, run_sample, seeds};
