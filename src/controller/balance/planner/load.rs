//! Evens out the brokers' bytes and traffic.
//!
//! A broker's *deviation* is its distance from the mean, and a replica's *weight* its load, both in
//! tolerances. A move's *gain* is half the fall in the sum of the squared deviations, per unit of
//! weight. Each pass demands less gain than the last, so the moves that achieve the most for their
//! bytes come first, and the others are rarely needed.
//!
//! The passes first keep each topic spread evenly, because topics peak at different times. They
//! repeat without that rule if the load is still uneven.

use ringlog_protocol::types::{MoveReason, NodeId};

use super::model::{Broker, Planner, Standing};
use super::passes::Pass;

/// Bytes, and bytes per second.
pub(crate) type Load = [f64; 2];

/// A plan aims at this deviation, well within the one that starts an episode.
const GOAL: f64 = 0.5;

/// The least gain of any move, both in tolerances and relative to its weight. Smaller gains are
/// within the noise of the measurements.
const GAIN_MIN: f64 = 0.25;

/// How much traffic counts in the gain of a copy. Leaders can often correct traffic for free, so it
/// should not prevent a copy that evens out bytes.
const COPY_TRAFFIC_SHARE: f64 = 0.25;

/// The gain that a pass demands, relative to the pass before.
const GAIN_DECAY: f64 = 0.6;

/// The passes of each kind at the least gain. One move can free capacity for another.
const FINAL_PASS_COUNT: usize = 2;

/// A broker beyond the tolerance, which the plan brings closer to the mean.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Imbalance {
    node_id: NodeId,
    dimension: usize,
    is_above: bool,
}

/// Statistics of the ready brokers.
#[derive(Clone, Debug, Default)]
pub(super) struct Scale {
    mean: Load,
    /// The reciprocal of the tolerance.
    unit: Load,
    count_unit: f64,
    lowest: Load,
    highest: Load,
}

pub(super) fn dot(a: Load, b: Load) -> f64 {
    a[0] * b[0] + a[1] * b[1]
}

fn magnitude(load: Load) -> f64 {
    load[0].abs().max(load[1].abs())
}

/// Returns whether a move relieves a broker above the goal, or fills one below it.
fn is_wanted(weight: Load, from: Load, to: Load) -> bool {
    (weight[0] > 0.0 && (from[0] > GOAL || to[0] < -GOAL))
        || (weight[1] > 0.0 && (from[1] > GOAL || to[1] < -GOAL))
}

/// Returns a move's gain if that exceeds `least`. `length` is the norm of the replica's weight.
fn gain(weight: Load, length: f64, from: Load, to: Load, least: f64) -> Option<f64> {
    let fall = weight[0] * (from[0] - to[0]) + weight[1] * (from[1] - to[1]) - length * length;
    let is_enough = fall > least * length && fall > GAIN_MIN * length * length;
    (is_enough && is_wanted(weight, from, to)).then(|| fall / length)
}

impl Scale {
    pub(super) fn weigh(&self, load: Load) -> Load {
        [load[0] * self.unit[0], load[1] * self.unit[1]]
    }

    fn deviation(&self, broker: &Broker) -> Load {
        self.weigh([broker.load[0] - self.mean[0], broker.load[1] - self.mean[1]])
    }

    /// Ranks the destinations of a replica that must move. The count spreads empty replicas.
    pub(super) fn cost(&self, broker: &Broker, weight: Load) -> f64 {
        dot(weight, self.deviation(broker))
            + broker.replica_count * self.count_unit * self.count_unit
    }

    fn deviation_max(&self) -> f64 {
        magnitude(self.lowest).max(magnitude(self.highest))
    }

    pub(super) fn is_even(&self) -> bool {
        self.deviation_max() <= GOAL
    }
}

impl Planner {
    fn ready(&self) -> impl Iterator<Item = &Broker> {
        self.brokers
            .iter()
            .filter(|it| it.standing == Standing::Ready)
    }

    pub(super) fn measure(&mut self) {
        let count = self.ready().count().max(1) as f64;
        let mean = [0, 1].map(|it| self.ready().map(|of| of.load[it]).sum::<f64>() / count);
        let share = self.settings.tolerance_percent as f64 / 100.0;
        let bytes = self.settings.tolerance_bytes as f64;
        let least = [bytes, bytes / self.settings.window.as_secs_f64()];
        self.scale.mean = mean;
        self.scale.unit = [0, 1].map(|it| (mean[it] * share).max(least[it]).recip());
        self.scale.count_unit = count / self.planned.len().max(1) as f64;
        self.find_extremes();
    }

    fn find_extremes(&mut self) {
        let (mut lowest, mut highest) = ([0.0_f64; 2], [0.0_f64; 2]);
        for [size, traffic] in self.ready().map(|it| self.scale.deviation(it)) {
            lowest = [lowest[0].min(size), lowest[1].min(traffic)];
            highest = [highest[0].max(size), highest[1].max(traffic)];
        }
        (self.scale.lowest, self.scale.highest) = (lowest, highest);
    }

    pub(super) fn queue_load_passes(&mut self, deviation_max: f64) {
        self.measure();
        if self.scale.deviation_max() <= deviation_max {
            return;
        }
        self.before = self.ready().map(|it| self.scale.deviation(it)).collect();
        let first = magnitude(self.scale.highest) + magnitude(self.scale.lowest);
        let gains = std::iter::successors(Some(first), |it| Some(it * GAIN_DECAY));
        let gains = gains
            .take_while(|it| *it > GAIN_MIN)
            .chain([GAIN_MIN; FINAL_PASS_COUNT]);
        let leaders = Vec::from_iter(gains.clone().map(Pass::Leaders));
        let copies = Vec::from_iter(gains.flat_map(|it| [Pass::Replicas(it), Pass::Leaders(it)]));
        for passes in [leaders, copies] {
            for spreads_topics in [true, false] {
                self.passes.push_back(Pass::SpreadTopics(spreads_topics));
                self.passes.extend(&passes);
            }
        }
    }

    /// Returns whether the topic's spread lets broker `to` take the role of the replica in `slot`.
    fn suits_topic(&self, index: usize, slot: usize, to: usize) -> bool {
        if !self.spreads_topics {
            return true;
        }
        let (old, new) = (
            self.share(index, self.planned[slot].broker),
            self.share(index, to),
        );
        let is_follower = slot != self.partitions[index].slots.start;
        let has_replica = self.replicas(index).iter().any(|it| it.broker == to);
        (is_follower || new.leader_count < old.leader_count)
            && (has_replica || new.replica_count < old.replica_count)
    }

    /// Returns the imbalances that the complete plan reduces.
    pub(crate) fn imbalances(&self) -> Vec<Imbalance> {
        let mut found = Vec::new();
        for (broker, before) in self.ready().zip(&self.before) {
            let both = before.iter().zip(self.scale.deviation(broker));
            for (dimension, (before, after)) in both.enumerate() {
                if before.abs() > 1.0 && before.abs() - after.abs() > GAIN_MIN {
                    found.push(Imbalance {
                        node_id: broker.id,
                        dimension,
                        is_above: *before > 0.0,
                    });
                }
            }
        }
        found
    }

    /// Returns whether the load passes have left a broker beyond the tolerance.
    pub(crate) fn stays_uneven(&self) -> bool {
        !self.before.is_empty() && self.scale.deviation_max() > 1.0
    }

    /// Returns the deviation of a replica's broker, if that is ready.
    fn deviation_at(&self, slot: usize) -> Option<Load> {
        let broker = &self.brokers[self.planned[slot].broker];
        (broker.standing == Standing::Ready).then(|| self.scale.deviation(broker))
    }

    pub(super) fn shift_leader(&mut self, index: usize, mut least: f64) {
        let partition = &self.partitions[index];
        let from = self.deviation_at(partition.slots.start);
        let Some(from) = from.filter(|_| partition.may_move(MoveReason::Load)) else {
            return;
        };
        let weight = self
            .scale
            .weigh([0.0, partition.load(true)[1] - partition.written]);
        let mut best = None;
        for slot in partition.slots.start + 1..partition.slots.end {
            if let Some(to) = self.deviation_at(slot)
                && let Some(gain) = gain(weight, weight[1], from, to, least)
                && self.suits_topic(index, partition.slots.start, self.planned[slot].broker)
            {
                (least, best) = (gain, Some(slot));
            }
        }
        if let Some(slot) = best {
            self.mark(index, MoveReason::Load);
            self.promote(index, slot);
            self.find_extremes();
        }
    }

    pub(super) fn shift_replica(&mut self, index: usize, mut least: f64) {
        let partition = &self.partitions[index];
        if !partition.may_move(MoveReason::Load) {
            return;
        }
        let mut best = None;
        for slot in partition.slots.clone().rev() {
            let weight = self
                .scale
                .weigh(partition.load(slot == partition.slots.start));
            let discounted = [weight[0], weight[1] * COPY_TRAFFIC_SHARE];
            let (length, weight) = (dot(discounted, weight).sqrt(), discounted);
            // No destination is better than one that is lowest in both dimensions.
            let can_gain =
                |it: &Load| gain(weight, length, *it, self.scale.lowest, least).is_some();
            let Some(from) = self.deviation_at(slot).filter(can_gain) else {
                continue;
            };
            let crowding = self.crowding(index, slot, self.planned[slot].broker);
            for (to, broker) in self.brokers.iter().enumerate() {
                if let Some(gain) = gain(weight, length, from, self.scale.deviation(broker), least)
                    && self.crowding(index, slot, to) <= crowding
                    && self.suits_topic(index, slot, to)
                    && let Some(replica) = self.fit(index, to, MoveReason::Load)
                {
                    (least, best) = (gain, Some((slot, replica)));
                }
            }
        }
        if let Some((slot, replica)) = best {
            let original = &self.original[partition.slots.clone()];
            self.load_copy_count += usize::from(!original.contains(&replica));
            self.load_copy_count -= usize::from(!original.contains(&self.planned[slot]));
            self.first_load_copy.get_or_insert(self.changed.len());
            self.mark(index, MoveReason::Load);
            self.replace(index, slot, replica);
            self.find_extremes();
        }
    }
}
