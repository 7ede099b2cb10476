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
pub mod http;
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
    CachedFile, Caveat, DetachedCachedFile, DetachedFile, DeviceFlush, DeviceSyncs, Devices,
    DirEntry, Disk, DiskFacts, DiskSpace, File, FileLock, FileSlice, FileStamp, FileSystem,
    FileSystemSetup, IoClass, MappedFile, OPERATION_SIZE_MAX, OpenOptions, Origin, SECTOR_SIZE,
    Transfers, WRITE_UNIT, WriteCache, is_out_of_space, may_be_of_flush,
};
pub(crate) use exchange::exchange;
pub use line_writer::LineWriter;
pub use mesh::{Mesh, MeshBuilder};
pub use net::{
    Accepted, Closer, DetachedConnection, Listener, Reader, ReceiveBuffer, SendCall, SentBytes,
    SocketBuffers, Stream, Writer,
};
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
pub use uring::{
    AbsentMount, BOOT_ID_PATH, DeviceCounters, DriverOptions, HostTick, KernelFiles, MountEntry,
    Shards, StartError, ThreadDemand, UNKNOWN_BOOT_ID, Watchdog, allowed_cpus, available_cpus,
    boot_id, check_io_uring, check_mounted, check_pinning, device_name, is_gvisor,
    locked_memory_wanted, memory_limit, open_file_limit, physical_cores_first, pinnable_cpus,
    preflight, preflight_client, set_worker_limit, start, start_with_driver,
    use_huge_pages_for_code, uses_huge_pages_of, warn_of_slow_paths,
};
pub use working::Working;
