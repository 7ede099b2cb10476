//! The handle of a shard's reactor.

use std::any::Any;
use std::future::{Future, poll_fn};
use std::net::SocketAddr;
use std::time::Duration;

use ringlog_protocol::types::{Monotonic, ShardId, Timestamp};

use super::net::ListenerSide;
use super::net::StreamSide;
use super::{
    Accepted, Descriptors, Disk, Listener, Mailbox, SocketBuffers, StopSignal, Stream, Task, sim,
    uring,
};

/// How often a flag that a signal handler may set is read.
const FLAG_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A shard's reactor, through which its tasks do all I/O. It is cheap to clone and never leaves its
/// shard.
#[derive(Clone)]
pub struct Reactor {
    pub(crate) side: Side,
}

#[derive(Clone)]
pub(crate) enum Side {
    Uring(uring::Handle),
    Sim(sim::Handle),
}

/// The pending work of a shard's reactor.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ReactorLoad {
    /// Tasks that have not ended.
    pub tasks: usize,
    /// Operations on files, and calls on threads, that have not ended.
    pub operations: usize,
    /// Timers that are set.
    pub timers: usize,
}

macro_rules! on_side {
    ($reactor:expr, $handle:ident => $call:expr) => {
        match &$reactor.side {
            Side::Uring($handle) => $call,
            Side::Sim($handle) => $call,
        }
    };
}

impl Reactor {
    /// The shard that this reactor belongs to.
    pub fn shard(&self) -> ShardId {
        on_side!(self, handle => handle.shard())
    }

    /// How many shards were started together.
    pub fn shard_count(&self) -> usize {
        on_side!(self, handle => handle.shard_count())
    }

    /// Returns whether this is a simulation, in which state machines check their invariants.
    #[doc(hidden)]
    pub fn is_simulated(&self) -> bool {
        matches!(self.side, Side::Sim(_))
    }

    /// Returns whether the kernel has a minimum retransmission timeout for each socket.
    #[doc(hidden)]
    pub fn can_retransmit_quickly(&self) -> bool {
        !self.is_simulated() && uring::can_retransmit_quickly()
    }

    /// Returns whether this shard runs on epoll instead of io_uring.
    #[doc(hidden)]
    pub fn uses_epoll(&self) -> bool {
        matches!(&self.side, Side::Uring(handle) if handle.uses_epoll())
    }

    /// Time that only goes forward.
    pub fn now(&self) -> Monotonic {
        on_side!(self, handle => handle.now())
    }

    /// Milliseconds since the Unix epoch. May jump either way.
    pub fn wall_clock(&self) -> Timestamp {
        on_side!(self, handle => handle.wall_clock())
    }

    /// Returns the last result of [`Reactor::now`] on this shard, which is never from before a
    /// sleep. It reads no clock, for work that is repeated for each batch of a request.
    #[doc(hidden)]
    pub fn recent(&self) -> Monotonic {
        match &self.side {
            Side::Uring(handle) => handle.recent(),
            Side::Sim(handle) => handle.now(),
        }
    }

    /// Returns a reading of [`Reactor::wall_clock`] that is no older than [`Reactor::recent`].
    #[doc(hidden)]
    pub fn recent_wall_clock(&self) -> Timestamp {
        match &self.side {
            Side::Uring(handle) => handle.recent_wall_clock(),
            Side::Sim(handle) => handle.wall_clock(),
        }
    }

    /// Returns the pending work, or `None` in a simulation, which does not count it.
    pub fn load(&self) -> Option<ReactorLoad> {
        match &self.side {
            Side::Uring(handle) => Some(handle.load()),
            Side::Sim(_) => None,
        }
    }

    /// Returns the resource usage of this shard's thread; `None` in a simulation, which must not
    /// depend on the host.
    #[doc(hidden)]
    pub fn thread_usage(&self) -> Option<uring::ThreadUsage> {
        match &self.side {
            Side::Uring(_) => uring::ThreadUsage::read(),
            Side::Sim(_) => None,
        }
    }

    /// Returns the CPU time of all threads of the process; `None` in a simulation.
    #[doc(hidden)]
    pub fn process_cpu_time(&self) -> Option<Duration> {
        match &self.side {
            Side::Uring(_) => uring::ThreadUsage::read_all().map(|it| it.cpu_time),
            Side::Sim(_) => None,
        }
    }

    /// Returns this shard's CPU time without idle polling; `None` in a simulation without costs.
    #[doc(hidden)]
    pub fn busy_time(&self) -> Option<Duration> {
        let handle = match &self.side {
            Side::Uring(handle) => handle,
            Side::Sim(handle) => return handle.busy_time(),
        };
        Some(
            self.thread_usage()?
                .cpu_time
                .saturating_sub(handle.spin_time()),
        )
    }

    /// Returns [`Reactor::busy_time`] without the tasks of [`Reactor::spawn_background`]. The two
    /// clocks differ in precision, so it can decrease by a tick of the kernel.
    #[doc(hidden)]
    pub fn foreground_time(&self) -> Option<Duration> {
        let background_time = match &self.side {
            Side::Uring(handle) => handle.background_time(),
            Side::Sim(_) => Duration::ZERO,
        };
        Some(self.busy_time()?.saturating_sub(background_time))
    }

    /// Returns how long this shard has polled without finding work.
    #[doc(hidden)]
    pub fn polling_time(&self) -> Duration {
        match &self.side {
            Side::Uring(handle) => handle.spin_time(),
            Side::Sim(_) => Duration::ZERO,
        }
    }

    /// Makes this shard poll before a sleep only while recent polls have found work.
    #[doc(hidden)]
    pub fn adapt_polling(&self) {
        if let Side::Uring(handle) = &self.side {
            handle.adapt_polling();
        }
    }

    /// Lets a simulation charge this shard the CPU time of appending batches.
    #[doc(hidden)]
    #[inline]
    pub fn charge_batches(&self, count: u64) {
        if let Side::Sim(handle) = &self.side {
            handle.charge_batches(count);
        }
    }

    /// 64 random bits: from the system, or from the simulation's seed.
    pub fn random(&self) -> u64 {
        on_side!(self, handle => handle.random())
    }

    pub async fn sleep(&self, duration: Duration) {
        on_side!(self, handle => handle.sleep(duration).await)
    }

    /// Returns the time until the clock next shows a multiple of `interval`. Periodic tasks that
    /// sleep for this time share one wake-up.
    #[doc(hidden)]
    pub fn until_multiple_of(&self, interval: Duration) -> Duration {
        let passed = u128::from(self.now().0) % interval.as_nanos().max(1);
        interval - Duration::from_nanos(passed as u64)
    }

    /// Lets other tasks and completions run, during long CPU work.
    pub async fn yield_now(&self) {
        on_side!(self, handle => handle.yield_now().await)
    }

    /// Starts a task on this shard. It runs to its end unless the reactor ends first.
    pub fn spawn<T: 'static>(&self, future: impl Future<Output = T> + 'static) -> Task<T> {
        let (task, body) = Task::of(future);
        on_side!(self, handle => handle.spawn(body));
        task
    }

    /// Starts a task whose CPU time is not the clients' load. Each poll costs two system calls.
    #[doc(hidden)]
    pub fn spawn_background<T: 'static>(
        &self,
        future: impl Future<Output = T> + 'static,
    ) -> Task<T> {
        let (reactor, mut future) = (self.clone(), Box::pin(future));
        self.spawn(poll_fn(move |context| match &reactor.side {
            Side::Uring(handle) => handle.in_background(|| future.as_mut().poll(context)),
            Side::Sim(_) => future.as_mut().poll(context),
        }))
    }

    /// Keeps a value until this shard has ended and its operations have finished; in a simulation,
    /// until its process has.
    pub fn keep_until_end(&self, value: impl Any) {
        on_side!(self, handle => handle.keep_until_end(Box::new(value)));
    }

    /// Waits until the signal is set. A store to [`StopSignal::flag`] is seen within 100 ms.
    pub async fn stopped(&self, signal: &StopSignal) {
        let (waiters, look) = (&signal.waiters, || signal.is_set().then_some(()));
        let Side::Uring(handle) = &self.side else {
            return poll_fn(|cx| waiters.poll(cx, &look)).await;
        };
        // A signal handler sets the flag without waking any task. Each tick polls both futures.
        let beats = async {
            loop {
                handle.sleep(FLAG_POLL_INTERVAL).await;
            }
        };
        futures_lite::future::or(waiters.wait(look), beats).await
    }

    /// The next value that another thread has put into a mailbox.
    pub async fn next_mail<T: Send>(&self, mailbox: &Mailbox<T>) -> T {
        mailbox.waiters.wait(|| mailbox.take()).await
    }

    /// Gives `future` at most `duration`; `None` when it took longer, and then it is dropped.
    /// Never for disk work: dropping its future does not cancel it.
    pub async fn timeout<T>(
        &self,
        duration: Duration,
        future: impl Future<Output = T>,
    ) -> Option<T> {
        futures_lite::future::or(async { Some(future.await) }, async {
            self.sleep(duration).await;
            None
        })
        .await
    }

    /// The disk, as this shard sees it.
    pub fn disk(&self) -> Disk {
        Disk::new(
            self.clone(),
            on_side!(self, handle => handle.background_budget()),
        )
    }

    /// Returns the same reactor for one log directory, so that a hang there blocks no other work.
    pub(crate) fn for_directory(&self) -> Reactor {
        let side = match &self.side {
            Side::Uring(handle) => Side::Uring(handle.for_directory()),
            Side::Sim(handle) => Side::Sim(handle.clone()),
        };
        Reactor { side }
    }

    /// Listens on an address. Fails when another socket listens there, also one of the same user
    /// with SO_REUSEPORT.
    pub async fn listen(&self, address: SocketAddr) -> std::io::Result<Listener> {
        self.listen_with(address, SocketBuffers::default()).await
    }

    /// [`Reactor::listen`] whose connections have these buffers. The unspecified IPv6 address takes
    /// IPv4 connections too.
    pub async fn listen_with(
        &self,
        address: SocketAddr,
        buffers: SocketBuffers,
    ) -> std::io::Result<Listener> {
        let is_dual_stack = address.ip().is_unspecified();
        let listener = self.bind(address, buffers, is_dual_stack)?;
        listener.listen()?;
        Ok(listener)
    }

    /// Reserves an address, which refuses connections until [`Listener::listen`]. An IPv6 socket
    /// accepts IPv4 connections only if `is_dual_stack` is set.
    #[doc(hidden)]
    pub fn bind(
        &self,
        address: SocketAddr,
        buffers: SocketBuffers,
        is_dual_stack: bool,
    ) -> std::io::Result<Listener> {
        let side = match &self.side {
            Side::Uring(handle) => {
                ListenerSide::Uring(handle.bind(address, buffers, is_dual_stack)?)
            }
            Side::Sim(handle) => ListenerSide::Sim(handle.bind(address)?),
        };
        Ok(Listener { side })
    }

    /// Registers an accepted connection with this shard. Another shard may have accepted it.
    pub fn adopt(&self, accepted: Accepted) -> std::io::Result<Stream> {
        let side = match (&self.side, accepted) {
            (Side::Uring(handle), Accepted::Uring(socket)) => {
                StreamSide::Uring(handle.adopt(socket)?)
            }
            (Side::Sim(handle), Accepted::Sim(socket)) => StreamSide::Sim(handle.adopt(socket)?),
            _ => panic!("a connection of the other side"),
        };
        Ok(Stream { side })
    }

    /// Connects to an address; bounded by `timeout`.
    pub async fn connect(&self, address: SocketAddr, timeout: Duration) -> std::io::Result<Stream> {
        let side = match &self.side {
            Side::Uring(handle) => StreamSide::Uring(handle.connect(address, timeout).await?),
            Side::Sim(handle) => StreamSide::Sim(handle.connect(address, timeout).await?),
        };
        Ok(Stream { side })
    }

    /// Runs long CPU work on another thread. It runs to its end even if the future is dropped. In a
    /// simulation it takes no time.
    pub async fn beside<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        on_side!(self, handle => handle.beside(work).await)
    }

    /// Runs a call that may hang on another machine. It takes no thread that other work needs, and
    /// the shard may end before it. Fails if no thread can be started.
    pub(super) async fn detached<T: Send + 'static>(
        &self,
        call: impl FnOnce() -> T + Send + 'static,
    ) -> std::io::Result<T> {
        match &self.side {
            Side::Uring(handle) => handle.detached(call).await,
            Side::Sim(handle) => Ok(handle.beside(call).await),
        }
    }

    /// The name of this machine.
    pub fn host_name(&self) -> String {
        on_side!(self, handle => handle.host_name())
    }

    /// Returns the number of open descriptors and their limit, or `None` if there is no limit, as
    /// in a simulation, or the system does not report them.
    pub fn descriptors(&self) -> Option<Descriptors> {
        on_side!(self, handle => handle.descriptors())
    }

    /// The addresses of a host name. In the simulation only literal addresses.
    pub async fn resolve(&self, host: &str, port: u16) -> std::io::Result<Vec<SocketAddr>> {
        on_side!(self, handle => handle.resolve(host, port).await)
    }

    /// Returns the host name of an address. The simulation has none.
    #[doc(hidden)]
    pub async fn name_of(&self, address: SocketAddr) -> Option<String> {
        match &self.side {
            Side::Uring(handle) => handle.name_of(address).await,
            Side::Sim(_) => None,
        }
    }
}
