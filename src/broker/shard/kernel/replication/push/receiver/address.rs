//! Lets the owners of a stream's partitions reach its socket, whichever shard has it.
//!
//! **Invariant:** one shard's messages reach the leader in order, also while the socket moves.

use std::sync::{Arc, Mutex, MutexGuard};

use ringlog_protocol::replication_stream::{LaneId, LaneMessage};
use ringlog_protocol::types::{NodeId, ShardId};

use crate::shard::kernel::core::Core;

/// Identifies a stream within the follower's process.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(in crate::shard) struct StreamId {
    pub(super) number: u64,
    /// The shard that accepted the connection, and counts it until it ends.
    pub(super) origin: ShardId,
}

/// Shared by the socket and the lanes of a stream.
pub(in crate::shard) struct StreamAddress {
    pub(in crate::shard) id: StreamId,
    pub(in crate::shard) leader_id: NodeId,
    inbox: Mutex<Inbox>,
}

struct Inbox {
    /// The shard at which the socket has last arrived.
    shard: ShardId,
    /// Bounded by the stream's window and lanes.
    messages: Vec<(LaneId, LaneMessage)>,
    is_stopped: bool,
}

impl StreamAddress {
    pub(super) fn new(id: StreamId, leader_id: NodeId) -> Arc<StreamAddress> {
        Arc::new(StreamAddress {
            id,
            leader_id,
            inbox: Mutex::new(Inbox {
                shard: id.origin,
                messages: Vec::new(),
                is_stopped: false,
            }),
        })
    }

    fn lock(&self) -> MutexGuard<'_, Inbox> {
        self.inbox.lock().expect("no panic under this lock")
    }

    /// Queues messages for the leader.
    pub(in crate::shard) fn post(&self, core: &Core, mut messages: Vec<(LaneId, LaneMessage)>) {
        let mut inbox = self.lock();
        let (shard, was_empty) = (inbox.shard, inbox.messages.is_empty());
        inbox.messages.append(&mut messages);
        drop(inbox);
        if was_empty {
            self.wake(core, shard);
        }
    }

    /// Ends the stream.
    pub(super) fn stop(&self, core: &Core) {
        let mut inbox = self.lock();
        inbox.is_stopped = true;
        let shard = inbox.shard;
        drop(inbox);
        self.wake(core, shard);
    }

    /// If the socket has left `shard`, the next one collects the messages when it arrives.
    fn wake(&self, core: &Core, shard: ShardId) {
        let id = self.id;
        core.peers.notify(shard, move |core| {
            if let Some(receiver) = core.replication.receivers.get(id) {
                receiver.collect(core);
            }
        });
    }

    /// Takes the messages for a socket on `shard`. Returns `None` if the stream must end.
    pub(super) fn take(&self, shard: ShardId) -> Option<Vec<(LaneId, LaneMessage)>> {
        let mut inbox = self.lock();
        inbox.shard = shard;
        (!inbox.is_stopped).then(|| std::mem::take(&mut inbox.messages))
    }
}
