//! The mailboxes through which connections move between shards.

use std::cell::RefCell;
use std::net::IpAddr;
use std::sync::Arc;

use ringlog_config::security::sasl::StoredLogin;
use ringlog_io::{DetachedConnection, Mailbox};
use ringlog_protocol::types::{Monotonic, ShardId};

use super::affinity::Affinity;
use super::balancer::{Balancer, Board, Weight};
use crate::server::frame_buffer::FrameBuffer;
use crate::server::listeners::connection_counts::ConnectionCounts;
use crate::server::session::{DetachedSession, Session};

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
    pub(in crate::server) counts: ConnectionCounts,
    pub(in crate::server) balancer: RefCell<Balancer>,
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

    pub(in crate::server) fn arrivals(&self, shard: ShardId) -> &Mailbox<Moving> {
        &self.routes.arrivals[shard.index()]
    }
}

/// The listener and the address for which the acceptor has counted a connection.
#[derive(Clone, Copy)]
pub(in crate::server) struct Source {
    pub(in crate::server) listener: usize,
    pub(in crate::server) ip: IpAddr,
}

/// A connection between two shards.
pub(in crate::server) struct Moving {
    pub(in crate::server) socket: DetachedConnection,
    pub(in crate::server) session: DetachedSession,
    pub(in crate::server) login: Option<StoredLogin>,
    pub(in crate::server) frames: FrameBuffer,
    pub(in crate::server) affinity: Affinity,
    pub(in crate::server) weight: Weight,
    pub(in crate::server) source: Source,
}
