//! Decides whether a connection leaves its shard before its next request.
//!
//! **Invariant:** a connection leaves only when all its responses have been sent. The mesh keeps
//! the order of one sender only, so a later request could otherwise overtake an earlier one.

use std::time::Duration;

use futures_lite::future;
use ringlog_io::Reader;
use ringlog_protocol::metrics::Counter;
use ringlog_protocol::types::ShardId;

use super::{Connection, ConnectionState};
use crate::server::close_reason::CloseReason;
use crate::server::frame_buffer::FrameBuffer;
use crate::server::moves::Weight;
use crate::server::node::Node;

/// How long a pipelined request may wait for the earlier responses of a heavy connection.
const PAUSE_MAX: Duration = Duration::from_millis(500);

/// The same after a long poll, which may be waiting for that very request.
const PAUSE_AFTER_POLL_MAX: Duration = Duration::from_millis(20);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::server) enum Reason {
    Affinity,
    Balance,
}

#[derive(Clone, Copy)]
pub(in crate::server) struct Move {
    pub(in crate::server) to: ShardId,
    pub(in crate::server) reason: Reason,
}

/// A connection that has stopped, with all its responses sent, in order to move.
pub(in crate::server) struct Departure {
    pub(in crate::server) planned: Move,
    pub(in crate::server) connection: Connection,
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
    let responded = async {
        state.fewer_in_flight_than(1).await;
        Ok(false)
    };
    let has_next = future::or(responded, frames.begins(reader)).await;
    if has_next.map_err(CloseReason::Io)? && planned.reason == Reason::Balance {
        let pause_max = if state.has_long_poll() {
            PAUSE_AFTER_POLL_MAX
        } else {
            PAUSE_MAX
        };
        let responded = state.fewer_in_flight_than(1);
        node.reactor.timeout(pause_max, responded).await;
    }
    let is_ready = state.is_between_requests() && state.session.can_move();
    if !is_ready {
        abandon(node, &mut state.weight.borrow_mut());
    }
    Ok(is_ready)
}

pub(in crate::server) fn abandon(node: &Node, weight: &mut Weight) {
    weight.assign_to(node.reactor.shard());
    let metrics = node.shard.metrics();
    metrics.count_one(Counter::ConnectionMovesAbandoned);
}
