//! Runs the passes in steps, and has those that repair a placement.

use std::cmp::Reverse;

use ringlog_protocol::types::MoveReason;

use super::load::dot;
use super::model::{Mobility, Planner, Standing};

/// The pairs of a partition and a broker that one step may look at.
const STEP_WORK_MAX: usize = 4096;

#[derive(Clone, Copy, Debug)]
pub(super) enum Pass {
    Sort,
    Evacuate(MoveReason),
    Racks,
    Disks,
    /// Queues the load passes if a broker deviates by more than this many tolerances.
    Load(f64),
    /// Sets [`Planner::spreads_topics`].
    SpreadTopics(bool),
    /// With the least gain of a move.
    Leaders(f64),
    Replicas(f64),
}

impl Planner {
    /// Queues the passes up to the one for `last`, after all partitions have been added. Racks
    /// wait whenever load does.
    pub(crate) fn begin(&mut self, last: MoveReason, is_in_episode: bool) {
        self.measure();
        self.passes.push_back(Pass::Sort);
        for reason in MoveReason::ALL.into_iter().filter(|it| *it <= last) {
            self.passes.push_back(match reason {
                MoveReason::Drain | MoveReason::DeadBroker => Pass::Evacuate(reason),
                MoveReason::Rack if last < MoveReason::Load => continue,
                MoveReason::Rack => Pass::Racks,
                MoveReason::Disk => Pass::Disks,
                MoveReason::Load => Pass::Load(if is_in_episode { 0.0 } else { 1.0 }),
            });
        }
    }

    /// Does a bounded amount of work. Returns false once the plan is complete.
    pub(crate) fn step(&mut self) -> bool {
        let Some(&pass) = self.passes.front() else {
            return false;
        };
        let count = (STEP_WORK_MAX / self.brokers.len().max(1)).max(1);
        let end = (self.cursor + count).min(self.partitions.len());
        let is_needed = self.is_needed(pass);
        for position in (self.cursor..end).take_while(|_| is_needed) {
            match pass {
                Pass::Sort => self.classify(position),
                Pass::Evacuate(reason) => self.evacuate(self.order[position], reason),
                Pass::Racks => self.spread_over_racks(self.order[position]),
                Pass::Disks => self.relieve_disks(self.order[position]),
                Pass::Leaders(gain) => self.shift_leader(self.order[position], gain),
                Pass::Replicas(gain) => self.shift_replica(self.order[position], gain),
                Pass::Load(_) | Pass::SpreadTopics(_) => {}
            }
        }
        self.cursor = end;
        if !is_needed || end == self.partitions.len() {
            self.cursor = 0;
            self.passes.pop_front();
            match pass {
                Pass::Sort => self.order = self.classes.values().flatten().copied().collect(),
                Pass::Load(deviation_max) => self.queue_load_passes(deviation_max),
                Pass::SpreadTopics(is_on) => self.spreads_topics = is_on,
                _ => {}
            }
        }
        true
    }

    fn is_needed(&self, pass: Pass) -> bool {
        match pass {
            Pass::Sort | Pass::Racks => true,
            Pass::Evacuate(reason) => {
                (self.brokers.iter()).any(|it| it.standing == Standing::Leaving(reason))
                    || (reason == MoveReason::DeadBroker && !self.lost_slots.is_empty())
            }
            Pass::Disks => (0..self.disks.len()).any(|it| self.is_overfull(it)),
            Pass::Load(_) | Pass::SpreadTopics(_) => false,
            Pass::Leaders(_) | Pass::Replicas(_) => !self.scale.is_even(),
        }
    }

    fn classify(&mut self, index: usize) {
        let weight = self.scale.weigh(self.partitions[index].load(true));
        let exponent = dot(weight, weight).to_bits() >> (f64::MANTISSA_DIGITS - 1);
        self.classes
            .entry(Reverse(exponent))
            .or_default()
            .push(index);
    }

    /// Returns why the original replica in a slot must be replaced.
    fn departure(&self, slot: usize) -> Option<MoveReason> {
        match self.brokers[self.original[slot].broker].standing {
            Standing::Leaving(reason) => Some(reason),
            _ => self
                .lost_slots
                .contains(&slot)
                .then_some(MoveReason::DeadBroker),
        }
    }

    /// Replaces all of a partition's leaving replicas, if one leaves for `reason`.
    fn evacuate(&mut self, index: usize, reason: MoveReason) {
        let partition = &self.partitions[index];
        let leaves = |slot| self.departure(slot) == Some(reason);
        if partition.mobility == Mobility::Moving
            || partition.reason.is_some()
            || !partition.slots.clone().any(leaves)
        {
            return;
        }
        let (mut slots, may_move) = (
            Vec::from_iter(partition.slots.clone()),
            partition.may_move(reason),
        );
        self.mark(index, reason);
        if !may_move {
            return;
        }
        // A drain starts in any mode, so it must not bring along a move that is only advised.
        let cause = |slot: &usize| {
            self.departure(*slot)
                .filter(|it| *it == reason || self.settings.is_auto())
        };
        slots.retain(|slot| cause(slot).is_some());
        // If destinations are scarce, they go to the copies that are already lost.
        slots.sort_by_key(|slot| Reverse(cause(slot)));
        let mut has_moved = false;
        for slot in slots {
            has_moved |= self.relocate(index, slot, reason, self.crowding_max(index, slot));
        }
        if !has_moved {
            self.partitions[index].mobility = Mobility::Blocked(self.shortage(index, reason));
        }
    }

    /// Returns the highest crowding that the replacement of a leaving replica may have.
    fn crowding_max(&self, index: usize, slot: usize) -> usize {
        let own = self.planned[slot].broker;
        if self.settings.may_share_racks {
            return usize::MAX;
        }
        if self.brokers[own].has_rack {
            return self.crowding(index, slot, own);
        }
        // Without a rack to compare with, the best one that remains counts, even if it is down.
        let remaining = self.brokers.iter().enumerate().filter(|(other, broker)| {
            broker.has_rack
                && !matches!(broker.standing, Standing::Leaving(_))
                && self.replicas(index).iter().all(|it| it.broker != *other)
        });
        remaining
            .map(|it| self.crowding(index, slot, it.0))
            .min()
            .unwrap_or(usize::MAX)
    }

    /// Returns why a partition's leaving replicas have no destination.
    fn shortage(&self, index: usize, reason: MoveReason) -> &'static str {
        let candidates = || (0..self.brokers.len()).filter(|it| self.is_candidate(index, *it));
        let connected = || candidates().filter(|it| self.is_connected(index, *it));
        if candidates().any(|it| self.fit(index, it, reason).is_some()) {
            "no broker in a suitable rack can take it; start or add one, or set \
             cluster.balance.rack.sharing.enable"
        } else if connected().any(|it| self.brokers[it].can_open_replica()) {
            "no other broker has enough disk space"
        } else if connected().next().is_some() {
            "no other broker can open more files"
        } else if candidates().next().is_some() {
            "its leader and the other brokers cannot connect to each other"
        } else {
            "no other broker can take a replica"
        }
    }

    fn spread_over_racks(&mut self, index: usize) {
        // Followers go first, which spares the leader.
        for slot in self.partitions[index].slots.clone().rev() {
            let crowding = self.crowding(index, slot, self.planned[slot].broker);
            if crowding > 0 && self.partitions[index].may_move(MoveReason::Rack) {
                self.relocate(index, slot, MoveReason::Rack, crowding - 1);
            }
        }
    }

    fn relieve_disks(&mut self, index: usize) {
        for slot in self.partitions[index].slots.clone() {
            let (partition, replica) = (&self.partitions[index], self.planned[slot]);
            let is_overfull = replica.disk.is_some_and(|disk| self.is_overfull(disk));
            if !(is_overfull && partition.size > 0.0 && partition.may_move(MoveReason::Disk)) {
                continue;
            }
            // Another disk of the same broker needs no network and keeps the assignment.
            if self.brokers[replica.broker].standing == Standing::Ready
                && let Some(own) = self.emptiest_disk(index, replica.broker, MoveReason::Disk)
            {
                self.mark(index, MoveReason::Disk);
                self.replace(index, slot, own);
            } else {
                let crowding = self.crowding(index, slot, replica.broker);
                self.relocate(index, slot, MoveReason::Disk, crowding);
            }
        }
    }

    /// Moves a replica to the least crowded rack, if it can. There it chooses the broker with the
    /// fewest replicas of the topic, and then with the least load.
    fn relocate(
        &mut self,
        index: usize,
        slot: usize,
        reason: MoveReason,
        crowding_max: usize,
    ) -> bool {
        let partition = &self.partitions[index];
        let weight = self
            .scale
            .weigh(partition.load(slot == partition.slots.start));
        let candidates = (0..self.brokers.len()).filter_map(|broker| {
            let crowding =
                Some(self.crowding(index, slot, broker)).filter(|it| *it <= crowding_max)?;
            let cost = self.scale.cost(&self.brokers[broker], weight);
            let replica = self.fit(index, broker, reason)?;
            Some((
                (crowding, self.share(index, broker).replica_count),
                cost,
                replica,
            ))
        });
        let best = candidates.min_by(|a, b| a.0.cmp(&b.0).then(a.1.total_cmp(&b.1)));
        if let Some((_, _, replica)) = best {
            self.mark(index, reason);
            self.replace(index, slot, replica);
        }
        best.is_some()
    }
}
