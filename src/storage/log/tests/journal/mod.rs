//! The journal, on the simulated disk.

mod behaviour;
mod costs;
mod distant;
mod fixture;
mod model;
