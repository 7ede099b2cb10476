//! The list of checks.

use super::{cpu, disk, file_system, interrupts, limits, memory, network, numa, replication};
use crate::tune::finding::Finding;
use crate::tune::host::Host;

/// Runs every check. `pid` names the process whose limits count; by default, this one.
pub(in crate::tune) fn all(host: &Host, pid: Option<u32>) -> Vec<Finding> {
    [
        cpu::check(host),
        numa::check(host),
        interrupts::check(host),
        disk::check(host),
        file_system::check(host),
        memory::check(host),
        network::check(host),
        replication::check(host),
        limits::check(host, pid),
    ]
    .concat()
}
