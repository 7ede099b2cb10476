//! Takes a connection from its shard between two requests, and continues it on another.
//!
//! **Invariant:** a connection leaves only when all its responses have been sent. The mesh keeps
//! the order of one sender only, so a later request could otherwise overtake an earlier one.
//!
//! # Non-obvious
//! - The target fetches the connection's fetch session at its next request, as after a reconnect.
//! - Quota buckets are shared by all shards. Only the connection's pause moves.

use std::cell::RefCell;
use std::net::IpAddr;
use std::ops::ControlFlow;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_lite::future;
use ringlog_base::metrics::ShardCounter;
use ringlog_base::types::{Monotonic, ShardId};
use ringlog_runtime::io::{DetachedConnection, Mailbox, Reader};
use ringlog_settings::security::sasl::StoredLogin;

use super::affinity::Affinity;
use super::balancer::{Balancer, Board, Sampled, Weight};
use crate::server::connection::{Connection, ConnectionState, serve_session};
use crate::server::connections::ConnectionCounts;
use crate::server::dispatch::CloseReason;
use crate::server::frame_buffer::FrameBuffer;
use crate::server::node::Node;
use crate::server::session::{DetachedSession, Session};

/// How long a pipelined request may wait for the earlier responses of a heavy connection.
const PAUSE_MAX: Duration = Duration::from_millis(500);

/// The same after a long poll, which may be waiting for that very request.
const PAUSE_AFTER_POLL_MAX: Duration = Duration::from_millis(20);

/// What the shards share to move connections.
#[derive(Clone)]
pub(in crate::server) struct Routes {
    board: Arc<Board>,
    /// One for each shard. A connection in it still counts towards the connection limits.
    arrivals: Arc<[Mailbox<Moving>]>,
}

impl Routes {
    pub(in crate::server) fn new(shard_count: usize) -> Routes {
        Routes {
            board: Board::new(shard_count),
            arrivals: (0..shard_count).map(|_| Mailbox::default()).collect(),
        }
    }
}

/// One shard's end of the [`Routes`].
pub(in crate::server) struct Mover {
    routes: Routes,
    counts: ConnectionCounts,
    balancer: RefCell<Balancer>,
}

impl Mover {
    pub(in crate::server) fn new(routes: Routes, counts: ConnectionCounts, here: ShardId) -> Mover {
        Mover {
            balancer: RefCell::new(Balancer::new(&routes.board, here)),
            routes,
            counts,
        }
    }

    pub(in crate::server) fn new_weight(&self, now: Monotonic, session: &Session) -> Weight {
        let is_encrypted = session.security.tls.is_some();
        self.balancer.borrow().new_weight(now, is_encrypted)
    }
}

/// The listener and the address for which the acceptor has counted a connection.
#[derive(Clone, Copy)]
pub(in crate::server) struct Source {
    pub(in crate::server) listener: usize,
    pub(in crate::server) ip: IpAddr,
}

impl Source {
    /// Counts the end of a connection on this shard.
    pub(in crate::server) fn closed(self, node: &Node) {
        let metrics = node.shard.metrics();
        metrics.count_one(ShardCounter::ConnectionsClosed);
        let here = node.reactor.shard().index();
        node.mover.counts.remove(self.listener, self.ip, here);
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Reason {
    Affinity,
    Balance,
}

#[derive(Clone, Copy)]
pub(in crate::server) struct Move {
    to: ShardId,
    reason: Reason,
}

/// A connection that has stopped, with all its responses sent, in order to move.
pub(in crate::server) struct Departure {
    pub(in crate::server) planned: Move,
    pub(in crate::server) connection: Connection,
}

/// A connection between two shards.
struct Moving {
    socket: DetachedConnection,
    session: DetachedSession,
    login: Option<StoredLogin>,
    frames: FrameBuffer,
    affinity: Affinity,
    weight: Weight,
    source: Source,
}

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

/// Returns the move that a connection should make before its next request.
#[inline]
pub(in crate::server) fn next_move(
    node: &Node,
    state: &ConnectionState,
    frames: &FrameBuffer,
) -> Option<Move> {
    let (here, weight) = (node.reactor.shard(), state.weight.borrow());
    if weight.shard() != here {
        return Some(Move {
            to: weight.shard(),
            reason: Reason::Balance,
        });
    }
    // A producer whose next request has arrived does not wait for its responses.
    if !frames.is_empty() {
        return None;
    }
    let to = state.affinity.take_destination(here)?;
    // Light loads would move in a simulation, which would change the course of its pinned seeds.
    let may_move = weight.may_follow_partition()
        && state.session.can_move()
        && node.mover.counts.has_room(to.index())
        && !node.reactor.is_simulated();
    may_move.then_some(Move {
        to,
        reason: Reason::Affinity,
    })
}

/// Waits until all responses have been sent, and returns whether the connection can leave now. A
/// further request that arrives meanwhile stays in `frames`, and waits only for a limited time.
pub(in crate::server) async fn wait_to_leave(
    node: &Node,
    state: &ConnectionState,
    planned: Move,
    frames: &mut FrameBuffer,
    reader: &mut Reader,
) -> Result<bool, CloseReason> {
    let answered = async {
        state.fewer_unanswered_than(1).await;
        Ok(false)
    };
    let has_next = future::or(answered, frames.begins(reader)).await;
    if has_next.map_err(CloseReason::Io)? && planned.reason == Reason::Balance {
        let pause_max = if state.has_long_poll() {
            PAUSE_AFTER_POLL_MAX
        } else {
            PAUSE_MAX
        };
        let answered = state.fewer_unanswered_than(1);
        node.reactor.timeout(pause_max, answered).await;
    }
    let is_ready = state.is_between_requests() && state.session.can_move();
    if !is_ready {
        abandon(node, &mut state.weight.borrow_mut());
    }
    Ok(is_ready)
}

fn abandon(node: &Node, weight: &mut Weight) {
    weight.assign_to(node.reactor.shard());
    let metrics = node.shard.metrics();
    metrics.count_one(ShardCounter::ConnectionMovesAbandoned);
}

/// Serves a connection on this shard until it ends or moves.
pub(in crate::server) async fn serve(node: &Rc<Node>, mut connection: Connection, source: Source) {
    while let Some(departure) = serve_session(Rc::clone(node), connection).await {
        match depart(node, *departure, source) {
            ControlFlow::Break(()) => return,
            ControlFlow::Continue(kept) => connection = kept,
        }
    }
    source.closed(node);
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
        Reason::Affinity => ShardCounter::ConnectionAffinityMoves,
        Reason::Balance => ShardCounter::ConnectionBalanceMoves,
    });
    let mover = &node.mover;
    mover.counts.moved(node.reactor.shard().index(), to.index());
    connection.weight.assign_to(to);
    mover.routes.arrivals[to.index()].put(Moving {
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
pub(in crate::server) async fn receive(node: &Rc<Node>) {
    let arrivals = &node.mover.routes.arrivals[node.reactor.shard().index()];
    loop {
        let moving = node.reactor.next_mail(arrivals).await;
        let halves = match moving.socket.attach(&node.reactor) {
            Ok(halves) => halves,
            Err(error) => {
                logging::warn!(%error, "connection closed: failed to set up its moved socket");
                moving.source.closed(node);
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
        let serving = async move { serve(&owner, connection, moving.source).await };
        node.reactor.spawn(serving).detach();
    }
}
