//! The latency and bandwidth between two machines.

use std::collections::BTreeMap;
use std::time::Duration;

use super::super::MachineId;

/// A large send crosses a link in packets of this size, so that connections share it.
pub(super) const PACKET_SIZE_MAX: usize = 256 << 10;

/// The path between two machines, which is the same in both directions.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Link {
    pub round_trip: Duration,
    /// For all connections together, in each direction.
    pub bytes_per_second: u64,
    /// The bytes that a connection may have sent and its peer has not read.
    pub window_size: usize,
}

/// Each direction of each link, and when it has sent all that it was given.
#[derive(Default)]
pub(in crate::sim) struct Links(BTreeMap<(MachineId, MachineId), (Link, u64)>);

impl Links {
    pub(in crate::sim) fn set(&mut self, a: MachineId, b: MachineId, link: Link) {
        assert!(link.bytes_per_second > 0 && link.window_size > 0);
        self.0.extend([((a, b), (link, 0)), ((b, a), (link, 0))]);
    }

    pub(super) fn get(&self, from: MachineId, to: MachineId) -> Option<Link> {
        Some(self.0.get(&(from, to))?.0)
    }

    /// Queues a packet. Returns the nanoseconds until it has been sent.
    pub(super) fn transmit(&mut self, ends: (MachineId, MachineId), size: usize, now: u64) -> u64 {
        let Some((link, idle_at)) = self.0.get_mut(&ends) else {
            return 0;
        };
        *idle_at = now.max(*idle_at) + size as u64 * 1_000_000_000 / link.bytes_per_second;
        *idle_at - now
    }
}
