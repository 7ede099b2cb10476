//! The journal, on the simulated disk.

mod behaviour;
mod broken_rules;
mod costs;
mod distant;
pub(super) mod fixture;
mod folder;
mod model;
mod moves;
mod pacing;
mod releases;
mod shares;
