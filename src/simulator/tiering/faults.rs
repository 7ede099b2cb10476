//! The store's faults that a seed selects, and the outages that come and go.

use std::time::Duration;

use ringlog_io::sim::Random;
use ringlog_io::store::StoreErrorKind;
use ringlog_protocol::types::NodeId;

use super::event::Event;

/// How many times longer a request takes while the store is slow.
const SLOW_FACTOR: u64 = 50;

/// A fault that lasts for a while.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Condition {
    Down,
    /// Requests end in a timeout.
    Hanging,
    /// Half of the requests fail.
    Throttling,
    Rejecting,
    Slow,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Outage {
    pub(super) condition: Condition,
    /// `None` if all nodes are affected.
    pub(super) node: Option<NodeId>,
}

/// What happens to the write of a request that fails.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Effect {
    None,
    Immediate,
    /// A deletion removes some of its keys.
    Partial,
    Late,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Failure {
    pub(super) kind: StoreErrorKind,
    pub(super) effect: Effect,
    /// The counter of the outage that caused it.
    pub(super) event: Option<Event>,
}

/// What happens to one request.
#[derive(Clone, Copy, Debug)]
pub(super) struct Fate {
    /// The time until the request takes effect, and from then until its response.
    pub(super) delays: [Duration; 2],
    pub(super) failure: Option<Failure>,
}

pub(super) struct Faults {
    conditions: Vec<Condition>,
    /// The probability that a request fails outside an outage.
    failure_chance: f64,
    /// The probabilities that a download has a flipped bit, and that it finds no object.
    pub(super) corruption_chance: f64,
    pub(super) missing_chance: f64,
    latency_ns: u64,
    timeout: Duration,
    /// The outage that ends by itself.
    pub(super) passing: Option<Outage>,
    /// The outage of all nodes that lasts until the driver ends it.
    pub(super) lasting: Option<Condition>,
    pub(super) is_healed: bool,
}

impl Faults {
    /// Enables about half of the faults.
    pub(super) fn draw(random: &mut Random) -> Faults {
        let mut conditions = vec![
            Condition::Down,
            Condition::Hanging,
            Condition::Throttling,
            Condition::Rejecting,
            Condition::Slow,
        ];
        conditions.retain(|_| random.coin());
        Faults {
            conditions,
            failure_chance: [0.0, 0.01, 0.03, 0.1][random.below(4) as usize],
            corruption_chance: [0.0, 0.0, 0.05][random.below(3) as usize],
            missing_chance: [0.0, 0.0, 0.05][random.below(3) as usize],
            latency_ns: 100_000 << random.below(6),
            timeout: Duration::from_millis(100 << random.below(5)),
            passing: None,
            lasting: None,
            is_healed: false,
        }
    }

    pub(super) fn heal(&mut self) {
        (self.passing, self.lasting, self.is_healed) = (None, None, true);
        (self.failure_chance, self.corruption_chance) = (0.0, 0.0);
        self.missing_chance = 0.0;
    }

    /// Ends the passing outage or starts one. Returns the time until the next change.
    pub(super) fn change(&mut self, random: &mut Random, nodes: &[NodeId]) -> Duration {
        let mut limits_ms = [200, 1_500, 5_000];
        if self.passing.take().is_none() && !self.conditions.is_empty() {
            let node = nodes[random.below(nodes.len() as u64) as usize];
            self.passing = Some(Outage {
                condition: self.conditions[random.below(self.conditions.len() as u64) as usize],
                node: random.coin().then_some(node),
            });
            limits_ms = [30, 400, 3_000];
        }
        let limit_ms = limits_ms[random.below(3) as usize];
        Duration::from_micros(random.below(limit_ms * 1_000))
    }

    pub(super) fn draw_fate(&self, random: &mut Random, node: NodeId) -> Fate {
        let passing = (self.passing).filter(|it| it.node.is_none_or(|only| only == node));
        let condition = self.lasting.or(passing.map(|outage| outage.condition));
        let factor = match condition {
            Some(Condition::Slow) => SLOW_FACTOR,
            _ => 1,
        };
        let mut delays = [(); 2].map(|()| Duration::from_nanos(random.latency(self.latency_ns)));
        delays[random.below(2) as usize] *= factor as u32;
        let effects = [
            Effect::None,
            Effect::Immediate,
            Effect::Partial,
            Effect::Late,
        ];
        let any_effect = effects[random.below(4) as usize];
        let (effect, event) = match condition {
            Some(Condition::Down) => (Effect::None, Some(Event::Unavailable)),
            Some(Condition::Rejecting) => (Effect::None, Some(Event::Rejected)),
            Some(Condition::Throttling) if random.coin() => (Effect::None, Some(Event::Throttled)),
            Some(Condition::Hanging) => {
                delays[1] = self.timeout;
                (any_effect, Some(Event::TimedOut))
            }
            _ if random.chance(self.failure_chance) => (any_effect, None),
            _ => {
                let failure = None;
                return Fate { delays, failure };
            }
        };
        let kind = match condition {
            Some(Condition::Rejecting) => StoreErrorKind::Rejected,
            _ => StoreErrorKind::Unavailable,
        };
        let failure = Some(Failure {
            kind,
            effect,
            event,
        });
        Fate { delays, failure }
    }
}
