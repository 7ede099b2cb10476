//! `ringlog profile`: explains the slowest requests of a broker or cluster, and samples its CPUs.

mod collect;
mod command;
mod files;
mod findings;
mod flame_graph;
mod frames;
mod pprof;
mod text;
mod timeline;

pub use collect::{prepare_sampling, wait_for_stacks};
pub(super) use command::{ProfileArgs, run};
pub use flame_graph::draw as draw_flame_graph;
