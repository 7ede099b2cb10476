//! The side of the real machine: io_uring through glommio, one executor a shard.
//!
//! | file | what is in it |
//! |---|---|
//! | `preflight` | what the kernel and the limits must allow, checked before anything starts |
//! | `start` | the threads, their placement, their end |
//! | `handle`, `tasks` | clocks, timers, tasks, randomness, blocking calls |
//! | `memory` | aligned, zeroed memory for one write |
//! | `locked_memory` | ring sizes and registered buffers under RLIMIT_MEMLOCK |
//! | `file`, `direct`, `primer`, `extents` | files opened for direct IO |
//! | `page_cache` | files read through the page cache, for sendfile and splice |
//! | `mapped` | files written through a shared mapping |
//! | `memory_limit` | RAM and the cgroup's memory limit |
//! | `directory`, `facts` | names, small files, locks, what the disk says of itself |
//! | `descriptors` | how many there are; glommio's, borrowed |
//! | `listener`, `stream` | connections |
//! | `mesh` | messages between shards |
//! | `scheduler_clock`, `cpu_profile` | a thread's CPU and run queue time; stack sampling |
//!
//! # Non-obvious: how glommio 0.9 is used so that it holds
//! - The preempt timer stays at its default (100 ms) and no task queue asks for latency: with a
//!   short timer an executor can park while tasks are runnable, and hang. `heartbeat` bounds
//!   what is left of that race.
//! - A task that only reschedules itself starves completions for a whole preempt period;
//!   [`Reactor::yield_now`](super::Reactor::yield_now) waits on a timer instead.
//! - An executor that is not bound to cores never spins, so an unpinned shard is bound to all cores
//!   that the process may use.
//! - `spawn_local` polls the new task inside the call. Tasks are spawned through the queue instead:
//!   a caller may hold a `RefCell` that its new task wants, as in the simulation.
//! - glommio never opens a data file: every `DmaFile` comes from `direct`. One opened by glommio
//!   could panic, be polled, or read into the buffers that `locked_memory` has unregistered.
//! - A task that waits when its executor ends is never dropped; ours are, with what they hold.
//! - A dropped `DmaFile` is closed by the executor's next turn, or never when there is none: ours
//!   close at once, so that a lock is gone when the file is.

#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "what the rest of the crate calls instead"
)]

mod cpu_profile;
mod descriptors;
mod direct;
mod directory;
mod errors;
mod extents;
mod facts;
mod file;
mod handle;
mod heartbeat;
mod listener;
mod locked_memory;
mod mapped;
mod memory;
mod memory_limit;
mod mesh;
mod page_cache;
mod preflight;
mod primer;
mod scheduler_clock;
mod start;
mod stream;
mod tasks;
#[cfg(test)]
mod tests;
mod thread_usage;
mod workers;

pub(crate) use cpu_profile::CpuProfile;
pub use directory::UringFileLock;
pub use file::UringFile;
pub use handle::Handle;
pub use listener::{UringListener, UringSocket};
pub(crate) use mapped::UringMappedFile;
pub use memory::DmaMemory;
pub(crate) use memory_limit::memory_limit;
pub use mesh::{UringMesh, UringMeshBuilder};
pub(crate) use page_cache::{UringCachedFile, UringSlice};
pub use preflight::{PreflightError, available_cpus, preflight, preflight_threads};
pub(crate) use preflight::{allowed_cpus, pinnable_cpus};
pub(crate) use scheduler_clock::SchedulerClock;
pub use start::{ShardError, Shards, StartError, start};
pub use stream::{UringCloser, UringReader, UringStream, UringWriter};
pub(crate) use thread_usage::ThreadUsage;
pub(crate) use workers::set_worker_limit;
