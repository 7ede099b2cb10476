//! `ringlog tune link`: measures the network between two hosts and recommends TCP settings.
//!
//! | File | Contents |
//! |---|---|
//! | `command`, `options` | The arguments, and the parsers of their values |
//! | `connect`, `listen` | Open the connection, on each of the two hosts |
//! | `handshake` | Proves that both hosts know the code |
//! | `channel`, `error` | A connection with deadlines, its frames, and its failures |
//! | `session`, `transfer` | The order of the steps, and the transfer in one direction |
//! | `tcp_info`, `settings` | The kernel's counters of a connection, and a host's TCP settings |
//! | `analysis`, `advice`, `report` | What limited a result, what to change, and the text |
//!
//! **Invariant:** no broker takes part, and a host sends measuring traffic only to a peer that has
//! proved that it knows the code.

mod advice;
mod analysis;
mod channel;
mod command;
mod connect;
mod error;
mod handshake;
mod listen;
mod options;
mod report;
mod session;
mod settings;
mod tcp_info;
#[cfg(test)]
mod tests;
mod transfer;

pub(super) use command::{LinkArgs, run};
