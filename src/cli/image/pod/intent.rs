//! How a pod shows the others that it is about to stop.
//!
//! Its hook listens on a port, and sends one byte to each connection. The announcement therefore
//! ends with the container and needs no clean-up, quorum or credentials. Nothing is read from the
//! port's clients.

use std::ffi::CString;
use std::io::{ErrorKind, Read, Result, Write};
use std::net::{TcpListener, TcpStream, ToSocketAddrs};
use std::os::fd::{AsFd, OwnedFd};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering::SeqCst};
use std::time::Duration;
use std::{ptr, thread};

use nix::libc;

const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// How long an announcement outlasts the hook: the time that the chart allows for a shutdown.
const HOLD_TIME: Duration = Duration::from_secs(60);

/// The pause after a failed `accept`.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The byte on the wire. Pods of different releases read each other's, so the values are fixed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Intent {
    /// The pod waits until it can stop.
    Waiting = b'w' as isize,
    /// It will stop unless it finds another pod that is past waiting.
    Claiming = b'c' as isize,
    Stopping = b's' as isize,
    /// It has found that every node is being stopped.
    StoppingAll = b'a' as isize,
}

/// What a probe has learned about another pod.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Probed {
    Announced(Intent),
    /// No hook runs there.
    Silent,
    /// DNS has confirmed that the name does not exist.
    Nameless,
    Unreachable,
}

/// This pod's intent, which a thread serves until the process ends.
pub(super) struct Announcement {
    listener: TcpListener,
    intent: Arc<AtomicU8>,
}

impl Announcement {
    /// Announces [`Intent::Waiting`]. An empty `host` means all interfaces.
    pub(super) fn start(host: &str, port: u16) -> Result<Announcement> {
        let listener = if host.is_empty() {
            TcpListener::bind(("::", port)).or_else(|_| TcpListener::bind(("0.0.0.0", port)))?
        } else {
            TcpListener::bind((host, port))?
        };
        Announcement::serve(listener, Intent::Waiting as u8)
    }

    fn serve(listener: TcpListener, first: u8) -> Result<Announcement> {
        let intent = Arc::new(AtomicU8::new(first));
        let (accepting, current) = (listener.try_clone()?, Arc::clone(&intent));
        thread::spawn(move || {
            for stream in accepting.incoming() {
                match stream {
                    Ok(mut stream) => _ = stream.write_all(&[current.load(SeqCst)]),
                    Err(_) => thread::sleep(ACCEPT_PAUSE),
                }
            }
        });
        Ok(Announcement { listener, intent })
    }

    /// Changes the intent, unless another thread has already changed it from `from`.
    pub(super) fn change(&self, from: Intent, to: Intent) {
        let _ = (self.intent).compare_exchange(from as u8, to as u8, SeqCst, SeqCst);
    }

    /// Sets the final intent, and starts a process that keeps announcing it. The kubelet signals
    /// the broker only after the hook has exited, and until then the broker looks healthy.
    pub(super) fn finish(&self, intent: Intent) -> Result<()> {
        self.intent.store(intent as u8, SeqCst);
        let mut holder = Command::new(std::env::current_exe()?);
        holder.args(["image", "hold-intent", &(intent as u8).to_string()]);
        holder.stdin(OwnedFd::from(self.listener.try_clone()?));
        // The kubelet waits until the hook's output is closed.
        holder.stdout(Stdio::null()).stderr(Stdio::null());
        holder.spawn().map(drop)
    }
}

/// Announces `intent` on the listening socket that is standard input.
pub(crate) fn hold_intent(intent: u8) -> Result<()> {
    let listener = std::io::stdin().as_fd().try_clone_to_owned()?.into();
    let _announcement = Announcement::serve(listener, intent)?;
    thread::sleep(HOLD_TIME);
    Ok(())
}

/// Probes the hosts at the same time, and returns the results in their order.
pub(super) fn probe_all<'a>(hosts: impl Iterator<Item = &'a str>, port: u16) -> Vec<Probed> {
    thread::scope(|scope| {
        let probes = Vec::from_iter(hosts.map(|host| scope.spawn(move || probe(host, port))));
        let results = probes.into_iter().map(|it| it.join());
        results
            .map(|it| it.unwrap_or(Probed::Unreachable))
            .collect()
    })
}

pub(super) fn probe(host: &str, port: u16) -> Probed {
    let mut byte = [0];
    let read = connect(host, port).and_then(|mut stream| {
        stream.set_read_timeout(Some(PROBE_TIMEOUT))?;
        stream.read_exact(&mut byte)
    });
    match read.map_err(|error| error.kind()) {
        Ok(()) => {
            let known = [Intent::Waiting, Intent::Claiming, Intent::StoppingAll];
            let known = known.into_iter().find(|it| *it as u8 == byte[0]);
            Probed::Announced(known.unwrap_or(Intent::Stopping))
        }
        // A service mesh's proxy accepts the connection before it finds the port closed.
        Err(
            ErrorKind::ConnectionRefused | ErrorKind::ConnectionReset | ErrorKind::UnexpectedEof,
        ) => Probed::Silent,
        Err(_) if is_nameless(host) => Probed::Nameless,
        Err(_) => Probed::Unreachable,
    }
}

/// Connects to the first address of `host` that accepts, or returns the last error.
pub(super) fn connect(host: &str, port: u16) -> Result<TcpStream> {
    let mut result = Err(ErrorKind::AddrNotAvailable.into());
    for address in (host, port).to_socket_addrs()? {
        result = result.or_else(|_| TcpStream::connect_timeout(&address, PROBE_TIMEOUT));
    }
    result
}

/// Distinguishes a name that does not exist from a failure of DNS, which `std` does not.
fn is_nameless(host: &str) -> bool {
    let Ok(name) = CString::new(host) else {
        return false;
    };
    let mut found = ptr::null_mut();
    // SAFETY: the name outlives the call, which accepts null for the service and the hints.
    let code =
        unsafe { libc::getaddrinfo(name.as_ptr(), ptr::null(), ptr::null(), &raw mut found) };
    if code == 0 {
        // SAFETY: the successful call has allocated the list.
        unsafe { libc::freeaddrinfo(found) };
    }
    code == libc::EAI_NONAME
}
