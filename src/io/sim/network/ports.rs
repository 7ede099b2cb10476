//! Faults of the connections from one machine to one port of another.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use super::super::MachineId;

/// A slow connection delivers a large send in this many packets a second.
const PACKETS_PER_SECOND: u64 = 50;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PortFault {
    /// A firewall drops the packets of new and existing connections.
    Blocked,
    /// Attempts to connect time out, and existing connections work.
    NoNewConnections,
    /// Each connection carries this many bytes a second in each direction.
    Slow(u64),
}

#[derive(Default)]
pub(in crate::sim) struct PortFaults(BTreeMap<(MachineId, SocketAddr), PortFault>);

impl PortFaults {
    pub(in crate::sim) fn set(
        &mut self,
        from: MachineId,
        to: SocketAddr,
        fault: Option<PortFault>,
    ) {
        match fault {
            Some(fault) => self.0.insert((from, to), fault),
            None => self.0.remove(&(from, to)),
        };
    }

    pub(super) fn get(&self, from: MachineId, to: SocketAddr) -> Option<PortFault> {
        self.0.get(&(from, to)).copied()
    }

    pub(super) fn can_connect(&self, from: MachineId, to: SocketAddr) -> bool {
        matches!(self.get(from, to), None | Some(PortFault::Slow(_)))
    }
}

impl PortFault {
    pub(super) fn packet_size_max(self) -> usize {
        match self {
            PortFault::Slow(rate) => rate.div_ceil(PACKETS_PER_SECOND) as usize,
            _ => usize::MAX,
        }
    }

    pub(super) fn transmission_nanos(self, size: usize) -> u64 {
        match self {
            PortFault::Slow(rate) => size as u64 * 1_000_000_000 / rate,
            _ => 0,
        }
    }
}
