//! Takes a replica from one shard and continues it on another, in the same role and leader epoch.

use std::cell::Cell;
use std::rc::Rc;

use super::Replica;
use crate::log::DetachedLog;
use crate::metadata::is_internal_topic;
use crate::metrics::TrafficCounter;
use crate::partition::Leader;
use crate::shard::core::Core;
use crate::shard::fetch::delivery::FetchedDeliveries;
use crate::shard::replicas::refused_producers::RefusedProducers;
use crate::shard::replicas::role::Role;
use crate::shard::replication::push::follower::LaneAddress;
use crate::shard::replication::push::sender::moves::FormerLane;
use crate::shard::share::registry::detach::DetachedShares;
use crate::shard::tiering::DetachedTier;
use crate::types::{Monotonic, Offset, TopicIdPartition};

/// A replica that belongs to no shard. No request waits for it.
pub(in crate::shard) struct DetachedReplica {
    partition: TopicIdPartition,
    log: DetachedLog,
    log_dir: Option<u16>,
    leader: Leader,
    role: Role,
    outgoing_lanes: Vec<FormerLane>,
    incoming_lane: Option<LaneAddress>,
    refused_producers: RefusedProducers,
    timer: Option<Monotonic>,
    noted_start: Offset,
    traffic: TrafficCounter,
    fetched_deliveries: FetchedDeliveries,
    tier: DetachedTier,
    shares: DetachedShares,
}

impl Replica {
    /// Returns whether the replica is healthy, has no coordinator, and is not about to close.
    pub(in crate::shard) fn is_movable(&self, core: &Core) -> bool {
        !is_internal_topic(&self.log.partition().topic)
            && self.log.takes_batches()
            && !self.is_draining.get()
            && (self.role.was_in_sync() || !core.is_cluster())
            && core.is_established(self.partition)
            && !core.is_in_repair(self)
            && !core.redirects_clients(&self.partition)
            && !core
                .replicas
                .moves
                .running
                .borrow()
                .contains_key(&self.partition)
    }

    /// Returns whether every batch that reached this leader is written and has its response.
    pub(in crate::shard) fn has_finished_appends(&self) -> bool {
        self.waiting.borrow().is_empty()
            && self.unwritten.borrow().is_empty()
            && self.unflushed.borrow().is_empty()
            && self.transaction_gate.borrow().is_empty()
            && self.log.is_settled()
    }

    /// Removes the replica from this shard, unless a task still uses it. A follower stops
    /// fetching either way, until [`Replica::take_role`].
    pub(in crate::shard) fn try_detach(self: Rc<Self>, core: &Core) -> Option<DetachedReplica> {
        let has_source = self.role.follower().is_some_and(|it| it.source.is_some());
        if has_source && !self.role.is_busy() && !self.incoming_lane.is_open() {
            self.stop_replicating(core);
        }
        let lane_count = self.outgoing_lanes.count() + usize::from(self.incoming_lane.can_detach());
        let log_end_offset = self.log.state().log_end_offset;
        // The other two references are `self` and the shard's.
        let is_unused = Rc::strong_count(&self) == 2 + lane_count
            && self.outgoing_lanes.can_detach(log_end_offset)
            && !self.is_noted.get()
            && self.has_finished_appends()
            && self.log.can_detach()
            && core.shares.can_detach(&self.partition);
        if !is_unused {
            return None;
        }
        let outgoing_lanes = self.outgoing_lanes.detach(core);
        let incoming_lane = self.incoming_lane.detach(core);
        core.replicas.remove(&self.partition);
        core.cleaner.forget(&self.partition);
        let shares = DetachedShares::take(core, &self.partition);
        // Waiting fetches read again, which sets their watches on the next shard.
        self.role_changed(core);
        let tier = DetachedTier::of(&self);
        let replica = Rc::into_inner(self).expect("its references were counted");
        Some(DetachedReplica {
            partition: replica.partition,
            log: replica.log.detach(),
            log_dir: replica.log_dir,
            leader: replica.leader.into_inner(),
            role: replica.role,
            outgoing_lanes,
            incoming_lane,
            refused_producers: replica.refused_producers,
            timer: replica.timer.get(),
            noted_start: replica.noted_start.get(),
            traffic: Rc::unwrap_or_clone(replica.traffic),
            fetched_deliveries: replica.fetched_deliveries,
            tier,
            shares,
        })
    }
}

impl DetachedReplica {
    /// Serves the replica on this shard, which has the same metadata as the former one.
    pub(in crate::shard) fn attach(self, core: &Rc<Core>) {
        let partition = self.partition;
        assert!(
            core.replica(&partition).is_none(),
            "a partition has one owner"
        );
        let directory = self.log_dir.and_then(|it| core.directory_at(it.into()));
        let directory = directory.expect("every shard has opened a directory that works");
        let replica = Rc::new(Replica {
            partition,
            log: self.log.attach(&directory, core.on_progress(partition)),
            log_dir: self.log_dir,
            follower_write: Cell::new(None),
            leader: self.leader.into(),
            role: self.role,
            outgoing_lanes: Default::default(),
            incoming_lane: Default::default(),
            consumer_watches: Default::default(),
            follower_watches: Default::default(),
            changed: Default::default(),
            waiting: Default::default(),
            unwritten: Default::default(),
            unflushed: Default::default(),
            refused_producers: self.refused_producers,
            transaction_gate: Default::default(),
            fetching_follower: Cell::new(None),
            timer: Cell::new(self.timer),
            is_noted: Cell::new(false),
            noted_start: Cell::new(self.noted_start),
            is_in_retention: Cell::new(false),
            is_draining: Cell::new(false),
            traffic: Rc::new(self.traffic),
            fetched_deliveries: self.fetched_deliveries,
            tier: self.tier.restore(),
        });
        for (_, directory) in core.opened_directories() {
            directory.forget_outdated(replica.log());
        }
        core.replicas.insert(Rc::clone(&replica));
        self.tier.resume(core, &replica);
        self.shares.attach(core);
        for lane in self.outgoing_lanes {
            lane.attach(core, &replica);
        }
        if let Some(lane) = self.incoming_lane {
            lane.attach(core, &replica);
        }
        if replica.is_leader() {
            core.send_isr_proposal(&replica);
        } else {
            core.assign_role(&replica);
        }
        // The directory may have failed while no shard had the replica.
        if directory.is_lost() && core.has_several_directories() {
            core.take_offline(&replica);
        } else {
            replica.log_progressed(core);
        }
    }
}
