//! `ringlog profile`: explains the slowest requests of a broker or cluster, and samples its CPUs.

mod collect;
mod command;
mod files;
mod findings;
mod page;
mod pprof;
mod text;
mod timeline;

pub(super) use command::{ProfileArgs, run};
use ringlog_node_cli::profile::{flame_graph, frames, sampling};
