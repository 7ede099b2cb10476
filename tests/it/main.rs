//! The real broker, driven over TCP as its users drive it: in this process, or as the `ringlog`
//! binary where start-up, signals and kill -9 are the matter.
//!
//! `harness` has what the tests share. Every other folder tests one area.
//!
//! A test waits for what it wants to see, never for time to pass; [`DEADLINE`] is when it gives up.

#![allow(
    clippy::disallowed_macros,
    clippy::disallowed_methods,
    clippy::print_stderr,
    reason = "a client of the broker: it has threads, files, clocks and sockets of its own"
)]

mod admin;
mod client;
mod cluster;
mod commands;
mod config;
mod fetch;
mod groups;
mod harness;
mod lifecycle;
mod mirror;
mod monitoring;
mod network;
mod produce;
mod security;
mod share;
mod storage;
mod tiering;

use std::time::{Duration, Instant};

use harness::{
    broker, cluster_harness, consumers, exposition, extremes, fake_host, process, program, records,
    share_worker, small_disk, topics, transactor, wire,
};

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
