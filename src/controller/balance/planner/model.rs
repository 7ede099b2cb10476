//! The planner's model of a cluster. It refers to brokers, disks and partitions by index.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;

use ringlog_config::BalanceSettings;
use ringlog_protocol::types::{MoveReason, NodeId};

use super::load::{Load, Scale};
use super::passes::Pass;

/// The share of a disk that optional moves leave free below its limit.
const DISK_MARGIN: f64 = 0.05;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum Standing {
    /// It takes replicas, and its load counts.
    Ready,
    /// It keeps its replicas and gets no others.
    #[default]
    Closed,
    Leaving(MoveReason),
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Broker {
    pub(crate) id: NodeId,
    pub(crate) rack: usize,
    pub(crate) has_rack: bool,
    pub(crate) standing: Standing,
    pub(crate) disks: Range<usize>,
    pub(crate) load: Load,
    pub(crate) replica_count: f64,
    /// How many more replicas it has open files for, even if none is deleted.
    pub(crate) replicas_left: Option<i64>,
}

impl Broker {
    pub(crate) fn open_replicas(&mut self, count: i64) {
        self.replicas_left = self.replicas_left.map(|it| it - count);
    }

    pub(crate) fn can_open_replica(&self) -> bool {
        self.replicas_left.is_none_or(|it| it > 0)
    }
}

/// A broker's replica and leader counts for one topic.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Share {
    pub(super) replica_count: i32,
    pub(super) leader_count: i32,
}

/// Sizes are bytes.
#[derive(Clone, Debug)]
pub(crate) struct Disk {
    pub(crate) is_open: bool,
    pub(crate) total: f64,
    /// Includes what running and planned moves have yet to copy.
    pub(crate) used: f64,
    /// The part of `used` that moves will free.
    pub(crate) departing: f64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Replica {
    pub(crate) broker: usize,
    pub(crate) disk: Option<usize>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Mobility {
    /// It is being reassigned.
    Moving,
    Blocked(&'static str),
    /// It may move for this reason and for more urgent ones.
    UpTo(MoveReason),
    /// An operator has placed it, so it does not move for racks or load.
    Pinned,
}

#[derive(Clone, Debug)]
pub(crate) struct Partition {
    pub(crate) topic: usize,
    /// The broker that new replicas copy from.
    pub(crate) leader: Option<usize>,
    pub(crate) size: f64,
    /// Bytes per second.
    pub(crate) written: f64,
    pub(crate) consumed: f64,
    pub(crate) mobility: Mobility,
    /// Its part of [`Planner::original`] and [`Planner::planned`], preferred leader first.
    pub(crate) slots: Range<usize>,
    pub(crate) reason: Option<MoveReason>,
}

impl Partition {
    /// Returns the load of one replica.
    pub(crate) fn load(&self, is_leader: bool) -> Load {
        let sent = self.written * (self.slots.len() as f64 - 1.0) + self.consumed;
        [self.size, self.written + if is_leader { sent } else { 0.0 }]
    }

    pub(super) fn may_move(&self, reason: MoveReason) -> bool {
        let is_allowed = match self.mobility {
            Mobility::Moving | Mobility::Blocked(_) => false,
            Mobility::UpTo(last) => reason <= last,
            Mobility::Pinned => !reason.is_optional(),
        };
        is_allowed && self.reason.is_none_or(|own| own == reason)
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Planner {
    pub(crate) settings: BalanceSettings,
    pub(crate) brokers: Vec<Broker>,
    pub(crate) disks: Vec<Disk>,
    pub(crate) partitions: Vec<Partition>,
    pub(crate) original: Vec<Replica>,
    pub(crate) planned: Vec<Replica>,
    /// The slots whose original replicas are on a lost disk, or keep falling behind.
    pub(crate) lost_slots: BTreeSet<usize>,
    /// The pairs of brokers of which either cannot connect to the other.
    pub(crate) disconnected: BTreeSet<(usize, usize)>,
    /// Partitions, each with a disk that it must not move to.
    pub(crate) avoided: BTreeSet<(usize, usize)>,
    /// By topic and broker.
    shares: Vec<BTreeMap<usize, Share>>,
    /// Whether the load passes skip the moves that spread a topic less evenly.
    pub(super) spreads_topics: bool,
    /// The partitions that have a reason, most urgent first. Some may have ended up unchanged.
    pub(crate) changed: Vec<usize>,
    /// The position in `changed` from which changes assume that replicas were copied for load.
    pub(crate) first_load_copy: Option<usize>,
    /// The replicas that the plan copies for load.
    pub(crate) load_copy_count: usize,
    pub(super) scale: Scale,
    /// Each broker's deviation before the load passes.
    pub(super) before: Vec<Load>,
    /// The partitions by the logarithm of their weight, which sorts them in steps.
    pub(super) classes: BTreeMap<Reverse<u64>, Vec<usize>>,
    pub(super) order: Vec<usize>,
    pub(super) passes: VecDeque<Pass>,
    pub(super) cursor: usize,
}

impl Planner {
    pub(crate) fn new(settings: BalanceSettings) -> Planner {
        Planner {
            settings,
            ..Planner::default()
        }
    }

    /// Adds a partition, and sets its slots.
    pub(crate) fn add(&mut self, mut partition: Partition, replicas: &[Replica]) {
        partition.slots = self.planned.len()..self.planned.len() + replicas.len();
        self.original.extend(replicas);
        self.planned.extend(replicas);
        self.shares
            .resize_with(self.shares.len().max(partition.topic + 1), BTreeMap::new);
        self.partitions.push(partition);
        self.count(self.partitions.len() - 1, 1.0);
    }

    /// Adds a partition to the load of its brokers, or subtracts it.
    fn count(&mut self, index: usize, sign: f64) {
        let partition = &self.partitions[index];
        for slot in partition.slots.clone() {
            let broker = &mut self.brokers[self.planned[slot].broker];
            let load = partition.load(slot == partition.slots.start);
            broker.load[0] += sign * load[0];
            broker.load[1] += sign * load[1];
            broker.replica_count += sign;
            let share = self.shares[partition.topic]
                .entry(self.planned[slot].broker)
                .or_default();
            share.replica_count += sign as i32;
            share.leader_count += sign as i32 * i32::from(slot == partition.slots.start);
        }
    }

    /// Returns a broker's share of a partition's topic.
    pub(super) fn share(&self, index: usize, broker: usize) -> Share {
        self.shares[self.partitions[index].topic]
            .get(&broker)
            .copied()
            .unwrap_or_default()
    }

    pub(super) fn replicas(&self, index: usize) -> &[Replica] {
        &self.planned[self.partitions[index].slots.clone()]
    }

    pub(super) fn mark(&mut self, index: usize, reason: MoveReason) {
        if self.partitions[index].reason.is_none() {
            self.partitions[index].reason = Some(reason);
            self.changed.push(index);
        }
    }

    /// Makes the replica in `slot` the preferred leader.
    pub(super) fn promote(&mut self, index: usize, slot: usize) {
        self.count(index, -1.0);
        self.planned.swap(self.partitions[index].slots.start, slot);
        self.count(index, 1.0);
    }

    pub(super) fn replace(&mut self, index: usize, slot: usize, new: Replica) {
        self.count(index, -1.0);
        let old = std::mem::replace(&mut self.planned[slot], new);
        self.count(index, 1.0);
        let partition = &self.partitions[index];
        let original = &self.original[partition.slots.clone()];
        for (replica, sign) in [(old, -1), (new, 1)] {
            if original.iter().all(|it| it.broker != replica.broker) {
                self.brokers[replica.broker].open_replicas(sign);
            }
            let size = partition.size * sign as f64;
            let Some(disk) = replica.disk else { continue };
            if original.contains(&replica) {
                self.disks[disk].departing -= size;
            } else {
                self.disks[disk].used += size;
            }
        }
    }

    /// Counts a partition's replicas in the rack of `broker`, except the one in `slot`.
    pub(super) fn crowding(&self, index: usize, slot: usize, broker: usize) -> usize {
        let others = self.partitions[index]
            .slots
            .clone()
            .filter(|it| *it != slot);
        let racks = others.map(|it| self.brokers[self.planned[it].broker].rack);
        racks.filter(|it| *it == self.brokers[broker].rack).count()
    }

    fn disk_limit(&self) -> f64 {
        self.settings.disk_percent_max as f64 / 100.0
    }

    pub(crate) fn is_overfull(&self, disk: usize) -> bool {
        let disk = &self.disks[disk];
        disk.used - disk.departing > disk.total * self.disk_limit()
    }

    /// Like [`Planner::is_overfull`], but before any replica is deleted.
    pub(crate) fn peaks_above_limit(&self, disk: usize) -> bool {
        self.disks[disk].used / self.disks[disk].total > self.disk_limit()
    }

    /// Returns whether `broker` and a partition's leader can connect to each other.
    pub(super) fn is_connected(&self, index: usize, broker: usize) -> bool {
        let leader = self.partitions[index].leader;
        leader.is_none_or(|it| !self.disconnected.contains(&(it, broker)))
    }

    pub(super) fn is_candidate(&self, index: usize, broker: usize) -> bool {
        self.brokers[broker].standing == Standing::Ready
            && self.replicas(index).iter().all(|it| it.broker != broker)
    }

    /// Returns where on `broker` a replica would go, if it can take one.
    pub(super) fn fit(&self, index: usize, broker: usize, reason: MoveReason) -> Option<Replica> {
        if !self.is_candidate(index, broker) {
            return None;
        }
        let partition = &self.partitions[index];
        let mut original = self.original[partition.slots.clone()].iter();
        if let Some(existing) = original.find(|it| it.broker == broker) {
            return (reason == MoveReason::Load).then_some(*existing);
        }
        if !self.is_connected(index, broker) || !self.brokers[broker].can_open_replica() {
            return None;
        }
        self.emptiest_disk(index, broker, reason)
    }

    /// Returns the open disk of `broker` that has the most space for a partition, if any has.
    pub(super) fn emptiest_disk(
        &self,
        index: usize,
        broker: usize,
        reason: MoveReason,
    ) -> Option<Replica> {
        let size = self.partitions[index].size;
        let is_optional = reason > MoveReason::DeadBroker;
        let limit = self.disk_limit() - if is_optional { DISK_MARGIN } else { 0.0 };
        let share = |it: usize| (self.disks[it].used + size) / self.disks[it].total;
        let disks = self.brokers[broker].disks.clone();
        let disks = disks.filter(|&it| self.disks[it].is_open && share(it) <= limit);
        let disks = disks.filter(|&it| !self.avoided.contains(&(index, it)));
        let disk = Some(disks.min_by(|&a, &b| share(a).total_cmp(&share(b)))?);
        Some(Replica { broker, disk })
    }
}
