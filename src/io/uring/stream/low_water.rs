//! Lets a large message arrive without waking the shard for each packet (`SO_RCVLOWAT`).
//!
//! The mark affects only waits: a non-blocking read takes whatever has arrived.
//!
//! **Invariant:** no wait has a mark above the bytes that the peer has yet to send.

use std::io::Result;
use std::time::Duration;

use nix::libc;
use ringlog_protocol::types::Monotonic;
use socket2::Socket;

use super::BYTES_READ_PER_YIELD_MAX;
use crate::uring::socket_options;

/// Setting and resetting the mark for fewer missing bytes would cost more calls than it saves.
const MISSING_SIZE_MIN: usize = 32 << 10;

/// A slow peer's bytes are read after this time, so that it does not look stalled or silent.
const WAIT_MAX: Duration = Duration::from_millis(50);

/// The kernel's default.
const ANY_BYTE: usize = 1;

/// The low-water mark of one socket.
pub(super) struct LowWater {
    /// The bytes that the peer has announced, and that have not been read.
    missing_size: usize,
    mark: usize,
    /// The end of the current wait. It outlives a dropped read.
    deadline: Option<Monotonic>,
}

impl LowWater {
    pub(super) fn new() -> LowWater {
        LowWater {
            missing_size: 0,
            mark: ANY_BYTE,
            deadline: None,
        }
    }

    pub(super) fn expect(&mut self, missing_size: usize) {
        self.missing_size = missing_size;
    }

    pub(super) fn record_read(&mut self, size: usize) {
        self.missing_size = self.missing_size.saturating_sub(size);
    }

    /// Sets the mark for a wait. If it is raised, returns how long the wait may last.
    pub(super) fn begin_wait(
        &mut self,
        socket: &Socket,
        now: impl FnOnce() -> Monotonic,
    ) -> Result<Option<Duration>> {
        let is_worthwhile = self.mark > ANY_BYTE || self.missing_size >= MISSING_SIZE_MIN;
        if is_worthwhile {
            let mark = self.missing_size.clamp(ANY_BYTE, BYTES_READ_PER_YIELD_MAX);
            self.set(socket, mark)?;
        }
        if self.mark == ANY_BYTE {
            return Ok(None);
        }
        let now = now();
        Ok(Some(self.deadline.get_or_insert(now + WAIT_MAX).since(now)))
    }

    /// After a timeout, the next wait is for any byte, so that a stalled peer causes no wake-ups.
    pub(super) fn end_wait(&mut self, has_timed_out: bool) {
        self.deadline = None;
        if has_timed_out {
            self.missing_size = 0;
        }
    }

    /// Restores the default, which the socket's next reader assumes.
    pub(super) fn reset(&mut self, socket: &Socket) -> Result<()> {
        self.set(socket, ANY_BYTE)
    }

    fn set(&mut self, socket: &Socket, mark: usize) -> Result<()> {
        if mark != self.mark {
            socket_options::set(socket, libc::SOL_SOCKET, libc::SO_RCVLOWAT, mark as i32)?;
            self.mark = mark;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::net::{SocketAddr, TcpStream};

    use bytes::BytesMut;
    use futures_lite::future::poll_once;

    use super::*;
    use crate::net::ReaderSide;
    use crate::uring::tests::run_one;
    use crate::{Accepted, Reactor, Reader};

    const LARGE_SIZE: usize = 40 << 10;

    async fn connection(reactor: &Reactor) -> (Reader, TcpStream) {
        let any_port = SocketAddr::from(([127, 0, 0, 1], 0));
        let listener = reactor.listen(any_port).await.unwrap();
        let peer = TcpStream::connect(listener.local_address()).unwrap();
        peer.set_nodelay(true).unwrap();
        let stream = reactor.adopt(listener.accept().await.unwrap()).unwrap();
        (stream.split().unwrap().0, peer)
    }

    fn mark_of(reader: &Reader) -> usize {
        let ReaderSide::Uring(side) = &reader.side else {
            unreachable!("the socket is real")
        };
        let socket = &side.connection.socket;
        socket_options::get(socket, libc::SOL_SOCKET, libc::SO_RCVLOWAT).unwrap() as usize
    }

    /// Begins a read that must wait, and returns the socket's mark.
    async fn mark_in_wait(reader: &mut Reader) -> usize {
        let mut into = BytesMut::new();
        assert!(poll_once(reader.read(&mut into, 1)).await.is_none());
        mark_of(reader)
    }

    async fn transfer(peer: &mut TcpStream, reader: &mut Reader, size: usize) {
        peer.write_all(&vec![7; size]).unwrap();
        let mut into = BytesMut::with_capacity(2 * LARGE_SIZE);
        while into.len() < size {
            assert!(reader.read(&mut into, 2 * LARGE_SIZE).await.unwrap() > 0);
        }
    }

    #[test]
    fn only_the_rest_of_a_large_message_raises_the_mark() {
        run_one(|reactor| async move {
            let (mut reader, mut peer) = connection(&reactor).await;
            reader.expect(MISSING_SIZE_MIN - 1);
            assert_eq!(mark_in_wait(&mut reader).await, ANY_BYTE);
            reader.expect(100 << 20);
            assert_eq!(mark_in_wait(&mut reader).await, BYTES_READ_PER_YIELD_MAX);
            reader.expect(LARGE_SIZE);
            assert_eq!(mark_in_wait(&mut reader).await, LARGE_SIZE);
            transfer(&mut peer, &mut reader, LARGE_SIZE).await;
            assert_eq!(mark_in_wait(&mut reader).await, ANY_BYTE);
            transfer(&mut peer, &mut reader, 1).await;
        });
    }

    #[test]
    fn a_slow_peer_is_read_and_its_end_is_noticed() {
        run_one(|reactor| async move {
            let (mut reader, mut peer) = connection(&reactor).await;
            for _ in 0..2 {
                reader.expect(LARGE_SIZE);
                assert_eq!(mark_in_wait(&mut reader).await, LARGE_SIZE);
                transfer(&mut peer, &mut reader, 10).await;
            }
            reader.expect(LARGE_SIZE);
            assert_eq!(mark_in_wait(&mut reader).await, LARGE_SIZE);
            drop(peer);
            assert_eq!(reader.read(&mut BytesMut::new(), 1).await.unwrap(), 0);
        });
    }

    #[test]
    fn a_socket_moves_to_another_shard_with_the_default_mark() {
        run_one(|reactor| async move {
            let (mut reader, peer) = connection(&reactor).await;
            reader.expect(LARGE_SIZE);
            assert_eq!(mark_in_wait(&mut reader).await, LARGE_SIZE);
            let ReaderSide::Uring(side) = &mut reader.side else {
                unreachable!("the socket is real")
            };
            let moved = Accepted::Uring(side.detach(peer.local_addr().unwrap()).unwrap());
            let (reader, ..) = reactor.adopt(moved).unwrap().split().unwrap();
            assert_eq!(mark_of(&reader), ANY_BYTE);
        });
    }
}
