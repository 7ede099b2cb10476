//! Runs the follower's end of a stream, and moves it between shards without reconnecting.
//!
//! **Invariant:** the next shard reads from the socket only after the owners have taken everything
//! that this one has forwarded. The mesh keeps the order of one sender only.

use std::cell::Cell;
use std::ops::ControlFlow;
use std::rc::Rc;
use std::time::Duration;

use futures_lite::future;
use ringlog_io::{DetachedConnection, Notify};
use ringlog_protocol::metrics::Counter;
use ringlog_protocol::replication_stream::Outbox;
use ringlog_protocol::types::ShardId;

use super::{Incoming, Receiver, Stream};
use crate::shard::kernel::core::Core;
use crate::shard::kernel::replication::push::follower;
use crate::shard::kernel::replication::push::heartbeats::Heartbeats;
use crate::shard::kernel::replication::push::inbox::Inbox;
use crate::shard::kernel::replication::push::socket::{Halves, Socket, StreamError};

/// A stream stays where it is if a shard does not respond within this time.
const PAUSE_MAX: Duration = Duration::from_millis(40);

/// A stream that no shard serves.
pub(super) struct DetachedStream {
    pub(super) stream: Stream,
    pub(super) heartbeats: Heartbeats,
    pub(super) outbox: Outbox,
    /// Received bytes that are not decoded yet.
    pub(super) unread: Inbox,
}

impl DetachedStream {
    /// Serves the stream on this shard until it ends or leaves.
    pub(super) async fn serve(mut self, core: Rc<Core>, mut halves: Halves) {
        loop {
            let (stopped, outcome) = self.run(&core, &mut halves).await;
            let to = match outcome {
                Ok(to) => to,
                Err(reason) => {
                    halves.2.close();
                    return stopped.stream.end(&core, &reason);
                }
            };
            match DetachedConnection::detach(halves, stopped.stream.peer) {
                ControlFlow::Break(connection) => return stopped.send(&core, to, connection),
                ControlFlow::Continue(kept) => (self, halves) = (stopped, kept),
            }
        }
    }

    fn send(self, core: &Core, to: ShardId, connection: DetachedConnection) {
        core.metrics.count_one(Counter::PushStreamMoves);
        core.peers
            .notify(to, move |core| match connection.attach(&core.reactor) {
                Ok(halves) => core
                    .reactor
                    .spawn(self.serve(Rc::clone(core), halves))
                    .detach(),
                Err(error) => {
                    self.stream.update_owners(core);
                    self.stream.end(core, &error.into());
                }
            });
    }

    /// Returns the stream when it has failed, or is ready to move to a shard.
    async fn run(
        self,
        core: &Rc<Core>,
        halves: &mut Halves,
    ) -> (DetachedStream, Result<ShardId, StreamError>) {
        let (id, mut unread) = (self.stream.address.id, self.unread);
        let receiver = Rc::new(Receiver {
            stream: self.stream,
            socket: Socket::default(),
            destination: Cell::new(None),
            is_stopped: Cell::new(false),
            changed: Notify::new(),
        });
        let socket = &receiver.socket;
        socket.heartbeats.replace(self.heartbeats);
        socket.outbox.replace(self.outbox);
        receiver.stream.update_owners(core);
        // Local lanes now use the socket directly, so their earlier messages must go first.
        follower::post_messages(core);
        receiver.collect(core);
        let open = &core.replication.receivers.open;
        open.borrow_mut().insert(id, Rc::clone(&receiver));
        let end = Incoming {
            core,
            receiver: &receiver,
        };
        let running = async { Err(socket.run(core, halves, &mut unread, &end).await) };
        let outcome = future::or(running, receiver.departure(core)).await;
        open.borrow_mut().remove(&id);
        let receiver = Rc::into_inner(receiver).expect("no other task keeps a receiver");
        let stopped = DetachedStream {
            stream: receiver.stream,
            heartbeats: receiver.socket.heartbeats.take(),
            outbox: receiver.socket.outbox.take(),
            unread,
        };
        (stopped, outcome)
    }
}

impl Receiver {
    /// Waits until the stream is ready to move, or must end.
    async fn departure(&self, core: &Rc<Core>) -> Result<ShardId, StreamError> {
        while !self.is_stopped.get() {
            match self.destination.take() {
                Some(to) if self.pause(core, to).await => return Ok(to),
                Some(_) => {
                    self.socket.set_paused(false);
                    self.stream.affinity.borrow_mut().lanes_changed();
                }
                None => self.changed.notified().await,
            }
        }
        Err(StreamError::Obsolete)
    }

    /// Stops routing messages, and returns whether the stream can move now.
    async fn pause(&self, core: &Rc<Core>, to: ShardId) -> bool {
        // Messages that wait for a partition's move would be overtaken.
        if core.routing.holds_everything() {
            return false;
        }
        self.socket.set_paused(true);
        let mut shards = self.stream.forwarded_to.borrow().clone();
        shards.extend(self.stream.owner_shards());
        shards.insert(to);
        let ask = |shard| core.ask(shard, |core, reply_to| core.send_reply(reply_to, ()));
        let barriers = Vec::from_iter(shards.into_iter().map(ask));
        let passed = async {
            for barrier in barriers {
                barrier.await?;
            }
            Some(())
        };
        if core
            .reactor
            .timeout(PAUSE_MAX, passed)
            .await
            .flatten()
            .is_none()
        {
            return false;
        }
        self.stream.forwarded_to.take();
        !self.socket.is_sending()
    }
}

impl Stream {
    /// Adopts the partitions' moves that this shard has applied before the stream arrived.
    fn update_owners(&self, core: &Core) {
        let image = core.image();
        for (partition, owner) in self.owners.borrow_mut().values_mut() {
            // This shard may not have placed a new replica yet, which then has not moved either.
            let state = image.partition(*partition);
            if state.is_some_and(|it| it.replicas.contains(&core.config.node_id)) {
                *owner = core.owner(*partition);
            }
        }
    }

    /// Returns the partitions to Fetch, and releases the connection.
    fn end(self, core: &Core, reason: &StreamError) {
        let (id, leader) = (self.address.id, self.address.leader_id);
        logging::debug!(leader, %reason, "the stream from a leader has ended");
        let mut owners = self.owner_shards();
        if !owners.is_empty() && core.routing.holds_everything() {
            owners.extend(core.shard_ids());
        }
        for owner in owners {
            core.notify_between_moves(owner, move |core| follower::stream_ended(core, id));
        }
        core.peers.notify(id.origin, move |core| {
            core.replication.receivers.accepted.borrow_mut().remove(&id);
        });
    }
}
