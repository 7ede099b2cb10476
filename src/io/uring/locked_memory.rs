//! Keeps the rings within RLIMIT_MEMLOCK.
//!
//! Every kernel charges registered buffers to this limit, and some (7.0, but not 6.1 or 7.3) also
//! charge the rings. The charge is per user, so other brokers, client commands and containers with
//! the same user ID share it. Processes with CAP_IPC_LOCK are not charged.

use std::io::{Error, ErrorKind, Result};
use std::os::fd::{FromRawFd, OwnedFd, RawFd};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use nix::errno::Errno;
use nix::libc;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use nix::unistd::{SysconfVar, sysconf};

use super::preflight::running_kernel;
use super::workers::rings;

/// glommio creates a main, a latency and a poll ring for each executor.
const EXECUTOR_RING_COUNT: usize = 3;

/// Their entries. They stay idle.
pub(super) const EXECUTOR_RING_DEPTH: usize = 4;

/// Entries in a submission queue. Bounds the operations per system call, not those in flight.
pub(super) const FULL_RING_DEPTH: usize = 256;

/// The depths to choose from, best first.
const RING_DEPTHS: [usize; 3] = [FULL_RING_DEPTH, 128, 64];

/// Sizes in bytes from `linux/io_uring.h`; the header is rounded up.
const SUBMISSION_SIZE: usize = 64;
const SUBMISSION_INDEX_SIZE: usize = 4;
const COMPLETION_SIZE: usize = 16;
const RING_HEADER_SIZE: usize = 512;
const RING_PARAMS_SIZE: usize = 120;

/// `IORING_UNREGISTER_BUFFERS`.
const UNREGISTER_BUFFERS: libc::c_uint = 1;

/// Older kernels may wait for an idle ring before they unregister buffers, and glommio always has a
/// read in flight. They do not charge rings, so the buffers cannot prevent startup there.
const UNREGISTERS_SINCE: (u32, u32) = (6, 0);

/// The kernel frees the rings of an exited process asynchronously, so ENOMEM is retried for 2 s.
const RETRY_COUNT_MAX: u32 = 20;
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Held while this process creates rings, so that new rings can be distinguished from existing
/// ones.
static RING_SETUP: Mutex<()> = Mutex::new(());

fn lock_setup() -> MutexGuard<'static, ()> {
    RING_SETUP.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns the ring depth for `shard_count` shards under the current limit.
pub(super) fn ring_depth(shard_count: usize) -> usize {
    let depth = depth_within(soft_limit(), shard_count, page_size());
    if depth == FULL_RING_DEPTH || !rings_are_charged() {
        return FULL_RING_DEPTH;
    }
    logging::info!(
        "using io_uring queues of {depth} entries instead of {} to stay within RLIMIT_MEMLOCK; \
         `ulimit -l {}` restores the full size",
        FULL_RING_DEPTH,
        recommended_kib(shard_count)
    );
    depth
}

/// Returns the largest depth that leaves half of the limit to other processes. If none does,
/// returns the largest of those that use the least memory.
fn depth_within(limit: u64, shard_count: usize, page_size: usize) -> usize {
    let size = |depth| locked_size(shard_count, depth, page_size);
    let smallest = RING_DEPTHS[RING_DEPTHS.len() - 1];
    let budget = (limit / 2).max(size(smallest));
    let fitting = RING_DEPTHS.into_iter().find(|&depth| size(depth) <= budget);
    fitting.unwrap_or(smallest)
}

/// Returns the bytes that the kernel charges for the rings of `shard_count` shards.
fn locked_size(shard_count: usize, depth: usize, page_size: usize) -> u64 {
    let ring = |depth: usize| {
        let submissions = depth * SUBMISSION_SIZE;
        let queues = RING_HEADER_SIZE + depth * (2 * COMPLETION_SIZE + SUBMISSION_INDEX_SIZE);
        submissions.next_multiple_of(page_size) + queues.next_multiple_of(page_size)
    };
    (shard_count * (ring(depth) + EXECUTOR_RING_COUNT * ring(EXECUTOR_RING_DEPTH))) as u64
}

/// Returns the limit, in bytes, of which full-size rings take half. `page_size` defaults to this
/// host's.
pub fn locked_memory_wanted(shard_count: usize, page_size: Option<usize>) -> u64 {
    let page_size = page_size.unwrap_or_else(self::page_size);
    2 * locked_size(shard_count, FULL_RING_DEPTH, page_size)
}

/// Returns a limit in KiB that fits full-size rings even if other processes use all of the current
/// limit.
fn recommended_kib(shard_count: usize) -> u64 {
    let wanted = locked_memory_wanted(shard_count, None);
    let total_kib = soft_limit().saturating_add(wanted) >> 10;
    total_kib.next_multiple_of(1024)
}

fn soft_limit() -> u64 {
    getrlimit(Resource::RLIMIT_MEMLOCK).map_or(libc::RLIM_INFINITY, |(soft, _)| soft)
}

fn page_size() -> usize {
    let size = sysconf(SysconfVar::PAGE_SIZE).ok().flatten();
    size.expect("Linux reports its page size") as usize
}

/// Tests whether rings count against the limit, by creating one while the limit is zero.
fn rings_are_charged() -> bool {
    let _setup = lock_setup();
    let Ok((soft, hard)) = getrlimit(Resource::RLIMIT_MEMLOCK) else {
        return false;
    };
    if setrlimit(Resource::RLIMIT_MEMLOCK, 0, hard).is_err() {
        return false;
    }
    let ring = smallest_ring();
    setrlimit(Resource::RLIMIT_MEMLOCK, soft, hard).expect("the hard limit has not changed");
    ring.is_err_and(|error| error.kind() == ErrorKind::OutOfMemory)
}

fn smallest_ring() -> Result<OwnedFd> {
    let mut params = [0u64; RING_PARAMS_SIZE / 8];
    // SAFETY: `params` has the size of `struct io_uring_params`, for which zeros are valid.
    let result = unsafe { libc::syscall(libc::SYS_io_uring_setup, 1u32, params.as_mut_ptr()) };
    let descriptor = Errno::result(result)? as RawFd;
    // SAFETY: the descriptor is new and has no other owner.
    Ok(unsafe { OwnedFd::from_raw_fd(descriptor) })
}

/// Checks each system call of io_uring, because a filter may block only some of them.
pub(super) fn try_ring() -> Result<()> {
    with_retries(|| {
        let mut ring = io_uring::IoUring::new(1)?;
        ring.submitter()
            .register_probe(&mut io_uring::Probe::new())?;
        let nothing = io_uring::opcode::Nop::new().build();
        // SAFETY: the operation accesses no memory.
        unsafe { ring.submission().push(&nothing) }.expect("the queue is empty");
        ring.submit_and_wait(1).map(drop)
    })
}

/// Creates an executor with `create` and releases the buffers that glommio registers with its
/// rings. They take 192 KiB or more of the limit and are never used.
pub(super) fn create_executor<T>(create: impl Fn() -> Result<T>) -> Result<T> {
    with_retries(|| {
        let existing = rings();
        let executor = create()?;
        let mut created = rings();
        created.retain(|ring| !existing.contains(ring));
        // Any other count means that another thread opened or closed a ring at the same time.
        if created.len() == EXECUTOR_RING_COUNT && running_kernel() >= Some(UNREGISTERS_SINCE) {
            created.into_iter().for_each(unregister_buffers);
        }
        Ok(executor)
    })
}

fn unregister_buffers(ring: RawFd) {
    let (call, none) = (libc::SYS_io_uring_register, std::ptr::null::<u8>());
    // SAFETY: the call takes no argument. It fails without effect if no buffers are registered.
    unsafe { libc::syscall(call, ring, UNREGISTER_BUFFERS, none, 0u32) };
}

/// Runs `create` under [`RING_SETUP`], and again while it fails with ENOMEM.
pub(super) fn with_retries<T>(create: impl Fn() -> Result<T>) -> Result<T> {
    let attempt = || {
        let _setup = lock_setup();
        create()
    };
    for _ in 0..RETRY_COUNT_MAX {
        match attempt() {
            Err(error) if error.kind() == ErrorKind::OutOfMemory => std::thread::sleep(RETRY_PAUSE),
            result => return result,
        }
    }
    attempt()
}

/// Adds the cause and the remedy to an ENOMEM that the limit explains.
pub(super) fn explain(error: Error, shard_count: usize, depth: usize) -> Error {
    let limit = soft_limit();
    if error.kind() != ErrorKind::OutOfMemory
        || limit == libc::RLIM_INFINITY
        || !rings_are_charged()
    {
        return error;
    }
    let needed_kib = locked_size(shard_count, depth, page_size()) >> 10;
    let wanted_kib = recommended_kib(shard_count);
    let message = format!(
        "io_uring needs {needed_kib} KiB of locked memory for shards={shard_count}, but the limit \
         (RLIMIT_MEMLOCK) is {} KiB for all processes of this user together; raise it with \
         `ulimit -l {wanted_kib}`, LimitMEMLOCK={wanted_kib}K in the systemd unit or \
         `docker run --ulimit memlock=-1`",
        limit >> 10
    );
    Error::new(ErrorKind::OutOfMemory, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    const KIB: u64 = 1 << 10;
    const MIB: u64 = 1 << 20;

    #[test]
    fn locked_size_depends_on_the_page_size() {
        let sizes = |page_size| RING_DEPTHS.map(|depth| locked_size(1, depth, page_size) / KIB);
        assert_eq!(sizes(4 << 10), [52, 40, 32]);
        assert_eq!(sizes(16 << 10), [128, 128, 128]);
        assert_eq!(sizes(64 << 10), [512, 512, 512]);
    }

    #[test]
    fn rings_shrink_only_when_that_saves_memory_that_is_short() {
        for (limit, shard_count, page_size, depth) in [
            (8 * MIB, 78, 4 << 10, 256),
            (8 * MIB, 79, 4 << 10, 128),
            (8 * MIB, 103, 4 << 10, 64),
            (8 * MIB, 1024, 4 << 10, 64),
            (8 * MIB, 64, 64 << 10, 256),
            (libc::RLIM_INFINITY, 1024, 4 << 10, 256),
        ] {
            let chosen = depth_within(limit, shard_count, page_size);
            assert_eq!(chosen, depth, "{shard_count} shards, pages of {page_size}");
        }
    }
}
