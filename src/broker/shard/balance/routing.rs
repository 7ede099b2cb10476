//! Holds the requests for a moving partition on the shard that sends them.
//!
//! Callers group their items by route. A held partition has a route of its own, so its items get
//! their own request and the other partitions do not wait.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use super::load::Meter;
use super::random::RandomMoves;
use crate::io::{OneshotReceiver, OneshotSender, oneshot};
use crate::shard::core::{Core, Shard, receive};
use crate::shard::message::{Command, Message, Reply, Request};
use crate::types::{ShardId, TopicIdPartition};

/// The route of a held partition. It stands for the owner at the end of the move.
pub(in crate::shard) const HELD: ShardId = ShardId(u16::MAX);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Hold {
    /// Followers still fetch, so that earlier appends are committed.
    Appends,
    Everything,
}

enum Held {
    Request(Box<Request>, OneshotSender<Reply>),
    Notice(Box<Message>),
}

/// One shard's part in moves.
#[derive(Default)]
pub(in crate::shard) struct Balance {
    pub(super) hold: Cell<Option<(TopicIdPartition, Hold)>>,
    /// In the order of sending. Like the mesh, it is bounded by the admitted requests and the
    /// windows of the streams.
    held: RefCell<Vec<(ShardId, Held)>>,
    /// Each clone delays moves.
    delays: Rc<()>,
    pub(super) is_stopping: Cell<bool>,
    pub(super) meter: RefCell<Meter>,
    pub(super) random_moves: Option<RandomMoves>,
}

impl Balance {
    pub(in crate::shard) fn new(random_moves: Option<RandomMoves>) -> Balance {
        Balance {
            random_moves,
            ..Balance::default()
        }
    }

    /// Keeps partitions where they are until the result is dropped. A request needs it if it looks
    /// up its replicas in a task.
    pub(in crate::shard) fn delay_moves(&self) -> Rc<()> {
        Rc::clone(&self.delays)
    }

    pub(super) fn is_delayed(&self) -> bool {
        Rc::strong_count(&self.delays) > 1
    }

    /// Delays moves for a command, unless it can take long and may miss a partition.
    pub(in crate::shard) fn begin_command(&self, command: &Command) -> Option<Rc<()>> {
        match command {
            Command::Activity
            | Command::ApplyRetention { .. }
            | Command::DropOldSegments { .. } => return None,
            Command::FinishProduces | Command::DrainConnections | Command::StopLogs => {
                self.is_stopping.set(true)
            }
            _ => {}
        }
        Some(self.delay_moves())
    }

    /// Returns whether all messages for a partition must wait for the end of its move.
    pub(in crate::shard) fn is_held(&self, partition: TopicIdPartition) -> bool {
        self.hold.get() == Some((partition, Hold::Everything))
    }

    fn holds_everything(&self) -> bool {
        matches!(self.hold.get(), Some((_, Hold::Everything)))
    }

    #[cold]
    pub(in crate::shard) fn hold_request(
        &self,
        to: ShardId,
        request: Request,
        reply: OneshotSender<Reply>,
    ) {
        assert!(
            self.hold.get().is_some(),
            "a route was kept across an await"
        );
        self.held
            .borrow_mut()
            .push((to, Held::Request(Box::new(request), reply)));
    }
}

impl Shard {
    /// See [`Core::route`].
    #[doc(hidden)]
    pub fn route(&self, partition: TopicIdPartition) -> ShardId {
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
        match self.balance.hold.get() {
            Some((held, hold)) if held == partition && hold >= least => HELD,
            _ => self.owner(partition),
        }
    }

    /// Sends a request that concerns whichever partitions the shard has.
    pub(in crate::shard) fn ask_between_moves(
        self: &Rc<Core>,
        to: ShardId,
        request: Request,
    ) -> OneshotReceiver<Reply> {
        if !self.balance.holds_everything() {
            return self.ask(to, request);
        }
        let (sender, receiver) = oneshot();
        self.balance.hold_request(to, request, sender);
        receiver
    }

    /// Sends a message without a reply, in order with the requests.
    pub(in crate::shard) fn notify_between_moves(&self, to: ShardId, notice: Message) {
        if self.balance.holds_everything() {
            self.balance
                .held
                .borrow_mut()
                .push((to, Held::Notice(Box::new(notice))));
        } else {
            self.peers.tell(to, notice);
        }
    }

    /// Ends the hold, and sends what has waited.
    pub(super) fn release_held(self: &Rc<Core>) {
        let Some((partition, _)) = self.balance.hold.take() else {
            return;
        };
        let (owner, here) = (self.owner(partition), self.reactor.shard());
        for (to, held) in self.balance.held.take() {
            let to = if to == HELD { owner } else { to };
            match held {
                Held::Request(request, reply) => self.send(to, *request, reply),
                Held::Notice(notice) if to == here => receive(self, here, *notice),
                Held::Notice(notice) => self.peers.tell(to, *notice),
            }
        }
    }
}
