//! Connections between processes: streams of bytes with a bounded amount in flight, seeded delays
//! and splits, ends and resets.
//!
//! Each machine has the address `10.0.0.N` (see [`MachineId::address`](super::MachineId::address))
//! and a loopback of its own.
//!
//! # Non-obvious
//! - Data between partitioned machines is not lost: TCP retransmits it, so it arrives after the
//!   partition has healed.
//! - A connection whose process was killed ends either in order or by a reset, as in a kernel,
//!   where that depends on unread bytes.

mod links;
mod ports;
mod state;
mod stream;
#[cfg(test)]
mod tests;

pub use links::Link;
pub use ports::PortFault;
pub(super) use state::{Network, NetworkEvent};
pub use stream::{SimCloser, SimListener, SimReader, SimSocket, SimStream, SimWriter};
