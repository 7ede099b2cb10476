//! Scenarios on a simulated cluster with the default timeouts, which `cluster` shortens.

mod balancer;
mod beside_degraded;
mod catching_up;
mod clocks;
mod connection_limits;
mod connections;
mod folding;
mod full_disks;
mod interrupted_changes;
mod isr_log;
mod journal_disk;
mod large_changes;
mod large_responses;
mod move_limits;
mod rig;
mod slow_links;
mod slow_nodes;
mod streams;
mod tombstones;
mod warnings;
