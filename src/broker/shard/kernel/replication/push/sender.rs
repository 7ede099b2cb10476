//! The leader's lanes to each follower.

pub(in crate::shard) mod moves;
mod stream;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};
use std::sync::Arc;

use ringlog_config::security::acl::Acls;
use ringlog_protocol::replication_stream::{LaneId, LaneMessage, PushedOffsets, RECORDS_SIZE_MAX};
use ringlog_protocol::types::{LeaderEpoch, NodeId, Offset};
use ringlog_state::partition::{FollowerFetch, Lanes};
use ringlog_storage::log::{ReadBatches, ReadOutcome, ReadRequest};

use self::moves::FormerLane;
use super::access::FollowerAccess;
use super::socket::Socket;
use crate::shard::kernel::core::Core;
use crate::shard::kernel::fetch::query::PartitionQuery;
use crate::shard::kernel::replicas::replica::Replica;
use crate::shard::kernel::replication::brokers::Broker;

/// A shard's senders, by follower.
#[derive(Default)]
pub(in crate::shard) struct Senders(RefCell<BTreeMap<NodeId, Rc<Sender>>>);

/// A leader's lanes, at most one for each follower.
#[derive(Default)]
pub(in crate::shard) struct OutgoingLanes(RefCell<Vec<(Weak<Sender>, LaneId)>>);

/// Pushes to one process of one follower, over one stream at a time.
struct Sender {
    core: Weak<Core>,
    follower_id: NodeId,
    broker_epoch: i64,
    lanes: RefCell<Lanes<Source>>,
    socket: Socket,
    /// Until the stream is open, offers wait in the outbox.
    is_open: Cell<bool>,
    /// For each lane whose follower's access can end.
    accesses: RefCell<BTreeMap<LaneId, Arc<FollowerAccess>>>,
    /// The ACLs that are known to allow all of `accesses`.
    checked_acls: RefCell<Option<Acls>>,
    /// For each lane that replaces one of another shard, until the follower accepts it.
    former_lanes: RefCell<BTreeMap<LaneId, FormerLane>>,
    failure_count: Cell<u32>,
}

#[derive(Clone)]
struct Source {
    replica: Rc<Replica>,
    leader_epoch: LeaderEpoch,
}

impl Source {
    /// Only members of the ISR have lanes. Fetch has the rules for joining and throttling.
    fn serves(&self, follower_id: NodeId) -> bool {
        let leader = self.replica.leader();
        leader.check_leadership(self.leader_epoch).is_ok() && self.replica.has_in_isr(follower_id)
    }

    fn offsets(&self, from: Offset) -> PushedOffsets {
        PushedOffsets {
            from,
            high_watermark: self.replica.high_watermark(),
            log_start_offset: self.replica.log().state().log_start_offset,
        }
    }

    /// Returns the appended batches from `offset` on, if they are in the tail cache.
    fn read(&self, offset: Offset, size_max: usize) -> Option<ReadBatches> {
        let log = self.replica.log();
        let end_bound = log.state().log_end_offset;
        match log.read(ReadRequest {
            offset,
            size_max,
            end_bound,
        }) {
            Ok(ReadOutcome::Batches(it)) if it.size <= RECORDS_SIZE_MAX && log.takes_batches() => {
                Some(it)
            }
            _ => None,
        }
    }

    /// Returns whether a log that ends like this is a prefix of the leader's.
    fn continues(&self, end: Offset, last_epoch: LeaderEpoch) -> bool {
        let position = PartitionQuery {
            partition: self.replica.partition(),
            fetch_offset: end,
            current_leader_epoch: self.leader_epoch,
            last_fetched_epoch: last_epoch,
            log_start_offset: -1,
            size_max: 0,
            earlier_size: 0,
            planned_size: 0,
            slot: 0,
        };
        !self.replica.fetch_bounds(&position).ends_the_wait()
    }
}

impl OutgoingLanes {
    /// Has the lanes send what has changed, after the running task.
    pub(in crate::shard) fn wake(&self) {
        for (sender, lane) in self.0.borrow().iter() {
            if let Some(sender) = sender.upgrade() {
                sender.lanes.borrow_mut().mark(*lane);
                sender.socket.has_work.notify_all();
            }
        }
    }

    /// Returns the number of lanes. Each holds one reference to its replica.
    pub(in crate::shard) fn count(&self) -> usize {
        self.0
            .borrow()
            .iter()
            .filter(|it| it.0.strong_count() > 0)
            .count()
    }

    /// Closes the lanes that a change of the role or the ISR has outdated.
    pub(in crate::shard) fn review(&self) {
        let lanes = self.0.borrow().clone();
        for (sender, lane) in lanes {
            if let Some(sender) = sender.upgrade() {
                sender.source_or_close(lane);
            }
        }
    }
}

impl Senders {
    fn to(&self, follower_id: NodeId, broker_epoch: i64) -> Option<Rc<Sender>> {
        let senders = self.0.borrow();
        senders
            .get(&follower_id)
            .filter(|it| it.broker_epoch == broker_epoch)
            .cloned()
    }
}

/// Keeps a stream open to a broker's process, if both ends have push enabled.
pub(in crate::shard::kernel::replication) fn start(core: &Rc<Core>, follower: &Rc<Broker>) {
    if !core.replication.config.pushes {
        return;
    }
    let sender = Rc::new(Sender {
        core: Rc::downgrade(core),
        follower_id: follower.node_id,
        broker_epoch: follower.broker_epoch,
        lanes: RefCell::new(Lanes::new()),
        socket: Socket::default(),
        is_open: Cell::new(false),
        accesses: RefCell::default(),
        checked_acls: RefCell::new(None),
        former_lanes: RefCell::default(),
        failure_count: Cell::new(0),
    });
    let senders = &core.replication.senders.0;
    senders
        .borrow_mut()
        .insert(follower.node_id, Rc::clone(&sender));
    let running = stream::run(Rc::clone(core), Rc::clone(follower), sender);
    core.reactor.spawn(running).detach();
}

/// Offers a lane to an in-sync follower that has fetched, unless it reads from the disk.
pub(in crate::shard) fn offer_lane(
    core: &Core,
    replica: &Rc<Replica>,
    fetch: FollowerFetch,
    access: &Option<Arc<FollowerAccess>>,
) {
    if let Some(sender) = core
        .replication
        .senders
        .to(fetch.node_id, fetch.broker_epoch)
    {
        sender.offer(core, replica, fetch.offset, access);
    }
}

impl Sender {
    /// Returns the new lane, if the records from `offset` on can be pushed and there is none yet.
    fn offer(
        self: &Rc<Sender>,
        core: &Core,
        replica: &Rc<Replica>,
        offset: Offset,
        access: &Option<Arc<FollowerAccess>>,
    ) -> Option<LaneId> {
        let mut lanes = replica.outgoing_lanes.0.borrow_mut();
        // The shard that authorized the fetch may have had older ACLs.
        if lanes.iter().any(|it| it.0.as_ptr() == Rc::as_ptr(self))
            || core.replication.is_stopping()
            || access
                .as_ref()
                .is_some_and(|it| it.is_denied(core.image().acls()))
        {
            return None;
        }
        let (partition, leader_epoch) = (replica.partition(), replica.leader().leader_epoch());
        let source = Source {
            replica: Rc::clone(replica),
            leader_epoch,
        };
        source.read(offset, 0)?;
        let lane = self.lanes.borrow_mut().offer(source);
        lanes.push((Rc::downgrade(self), lane));
        if let Some(access) = access {
            self.accesses.borrow_mut().insert(lane, Arc::clone(access));
            self.checked_acls.take();
        }
        self.send(
            lane,
            LaneMessage::Offer {
                partition,
                leader_epoch,
            },
        );
        Some(lane)
    }

    /// Returns the source of a lane that is still valid. An outdated lane is closed.
    fn source_or_close(&self, lane: LaneId) -> Option<Source> {
        let source = self.lanes.borrow().get(lane)?.source.clone();
        if source.serves(self.follower_id) {
            return Some(source);
        }
        self.close(lane);
        None
    }

    fn send(&self, lane: LaneId, message: LaneMessage) {
        if let Some(core) = self.core.upgrade() {
            self.socket.mark_used(&core);
        }
        self.socket.send(lane, message);
    }

    fn close(&self, lane: LaneId) {
        self.forget(lane);
        self.send(lane, LaneMessage::Close);
    }

    /// Forgets the lanes and the messages of a stream that has ended or did not open.
    fn reset(&self) {
        self.is_open.set(false);
        let lanes = self.lanes.borrow().ids();
        lanes.into_iter().for_each(|lane| self.forget(lane));
        self.socket.outbox.take();
    }

    fn forget(&self, lane: LaneId) {
        self.accesses.borrow_mut().remove(&lane);
        if let Some(former) = self.former_lanes.borrow_mut().remove(&lane)
            && let Some(core) = self.core.upgrade()
        {
            former.close(&core);
        }
        if let Some(closed) = self.lanes.borrow_mut().close(lane) {
            let mut lanes = closed.source.replica.outgoing_lanes.0.borrow_mut();
            lanes.retain(|it| !std::ptr::eq(it.0.as_ptr(), self));
        }
    }
}
