//! The only interface to the outside world: disk, network, messages between shards, clocks, tasks
//! and randomness.
//!
//! It has two backends, and no code outside this module may depend on which one runs. [`uring`]
//! drives the real machine with io_uring or epoll, [`sim`] is a seeded world in memory (disk,
//! network, clock and executor) in which every interleaving can be replayed from its seed. One
//! conformance suite runs unchanged on both.
//!
//! Everything here is per shard: a [`Reactor`] and the objects that it creates stay on their
//! thread. These are `Send` and may cross shards: [`Accepted`], [`MeshBuilder`], [`StopSignal`] and
//! messages.
//!
//! # Non-obvious
//! - **A disk operation, once called, runs to its end** whether or not its future is polled or
//!   dropped: it is a task of its own ([`Task`]). A dropped future's write may still reach the
//!   disk, so pretending that it was cancelled loses data.
//! - A file is written in whole units of [`WRITE_UNIT`] bytes, and two writes that cover the same
//!   unit must never be in flight together: the device would rewrite acknowledged neighbours.
//! - Long CPU work must call [`Reactor::yield_now`], so that completions are processed.

mod buffer;
mod cpu_share;
mod disk;
mod exchange;
mod line_writer;
mod mesh;
mod net;
mod options;
mod reactor;
pub mod sasl;
mod shared_notify;
mod shared_semaphore;
pub mod sim;
#[cfg(feature = "broker")]
pub mod store;
mod sync;
mod task;
mod thread_clock;
mod tls;
pub mod uring;
mod working;

pub use buffer::{BufferFiller, WriteBuffer};
pub use cpu_share::{CpuShare, Priority, timed};
pub use disk::{
    CachedFile, Caveat, DetachedCachedFile, DetachedFile, DeviceSyncs, Devices, FileSlice,
    FileStamp, FileSystemSetup, MappedFile, OPERATION_SIZE_MAX, Origin, Transfers, is_out_of_space,
    may_be_of_flush,
};
pub use disk::{
    DeviceFlush, DirEntry, Disk, DiskFacts, DiskSpace, File, FileLock, FileSystem, IoClass,
    OpenOptions, SECTOR_SIZE, WRITE_UNIT, WriteCache,
};
pub(crate) use exchange::exchange;
pub use line_writer::LineWriter;
pub use mesh::{Mesh, MeshBuilder};
pub use net::{Accepted, Closer, Listener, Reader, SentBytes, SocketBuffers, Stream, Writer};
pub use net::{DetachedConnection, ReceiveBuffer, SendCall};
pub use options::{Descriptors, Mailbox, ReactorOptions, StopSignal};
pub use reactor::{Reactor, ReactorLoad};
pub use shared_notify::SharedNotify;
pub use shared_semaphore::{SharedPermit, SharedSemaphore};
pub use sync::{
    Acquire, Notified, Notify, OneshotReceiver, OneshotSender, Permit, Semaphore, oneshot,
};
pub use task::{Boxed, Task};
pub use thread_clock::{ThreadClock, ThreadTimes};
pub use tls::{TlsRole, explain_tls_error};
#[cfg(feature = "broker")]
pub use uring::CpuProfile;
pub use uring::physical_cores_first;
#[doc(hidden)]
pub use uring::{AbsentMount, check_mounted};
pub use uring::{BOOT_ID_PATH, UNKNOWN_BOOT_ID, boot_id, check_pinning, is_gvisor};
pub use uring::{DeviceCounters, DriverOptions, check_io_uring, open_file_limit};
pub use uring::{HostTick, locked_memory_wanted, memory_limit, uses_huge_pages_of};
pub use uring::{KernelFiles, MountEntry, ThreadDemand, Watchdog, device_name};
pub use uring::{
    Shards, StartError, available_cpus, preflight, preflight_client, preflight_threads, start,
};
pub use uring::{
    allowed_cpus, pinnable_cpus, set_worker_limit, start_with_driver, use_huge_pages_for_code,
    warn_of_slow_paths,
};
pub use working::Working;
