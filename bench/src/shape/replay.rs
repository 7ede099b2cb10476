//! Divides a shape among the producers and consumer groups of a run.
//!
//! A scale multiplies the producers, and leaves the batches and transactions of each as recorded.

use std::ops::{Range, RangeInclusive};

use ringlog_protocol::batch::HEADER_SIZE;
use serde::{Deserialize, Serialize};

use super::model::{Flow, ProducerKind, Shape};
use super::window::{Amount, Window};

pub(crate) const SCALES: RangeInclusive<f64> = 0.001..=10_000.0;
/// Bounds the memory, because each producer keeps some state for each partition of its topic.
const PRODUCER_PARTITION_COUNT_MAX: f64 = 4e6;
/// The most bytes of a record in a batch, besides its key, value and headers.
const RECORD_OVERHEAD_MAX: usize = 24;

/// What the options ask of a replay.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReplayRequest {
    pub(crate) scale: f64,
    pub(crate) seconds: f64,
    pub(crate) warmup_s: f64,
    /// The producers to assume for a flow that has no count.
    pub(crate) unknown_producers: usize,
    /// Replaces each flow's estimate.
    pub(crate) linger_ms: Option<u64>,
    pub(crate) has_consumers: bool,
    /// Smaller values are padded, so that they can be verified.
    pub(crate) value_size_min: usize,
    /// More than the most flows that a shape can have.
    pub(crate) producer_count_max: usize,
}

/// A replay, as the driver sends it to its agents.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Replay {
    pub(crate) shape: Shape,
    pub(crate) scale: f64,
    pub(crate) window: Window,
    /// The warm-up runs at the window's mean rate.
    pub(crate) warmup_s: f64,
    pub(crate) value_size_min: usize,
    /// One for each flow, in the order of the shape.
    pub(crate) teams: Vec<Team>,
    /// The producers that the scale asks for, before the limits.
    pub(crate) wanted_producer_count: usize,
    /// The topic of each consumer group.
    pub(crate) group_topics: Vec<usize>,
    /// Each producer stops after this share of its records, if a byte cap requires it.
    pub(crate) share_max: Option<f64>,
}

/// The producers that replay one flow, in equal parts.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Team {
    pub(crate) topic: usize,
    flow: usize,
    /// Their numbers among all producers of the run.
    pub(crate) producers: Range<usize>,
    /// The number at scale 1.
    pub(crate) recorded_count: usize,
    /// A producer's batches that are due within this time share a request.
    pub(crate) linger_ms: f64,
    /// The share of each record that is random, so that it compresses as recorded.
    pub(crate) random_share: f64,
}

impl Replay {
    pub(crate) fn new(shape: &Shape, request: &ReplayRequest) -> Replay {
        let mut shape = shape.clone();
        shape.topics.iter_mut().for_each(|it| it.name = None);
        let mut replay = Replay {
            scale: request.scale,
            window: Window::busiest(&shape, request.seconds),
            warmup_s: request.warmup_s,
            value_size_min: request.value_size_min,
            teams: teams(&shape, request),
            wanted_producer_count: 0,
            group_topics: Vec::new(),
            share_max: None,
            shape,
        };
        replay.number_producers(request.producer_count_max);
        if request.has_consumers {
            replay.add_groups();
        }
        replay
    }

    /// Gives each team its producers, or the same share of them if they exceed a limit.
    fn number_producers(&mut self, count_max: usize) {
        let wanted = |team: &Team| (team.recorded_count as f64 * self.scale).ceil();
        let partitions = |team: &Team| self.shape.topics[team.topic].partitions as f64;
        let count: f64 = self.teams.iter().map(wanted).sum();
        let pairs: f64 = self
            .teams
            .iter()
            .map(|it| wanted(it) * partitions(it))
            .sum();
        let mut share = (PRODUCER_PARTITION_COUNT_MAX / pairs).min(1.0);
        if count > count_max as f64 {
            // Each team keeps at least one.
            share = share.min((count_max - self.teams.len()) as f64 / count);
        }
        let counts = Vec::from_iter(self.teams.iter().map(|it| (wanted(it) * share) as usize));
        let mut first = 0;
        for (team, count) in self.teams.iter_mut().zip(counts) {
            team.producers = first..first + count.max(1);
            first = team.producers.end;
        }
        self.wanted_producer_count = count as usize;
    }

    /// Gives each topic with records its groups, or one if the recording has none at all.
    fn add_groups(&mut self) {
        let count_min = usize::from(!self.shape.has_groups());
        for (index, topic) in self.shape.topics.iter().enumerate() {
            if !topic.flows.is_empty() {
                let count = topic.groups.unwrap_or(0).max(count_min);
                self.group_topics.extend(std::iter::repeat_n(index, count));
            }
        }
    }

    /// Ends the producers early if their records would exceed `bytes_max`.
    pub(crate) fn limit_to(&mut self, bytes_max: u64) {
        self.share_max = Some(bytes_max as f64 / self.total_bytes()).filter(|it| *it < 1.0);
    }

    /// Returns the bytes of the whole run: those of its values or its batches, whichever are more.
    pub(crate) fn total_bytes(&self) -> f64 {
        let offered = self.offered();
        offered.value_bytes.max(offered.stored_bytes) * self.end_s() / self.window.length_s
    }

    /// Returns the time from the start of the warm-up to the end of the window.
    pub(crate) fn end_s(&self) -> f64 {
        self.warmup_s + self.window.length_s
    }

    /// Returns the load after the warm-up.
    pub(crate) fn offered(&self) -> Amount {
        self.offered_by(self.shape.flows())
    }

    /// Returns the part of [`Replay::offered`] that some flows have.
    pub(crate) fn offered_by<'a>(&self, flows: impl Iterator<Item = &'a Flow>) -> Amount {
        let recorded = self.window.of_flows(flows, self.value_size_min);
        Amount {
            records: recorded.records * self.scale,
            batches: recorded.batches * self.scale,
            value_bytes: recorded.value_bytes * self.scale,
            stored_bytes: recorded.stored_bytes * self.scale,
        }
    }

    /// Returns the records per second of the recording's busiest interval, at the scale.
    pub(crate) fn peak_rate(&self) -> f64 {
        let peak = Window::busiest(&self.shape, self.window.interval_s);
        peak.of_shape(&self.shape, 0).records * self.scale / peak.length_s
    }

    pub(crate) fn producer_count(&self) -> usize {
        self.teams.last().map_or(0, |it| it.producers.end)
    }

    pub(crate) fn team_of(&self, producer: usize) -> &Team {
        &self.teams[(self.teams).partition_point(|it| it.producers.end <= producer)]
    }

    pub(crate) fn flow(&self, team: &Team) -> &Flow {
        &self.shape.topics[team.topic].flows[team.flow]
    }

    /// Returns the numbers of the producers that write to a topic.
    pub(crate) fn producers_of(&self, topic: usize) -> Range<usize> {
        let first = |topic: usize| {
            let team = self.teams.iter().find(|it| it.topic >= topic);
            team.map_or(self.producer_count(), |it| it.producers.start)
        };
        first(topic)..first(topic + 1)
    }

    /// Returns a `batch.size` that each of a flow's batches fits into.
    pub(crate) fn batch_size(&self, flow: &Flow) -> usize {
        let extra_size = flow.key_size() + flow.header_size() + RECORD_OVERHEAD_MAX;
        let sizes = flow.classes().map(|class| {
            let record_size = class.value_size().max(self.value_size_min) + extra_size;
            class.records.div_ceil(class.batches) as usize * record_size
        });
        HEADER_SIZE + sizes.max().unwrap_or(0)
    }
}

/// Returns the teams, without their producers.
fn teams(shape: &Shape, request: &ReplayRequest) -> Vec<Team> {
    let mut teams = Vec::new();
    for (topic, flows) in shape.topics.iter().map(|it| &it.flows).enumerate() {
        teams.extend(flows.iter().enumerate().map(|(index, flow)| {
            // By default, the Java client is idempotent and sends many batches in a request, and
            // librdkafka does neither.
            let estimate_ms = match flow.kind {
                ProducerKind::Plain => 0.0,
                ProducerKind::Idempotent | ProducerKind::Transactional => flow.fill_ms,
            };
            Team {
                topic,
                flow: index,
                producers: 0..0,
                recorded_count: flow.producers.unwrap_or(request.unknown_producers),
                linger_ms: request.linger_ms.map_or(estimate_ms, |it| it as f64),
                random_share: 1.0,
            }
        }));
    }
    teams
}
