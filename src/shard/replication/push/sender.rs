//! The leader's end of the streams: offers lanes, sends appends and counts acknowledgements.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};
use std::time::Duration;

use super::socket::{End, Socket, StreamError, heartbeat_ms};
use crate::io::{Closer, Reader, Writer};
use crate::log::{ReadBatches, ReadOutcome, ReadRequest};
use crate::metrics::ShardCounter;
use crate::partition::{FollowerFetch, Lanes, SendPermit};
use crate::protocol::messages::FetchRequest;
use crate::protocol::messages::fetch_request::ReplicaState;
use crate::protocol::replication_stream::{
    Grant, Greeting, LaneId, LaneMessage, PushedOffsets, RECORDS_SIZE_MAX, StoredOffsets,
};
use crate::security::acl::Acls;
use crate::shard::PartitionQuery;
use crate::shard::broker_connection::BrokerCallError;
use crate::shard::core::Core;
use crate::shard::replicas::replica::Replica;
use crate::shard::replication::BrokenReplication;
use crate::types::{KafkaErrorCode, LeaderEpoch, Monotonic, NodeId, Offset};

const GREETING_FETCH_VERSION: i16 = 15;
/// One send takes no further appends beyond this many bytes of records.
const SEND_SIZE_MAX: usize = 1 << 20;
/// The pause after a failure, multiplied by the failures in a row up to [`LOGGED_FAILURE`].
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
const LOGGED_FAILURE: u32 = 10;
/// An idle lane is refreshed this often before its follower would count as silent or lagging.
const REFRESH_COUNT_MIN: u64 = 2;

/// A shard's senders, by follower.
#[derive(Default)]
pub(in crate::shard) struct Senders(RefCell<BTreeMap<NodeId, Rc<Sender>>>);

/// A leader's lanes, at most one for each follower.
#[derive(Default)]
pub(in crate::shard) struct OutgoingLanes(RefCell<Vec<(Weak<Sender>, LaneId)>>);

/// Pushes to one process of one follower, over one stream at a time.
struct Sender {
    follower_id: NodeId,
    broker_epoch: i64,
    lanes: RefCell<Lanes<Source>>,
    socket: Socket,
    /// When the next stream may open; `None` while one runs.
    opens_at: Cell<Option<Monotonic>>,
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

    /// Returns all followers to Fetch.
    pub(in crate::shard) fn close(&self) {
        for (sender, lane) in self.0.take() {
            sender.upgrade().inspect(|it| it.close(lane));
        }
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

impl Core {
    /// Offers a lane to an in-sync follower that has fetched, unless it reads from the disk.
    pub(in crate::shard) fn offer_lane(
        self: &Rc<Core>,
        replica: &Rc<Replica>,
        fetch: FollowerFetch,
    ) {
        if !self.replication.config.pushes || self.replication.is_stopping() {
            return;
        }
        let sender = self.sender_to(fetch);
        let mut lanes = replica.outgoing_lanes.0.borrow_mut();
        let has_lane = lanes.iter().any(|it| it.0.as_ptr() == Rc::as_ptr(&sender));
        if has_lane || sender.opens_at.get() > Some(self.reactor.recent()) {
            return;
        }
        let (partition, leader_epoch) = (replica.partition(), replica.leader().leader_epoch());
        let source = Source {
            replica: Rc::clone(replica),
            leader_epoch,
        };
        if source.read(fetch.offset, 0).is_none() {
            return;
        }
        let lane = sender.lanes.borrow_mut().offer(source);
        lanes.push((Rc::downgrade(&sender), lane));
        sender.socket.send(
            lane,
            LaneMessage::Offer {
                partition,
                leader_epoch,
            },
        );
        if sender.opens_at.take().is_some() {
            let stream = Outgoing {
                acls: self.image().acls().clone(),
                core: Rc::clone(self),
                sender,
            };
            self.reactor.spawn(stream.run()).detach();
        }
    }

    fn sender_to(&self, fetch: FollowerFetch) -> Rc<Sender> {
        let mut senders = self.replication.senders.0.borrow_mut();
        let known = senders.get(&fetch.node_id);
        if let Some(sender) = known.filter(|it| it.broker_epoch == fetch.broker_epoch) {
            return Rc::clone(sender);
        }
        let sender = Rc::new(Sender {
            follower_id: fetch.node_id,
            broker_epoch: fetch.broker_epoch,
            lanes: RefCell::new(Lanes::new()),
            socket: Socket::default(),
            opens_at: Cell::new(Some(Monotonic::default())),
            failure_count: Cell::new(0),
        });
        senders.insert(fetch.node_id, Rc::clone(&sender));
        sender
    }
}

impl Sender {
    /// Returns the source of a lane that is still valid. An outdated lane is closed.
    fn source_or_close(&self, lane: LaneId) -> Option<Source> {
        let source = self.lanes.borrow().get(lane)?.source.clone();
        if source.serves(self.follower_id) {
            return Some(source);
        }
        self.close(lane);
        None
    }

    fn close(&self, lane: LaneId) {
        self.forget(lane);
        self.socket.send(lane, LaneMessage::Close);
    }

    fn forget(&self, lane: LaneId) {
        if let Some(closed) = self.lanes.borrow_mut().close(lane) {
            let mut lanes = closed.source.replica.outgoing_lanes.0.borrow_mut();
            lanes.retain(|it| !std::ptr::eq(it.0.as_ptr(), self));
        }
    }
}

/// One stream of a sender.
struct Outgoing {
    /// Those that authorized the follower's fetch.
    acls: Acls,
    core: Rc<Core>,
    sender: Rc<Sender>,
}

impl Outgoing {
    async fn run(self) {
        let (core, sender) = (&self.core, &self.sender);
        let reason = match Box::pin(self.open()).await {
            Ok((halves, grant)) => {
                sender.lanes.borrow_mut().grant(grant.window_size as usize);
                sender
                    .socket
                    .run(core, halves, grant.heartbeat_ms, &self)
                    .await
            }
            Err(error) => error,
        };
        let lanes = sender.lanes.borrow().ids();
        lanes.into_iter().for_each(|lane| sender.forget(lane));
        sender.socket.outbox.take();
        sender.failure_count.update(|count| count.saturating_add(1));
        let (follower, count) = (sender.follower_id, sender.failure_count.get());
        let mut opens_at = core.reactor.now() + RETRY_INTERVAL * count.min(LOGGED_FAILURE);
        if matches!(reason, StreamError::Unsupported) {
            opens_at = Monotonic::MAX;
            tracing::info!(follower, %reason, "the follower replicates with Fetch");
        } else if count == LOGGED_FAILURE {
            tracing::warn!(follower, %reason,
                "cannot push to the follower; it replicates with Fetch, which is slower");
        } else {
            tracing::debug!(follower, %reason, "the stream to a follower has ended");
        }
        sender.opens_at.set(Some(opens_at));
    }

    async fn open(&self) -> Result<((Reader, Writer, Closer), Grant), StreamError> {
        let core = &self.core;
        let connection = core.connect_to_broker(self.sender.follower_id).await?;
        self.check_follower()?;
        let greeting = Greeting {
            shard_count: core.reactor.shard_count() as u32,
            heartbeat_ms: heartbeat_ms(core),
        };
        let leader = ReplicaState::default()
            .with_replica_id(core.config.node_id.into())
            .with_replica_epoch(core.replication.broker_epoch());
        let request = FetchRequest::default()
            .with_replica_state(leader)
            .with_unknown_tagged_fields(greeting.to_tags());
        let upgraded = connection.upgrade(GREETING_FETCH_VERSION, &request).await;
        let (response, halves) = upgraded.map_err(BrokerCallError::from)?;
        let error = KafkaErrorCode::from_code(response.error_code);
        if error.is_error() {
            return Err(StreamError::Rejected(error));
        }
        let grant = Grant::from_tags(&response.unknown_tagged_fields);
        Ok((halves, grant.ok_or(StreamError::Unsupported)?))
    }

    /// A message from before the follower's restart says nothing about its log (KIP-903).
    fn check_follower(&self) -> Result<(), StreamError> {
        let registered = self.core.broker_epoch_of(self.sender.follower_id);
        let is_current = registered == Some(self.sender.broker_epoch);
        is_current.then_some(()).ok_or(StreamError::Obsolete)
    }

    /// Adds one append to the outbox, and returns the size of its records.
    fn push(&self, permit: SendPermit, source: &Source) -> usize {
        let (core, sender, lane) = (&self.core, &self.sender, permit.lane);
        let batches = source.read(permit.sent.from, permit.size_max.min(SEND_SIZE_MAX));
        let Some(batches) = batches.filter(|_| source.serves(sender.follower_id)) else {
            sender.close(lane);
            return 0;
        };
        let (offsets, size) = (source.offsets(permit.sent.from), batches.size);
        if size == 0 && offsets == permit.sent {
            return 0;
        }
        sender
            .socket
            .outbox
            .borrow_mut()
            .put_append(lane, offsets, batches.pieces);
        let next = PushedOffsets {
            from: batches.next_offset,
            ..offsets
        };
        sender
            .lanes
            .borrow_mut()
            .sent(core.reactor.recent(), lane, next, size);
        if size > 0 && next.from < source.replica.log().state().log_end_offset {
            sender.lanes.borrow_mut().mark(lane);
        }
        source.replica.traffic.add_replicated(size);
        core.metrics.count(ShardCounter::PushedBytes, size as u64);
        if core
            .replication
            .breaks(BrokenReplication::CountsPushedAsStored)
        {
            self.count(
                source,
                StoredOffsets {
                    end: next.from,
                    log_start_offset: -1,
                },
            );
        }
        size
    }

    /// Counts an acknowledgement like a fetch at the same offset.
    fn count(&self, source: &Source, stored: StoredOffsets) {
        let fetch = FollowerFetch {
            node_id: self.sender.follower_id,
            broker_epoch: self.sender.broker_epoch,
            offset: stored.end,
            log_start_offset: stored.log_start_offset,
            is_eligible: false,
        };
        source.replica.follower_fetched(&self.core, fetch);
    }

    /// A heartbeat repeats the last acknowledgement of each lane that has stored everything. The
    /// leader also sends the offsets that no append has carried.
    fn refresh_idle_lanes(&self) {
        let sender = &self.sender;
        sender.failure_count.set(0);
        let replication = &self.core.replication;
        let patience = replication
            .silence_max()
            .min(replication.config.replica_lag_time_max);
        let stride =
            patience.as_millis() as u64 / REFRESH_COUNT_MIN / u64::from(heartbeat_ms(&self.core));
        let lanes = sender.lanes.borrow_mut().due_at_heartbeat(stride.max(1));
        for lane in lanes {
            let Some(source) = sender.source_or_close(lane) else {
                continue;
            };
            let progress = sender
                .lanes
                .borrow()
                .get(lane)
                .and_then(|it| it.sent.zip(it.stored));
            let Some((sent, stored)) = progress else {
                continue;
            };
            if stored.end == sent.from {
                self.count(&source, stored);
            }
            if source.offsets(sent.from) != sent {
                sender.lanes.borrow_mut().mark(lane);
            }
        }
    }
}

impl End for Outgoing {
    fn fill(&self) {
        let (lanes, mut size) = (&self.sender.lanes, 0);
        while size < SEND_SIZE_MAX {
            let next = lanes
                .borrow_mut()
                .next_to_send()
                .map(|(permit, it)| (permit, it.clone()));
            let Some((permit, source)) = next else { break };
            size += self.push(permit, &source);
        }
        if self.core.reactor.is_simulated() {
            lanes.borrow().check_invariants();
        }
    }

    fn receive(
        &self,
        messages: &mut Vec<(LaneId, LaneMessage)>,
        has_heartbeat: bool,
    ) -> Result<(), StreamError> {
        self.check_follower()?;
        let (sender, now) = (&self.sender, self.core.reactor.recent());
        for (lane, message) in messages.drain(..) {
            let Some(source) = sender.source_or_close(lane) else {
                continue;
            };
            match message {
                LaneMessage::Stored(stored) => {
                    sender.lanes.borrow_mut().stored(now, lane, stored)?;
                    self.count(&source, stored);
                }
                LaneMessage::Accept { end, last_epoch } if source.continues(end, last_epoch) => {
                    sender.lanes.borrow_mut().accept(lane, end)?;
                }
                LaneMessage::Accept { .. } => sender.close(lane),
                LaneMessage::Close => sender.forget(lane),
                LaneMessage::Offer { .. } | LaneMessage::Append(..) => {
                    return Err(StreamError::WrongDirection);
                }
            }
        }
        if has_heartbeat {
            self.refresh_idle_lanes();
        }
        if sender.lanes.borrow().can_send() {
            sender.socket.has_work.notify_all();
        }
        Ok(())
    }

    fn tick(&self) -> Result<(), StreamError> {
        if self.core.replication.is_stopping() {
            return Err(StreamError::Obsolete);
        }
        if *self.core.image().acls() != self.acls {
            return Err(StreamError::AclsChanged);
        }
        let stalled = self.sender.lanes.borrow().stalled(self.core.reactor.now());
        stalled.into_iter().for_each(|lane| self.sender.close(lane));
        self.check_follower()
    }
}
