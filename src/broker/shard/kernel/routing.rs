//! Holds the requests for moving partitions on the shard that sends them.
//!
//! Callers group their items by route. A held partition has a route of its own, so its items get
//! their own request and the other partitions do not wait.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;

use ringlog_protocol::types::{Monotonic, ShardId, TopicIdPartition};

use super::calls::ShardMoves;
use super::core::{Core, Shard};
use super::move_delays::MoveDelays;

/// A route from here on is the index of a held partition. It stands for that partition's owner at
/// the end of the move, which is not known before: any partition may drop out of its group.
const FIRST_HELD_ROUTE: u16 = 1 << 15;

pub(in crate::shard) fn is_held_route(route: ShardId) -> bool {
    route.0 >= FIRST_HELD_ROUTE
}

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
    hold: Cell<Option<Hold>>,
    /// The held partitions, sorted.
    group: RefCell<Arc<[TopicIdPartition]>>,
    /// In the order of sending. Like the mesh, it is bounded by the admitted requests and the
    /// windows of the streams.
    held: RefCell<Vec<(ShardId, Held)>>,
    pub(super) delays: MoveDelays,
    pub(super) is_stopping: Cell<bool>,
    /// The features are notified of the first work at or after this time.
    pub(super) reports_work_from: Cell<Option<Monotonic>>,
}

impl Routing {
    pub(super) fn check_invariants(&self) {
        let (group, held) = (self.group.borrow(), self.held.borrow());
        if self.hold.get().is_none() {
            assert!(
                group.is_empty() && held.is_empty(),
                "a hold releases all its requests"
            );
        }
        for index in held
            .iter()
            .filter_map(|it| it.0.0.checked_sub(FIRST_HELD_ROUTE))
        {
            assert!(
                usize::from(index) < group.len(),
                "a held route names a held partition"
            );
        }
    }

    /// Returns the delay that a command holds while it runs.
    pub(in crate::shard) fn begin_command(
        &self,
        moves: ShardMoves,
        now: Monotonic,
    ) -> Option<Rc<()>> {
        self.is_stopping.update(|it| it || moves == ShardMoves::End);
        (moves != ShardMoves::Continue).then(|| self.delays.begin_command(now))
    }

    /// Returns the route of a partition that is under at least this hold.
    #[inline]
    fn held_route(&self, least: Hold, partition: TopicIdPartition) -> Option<ShardId> {
        self.hold.get().filter(|it| *it >= least)?;
        let index = self.group.borrow().binary_search(&partition).ok()?;
        Some(ShardId(FIRST_HELD_ROUTE + index as u16))
    }

    /// Returns whether all messages for a partition must wait for the end of its move.
    pub(in crate::shard) fn is_held(&self, partition: TopicIdPartition) -> bool {
        self.held_route(Hold::Everything, partition).is_some()
    }

    pub(in crate::shard) fn holds_everything(&self) -> bool {
        self.hold.get() == Some(Hold::Everything)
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
    /// Returns the shard that a partition belongs to when it is not folded.
    pub(in crate::shard) fn home(&self, partition: TopicIdPartition) -> ShardId {
        self.owners.borrow().home(partition)
    }

    /// Returns a partition's owner if a move has chosen it.
    pub(in crate::shard) fn moved_to(&self, partition: TopicIdPartition) -> Option<ShardId> {
        self.owners.borrow().moved_to(partition)
    }

    /// Records a partition's new owner, which the former one must have detached.
    pub(in crate::shard) fn record_move(
        &self,
        partition: TopicIdPartition,
        to: ShardId,
        is_fold: bool,
    ) {
        assert!(
            to == self.reactor.shard() || self.replica(&partition).is_none(),
            "a partition has one owner"
        );
        self.owners.borrow_mut().record_move(partition, to, is_fold);
    }

    /// Sends a leader's pushed batches of a partition to its new owner.
    pub(in crate::shard) fn reroute_pushes(&self, partition: TopicIdPartition, to: ShardId) {
        self.replication.receivers.reroute(partition, to);
    }

    pub(in crate::shard) fn move_delays(&self) -> &MoveDelays {
        &self.routing.delays
    }

    /// Returns whether the broker is stopping, so that no move may begin.
    pub(in crate::shard) fn have_moves_ended(&self) -> bool {
        self.routing.is_stopping.get()
    }

    /// Notifies the features of the first work at or after `time`.
    pub(in crate::shard) fn report_work_from(&self, time: Monotonic) {
        self.routing.reports_work_from.set(Some(time));
    }

    /// Begins a hold, or extends it to more requests of the same partitions.
    pub(in crate::shard) fn hold(&self, group: Arc<[TopicIdPartition]>, hold: Hold) {
        assert!(group.len() <= usize::from(FIRST_HELD_ROUTE) && group.is_sorted());
        let is_new = self.routing.hold.replace(Some(hold)).is_none();
        assert!(
            is_new || *self.routing.group.borrow() == group,
            "held routes keep their meaning"
        );
        self.routing.group.replace(group);
    }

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
        let held = self.routing.held_route(least, partition);
        held.unwrap_or_else(|| self.owner(partition))
    }

    /// Ends the hold, and sends what has waited.
    pub(in crate::shard) fn release_held(self: &Rc<Core>) {
        self.routing.hold.set(None);
        let group = self.routing.group.take();
        for (to, send) in self.routing.held.take() {
            let index = to.0.checked_sub(FIRST_HELD_ROUTE);
            send(
                self,
                index.map_or(to, |it| self.owner(group[usize::from(it)])),
            );
        }
        self.check_invariants();
    }

    /// Lets the balancer watch a working shard without a timer, which would wake an idle one.
    #[inline]
    pub(in crate::shard) fn record_work(&self) {
        let from = &self.routing.reports_work_from;
        if from.get().is_some_and(|it| it <= self.reactor.recent()) {
            from.set(None);
            self.features.notify(|it| it.work_arrived(self));
        }
    }

    /// Returns the number of open replicas that were folded onto this shard.
    pub(in crate::shard) fn folded_count(&self) -> usize {
        let (owners, replicas) = (self.owners.borrow(), self.replicas.all());
        let homes = replicas.iter().map(|it| owners.home(it.partition()));
        homes.filter(|it| *it != self.reactor.shard()).count()
    }
}
