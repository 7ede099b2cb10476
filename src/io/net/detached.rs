//! Moves an established connection, including its TLS session, to another shard.

use std::io::Result;
use std::net::SocketAddr;
use std::ops::ControlFlow;

use super::{Accepted, Closer, Reader, ReaderSide, Writer};
use crate::Reactor;
use crate::tls::DetachedSession;

/// A connection between two shards. Dropping it closes it.
pub struct DetachedConnection {
    socket: Accepted,
    tls: Option<DetachedSession>,
}

impl DetachedConnection {
    /// Takes a connection from this shard. No send may be incomplete. Continues with the unchanged
    /// halves if no descriptor is free.
    pub fn detach(
        (mut reader, mut writer, closer): (Reader, Writer, Closer),
        peer: SocketAddr,
    ) -> ControlFlow<DetachedConnection, (Reader, Writer, Closer)> {
        let socket = match &mut reader.side {
            ReaderSide::Uring(side) => side.detach(peer).map(Accepted::Uring),
            ReaderSide::Sim(side) => Some(Accepted::Sim(side.detach())),
        };
        let Some(socket) = socket else {
            return ControlFlow::Continue((reader, writer, closer));
        };
        let tls = reader.tls.take().zip(writer.tls.take());
        let tls = tls.map(|(reader, writer)| DetachedSession::new(reader, writer));
        // The reader's wait must end before the writer closes this shard's descriptor.
        drop(reader);
        ControlFlow::Break(DetachedConnection { socket, tls })
    }

    /// Continues the connection on the shard of `reactor`.
    pub fn attach(self, reactor: &Reactor) -> Result<(Reader, Writer, Closer)> {
        let (mut reader, mut writer, mut closer) = reactor.adopt(self.socket)?.split()?;
        if let Some(session) = self.tls {
            let parts = session.split();
            (reader.tls, writer.tls, closer.tls) = (Some(parts.0), Some(parts.1), Some(parts.2));
        }
        Ok((reader, writer, closer))
    }
}
