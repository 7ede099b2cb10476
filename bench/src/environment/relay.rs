//! A TCP relay on loopback that delays the traffic between brokers.
//!
//! A broker advertises its relay as its inter-broker listener. Each direction of a connection has a
//! thread that receives and one that sends, so the delay does not limit the rate. They run in this
//! process, and are not part of the brokers' CPU time.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

const CHUNK_SIZE: usize = 128 << 10;
/// The most chunks in flight in one direction. Above it, the relay stops reading.
const CHUNK_COUNT_MAX: usize = 1024;
const CONNECTION_COUNT_MAX: usize = 1024;

/// Dropping it closes its listener. A connection lasts until one of its peers closes it.
pub(crate) struct Relay(Arc<Shared>);

struct Shared {
    address: SocketAddr,
    target: SocketAddr,
    rtt_ms: AtomicU64,
    is_stopped: AtomicBool,
}

struct Connection {
    relay: Arc<Shared>,
    sockets: [TcpStream; 2],
}

struct Chunk {
    buffer: Vec<u8>,
    size: usize,
    due: Instant,
}

impl Relay {
    /// Starts to forward connections from a free port to `target`, without a delay.
    pub(crate) fn start(target: &str) -> Result<Relay> {
        let target: SocketAddr = target.parse()?;
        ensure!(target.ip().is_loopback(), "{target} is not on loopback");
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0));
        let listener = listener.context("cannot open the relay between the brokers")?;
        let shared = Arc::new(Shared {
            address: listener.local_addr()?,
            target,
            rtt_ms: AtomicU64::new(0),
            is_stopped: AtomicBool::new(false),
        });
        let relay = Relay(Arc::clone(&shared));
        spawn(Box::new(move || {
            if let Err(error) = accept(&listener, &shared) {
                tracing::error!("the relay to {target} has stopped: {error:#}");
            }
        }))?;
        Ok(relay)
    }

    /// Sets the round-trip time of all connections. Each direction adds half of it.
    pub(crate) fn set_rtt_ms(&self, rtt_ms: u64) {
        self.0.rtt_ms.store(rtt_ms, Ordering::Relaxed);
    }

    /// Returns the settings that make other brokers reach a node through this relay. `listeners`
    /// has the node's PLAINTEXT listener and then its CONTROLLER listener.
    pub(crate) fn broker_settings(&self, listeners: &str) -> [String; 4] {
        let (address, target) = (self.0.address, self.0.target);
        let clients = listeners.split(',').next().unwrap_or_default();
        let protocols = "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,RELAYED:PLAINTEXT";
        [
            format!("listeners={listeners},RELAYED://{target}"),
            format!("advertised.listeners={clients},RELAYED://{address}"),
            format!("listener.security.protocol.map={protocols}"),
            "inter.broker.listener.name=RELAYED".to_owned(),
        ]
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.0.is_stopped.store(true, Ordering::Release);
        // Wakes the accepting thread, unless that has already ended.
        let _ = TcpStream::connect(self.0.address);
    }
}

/// Takes a box, so that the code which starts a thread is compiled once.
fn spawn(body: Box<dyn FnOnce() + Send>) -> io::Result<()> {
    let builder = std::thread::Builder::new().name("relay".to_owned());
    builder.spawn(body).map(drop)
}

fn accept(listener: &TcpListener, relay: &Arc<Shared>) -> Result<()> {
    loop {
        let (accepted, _) = listener.accept()?;
        if relay.is_stopped.load(Ordering::Acquire) {
            return Ok(());
        }
        // The handle, this thread and each connection hold one reference.
        ensure!(
            Arc::strong_count(relay) < CONNECTION_COUNT_MAX + 2,
            "it has {CONNECTION_COUNT_MAX} connections; use fewer brokers or shards"
        );
        // The broker may be starting or stopping. Its peer then connects again.
        let Ok(opened) = TcpStream::connect(relay.target) else {
            continue;
        };
        let connection = Arc::new(Connection {
            relay: Arc::clone(relay),
            sockets: [accepted, opened],
        });
        forward(&connection, 0)?;
        forward(&connection, 1)?;
    }
}

/// Starts to copy from the socket with index `from` to the other one.
fn forward(connection: &Arc<Connection>, from: usize) -> io::Result<()> {
    connection.sockets[1 - from].set_nodelay(true)?;
    let (queue, queued) = mpsc::sync_channel::<Chunk>(CHUNK_COUNT_MAX);
    let (recycle, recycled) = mpsc::sync_channel::<Chunk>(CHUNK_COUNT_MAX);
    let (receiving, sending) = (Arc::clone(connection), Arc::clone(connection));
    spawn(Box::new(move || {
        let mut socket = &sending.sockets[1 - from];
        for chunk in queued {
            std::thread::sleep(chunk.due.saturating_duration_since(Instant::now()));
            if socket.write_all(&chunk.buffer[..chunk.size]).is_err() {
                break;
            }
            let _ = recycle.try_send(chunk);
        }
        // This also ends the threads of the other direction.
        let _ = socket.shutdown(Shutdown::Both);
    }))?;
    spawn(Box::new(move || {
        let mut socket = &receiving.sockets[from];
        loop {
            let spare = recycled.try_recv();
            let mut buffer = spare.map_or_else(|_| vec![0; CHUNK_SIZE], |it| it.buffer);
            let size = match socket.read(&mut buffer) {
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                Ok(0) | Err(_) => return,
                Ok(size) => size,
            };
            let rtt = Duration::from_millis(receiving.relay.rtt_ms.load(Ordering::Relaxed));
            let due = Instant::now() + rtt / 2;
            if queue.send(Chunk { buffer, size, due }).is_err() {
                return;
            }
        }
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delayed_bytes_arrive_in_order_before_the_end_of_the_stream() {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let relay = Relay::start(&listener.local_addr().unwrap().to_string()).unwrap();
        relay.set_rtt_ms(10);
        let mut client = TcpStream::connect(relay.0.address).unwrap();
        let (mut server, _) = listener.accept().unwrap();
        let sent = Vec::from_iter((0..3 * CHUNK_SIZE).map(|index| (index % 251) as u8));
        client.write_all(&sent).unwrap();
        let mut received = vec![0; sent.len()];
        server.read_exact(&mut received).unwrap();
        server.write_all(&received).unwrap();
        drop(server);
        received.clear();
        client.read_to_end(&mut received).unwrap();
        assert_eq!(received, sent);
    }
}
