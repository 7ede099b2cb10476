//! The simulated connection API.

use std::future::poll_fn;
use std::io::{Error, ErrorKind, Result};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bytes::{Bytes, BytesMut};

use super::super::Handle;
use super::super::world::SharedWorld;
use super::state::{EndId, Network, Parting};
use crate::SentBytes;

/// Buffers up to this total size travel as one packet.
const GATHERED_SIZE_MAX: usize = 16 << 10;

impl Handle {
    pub(crate) fn bind(&self, address: SocketAddr) -> Result<SimListener> {
        let (process, machine) = (self.process(), self.machine());
        let (id, address) = self
            .world()
            .lock()
            .network
            .bind(process, machine, address)?;
        Ok(SimListener {
            world: self.world().clone(),
            id,
            address,
        })
    }

    pub(crate) fn adopt(&self, socket: SimSocket) -> Result<SimStream> {
        let peer_address = self.world().lock().network.peer_address(socket.end.id);
        let peer_address = peer_address.ok_or_else(|| Error::from(ErrorKind::ConnectionReset))?;
        Ok(SimStream {
            end: socket.end,
            peer_address,
        })
    }

    pub(crate) async fn connect(
        &self,
        address: SocketAddr,
        timeout: Duration,
    ) -> Result<SimStream> {
        let (process, machine) = (self.process(), self.machine());
        let (round_trip, is_reachable, is_rejected) = {
            let mut world = self.world().lock();
            let target = world.network.machine_of(machine, address.ip());
            let target = target.filter(|target| {
                !world.network.is_blocked(machine, *target)
                    && !world.network.is_blocked(*target, machine)
                    && world.network.ports.can_connect(machine, address)
            });
            let there = world
                .network
                .draw_latency(machine, target.unwrap_or(machine));
            let refused_probability = world.plan.connection_refused;
            let is_rejected = world.network.draw(refused_probability);
            (
                Duration::from_nanos(2 * there),
                target.is_some(),
                is_rejected,
            )
        };
        if !is_reachable || round_trip > timeout {
            self.sleep(timeout).await;
            let message = format!("no response from {address} within {timeout:?}");
            return Err(Error::new(ErrorKind::TimedOut, message));
        }
        self.sleep(round_trip).await;
        let mut world = self.world().lock();
        if is_rejected {
            world.counts.connections_refused += 1;
            let message = format!("connection to {address} refused");
            return Err(Error::new(ErrorKind::ConnectionRefused, message));
        }
        let id = world.network.connect(process, machine, address)?;
        drop(world);
        let end = EndHandle {
            world: self.world().clone(),
            id,
        };
        Ok(SimStream {
            end: Arc::new(end),
            peer_address: address,
        })
    }

    pub(crate) fn host_name(&self) -> String {
        self.machine().address().to_string()
    }

    pub(crate) async fn resolve(&self, host: &str, port: u16) -> Result<Vec<SocketAddr>> {
        if let Some(ips) = self.world().lock().hosts.get(host) {
            return Ok(ips.iter().map(|ip| SocketAddr::new(*ip, port)).collect());
        }
        let ip = match host {
            "localhost" => IpAddr::V4(Ipv4Addr::LOCALHOST),
            _ => host.parse().map_err(|_| {
                Error::new(
                    ErrorKind::NotFound,
                    format!("{host} is not a literal address"),
                )
            })?,
        };
        Ok(vec![SocketAddr::new(ip, port)])
    }
}

/// Owns an end: dropping it closes the end.
struct EndHandle {
    world: SharedWorld,
    id: EndId,
}

impl Drop for EndHandle {
    fn drop(&mut self) {
        Network::close(&mut self.world.lock(), self.id, Parting::InOrder);
    }
}

/// A listening socket.
pub struct SimListener {
    world: SharedWorld,
    id: u64,
    address: SocketAddr,
}

impl SimListener {
    pub(crate) fn listen(&self) {
        self.world.lock().network.listen(self.id);
    }

    pub(crate) async fn accept(&self) -> Result<SimSocket> {
        let id = poll_fn(|cx| self.world.lock().network.poll_accept(self.id, cx)).await;
        Ok(SimSocket {
            end: Arc::new(EndHandle {
                world: self.world.clone(),
                id,
            }),
        })
    }

    pub(crate) fn local_address(&self) -> SocketAddr {
        self.address
    }
}

impl Drop for SimListener {
    fn drop(&mut self) {
        Network::close_listener(&mut self.world.lock(), self.id);
    }
}

/// An accepted connection of no shard yet.
pub struct SimSocket {
    end: Arc<EndHandle>,
}

/// A connection of a shard.
pub struct SimStream {
    end: Arc<EndHandle>,
    peer_address: SocketAddr,
}

impl SimSocket {
    pub(crate) fn peer_address(&self) -> Option<SocketAddr> {
        self.end.world.lock().network.peer_address(self.end.id)
    }
}

impl SimStream {
    pub(crate) fn peer_address(&self) -> SocketAddr {
        self.peer_address
    }

    pub(crate) fn split(self) -> (SimReader, SimWriter, SimCloser) {
        let closer = SimCloser {
            world: self.end.world.clone(),
            id: self.end.id,
        };
        let end = self.end;
        (
            SimReader {
                end: Arc::clone(&end),
            },
            SimWriter {
                end,
                sent: SentBytes::default(),
            },
            closer,
        )
    }
}

/// The reading half.
pub struct SimReader {
    end: Arc<EndHandle>,
}

impl SimReader {
    pub(crate) fn detach(&self) -> SimSocket {
        SimSocket {
            end: Arc::clone(&self.end),
        }
    }

    pub(crate) async fn read(&mut self, into: &mut BytesMut, size_max: usize) -> Result<usize> {
        let end = &self.end;
        poll_fn(|cx| {
            end.world
                .lock()
                .network
                .poll_read(end.id, into, size_max, cx)
        })
        .await
    }
}

/// The writing half.
pub struct SimWriter {
    end: Arc<EndHandle>,
    sent: SentBytes,
}

impl SimWriter {
    pub(crate) async fn send(&mut self, chunks: &[Bytes]) -> Result<()> {
        let size: usize = chunks.iter().map(Bytes::len).sum();
        if chunks.len() > 1 && size <= GATHERED_SIZE_MAX {
            let gathered = Bytes::from(chunks.concat());
            return self.send_chunk(gathered).await;
        }
        for chunk in chunks {
            self.send_chunk(chunk.clone()).await?;
        }
        Ok(())
    }

    async fn send_chunk(&mut self, mut chunk: Bytes) -> Result<()> {
        let end = &self.end;
        while !chunk.is_empty() {
            let sent = poll_fn(|cx| -> Poll<Result<usize>> {
                Network::poll_send(&mut end.world.lock(), end.id, &chunk, cx)
            });
            let size = sent.await?;
            self.sent.add(size);
            chunk = chunk.split_off(size);
        }
        Ok(())
    }

    pub(crate) fn sent_bytes(&self) -> SentBytes {
        self.sent.clone()
    }

    pub(crate) fn finish(&mut self) -> Result<()> {
        Network::finish(&mut self.end.world.lock(), self.end.id)
    }
}

/// Ends a connection from outside.
#[derive(Clone)]
pub struct SimCloser {
    world: SharedWorld,
    id: EndId,
}

impl SimCloser {
    pub(crate) fn close(&self) {
        Network::shut(&mut self.world.lock(), self.id);
    }

    pub(crate) fn abort(&self) {
        Network::abort(&mut self.world.lock(), self.id);
    }
}
