//! Calls between shards. A call is a closure that runs on the shard that it is sent to.
//!
//! Everything that one shard sends to another arrives in order, and is on its way when the sending
//! function returns. A reply is `None` only if the broker stops first.

use std::any::Any;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use ringlog_io::{Mesh, OneshotReceiver, OneshotSender, oneshot};
use ringlog_protocol::metrics::{Counter, ShardMetrics};
use ringlog_protocol::types::{ShardId, TopicIdPartition};

use super::core::Core;
use super::routing::is_held_route;

/// Runs on the receiving shard.
pub(in crate::shard) type Message = Box<dyn FnOnce(&Rc<Core>) + Send>;

/// Starts work whose reply is a `T`. It or a task of its own must use the [`ReplyTo`].
pub(in crate::shard) trait Call<T>:
    FnOnce(&Rc<Core>, ReplyTo<T>) + Send + 'static
{
}

impl<T, F: FnOnce(&Rc<Core>, ReplyTo<T>) + Send + 'static> Call<T> for F {}

/// Starts work whose reply has one `A` for each `T`.
type ForItems<T, A> = fn(&Rc<Core>, ReplyTo<Vec<A>>, Vec<T>);

type Convert<T> = Box<dyn FnOnce(&Core, T)>;

/// Where a reply goes.
pub(in crate::shard) enum ReplyTo<T> {
    Here(OneshotSender<T>),
    There { shard: ShardId, call: u64 },
    Converted(Convert<T>),
}

impl<T: Send + 'static> ReplyTo<T> {
    /// Adapts this destination to code with another reply type.
    pub(in crate::shard) fn converting<U: 'static>(self, convert: fn(U) -> T) -> ReplyTo<U> {
        ReplyTo::Converted(Box::new(move |core, it| core.send_reply(self, convert(it))))
    }
}

/// How a command affects moves of partitions between shards.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::shard) enum ShardMoves {
    /// Moves wait until the command ends.
    Wait,
    /// Moves continue, because the command can take long. It may miss a partition.
    Continue,
    /// The broker is stopping, so no more moves begin.
    End,
}

/// Returns a call that runs `work` in a task.
pub(in crate::shard) fn command<T: Send + 'static>(
    moves: ShardMoves,
    work: impl AsyncFnOnce(Rc<Core>) -> T + Send + 'static,
) -> impl Call<T> {
    move |core: &Rc<Core>, to| {
        let serving = Rc::clone(core);
        let delay = core.routing.begin_command(moves, core.reactor.recent());
        let serve = async move {
            let reply = work(Rc::clone(&serving)).await;
            drop(delay);
            serving.send_reply(to, reply);
        };
        core.reactor.spawn(serve).detach();
    }
}

/// This shard's end of the mesh.
pub(in crate::shard) struct Peers {
    mesh: Mesh<Message>,
    metrics: ShardMetrics,
    next_call: Cell<u64>,
    /// The `OneshotSender` of each pending call. Bounded by the requests that were admitted.
    waiting: RefCell<BTreeMap<u64, Box<dyn Any>>>,
    /// Indexed by the receiving shard.
    counts: Vec<MessageCounts>,
}

/// The messages to one shard, without those of barriers.
#[derive(Clone, Default)]
struct MessageCounts {
    sent: Cell<u64>,
    /// A barrier has shown that this many have arrived.
    confirmed: Cell<u64>,
}

impl Peers {
    pub(in crate::shard) fn new(
        mesh: Mesh<Message>,
        metrics: ShardMetrics,
        shard_count: usize,
    ) -> Peers {
        Peers {
            mesh,
            metrics,
            next_call: Cell::new(0),
            waiting: RefCell::default(),
            counts: vec![MessageCounts::default(); shard_count],
        }
    }

    /// Sends a message without a reply, over the mesh even to this shard.
    pub(in crate::shard) fn notify(
        &self,
        to: ShardId,
        message: impl FnOnce(&Rc<Core>) + Send + 'static,
    ) {
        self.counts[to.index()].sent.update(|it| it + 1);
        self.push(to, Box::new(message));
    }

    pub(super) fn check_invariants(&self) {
        for counts in &self.counts {
            assert!(
                counts.confirmed <= counts.sent,
                "a barrier confirms only what was sent"
            );
        }
    }

    fn push(&self, to: ShardId, message: Message) {
        self.metrics.count_one(Counter::MeshMessages);
        self.mesh.push(to, message);
    }

    fn begin_call(&self, sender: Box<dyn Any>) -> u64 {
        let call = self.next_call.replace(self.next_call.get() + 1);
        self.waiting.borrow_mut().insert(call, sender);
        call
    }

    fn end_call(&self, call: u64) -> Box<dyn Any> {
        let sender = self.waiting.borrow_mut().remove(&call);
        sender.expect("a reply consumes its `ReplyTo`")
    }
}

/// The shard's task that runs the messages of the mesh.
pub(in crate::shard) async fn receive_messages(core: Rc<Core>) {
    while !core.has_ended() {
        let (_, message) = core.peers.mesh.receive().await;
        if core.routing.holds_everything() {
            core.features.notify(|it| it.message_arrived_in_move(&core));
        }
        message(&core);
    }
}

impl Core {
    /// Calls a shard or a [route](Core::route). On this shard it is a plain call.
    pub(in crate::shard) fn ask<T: Send + 'static>(
        self: &Rc<Core>,
        to: ShardId,
        start: impl Call<T>,
    ) -> OneshotReceiver<T> {
        self.ask_unless_held(to, is_held_route(to), start)
    }

    /// Like [`Core::ask`], for a call that concerns whichever partitions the shard has.
    pub(in crate::shard) fn ask_between_moves<T: Send + 'static>(
        self: &Rc<Core>,
        to: ShardId,
        start: impl Call<T>,
    ) -> OneshotReceiver<T> {
        self.ask_unless_held(
            to,
            is_held_route(to) || self.routing.holds_everything(),
            start,
        )
    }

    fn ask_unless_held<T: Send + 'static>(
        self: &Rc<Core>,
        to: ShardId,
        is_held: bool,
        start: impl Call<T>,
    ) -> OneshotReceiver<T> {
        let (sender, receiver) = oneshot();
        let send = move |core: &Rc<Core>, to| {
            if to == core.reactor.shard() {
                start(core, ReplyTo::Here(sender));
            } else {
                core.call_over_mesh(to, sender, start);
            }
        };
        if is_held {
            self.routing.send_later(to, Box::new(send));
        } else {
            send(self, to);
        }
        receiver
    }

    /// Replies when all earlier messages to a shard, even to this one, have arrived. Returns `None`
    /// if that is already known, so that a move does not cost a message for each pair of shards.
    pub(in crate::shard) fn barrier(&self, to: ShardId) -> Option<OneshotReceiver<()>> {
        let counts = &self.peers.counts[to.index()];
        let (here, sent) = (self.reactor.shard(), counts.sent.get());
        if sent == counts.confirmed.get() {
            return None;
        }
        let (sender, receiver) = oneshot::<()>();
        let call = self.peers.begin_call(Box::new(sender));
        let confirm = move |core: &Rc<Core>| {
            core.peers.counts[to.index()].confirmed.set(sent);
            let sender = core.peers.end_call(call).downcast::<OneshotSender<()>>();
            sender.expect("a call has one reply type").send(());
        };
        let echo = move |core: &Rc<Core>| core.peers.push(here, Box::new(confirm));
        self.peers.push(to, Box::new(echo));
        Some(receiver)
    }

    /// Sends a call after all earlier messages, even to this shard.
    pub(in crate::shard) fn call_over_mesh<T: 'static>(
        &self,
        to: ShardId,
        sender: OneshotSender<T>,
        start: impl Call<T>,
    ) {
        let (shard, call) = (
            self.reactor.shard(),
            self.peers.begin_call(Box::new(sender)),
        );
        self.peers
            .notify(to, move |core| start(core, ReplyTo::There { shard, call }));
    }

    /// Sends a message without a reply, in order with the calls that a move holds.
    pub(in crate::shard) fn notify_between_moves(
        &self,
        to: ShardId,
        notice: impl FnOnce(&Rc<Core>) + Send + 'static,
    ) {
        if !self.routing.holds_everything() {
            return self.peers.notify(to, notice);
        }
        let send = move |core: &Rc<Core>, to| {
            if to == core.reactor.shard() {
                notice(core);
            } else {
                core.peers.notify(to, notice);
            }
        };
        self.routing.send_later(to, Box::new(send));
    }

    /// Runs `work` on every shard. No partition moves between two of them meanwhile.
    pub(in crate::shard) fn ask_all<T: Send + 'static>(
        self: &Rc<Core>,
        work: impl AsyncFnOnce(Rc<Core>) -> T + Clone + Send + 'static,
    ) -> Vec<OneshotReceiver<T>> {
        self.ask_all_while(ShardMoves::Wait, work)
    }

    pub(in crate::shard) fn ask_all_while<T: Send + 'static>(
        self: &Rc<Core>,
        moves: ShardMoves,
        work: impl AsyncFnOnce(Rc<Core>) -> T + Clone + Send + 'static,
    ) -> Vec<OneshotReceiver<T>> {
        let mut replies = Vec::new();
        for shard in self.shard_ids() {
            replies.push(self.ask_between_moves(shard, command(moves, work.clone())));
        }
        replies
    }

    /// Sends each item to its partition's owner before returning. The future yields one result per
    /// item, in order, or `None` if the broker stops.
    pub(in crate::shard) fn ask_owners<T: Send + 'static, A: Send + 'static>(
        self: &Rc<Core>,
        items: Vec<T>,
        partition: fn(&T) -> TopicIdPartition,
        start: ForItems<T, A>,
    ) -> impl Future<Output = Option<Vec<A>>> + use<T, A> {
        let count = items.len();
        let mut by_owner: BTreeMap<ShardId, (Vec<usize>, Vec<T>)> = BTreeMap::new();
        for (index, item) in items.into_iter().enumerate() {
            let owner = self.route(partition(&item));
            let (indexes, items) = by_owner.entry(owner).or_default();
            indexes.push(index);
            items.push(item);
        }
        let mut asked = Vec::with_capacity(by_owner.len());
        for (owner, (indexes, items)) in by_owner {
            asked.push((
                indexes,
                self.ask(owner, move |core, to| start(core, to, items)),
            ));
        }
        async move {
            let mut all: Vec<Option<A>> = (0..count).map(|_| None).collect();
            for (indexes, reply) in asked {
                for (index, response) in indexes.into_iter().zip(reply.await?) {
                    all[index] = Some(response);
                }
            }
            all.into_iter().collect()
        }
    }

    pub(in crate::shard) fn send_reply<T: Send + 'static>(&self, to: ReplyTo<T>, reply: T) {
        match to {
            ReplyTo::Here(sender) => sender.send(reply),
            ReplyTo::There { shard, call } => self.peers.notify(shard, move |core| {
                let sender = core.peers.end_call(call).downcast::<OneshotSender<T>>();
                sender.expect("a call has one reply type").send(reply);
            }),
            ReplyTo::Converted(convert) => convert(self, reply),
        }
    }
}
