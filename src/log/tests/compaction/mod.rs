//! The log cleaner on the simulated disk.

mod crashes;
mod faults;
mod fixture;
mod moves;
mod policy;
mod readers;
mod replicas;
mod rewinding;
