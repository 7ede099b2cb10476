//! Kafka's protocol on the controller listener, for `--bootstrap-controller` (KIP-919).
//!
//! The quorum accepts the connections, runs the TLS handshake and recognizes clients by their first
//! byte. They stay on shard 0, and are authenticated and authorized as on any other listener.

use std::rc::Rc;
use std::sync::Arc;

use ringlog_config::security::listener::ListenerSecurity;
use ringlog_controller::quorum::{AcceptError, KafkaClient};
use ringlog_io::Semaphore;
use ringlog_protocol::metrics::Counter;

use super::Connections;
use crate::server::authentication::controller_session;
use crate::server::connection::Connection;
use crate::server::frame_buffer::FrameBuffer;
use crate::server::node::Node;

/// Clients have a limit of their own, so that they cannot keep nodes from connecting.
const CLIENT_COUNT_MAX: usize = 256;

/// Serves the clients that the quorum hands over from now on.
pub(in crate::server) fn serve_clients(
    node: &Rc<Node>,
    connections: Connections,
    security: ListenerSecurity,
) {
    let (weak, security) = (Rc::downgrade(node), Arc::new(security));
    let slots = Semaphore::new(CLIENT_COUNT_MAX);
    let accept = move |client: KafkaClient| -> Result<(), AcceptError> {
        let node = weak.upgrade().ok_or(AcceptError::Stopped)?;
        let Some(slot) = slots.try_acquire(1) else {
            let count_max = CLIENT_COUNT_MAX;
            return Err(AcceptError::TooManyClients { count_max });
        };
        let session = controller_session(&node, Arc::clone(&security), &client);
        let reactor = node.reactor.clone();
        let connections = connections.clone();
        let serving = async move {
            let frames = FrameBuffer::starting_with(client.received);
            node.shard.metrics().count_one(Counter::ConnectionsAccepted);
            let connection = Connection::new(&node, session, client.halves, frames);
            let departure = connections.serve(&node, connection).await;
            debug_assert!(departure.is_none(), "a controller's clients do not move");
            node.shard.metrics().count_one(Counter::ConnectionsClosed);
            drop(slot);
        };
        reactor.spawn(serving).detach();
        Ok(())
    };
    node.shard.on_controller_client(Box::new(accept));
}
