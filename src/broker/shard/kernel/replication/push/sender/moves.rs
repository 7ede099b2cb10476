//! Continues a leader's lanes on the shard that the partition moves to.
//!
//! The former shard forgets a lane without a message, and the new one offers its successor on its
//! own stream. The follower then exchanges the two.
//!
//! **Invariant:** unless the follower accepts the successor, the former lane is closed.

use std::rc::Rc;
use std::sync::Arc;

use ringlog_protocol::replication_stream::{LaneId, LaneMessage};
use ringlog_protocol::types::{NodeId, Offset, ShardId};

use super::{OutgoingLanes, Senders};
use crate::shard::kernel::core::Core;
use crate::shard::kernel::replicas::replica::Replica;
use crate::shard::kernel::replication::push::access::FollowerAccess;

/// A lane that only its follower still has.
pub(in crate::shard) struct FormerLane {
    shard: ShardId,
    follower_id: NodeId,
    broker_epoch: i64,
    id: LaneId,
    access: Option<Arc<FollowerAccess>>,
}

impl OutgoingLanes {
    /// Returns whether the pushed followers have the whole log. The tail cache does not move.
    pub(in crate::shard) fn can_detach(&self, log_end_offset: Offset) -> bool {
        self.0.borrow().iter().all(|(sender, id)| {
            sender
                .upgrade()
                .filter(|it| it.is_open.get())
                .is_none_or(|sender| {
                    let progress = sender
                        .lanes
                        .borrow()
                        .get(*id)
                        .and_then(|it| it.sent.zip(it.stored));
                    progress.is_some_and(|(sent, stored)| {
                        stored.end == log_end_offset
                            && stored.log_start_offset >= sent.log_start_offset
                    })
                })
        })
    }

    pub(in crate::shard) fn detach(&self, core: &Core) -> Vec<FormerLane> {
        let lanes = self.0.take().into_iter().filter_map(|(sender, id)| {
            let sender = sender.upgrade()?;
            if !sender.is_open.get() {
                sender.close(id);
                return None;
            }
            let access = sender.accesses.borrow_mut().remove(&id);
            sender.forget(id);
            Some(FormerLane {
                shard: core.reactor.shard(),
                follower_id: sender.follower_id,
                broker_epoch: sender.broker_epoch,
                id,
                access,
            })
        });
        lanes.collect()
    }
}

impl FormerLane {
    /// Offers the successor on this shard's stream.
    pub(in crate::shard) fn attach(self, core: &Core, replica: &Rc<Replica>) {
        let sender = core
            .replication
            .senders
            .to(self.follower_id, self.broker_epoch);
        let end = replica.log().state().log_end_offset;
        if let Some(sender) = sender.filter(|it| it.is_open.get())
            && let Some(successor) = sender.offer(core, replica, end, &self.access)
        {
            sender.former_lanes.borrow_mut().insert(successor, self);
        } else {
            self.close(core);
        }
    }

    /// Returns the follower to Fetch.
    pub(super) fn close(self, core: &Core) {
        core.peers.notify(self.shard, move |core| {
            core.replication.senders.close_former(&self)
        });
    }
}

impl Senders {
    /// Runs on the shard that had the lane.
    pub(in crate::shard) fn close_former(&self, lane: &FormerLane) {
        if let Some(sender) = self.to(lane.follower_id, lane.broker_epoch) {
            sender.send(lane.id, LaneMessage::Close);
        }
    }
}
