//! `ringlog profile`: explains a running broker's slowest requests, and draws a CPU flame graph.

mod command;
mod flame_graph;
mod text;

pub use command::wait_for_stacks;
pub(super) use command::{ProfileArgs, run};
pub use flame_graph::draw as draw_flame_graph;
