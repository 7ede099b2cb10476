//! Takes a connection from its shard between two requests, and continues it on another.
//!
//! # Non-obvious
//! - The target fetches the connection's fetch session at its next request, as after a reconnect.
//! - Quota buckets are shared by all shards. Only the connection's pause moves.

use std::ops::ControlFlow;
use std::rc::Rc;

use ringlog_io::DetachedConnection;
use ringlog_protocol::metrics::Counter;

use super::Connections;
use crate::server::connection::departure::{Departure, Move, Reason, abandon};
use crate::server::connection::{Connection, ConnectionState};
use crate::server::moves::{Moving, Sampled, Source};
use crate::server::node::Node;

/// Weighs this shard's connections, and perhaps asks one to move.
pub(in crate::server) fn sample<'a>(node: &Node, open: impl Iterator<Item = &'a ConnectionState>) {
    let config = node.shard.broker_settings();
    let is_enabled = config.settings().boolean("shard.balance.enable")
        && (config.settings()).boolean("shard.balance.connections.enable");
    let (reactor, here) = (&node.reactor, node.reactor.shard());
    let connections = open.map(|state| Sampled {
        weight: &state.weight,
        may_move: is_enabled && state.session.can_move() && !state.affinity.holds_on(here),
    });
    let busy_time = reactor.busy_time().unwrap_or_default();
    let mut balancer = node.mover.balancer.borrow_mut();
    balancer.sample(reactor.now(), busy_time, connections);
}

/// Serves a connection on this shard until it ends or moves.
pub(in crate::server) async fn serve(
    node: &Rc<Node>,
    connections: &Connections,
    mut connection: Connection,
    source: Source,
) {
    while let Some(departure) = connections.serve(node, connection).await {
        match depart(node, *departure, source) {
            ControlFlow::Break(()) => return,
            ControlFlow::Continue(kept) => connection = kept,
        }
    }
    count_closed(node, source);
}

/// Sends a connection to its target. Continues with it if no descriptor is free.
fn depart(node: &Node, departure: Departure, source: Source) -> ControlFlow<(), Connection> {
    let Move { to, reason } = departure.planned;
    let mut connection = departure.connection;
    let peer = connection.session.peer;
    let socket = match DetachedConnection::detach(connection.halves, peer) {
        ControlFlow::Break(socket) => socket,
        ControlFlow::Continue(halves) => {
            abandon(node, &mut connection.weight);
            connection.halves = halves;
            return ControlFlow::Continue(connection);
        }
    };
    logging::debug!(%peer, to = to.0, ?reason, "moving a connection to another shard");
    node.shard.metrics().count_one(match reason {
        Reason::Affinity => Counter::ConnectionAffinityMoves,
        Reason::Balance => Counter::ConnectionBalanceMoves,
    });
    let mover = &node.mover;
    mover.counts.moved(node.reactor.shard().index(), to.index());
    connection.weight.assign_to(to);
    mover.arrivals(to).put(Moving {
        socket,
        session: connection.session.detach(),
        login: connection.login,
        frames: connection.frames,
        affinity: connection.affinity,
        weight: connection.weight,
        source,
    });
    ControlFlow::Break(())
}

/// Serves the connections that move to this shard. Never completes.
pub(in crate::server) async fn receive(node: &Rc<Node>, connections: &Connections) {
    let arrivals = node.mover.arrivals(node.reactor.shard());
    loop {
        let moving = node.reactor.next_mail(arrivals).await;
        let halves = match moving.socket.attach(&node.reactor) {
            Ok(halves) => halves,
            Err(error) => {
                logging::warn!(%error, "connection closed: failed to set up its moved socket");
                count_closed(node, moving.source);
                continue;
            }
        };
        let connection = Connection {
            session: Rc::new(moving.session.attach()),
            login: moving.login,
            halves,
            frames: moving.frames,
            affinity: moving.affinity,
            weight: moving.weight,
        };
        let owner = Rc::clone(node);
        let connections = connections.clone();
        let serving = async move { serve(&owner, &connections, connection, moving.source).await };
        node.reactor.spawn(serving).detach();
    }
}

/// Counts the end of a connection on this shard.
pub(in crate::server) fn count_closed(node: &Node, source: Source) {
    let metrics = node.shard.metrics();
    metrics.count_one(Counter::ConnectionsClosed);
    let here = node.reactor.shard().index();
    node.mover.counts.remove(source.listener, source.ip, here);
}
