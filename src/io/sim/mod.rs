//! The simulated backend: a world in memory in which every interleaving can be replayed from its
//! seed.
//!
//! [`Simulation`] is the interface for tests: machines with disks, a network, processes of several
//! shards, one virtual clock, faults. Code inside it sees only [`io`](crate), as on a real
//! machine.
//!
//! | file | contents |
//! |---|---|
//! | `simulation` | the run loop, processes, fault injection |
//! | `world`, `events` | everything but the tasks; scheduled events |
//! | `executor`, `handle` | tasks of all shards; the handle that the public API calls |
//! | `cpu` | the CPU time of shards |
//! | `disk/` | files and names with their durable and volatile state |
//! | `network/` | connections and listeners |
//! | `mesh` | messages between shards |
//! | `faults`, `options` | fault plans and simulation options |
//! | `random`, `trace` | the only source of randomness; the ordered trace |
//!
//! # Non-obvious
//! - Nothing here may depend on an address, a hash map's order or a real clock: two runs with one
//!   seed give the same trace byte for byte, and a test checks that.
//! - A task's poll takes virtual time, so that completions come between polls.

mod cpu;
mod disk;
mod events;
mod executor;
mod faults;
mod handle;
mod ids;
mod mesh;
mod network;
mod options;
mod random;
mod simulation;
#[cfg(test)]
mod tests;
mod trace;
mod world;

pub(crate) use disk::{DetachedCachedFile, DetachedFile, zeros};
pub use disk::{DiskLimits, Drive, SimFile, SimFileLock};
pub(crate) use disk::{SimCachedFile, SimMappedFile, SimSlice};
pub use faults::{
    DiskFault, FaultCounts, FaultPlan, PACKET_DELAY_MAX, SLOW_DISK_FACTOR, STUCK_DISK_DURATION_MAX,
};
pub use handle::Handle;
pub use ids::{MachineId, ProcessId};
pub use mesh::{SimMesh, SimMeshBuilder};
pub use network::{
    Link, PortFault, SimCloser, SimListener, SimReader, SimSocket, SimStream, SimWriter,
};
pub use options::SimOptions;
pub use random::Random;
pub use simulation::Simulation;
