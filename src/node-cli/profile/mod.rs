//! CPU profiles and their flame graphs.

pub mod flame_graph;
pub mod frames;
pub mod sampling;
