//! The follower's end of a stream, which routes lanes to the shards that own their partitions.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use futures_lite::future;

use super::follower;
use super::socket::{End, Socket, StreamError, heartbeat_ms};
use crate::io::{Closer, Reader, Writer};
use crate::protocol::replication_stream::{Grant, Greeting, LaneId, LaneMessage};
use crate::shard::kernel::core::{Core, Shard};
use crate::shard::kernel::routing::is_held_route;
use crate::types::{KafkaErrorCode, NodeId, ShardId, TopicIdPartition};

const WINDOW_SIZE_MIN: usize = 1 << 20;

/// A stream's further offers are declined.
const LANE_COUNT_MAX: usize = 1 << 18;

/// Identifies a stream within the follower's process.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(in crate::shard) struct StreamId {
    number: u64,
    /// The shard with the socket.
    pub(super) shard: ShardId,
    pub(super) leader_id: NodeId,
}

/// A message between the shard with a stream's socket and the owner of some of its partitions.
pub(in crate::shard) enum StreamNotice {
    FromLeader(Vec<(LaneId, LaneMessage)>),
    ToLeader(Vec<(LaneId, LaneMessage)>),
    Ended,
}

/// A stream that this node has agreed to.
#[derive(Clone, Copy, Debug)]
pub(crate) struct GrantedStream {
    leader_id: NodeId,
    broker_epoch: i64,
    pub(crate) grant: Grant,
}

/// The streams whose sockets this shard has.
#[derive(Default)]
pub(in crate::shard) struct Receivers {
    next_number: Cell<u64>,
    open: RefCell<BTreeMap<StreamId, Rc<Receiver>>>,
}

#[derive(Default)]
struct Receiver {
    socket: Socket,
    owners: RefCell<BTreeMap<LaneId, (TopicIdPartition, ShardId)>>,
}

impl Shard {
    /// Decides on an authorized leader's greeting. Returns `None` if this node takes no streams.
    pub(crate) fn grant_stream(
        &self,
        listener: &str,
        (leader_id, broker_epoch): (NodeId, i64),
        greeting: Greeting,
    ) -> Result<Option<GrantedStream>, KafkaErrorCode> {
        let core = &self.core;
        if !core.is_cluster() || !core.replication.config.pushes {
            return Ok(None);
        }
        // Without an authorizer, only the listener tells brokers from clients.
        if !listener.eq_ignore_ascii_case(&core.replication.config.inter_broker_listener) {
            return Err(KafkaErrorCode::LISTENER_NOT_FOUND);
        }
        if core.broker_epoch_of(leader_id) != Some(broker_epoch) {
            return Err(KafkaErrorCode::STALE_BROKER_EPOCH);
        }
        // All streams together get half as much as the node's requests.
        let total_size = core.config.shard_request_memory_bytes / 2 * core.reactor.shard_count();
        let peer_count = core.image().brokers().count().max(2) - 1;
        let share = total_size / peer_count / greeting.shard_count as usize;
        let size_max = core.replication.config.push_window_size_max as usize;
        let grant = Grant {
            window_size: share.max(WINDOW_SIZE_MIN).min(size_max) as u32,
            heartbeat_ms: heartbeat_ms(core).min(greeting.heartbeat_ms),
        };
        Ok(Some(GrantedStream {
            leader_id,
            broker_epoch,
            grant,
        }))
    }

    /// Serves a stream until it fails, `is_authorized` returns false or `stopping` completes.
    pub(crate) async fn serve_stream(
        &self,
        granted: GrantedStream,
        halves: (Reader, Writer, Closer),
        is_authorized: &dyn Fn() -> bool,
        stopping: impl Future<Output = ()>,
    ) {
        let (core, receivers) = (&self.core, &self.core.replication.receivers);
        receivers.next_number.update(|number| number + 1);
        let id = StreamId {
            number: receivers.next_number.get(),
            shard: core.reactor.shard(),
            leader_id: granted.leader_id,
        };
        let receiver = Rc::new(Receiver::default());
        receivers.open.borrow_mut().insert(id, Rc::clone(&receiver));
        let end = Incoming {
            core,
            id,
            granted,
            receiver: &receiver,
            is_authorized,
        };
        let running = receiver
            .socket
            .run(core, halves, granted.grant.heartbeat_ms, &end);
        let stopped = async {
            stopping.await;
            StreamError::Obsolete
        };
        let reason = future::or(running, stopped).await;
        logging::debug!(leader = id.leader_id, %reason, "the stream from a leader has ended");
        receivers.open.borrow_mut().remove(&id);
        for owner in core.shard_ids() {
            core.notify_between_moves(owner, StreamNotice::Ended.of(id));
        }
    }
}

impl Core {
    pub(in crate::shard) fn take_stream_notice(
        self: &Rc<Core>,
        id: StreamId,
        notice: StreamNotice,
    ) {
        match notice {
            StreamNotice::FromLeader(messages) => {
                for (lane, message) in messages {
                    follower::receive(self, id, lane, message);
                }
            }
            StreamNotice::ToLeader(messages) => {
                for (lane, message) in messages {
                    self.replication.receivers.send(id, lane, message);
                }
            }
            StreamNotice::Ended => follower::stream_ended(self, id),
        }
    }
}

impl Receivers {
    /// Routes the lanes of a partition to the shard that it has moved to.
    pub(in crate::shard) fn reroute(&self, partition: TopicIdPartition, to: ShardId) {
        for receiver in self.open.borrow().values() {
            let mut owners = receiver.owners.borrow_mut();
            for (_, owner) in owners.values_mut().filter(|it| it.0 == partition) {
                *owner = to;
            }
        }
    }

    /// Sends a message to the leader, unless the stream has ended.
    pub(super) fn send(&self, id: StreamId, lane: LaneId, message: LaneMessage) {
        if let Some(receiver) = self.open.borrow().get(&id) {
            if message == LaneMessage::Close {
                receiver.owners.borrow_mut().remove(&lane);
            }
            receiver.socket.send(lane, message);
        }
    }
}

struct Incoming<'a> {
    core: &'a Rc<Core>,
    id: StreamId,
    granted: GrantedStream,
    receiver: &'a Receiver,
    is_authorized: &'a dyn Fn() -> bool,
}

impl Incoming<'_> {
    /// Returns the route of a message; `None` if its lane is closed.
    fn route(&self, lane: LaneId, message: &LaneMessage) -> Result<Option<ShardId>, StreamError> {
        let mut owners = self.receiver.owners.borrow_mut();
        let found = match message {
            LaneMessage::Append(..) => owners.get(&lane).copied(),
            LaneMessage::Close => owners.remove(&lane),
            LaneMessage::Offer { .. } if owners.len() >= LANE_COUNT_MAX => {
                self.receiver.socket.send(lane, LaneMessage::Close);
                None
            }
            LaneMessage::Offer { partition, .. } => {
                let owner = (*partition, self.core.owner(*partition));
                if owners.insert(lane, owner).is_some() {
                    return Err(StreamError::ReusedLane);
                }
                Some(owner)
            }
            LaneMessage::Accept { .. } | LaneMessage::Stored(_) => {
                return Err(StreamError::WrongDirection);
            }
        };
        Ok(found.map(|(of, owner)| {
            if self.core.routing.is_held(of) {
                self.core.route(of)
            } else {
                owner
            }
        }))
    }
}

impl End for Incoming<'_> {
    fn receive(
        &self,
        messages: &mut Vec<(LaneId, LaneMessage)>,
        _: bool,
    ) -> Result<(), StreamError> {
        let mut by_owner: BTreeMap<ShardId, Vec<_>> = BTreeMap::new();
        for (lane, message) in messages.drain(..) {
            match self.route(lane, &message)? {
                Some(owner) if owner == self.id.shard => {
                    follower::receive(self.core, self.id, lane, message);
                }
                Some(owner) => by_owner.entry(owner).or_default().push((lane, message)),
                None => {}
            }
        }
        for (owner, messages) in by_owner {
            let message = StreamNotice::FromLeader(messages).of(self.id);
            if is_held_route(owner) {
                self.core.notify_between_moves(owner, message);
            } else {
                self.core.peers.tell(owner, message);
            }
        }
        Ok(())
    }

    fn tick(&self) -> Result<(), StreamError> {
        if self.core.broker_epoch_of(self.id.leader_id) != Some(self.granted.broker_epoch) {
            return Err(StreamError::Obsolete);
        }
        (self.is_authorized)()
            .then_some(())
            .ok_or(StreamError::Unauthorized)
    }
}

impl StreamNotice {
    /// Returns the message that carries it to another shard.
    pub(super) fn of(self, stream: StreamId) -> impl FnOnce(&Rc<Core>) {
        move |core| core.take_stream_notice(stream, self)
    }
}
