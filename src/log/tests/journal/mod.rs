//! The journal, on the simulated disk.

mod behaviour;
mod costs;
mod fixture;
mod model;
