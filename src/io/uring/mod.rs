//! The backend for the real machine: one glommio executor and one io_uring for each shard, or epoll
//! and disk threads where io_uring is unavailable.
//!
//! | file | contents |
//! |---|---|
//! | `preflight` | what the kernel and the limits must allow, checked before anything starts |
//! | `fast_paths` | warnings about optional kernel features that are unavailable |
//! | `start` | the threads, their placement, their end |
//! | `handle`, `tasks`, `timers`, `threads` | clocks, randomness, tasks, timers, blocking calls |
//! | `driver`, `ring`, `wakes` | submissions, completions, sleep and wake-up |
//! | `idle`, `poll_set` | sleep outside the ring |
//! | `driver_options`, `sandbox` | the choice of the driver; gVisor, the boot ID and pinning |
//! | `poller`, `disk_threads`, `plain_executor` | sockets, files and tasks without io_uring |
//! | `memory`, `huge_code` | aligned memory for direct I/O; huge pages for the code |
//! | `receive_pool` | huge pages for large requests |
//! | `locked_memory` | ring sizes and registered buffers under RLIMIT_MEMLOCK |
//! | `thread_limit`, `workers` | threads and kernel workers under the thread limit |
//! | `worker_share` | each log directory's part of the kernel workers |
//! | `file`, `direct`, `primer`, `extents` | files opened for direct IO |
//! | `page_cache` | files read through the page cache, for sendfile and splice |
//! | `mapped` | files written through a shared mapping |
//! | `cgroups`, `memory_limit` | the process's cgroups; RAM and their memory limit |
//! | `directory`, `facts` | names, small files, locks, disk properties |
//! | `file_system` | how a file system is formatted and mounted |
//! | `mounts` | mount points that are listed but not mounted |
//! | `origin` | the identity of a directory's disk and machine |
//! | `polling` | whether to poll before a sleep |
//! | `topology` | physical cores and NUMA nodes |
//! | `descriptors` | the count and limit of descriptors |
//! | `listener`, `stream`, `socket_options` | connections |
//! | `host_watch`, `socket_times`, `device_counters` | evidence for the profile |
//! | `watchdog` | health checks and disconnects while a shard is blocked |
//! | `mesh` | messages between shards |
//! | `scheduler_clock`, `cpu_profile` | a thread's CPU and run queue time; stack sampling |
//!
//! # Non-obvious: how glommio 0.9 is used so that it holds
//! - glommio runs the tasks, but its reactor is never entered: a sleep there costs seven to ten
//!   system calls, and it can park while tasks are runnable. Its timers, files, sockets, channels
//!   and `spawn_blocking` therefore never complete. Every task must be spawned through `tasks`.
//! - `spawn_local` polls the new task inside the call. Tasks are spawned through the queue instead:
//!   a caller may hold a `RefCell` that its new task wants, as in the simulation.
//! - glommio never drops a task that is waiting when its executor ends. This module does, which
//!   frees the task's resources.

#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "what the rest of the crate calls instead"
)]

mod btrfs;
mod cgroups;
#[cfg(feature = "broker")]
mod cpu_profile;
mod descriptors;
mod device_counters;
mod direct;
mod directory;
mod disk_threads;
mod driver;
mod driver_options;
mod extents;
mod facts;
mod fast_paths;
mod file;
mod file_system;
mod handle;
mod host_watch;
mod huge_code;
mod idle;
mod listener;
mod locked_memory;
mod mapped;
mod memory;
mod memory_limit;
mod mesh;
mod mounts;
mod origin;
mod page_cache;
mod plain_executor;
mod poll_set;
mod poller;
mod polling;
mod preflight;
mod primer;
mod receive_pool;
mod reverse_lookup;
mod ring;
mod sandbox;
mod scheduler_clock;
mod socket_options;
mod socket_times;
mod start;
mod stream;
mod tasks;
#[cfg(test)]
mod tests;
mod thread_limit;
mod thread_usage;
mod threads;
mod timers;
mod topology;
mod wakes;
mod watchdog;
mod worker_share;
mod workers;

#[cfg(feature = "broker")]
pub use cpu_profile::CpuProfile;
pub use device_counters::DeviceCounters;
pub use directory::UringFileLock;
pub use driver_options::DriverOptions;
pub use facts::device_name;
pub use fast_paths::warn_of_slow_paths;
pub(super) use file::DetachedFile;
pub use file::UringFile;
pub use file_system::{KernelFiles, MountEntry};
pub use handle::Handle;
pub use host_watch::HostTick;
pub use huge_code::use_huge_pages_for_code;
pub use listener::{UringListener, UringSocket};
pub use locked_memory::locked_memory_wanted;
pub(crate) use mapped::UringMappedFile;
pub use memory::DmaMemory;
pub use memory::uses_huge_pages_of;
pub use memory_limit::memory_limit;
pub use mesh::{UringMesh, UringMeshBuilder};
pub use mounts::{AbsentMount, check_mounted};
pub(super) use page_cache::DetachedCachedFile;
pub(crate) use page_cache::{UringCachedFile, UringSlice};
pub use preflight::{PreflightError, available_cpus, preflight, preflight_client};
pub use preflight::{allowed_cpus, check_io_uring, open_file_limit, pinnable_cpus};
pub(crate) use receive_pool::PooledMemory;
pub use sandbox::{BOOT_ID_PATH, UNKNOWN_BOOT_ID, boot_id, check_pinning, is_gvisor};
pub(crate) use scheduler_clock::SchedulerClock;
pub(super) use socket_options::can_retransmit_quickly;
pub use start::start_with_driver;
pub use start::{ShardError, Shards, StartError, start};
pub use stream::{UringCloser, UringReader, UringStream, UringWriter};
pub use thread_limit::ThreadDemand;
pub(crate) use thread_usage::ThreadUsage;
pub use topology::physical_cores_first;
pub use watchdog::Watchdog;
pub use workers::set_worker_limit;
