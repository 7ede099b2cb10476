//! Scenarios on a simulated cluster with the default timeouts, which `cluster` shortens.

mod connections;
mod large_changes;
mod rig;
mod slow_links;
