//! A pushed partition on the follower's shard that owns it.
//!
//! **Invariant:** a replica that has a leader is in a fetcher or has a lane, never both.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::rc::{Rc, Weak};
use std::sync::Arc;

use bytes::Bytes;
use ringlog_io::Notify;
use ringlog_protocol::metrics::Counter;
use ringlog_protocol::replication_stream::{LaneId, LaneMessage, PushedOffsets, StoredOffsets};
use ringlog_protocol::types::{LeaderEpoch, TopicIdPartition};

use super::receiver::address::{StreamAddress, StreamId};
use crate::shard::kernel::core::Core;
use crate::shard::kernel::replicas::replica::Replica;
use crate::shard::kernel::replication::fetcher::Followed;
use crate::shard::kernel::replication::response::{self, ApplyError};

/// The lanes of a shard's followers.
#[derive(Default)]
pub(in crate::shard) struct IncomingLanes {
    open: RefCell<BTreeMap<(StreamId, LaneId), Rc<Lane>>>,
    /// Messages for sockets on other shards. Those of one iteration leave together.
    unsent: RefCell<BTreeMap<StreamId, Unsent>>,
    has_unsent: Notify,
}

struct Unsent {
    stream: Arc<StreamAddress>,
    messages: Vec<(LaneId, LaneMessage)>,
}

/// A follower's lane, if it has one.
#[derive(Default)]
pub(in crate::shard) struct IncomingLane(RefCell<Weak<Lane>>);

struct Lane {
    stream: Arc<StreamAddress>,
    id: LaneId,
    followed: Rc<Followed>,
    leader_epoch: LeaderEpoch,
    waiting: RefCell<WaitingAppends>,
    is_applying: Cell<bool>,
    reported: Cell<Option<StoredOffsets>>,
}

/// What a lane keeps while its replica moves to another shard. The socket's shard holds the
/// leader's messages meanwhile.
pub(in crate::shard) struct LaneAddress {
    stream: Arc<StreamAddress>,
    id: LaneId,
    leader_epoch: LeaderEpoch,
}

/// Appends that arrived during an operation.
#[derive(Default)]
struct WaitingAppends {
    queue: VecDeque<(PushedOffsets, Bytes)>,
    size: usize,
}

impl WaitingAppends {
    /// Returns `false` if the leader has exceeded its window.
    fn push(&mut self, offsets: PushedOffsets, records: Bytes, window_size: usize) -> bool {
        if self.size > window_size {
            return false;
        }
        self.size += records.len();
        // The window does not count appends without records, so they must not accumulate.
        self.queue.pop_back_if(|(_, records)| records.is_empty());
        self.queue.push_back((offsets, records));
        true
    }

    fn pop(&mut self) -> Option<(PushedOffsets, Bytes)> {
        let first = self.queue.pop_front()?;
        self.size -= first.1.len();
        Some(first)
    }
}

impl IncomingLanes {
    pub(in crate::shard) fn count(&self) -> usize {
        self.open.borrow().len()
    }
}

impl IncomingLane {
    pub(in crate::shard) fn is_open(&self) -> bool {
        self.0.borrow().strong_count() > 0
    }

    /// Acknowledges what the replica has stored since the last call.
    pub(in crate::shard) fn report(&self, core: &Core) {
        let Some(lane) = self.0.borrow().upgrade() else {
            return;
        };
        let replica = &lane.followed.replica;
        // During an operation, the log start offset may not be durable yet.
        if replica.state.role.is_busy() {
            return;
        }
        let stored = StoredOffsets {
            end: replica.stored_end(core),
            log_start_offset: replica.log().state().log_start_offset,
        };
        if lane.reported.replace(Some(stored)) != Some(stored) {
            send(core, &lane.stream, lane.id, LaneMessage::Stored(stored));
        }
    }

    /// Returns whether a lane is open, and holds one reference to the replica that no task shares.
    pub(in crate::shard) fn can_detach(&self) -> bool {
        let lane = self.0.borrow();
        lane.strong_count() == 1
            && lane
                .upgrade()
                .is_some_and(|it| Rc::strong_count(&it.followed) == 1)
    }

    /// Takes the lane from this shard, without a message to the leader.
    pub(in crate::shard) fn detach(&self, core: &Core) -> Option<LaneAddress> {
        let lane = self.0.take().upgrade()?;
        let open = &core.replication.incoming_lanes.open;
        open.borrow_mut().remove(&(lane.stream.id, lane.id));
        Some(LaneAddress {
            stream: Arc::clone(&lane.stream),
            id: lane.id,
            leader_epoch: lane.leader_epoch,
        })
    }

    /// Closes the lane because the replica no longer follows its leader.
    pub(in crate::shard) fn close(&self, core: &Core) {
        if let Some(lane) = self.0.take().upgrade() {
            lane.close(core);
        }
    }
}

fn send(core: &Core, stream: &Arc<StreamAddress>, lane: LaneId, message: LaneMessage) {
    if let Some(receiver) = core.replication.receivers.get(stream.id) {
        return receiver.send(lane, message);
    }
    let lanes = &core.replication.incoming_lanes;
    let mut unsent = lanes.unsent.borrow_mut();
    let unsent = unsent.entry(stream.id).or_insert_with(|| Unsent {
        stream: Arc::clone(stream),
        messages: Vec::new(),
    });
    unsent.messages.push((lane, message));
    lanes.has_unsent.notify_all();
}

/// Hands messages to the shards that have their streams' sockets.
pub(in crate::shard) async fn forward_messages(core: Rc<Core>) {
    loop {
        post_messages(&core);
        core.replication.incoming_lanes.has_unsent.notified().await;
    }
}

pub(super) fn post_messages(core: &Core) {
    for unsent in core.replication.incoming_lanes.unsent.take().into_values() {
        unsent.stream.post(core, unsent.messages);
    }
}

pub(super) fn receive(
    core: &Rc<Core>,
    stream: &Arc<StreamAddress>,
    id: LaneId,
    message: LaneMessage,
) {
    let open = &core.replication.incoming_lanes.open;
    let lane = open.borrow().get(&(stream.id, id)).cloned();
    match (message, lane) {
        (
            LaneMessage::Offer {
                partition,
                leader_epoch,
            },
            None,
        ) => match take_from_source(core, stream, partition, leader_epoch) {
            Some(followed) => LaneAddress {
                stream: Arc::clone(stream),
                id,
                leader_epoch,
            }
            .accept(core, followed),
            None => send(core, stream, id, LaneMessage::Close),
        },
        (LaneMessage::Append(offsets, records), Some(lane)) => lane.append(core, offsets, records),
        (_, Some(lane)) => lane.return_to_fetcher(core),
        (_, None) => {}
    }
}

pub(super) fn stream_ended(core: &Rc<Core>, stream: StreamId) {
    let open = core.replication.incoming_lanes.open.borrow();
    let lanes = open.range((stream, 0)..=(stream, LaneId::MAX));
    let lanes: Vec<_> = lanes.map(|(_, lane)| Rc::clone(lane)).collect();
    drop(open);
    for lane in lanes {
        lane.return_to_fetcher(core);
    }
}

/// Takes a partition from its fetcher, or from the lane of the shard that has led it so far.
fn take_from_source(
    core: &Core,
    stream: &StreamAddress,
    partition: TopicIdPartition,
    leader_epoch: LeaderEpoch,
) -> Option<Rc<Followed>> {
    let lane = core.replica(&partition)?.incoming_lane.0.borrow().upgrade();
    let followed = match lane.filter(|it| it.stream.leader_id == stream.leader_id) {
        Some(lane) => Rc::clone(&lane.followed),
        None => core
            .replication
            .fetchers
            .followed(stream.leader_id, &partition)?,
    };
    let role = &followed.replica.state.role;
    if !role.follows_in(leader_epoch) || role.is_busy() || !followed.can_be_pushed(core) {
        return None;
    }
    core.stop_following(&followed.replica, Some(stream.leader_id));
    Some(followed)
}

impl LaneAddress {
    /// Continues a detached lane on this shard.
    pub(in crate::shard) fn attach(self, core: &Core, replica: &Rc<Replica>) {
        self.open(core, Followed::new(replica));
    }

    fn accept(self, core: &Core, followed: Rc<Followed>) {
        let replica = Rc::clone(&followed.replica);
        self.open(core, followed);
        let last_epoch = replica.log().last_record_epoch().unwrap_or(-1);
        let end = replica.log().state().log_end_offset;
        send(
            core,
            &self.stream,
            self.id,
            LaneMessage::Accept { end, last_epoch },
        );
        replica.incoming_lane.report(core);
    }

    fn open(&self, core: &Core, followed: Rc<Followed>) {
        let lane = Rc::new(Lane {
            stream: Arc::clone(&self.stream),
            id: self.id,
            followed,
            leader_epoch: self.leader_epoch,
            waiting: RefCell::default(),
            is_applying: Cell::new(false),
            reported: Cell::new(None),
        });
        lane.replica().incoming_lane.0.replace(Rc::downgrade(&lane));
        let open = &core.replication.incoming_lanes.open;
        open.borrow_mut().insert((self.stream.id, self.id), lane);
    }
}

impl Lane {
    fn replica(&self) -> &Rc<Replica> {
        &self.followed.replica
    }

    /// Returns whether the lane was open.
    fn close(&self, core: &Core) -> bool {
        let open = &core.replication.incoming_lanes.open;
        let was_open = open
            .borrow_mut()
            .remove(&(self.stream.id, self.id))
            .is_some();
        if was_open {
            self.replica().incoming_lane.0.take();
            self.waiting.take();
            send(core, &self.stream, self.id, LaneMessage::Close);
        }
        was_open
    }

    fn return_to_fetcher(&self, core: &Rc<Core>) {
        if self.close(core) {
            core.metrics.count_one(Counter::PushFallbacks);
            let (fetchers, now) = (&core.replication.fetchers, core.reactor.now());
            fetchers.resume(now, &self.followed, self.stream.leader_id);
        }
    }

    fn append(self: Rc<Lane>, core: &Rc<Core>, offsets: PushedOffsets, records: Bytes) {
        if self.is_applying.get() {
            let window_size = core.replication.config.push_window_size_max as usize;
            if !self
                .waiting
                .borrow_mut()
                .push(offsets, records, window_size)
            {
                self.return_to_fetcher(core);
            }
            return;
        }
        Replica::prefetch_all(std::iter::once(self.replica()));
        if self.replica().state.role.is_busy() || core.has_too_much_unwritten(self.replica()) {
            return self.return_to_fetcher(core);
        }
        self.is_applying.set(true);
        self.replica().begin_operation();
        let applying = Rc::clone(core);
        response::start(core, async move {
            let core = &applying;
            if let Err(reason) = self.apply(core, (offsets, records)).await {
                self.followed.failed(core, reason);
                self.return_to_fetcher(core);
            }
            self.is_applying.set(false);
            self.replica().end_operation(core);
        });
    }

    /// Applies `first`, and the appends that arrive meanwhile.
    async fn apply(&self, core: &Core, first: (PushedOffsets, Bytes)) -> Result<(), ApplyError> {
        let mut next = Some(first);
        while let Some((offsets, records)) = next {
            response::extend(core, self.replica(), self.leader_epoch, offsets, records).await?;
            next = self.waiting.borrow_mut().pop();
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waiting_appends_exceed_the_window_by_one_and_keep_only_the_last_empty_one() {
        let push = |waiting: &mut WaitingAppends, high_watermark, size| {
            let offsets = PushedOffsets {
                from: 0,
                high_watermark,
                log_start_offset: 0,
            };
            waiting.push(offsets, vec![0; size].into(), 100)
        };
        let waiting = &mut WaitingAppends::default();
        assert!(push(waiting, 1, 100) && push(waiting, 2, 60) && !push(waiting, 3, 1));
        assert_eq!(waiting.pop().unwrap().0.high_watermark, 1);
        assert!((4..=9).all(|it| push(waiting, it, 0)));
        let left = std::iter::from_fn(|| waiting.pop()).map(|it| it.0.high_watermark);
        assert_eq!(left.collect::<Vec<_>>(), [2, 9]);
        assert_eq!(waiting.size, 0);
    }
}
