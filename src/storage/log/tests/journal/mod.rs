//! The journal, on the simulated disk.

mod behaviour;
mod costs;
mod distant;
pub(super) mod fixture;
mod model;
mod moves;
mod pacing;
