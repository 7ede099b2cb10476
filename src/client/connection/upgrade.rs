//! Takes the socket out of a connection, so that it can continue with another protocol.

use kafka_protocol::protocol::Request;
use ringlog_io::{Closer, OneshotSender, Reader, Writer, oneshot};

use super::{Connection, Shared};
use crate::error::ClientError;

/// Where the halves of the socket go when their tasks end.
#[derive(Default)]
pub(super) struct Upgrade {
    reader: Option<OneshotSender<Reader>>,
    pub(super) writer: Option<OneshotSender<Writer>>,
}

impl Connection {
    /// Sends the connection's last request, and returns its response and the socket.
    #[doc(hidden)]
    pub async fn upgrade<R: Request>(
        self,
        version: i16,
        request: &R,
    ) -> Result<(R::Response, (Reader, Writer, Closer)), ClientError> {
        let shared = &self.handle.shared;
        let ((to_reader, reader), (to_writer, writer)) = (oneshot(), oneshot());
        shared.state.borrow_mut().upgrade = Upgrade {
            reader: Some(to_reader),
            writer: Some(to_writer),
        };
        let response = self.call(version, request).await?;
        let halves = async { reader.await.zip(writer.await) };
        let halves = shared
            .reactor
            .timeout(shared.request_timeout, halves)
            .await
            .flatten();
        let (reader, writer) = halves.ok_or(ClientError::Closed)?;
        Ok((response, (reader, writer, shared.closer.clone())))
    }
}

impl Shared {
    /// Once the last response has arrived, ends the connection without closing its socket.
    pub(super) fn end_for_upgrade(&self) -> Option<OneshotSender<Reader>> {
        let mut state = self.state.borrow_mut();
        let is_due = state.in_flight.is_empty();
        let reader = state.upgrade.reader.take_if(|_| is_due)?;
        state.ended = Some(ClientError::Closed);
        self.work.notify_all();
        Some(reader)
    }
}
