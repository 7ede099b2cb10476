//! The journal, on the simulated disk.

mod behaviour;
mod fixture;
mod model;
