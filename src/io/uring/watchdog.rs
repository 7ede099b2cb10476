//! A thread that acts for shards that are blocked in the kernel, as by a page fault on a frozen
//! file system. It responds to health checks, and closes connections so that clients go elsewhere.
//!
//! Time is counted in ticks and not measured, so that a pause of the whole process counts as one.
//!
//! Each tick probes shard 0, every shard that is awake or has been woken, and one other in turn.
//! The last finds a shard that blocks in the system call in which it also sleeps.

use std::collections::{BTreeSet, VecDeque};
use std::io::{ErrorKind, Read, Result};
use std::os::fd::{AsRawFd, RawFd};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

use nix::libc;
use nix::sys::socket::{Shutdown, shutdown};
use ringlog_protocol::types::Monotonic;
use socket2::Socket;

use super::host_watch::{HostTick, HostWatch};
use super::wakes::{Wakes, locked};
use crate::net::ListenerSide;
use crate::reactor::Side;
use crate::{Accepted, Listener, Mailbox, Reactor};

const TICK: Duration = Duration::from_millis(250);

/// A shard that has not run for this long is blocked.
const BLOCKED_AFTER: Duration = Duration::from_secs(2);

/// The connections that one tick takes from a listener.
const ACCEPTS_MAX: usize = 4096;

/// Incomplete health checks. Another one closes the oldest.
const CHECKS_MAX: usize = 16;

/// Returns the response to a request, or `None` while it is incomplete. It must limit its size.
type Respond = fn(&[u8]) -> Option<Vec<u8>>;

/// Shared by a broker's shards. The thread ends when the last clone is dropped.
#[derive(Clone)]
pub struct Watchdog {
    state: Arc<Mutex<State>>,
    host: Option<Arc<Mutex<HostWatch>>>,
    _keeps_running: mpsc::Sender<()>,
}

#[derive(Default)]
struct State {
    shards: Vec<ProbedShard>,
    tick_count: usize,
    /// The silence after which clients are disconnected.
    patience: Option<Duration>,
    client_listeners: Vec<Weak<Socket>>,
    connections: BTreeSet<RawFd>,
    /// A listener of shard 0.
    health: Option<(Weak<Socket>, Respond)>,
}

#[derive(Default)]
struct ProbedShard {
    /// `None` until the shard has started.
    wakes: Option<Arc<Wakes>>,
    /// At most one.
    probes: Mailbox<()>,
    /// The age of the probe to which the shard has not responded yet.
    silence: Option<Duration>,
}

/// Lets the watchdog shut a socket down.
///
/// **Invariant:** it is dropped before the socket, whose descriptor may then be reused.
pub(super) struct Watched {
    state: Arc<Mutex<State>>,
    descriptor: RawFd,
}

impl Watched {
    fn new(state: &Arc<Mutex<State>>, socket: &impl AsRawFd) -> Watched {
        let (state, descriptor) = (Arc::clone(state), socket.as_raw_fd());
        locked(&state).connections.insert(descriptor);
        Watched { state, descriptor }
    }

    /// Watches a duplicate of the socket.
    pub(super) fn duplicate(&self, socket: &Socket) -> Watched {
        Watched::new(&self.state, socket)
    }
}

impl Drop for Watched {
    fn drop(&mut self) {
        locked(&self.state).connections.remove(&self.descriptor);
    }
}

impl Watchdog {
    pub fn start(shard_count: usize, watches_host: bool) -> Result<Watchdog> {
        let state = Arc::new(Mutex::new(State {
            shards: (0..shard_count).map(|_| ProbedShard::default()).collect(),
            ..State::default()
        }));
        let (shared, (sender, ended)) = (Arc::clone(&state), mpsc::channel());
        let thread = std::thread::Builder::new().name("watchdog".to_owned());
        let host = watches_host.then(|| Arc::new(Mutex::new(HostWatch::new(TICK))));
        let watched = host.clone();
        thread.spawn(move || run(&shared, &ended, watched.as_deref()))?;
        Ok(Watchdog {
            state,
            host,
            _keeps_running: sender,
        })
    }

    /// Responds to the probes of the reactor's shard, until it ends.
    pub async fn report(self, reactor: Reactor) {
        let Side::Uring(handle) = &reactor.side else {
            return;
        };
        let (index, probes) = (reactor.shard().index(), Mailbox::default());
        locked(&self.state).shards[index] = ProbedShard {
            wakes: Some(Arc::clone(&handle.driver().wakes)),
            probes: probes.clone(),
            silence: None,
        };
        loop {
            reactor.next_mail(&probes).await;
            locked(&self.state).shards[index].silence = None;
        }
    }

    /// Returns a blocking call that reads what has happened to the process, on the clock of a
    /// reactor whose time is `now`.
    pub fn host_ticks(&self, now: Monotonic) -> impl FnOnce() -> Vec<HostTick> + use<> {
        let (host, instant) = (self.host.clone(), Instant::now());
        move || host.map_or_else(Vec::new, |it| locked(&it).ticks(instant, now))
    }

    pub fn has_blocked_shard(&self) -> bool {
        locked(&self.state).silent_shard(BLOCKED_AFTER).is_some()
    }

    /// Serves `listener` with `respond` while shard 0 is blocked.
    pub fn serve_health(&self, listener: &Listener, respond: Respond) {
        locked(&self.state).health = Some((socket_of(listener), respond));
    }

    /// Closes the watched connections, and new ones of `listeners`, while any shard has been silent
    /// for `patience`. Each connection may have a request on that shard.
    pub fn disconnect_after(&self, patience: Duration, listeners: &[Listener]) {
        let mut state = locked(&self.state);
        state.patience = Some(patience.max(BLOCKED_AFTER));
        state.client_listeners = listeners.iter().map(socket_of).collect();
    }

    /// Watches a connection until it ends, also on its way between shards.
    pub fn watch(&self, accepted: &mut Accepted) {
        if let Accepted::Uring(socket) = accepted {
            socket.watched = Some(Watched::new(&self.state, &socket.stream));
        }
    }

    /// Returns whether clients are being disconnected.
    pub fn is_disconnecting(&self) -> bool {
        locked(&self.state).overdue_shard().is_some()
    }
}

fn socket_of(listener: &Listener) -> Weak<Socket> {
    match &listener.side {
        ListenerSide::Uring(listener) => Arc::downgrade(&listener.socket),
        ListenerSide::Sim(_) => Weak::new(),
    }
}

impl State {
    fn probe_shards(&mut self) {
        self.tick_count += 1;
        let in_turn = 1 + self.tick_count % self.shards.len().saturating_sub(1).max(1);
        for (index, shard) in self.shards.iter_mut().enumerate() {
            let is_due = |it: &Wakes| index == 0 || index == in_turn || !it.is_asleep();
            if let Some(silence) = &mut shard.silence {
                *silence += TICK;
            } else if shard.wakes.as_deref().is_some_and(is_due) {
                shard.silence = Some(Duration::ZERO);
                shard.probes.put(());
            }
        }
    }

    fn silent_shard(&self, time: Duration) -> Option<usize> {
        self.shards.iter().position(|it| it.silence >= Some(time))
    }

    fn overdue_shard(&self) -> Option<usize> {
        self.silent_shard(self.patience?)
    }

    fn disconnect_clients(&mut self) {
        for descriptor in std::mem::take(&mut self.connections) {
            // It fails if the client has already gone.
            let _ = shutdown(descriptor, Shutdown::Both);
        }
        self.client_listeners.iter().flat_map(queued).for_each(drop);
    }
}

/// Accepts the connections that wait at a listener.
fn queued(listener: &Weak<Socket>) -> impl Iterator<Item = Socket> {
    let flags = libc::SOCK_CLOEXEC | libc::SOCK_NONBLOCK;
    (0..ACCEPTS_MAX).map_while(move |_| Some(listener.upgrade()?.accept4(flags).ok()?.0))
}

fn run(state: &Mutex<State>, ended: &mpsc::Receiver<()>, host: Option<&Mutex<HostWatch>>) {
    let (mut checks, mut was_overdue) = (VecDeque::<Check>::new(), false);
    while ended.recv_timeout(TICK) == Err(RecvTimeoutError::Timeout) {
        let mut state = locked(state);
        state.probe_shards();
        let overdue = state.overdue_shard();
        if overdue.is_some() {
            state.disconnect_clients();
        }
        let is_first_blocked = state.silent_shard(BLOCKED_AFTER) == Some(0);
        let health = state.health.clone().filter(|_| is_first_blocked);
        drop(state);
        checks.retain_mut(Check::advance);
        if let Some((listener, respond)) = health {
            for socket in queued(&listener) {
                let mut check = Check {
                    socket,
                    respond,
                    request: Vec::new(),
                };
                if check.advance() {
                    checks.push_front(check);
                    checks.truncate(CHECKS_MAX);
                }
            }
        } else {
            checks.clear();
        }
        match (
            std::mem::replace(&mut was_overdue, overdue.is_some()),
            overdue,
        ) {
            (false, Some(shard)) => logging::error!(
                "shard {shard} is blocked, so this broker closes all client connections; check for \
                 a frozen file system or a hung disk"
            ),
            (true, None) => logging::info!("all shards run again; accepting client connections"),
            _ => {}
        }
        if let Some(host) = host {
            locked(host).tick(TICK);
        }
    }
}

/// A connection of the health listener.
struct Check {
    socket: Socket,
    respond: Respond,
    request: Vec<u8>,
}

impl Check {
    /// Reads what has arrived, and responds if it can. Returns whether it needs more bytes.
    fn advance(&mut self) -> bool {
        let mut chunk = [0; 4096];
        match self.socket.read(&mut chunk) {
            Ok(0) => return false,
            Ok(size) => self.request.extend_from_slice(&chunk[..size]),
            Err(error) => return error.kind() == ErrorKind::WouldBlock,
        }
        let Some(response) = (self.respond)(&self.request) else {
            return true;
        };
        // It fits the socket's buffer, so this fails only if the client has gone.
        let _ = self.socket.send_with_flags(&response, libc::MSG_NOSIGNAL);
        false
    }
}
