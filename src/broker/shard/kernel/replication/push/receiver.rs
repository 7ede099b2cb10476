//! The follower's end of a stream, which routes lanes to the shards that own their partitions.

pub(super) mod address;
mod affinity;
mod moves;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;

use futures_lite::future;
use ringlog_io::{Closer, Notify, OneshotSender, Reader, Writer, oneshot};
use ringlog_protocol::metrics::Counter;
use ringlog_protocol::replication_stream::{Control, Grant, Greeting, LaneId, LaneMessage, Outbox};
use ringlog_protocol::types::{KafkaErrorCode, NodeId, ShardId, TopicIdPartition};

use self::address::{StreamAddress, StreamId};
use self::affinity::Affinity;
use self::moves::DetachedStream;
use super::access::FollowerAccess;
use super::follower;
use super::heartbeats::{Heartbeats, heartbeat_ms, probe_ms};
use super::inbox::Inbox;
use super::socket::{End, Socket, StreamError, retransmit_quickly};
use super::window::{FLOOR_DIVISOR, Lease, WindowLimits};
use crate::shard::kernel::core::{Core, Shard};
use crate::shard::kernel::routing::is_held_route;

/// The smallest equal share of the budget, which is the size of a fixed window.
const WINDOW_SIZE_MIN: usize = 1 << 20;

/// A stream's further offers are declined.
const LANE_COUNT_MAX: usize = 1 << 18;

/// A stream that this node has agreed to.
#[derive(Clone, Copy, Debug)]
pub(crate) struct GrantedStream {
    leader_id: NodeId,
    broker_epoch: i64,
    limits: WindowLimits,
    pub(crate) grant: Grant,
    pub(crate) retransmits_quickly: bool,
}

/// The streams whose sockets this shard has.
#[derive(Default)]
pub(in crate::shard) struct Receivers {
    next_number: Cell<u64>,
    open: RefCell<BTreeMap<StreamId, Rc<Receiver>>>,
    /// The streams that began on this shard. Dropping a sender ends the connection's task.
    accepted: RefCell<BTreeMap<StreamId, OneshotSender<()>>>,
}

/// The state of a stream that moves with its socket.
struct Stream {
    address: Arc<StreamAddress>,
    granted: GrantedStream,
    peer: SocketAddr,
    access: FollowerAccess,
    lease: RefCell<Lease>,
    owners: RefCell<BTreeMap<LaneId, (TopicIdPartition, ShardId)>>,
    /// The shards that may have messages of this stream on the mesh, also of closed lanes.
    forwarded_to: RefCell<BTreeSet<ShardId>>,
    affinity: RefCell<Affinity>,
}

/// A stream on the shard that has its socket.
pub(super) struct Receiver {
    stream: Stream,
    socket: Socket,
    destination: Cell<Option<ShardId>>,
    is_stopped: Cell<bool>,
    /// One of the last two has changed.
    changed: Notify,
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
        // Without an authorizer, only the listener distinguishes brokers from clients.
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
        let size_max = core.replication.config.push_window_size_max.unsigned_abs();
        let fixed_size = share.max(WINDOW_SIZE_MIN).min(size_max as usize) as u32;
        let limits = WindowLimits {
            floor: fixed_size / FLOOR_DIVISOR,
            size_max,
            pool_size: total_size - total_size / FLOOR_DIVISOR as usize,
        };
        let probe_ms = probe_ms(core).zip(greeting.probe_ms).map(|(a, b)| a.min(b));
        let grant = Grant {
            window_size: probe_ms.map_or(fixed_size, |_| limits.floor),
            probe_ms,
            heartbeat_ms: heartbeat_ms(core).min(greeting.heartbeat_ms),
        };
        Ok(Some(GrantedStream {
            leader_id,
            broker_epoch,
            limits,
            grant,
            retransmits_quickly: false,
        }))
    }

    /// Has a stream served, on any shard, until it fails, `access` ends or `stopping` completes.
    pub(crate) async fn serve_stream(
        &self,
        granted: GrantedStream,
        halves: (Reader, Writer, Closer),
        peer: SocketAddr,
        access: FollowerAccess,
        stopping: impl Future<Output = ()>,
    ) {
        let (core, receivers) = (&self.core, &self.core.replication.receivers);
        if granted.retransmits_quickly {
            retransmit_quickly(&halves.2);
        }
        receivers.next_number.update(|number| number + 1);
        let id = StreamId {
            number: receivers.next_number.get(),
            origin: core.reactor.shard(),
        };
        let address = StreamAddress::new(id, granted.leader_id);
        let lease = core
            .replication
            .windows
            .lease(granted.limits, granted.grant.window_size);
        let stream = DetachedStream {
            stream: Stream {
                address: Arc::clone(&address),
                granted,
                peer,
                access,
                lease: RefCell::new(lease),
                owners: RefCell::default(),
                forwarded_to: RefCell::default(),
                affinity: RefCell::default(),
            },
            heartbeats: Heartbeats::of_follower(core, granted.grant),
            outbox: Outbox::default(),
            unread: Inbox::default(),
        };
        let (sender, ended) = oneshot();
        receivers.accepted.borrow_mut().insert(id, sender);
        core.reactor
            .spawn(stream.serve(Rc::clone(core), halves))
            .detach();
        let stopped = async {
            stopping.await;
            address.stop(core);
            None
        };
        future::or(ended, stopped).await;
    }
}

impl Receivers {
    /// Routes the lanes of a partition to the shard that it has moved to.
    pub(in crate::shard) fn reroute(&self, partition: TopicIdPartition, to: ShardId) {
        for receiver in self.open.borrow().values() {
            let stream = &receiver.stream;
            let mut owners = stream.owners.borrow_mut();
            for (_, owner) in owners.values_mut().filter(|it| it.0 == partition) {
                *owner = to;
                stream.affinity.borrow_mut().lanes_changed();
            }
        }
    }

    /// Returns a stream whose socket is on this shard. It must not be kept across an await.
    pub(super) fn get(&self, id: StreamId) -> Option<Rc<Receiver>> {
        self.open.borrow().get(&id).cloned()
    }
}

impl Stream {
    fn owner_shards(&self) -> BTreeSet<ShardId> {
        self.owners.borrow().values().map(|it| it.1).collect()
    }
}

impl Receiver {
    /// Sends a message to the leader.
    pub(super) fn send(&self, lane: LaneId, message: LaneMessage) {
        if message == LaneMessage::Close {
            self.stream.owners.borrow_mut().remove(&lane);
        }
        self.socket.send(lane, message);
    }

    /// Sends the messages that other shards have queued.
    fn collect(&self, core: &Core) {
        let Some(messages) = self.stream.address.take(core.reactor.shard()) else {
            self.is_stopped.set(true);
            return self.changed.notify_all();
        };
        for (lane, message) in messages {
            self.send(lane, message);
        }
    }
}

struct Incoming<'a> {
    core: &'a Rc<Core>,
    receiver: &'a Receiver,
}

impl Incoming<'_> {
    /// Returns the route of a message; `None` if its lane is closed.
    fn route(&self, lane: LaneId, message: &LaneMessage) -> Result<Option<ShardId>, StreamError> {
        let mut owners = self.receiver.stream.owners.borrow_mut();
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
                self.receiver.stream.affinity.borrow_mut().lanes_changed();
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
        let (core, stream) = (self.core, &self.receiver.stream);
        let (here, mut own_count) = (core.reactor.shard(), 0);
        let mut by_owner: BTreeMap<ShardId, Vec<_>> = BTreeMap::new();
        for (lane, message) in messages.drain(..) {
            match self.route(lane, &message)? {
                Some(owner) if owner == here => {
                    own_count += usize::from(has_records(&message));
                    follower::receive(core, &stream.address, lane, message);
                }
                Some(owner) => by_owner.entry(owner).or_default().push((lane, message)),
                None => {}
            }
        }
        let mut affinity = stream.affinity.borrow_mut();
        affinity.count_appends(here, own_count);
        for (owner, messages) in by_owner {
            let count = messages.iter().filter(|it| has_records(&it.1)).count();
            let address = Arc::clone(&stream.address);
            let deliver = move |core: &Rc<Core>| {
                for (lane, message) in messages {
                    follower::receive(core, &address, lane, message);
                }
            };
            if is_held_route(owner) {
                core.notify_between_moves(owner, deliver);
            } else {
                affinity.count_appends(owner, count);
                stream.forwarded_to.borrow_mut().insert(owner);
                core.metrics
                    .count(Counter::PushForwardedAppends, count as u64);
                core.peers.notify(owner, deliver);
            }
        }
        Ok(())
    }

    fn control(&self, message: Control) -> Result<(), StreamError> {
        let stream = &self.receiver.stream;
        let is_adaptive = stream.granted.grant.probe_ms.is_some();
        let response = match message {
            Control::Probe if is_adaptive => Control::Heartbeat,
            Control::WindowRequest(request) if is_adaptive => {
                Control::Window(stream.lease.borrow_mut().renew(request))
            }
            _ => return Err(StreamError::Unexpected(message)),
        };
        self.receiver.socket.send_control(response);
        Ok(())
    }

    fn tick(&self) -> Result<(), StreamError> {
        let (core, stream, now) = (self.core, &self.receiver.stream, self.core.reactor.now());
        // This shard's image may be older than that of the shard that granted the stream.
        let broker_epoch = core.broker_epoch_of(stream.granted.leader_id);
        if broker_epoch.is_none_or(|it| it > stream.granted.broker_epoch) {
            return Err(StreamError::Obsolete);
        }
        if stream.access.has_expired(now) || stream.access.is_denied(core.image().acls()) {
            return Err(StreamError::Unauthorized);
        }
        let (owners, mut affinity) = (stream.owners.borrow(), stream.affinity.borrow_mut());
        if core.replication.config.has_adaptive_streams
            && let Some(to) =
                affinity.choose(now, core.reactor.shard(), owners.values().map(|it| it.1))
        {
            self.receiver.destination.set(Some(to));
            self.receiver.changed.notify_all();
        }
        Ok(())
    }

    fn has_lanes(&self) -> bool {
        !self.receiver.stream.owners.borrow().is_empty()
    }

    fn partition_of(&self, lane: LaneId) -> Option<TopicIdPartition> {
        self.receiver
            .stream
            .owners
            .borrow()
            .get(&lane)
            .map(|it| it.0)
    }

    fn close_lanes(&self) -> Result<(), StreamError> {
        let owners = &self.receiver.stream.owners;
        let mut messages =
            Vec::from_iter(owners.borrow().keys().map(|it| (*it, LaneMessage::Close)));
        self.receive(&mut messages, false)
    }
}

fn has_records(message: &LaneMessage) -> bool {
    matches!(message, LaneMessage::Append(_, records) if !records.is_empty())
}
