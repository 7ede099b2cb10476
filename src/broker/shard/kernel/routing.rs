//! Holds the requests for a moving partition on the shard that sends them.
//!
//! Callers group their items by route. A held partition has a route of its own, so its items get
//! their own request and the other partitions do not wait.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use super::calls::ShardMoves;
use super::core::{Core, Shard};
use crate::types::{ShardId, TopicIdPartition};

/// The route of a held partition. It stands for the owner at the end of the move.
pub(in crate::shard) const HELD: ShardId = ShardId(u16::MAX);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(in crate::shard) enum Hold {
    /// Followers still fetch, so that earlier appends are committed.
    Appends,
    Everything,
}

/// Sends a held message to the given shard.
type Held = Box<dyn FnOnce(&Rc<Core>, ShardId)>;

/// One shard's part in moves.
#[derive(Default)]
pub(in crate::shard) struct Routing {
    pub(in crate::shard) hold: Cell<Option<(TopicIdPartition, Hold)>>,
    /// In the order of sending. Like the mesh, it is bounded by the admitted requests and the
    /// windows of the streams.
    held: RefCell<Vec<(ShardId, Held)>>,
    /// Each clone delays moves.
    delays: Rc<()>,
    pub(in crate::shard) is_stopping: Cell<bool>,
}

impl Routing {
    /// Keeps partitions where they are until the result is dropped. A request needs it if it looks
    /// up its replicas in a task.
    pub(in crate::shard) fn delay_moves(&self) -> Rc<()> {
        Rc::clone(&self.delays)
    }

    pub(in crate::shard) fn is_delayed(&self) -> bool {
        Rc::strong_count(&self.delays) > 1
    }

    /// Returns the delay that a command holds while it runs.
    pub(in crate::shard) fn begin_command(&self, moves: ShardMoves) -> Option<Rc<()>> {
        self.is_stopping.update(|it| it || moves == ShardMoves::End);
        (moves != ShardMoves::Continue).then(|| self.delay_moves())
    }

    /// Returns whether all messages for a partition must wait for the end of its move.
    pub(in crate::shard) fn is_held(&self, partition: TopicIdPartition) -> bool {
        self.hold.get() == Some((partition, Hold::Everything))
    }

    pub(in crate::shard) fn holds_everything(&self) -> bool {
        matches!(self.hold.get(), Some((_, Hold::Everything)))
    }

    #[cold]
    pub(in crate::shard) fn send_later(&self, to: ShardId, send: Held) {
        assert!(
            self.hold.get().is_some(),
            "a route was kept across an await"
        );
        self.held.borrow_mut().push((to, send));
    }
}

impl Shard {
    /// See [`Core::route`].
    pub(crate) fn route(&self, partition: TopicIdPartition) -> ShardId {
        self.core.route(partition)
    }
}

impl Core {
    /// Returns where to send a request for a partition. It is valid until the next await.
    pub(in crate::shard) fn route(&self, partition: TopicIdPartition) -> ShardId {
        self.route_unless(Hold::Everything, partition)
    }

    /// Like [`Core::route`], for a batch or a marker.
    pub(in crate::shard) fn route_append(&self, partition: TopicIdPartition) -> ShardId {
        self.route_unless(Hold::Appends, partition)
    }

    #[inline]
    fn route_unless(&self, least: Hold, partition: TopicIdPartition) -> ShardId {
        match self.routing.hold.get() {
            Some((held, hold)) if held == partition && hold >= least => HELD,
            _ => self.owner(partition),
        }
    }

    /// Ends the hold, and sends what has waited.
    pub(in crate::shard) fn release_held(self: &Rc<Core>) {
        let Some((partition, _)) = self.routing.hold.take() else {
            return;
        };
        let owner = self.owner(partition);
        for (to, send) in self.routing.held.take() {
            send(self, if to == HELD { owner } else { to });
        }
    }
}
