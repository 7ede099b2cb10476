//! The part of a recording that a run replays, and how much load it holds.

use ringlog_protocol::batch::HEADER_SIZE;
use serde::{Deserialize, Serialize};

use super::model::{Flow, Shape};

/// The usual bytes of a record in a batch, besides its key, value and headers.
const RECORD_OVERHEAD: f64 = 8.0;

/// Consecutive intervals, which start again after the last one of the recording.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Window {
    pub(crate) first_interval: usize,
    pub(crate) interval_s: f64,
    pub(crate) length_s: f64,
}

/// An amount of load. It has fractions, because a window can end within an interval.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Amount {
    pub(crate) records: f64,
    pub(crate) batches: f64,
    pub(crate) value_bytes: f64,
    pub(crate) stored_bytes: f64,
}

impl Window {
    /// Returns the window of this length that has the most bytes. `length_s` is above 0.
    pub(crate) fn busiest(shape: &Shape, length_s: f64) -> Window {
        let bytes = shape.bytes_by_interval();
        let count = (length_s / shape.interval_s()).ceil() as usize;
        let sums = bytes.windows(count.clamp(1, bytes.len()));
        let sums = sums.map(|window| window.iter().sum::<f64>()).enumerate();
        let busiest = sums.max_by(|a, b| a.1.total_cmp(&b.1));
        Window {
            first_interval: busiest.map_or(0, |(index, _)| index),
            interval_s: shape.interval_s(),
            length_s,
        }
    }

    pub(crate) fn start_s(&self) -> f64 {
        (self.first_interval as f64 * self.interval_s * 1e3).round() / 1e3
    }

    /// Returns how often the window covers an interval of a recording that has `count`.
    fn repetitions(&self, interval: usize, count: usize) -> f64 {
        let covered = self.length_s / self.interval_s;
        let position = (interval + count - self.first_interval) % count;
        let last_pass = covered % count as f64 - position as f64;
        (covered / count as f64).floor() + last_pass.clamp(0.0, 1.0)
    }

    /// Returns what a flow recorded in the window. Smaller values count as `value_size_min`.
    pub(crate) fn of_flow(&self, flow: &Flow, value_size_min: usize) -> Amount {
        let mut records_by_mix = vec![0.0; flow.mixes.len()];
        let counts = &flow.records_by_interval;
        for (interval, &count) in counts.iter().enumerate() {
            let records = count as f64 * self.repetitions(interval, counts.len());
            records_by_mix[flow.mix_index(count)] += records;
        }
        let mut amount = Amount::default();
        let mut unpadded_bytes = 0.0;
        for (mix, records) in flow.mixes.iter().zip(records_by_mix) {
            let share = records / mix.total().records as f64;
            amount.records += records;
            for class in &mix.classes {
                let padded = class.value_bytes.max(class.records * value_size_min as u64);
                amount.batches += share * class.batches as f64;
                amount.value_bytes += share * padded as f64;
                unpadded_bytes += share * class.value_bytes as f64;
            }
        }
        let size = uncompressed_bytes(flow, amount.batches, amount.records, unpadded_bytes);
        amount.stored_bytes = size * stored_share(flow);
        amount
    }

    /// Returns the sum of [`Window::of_flow`] over all flows.
    pub(crate) fn of_shape(&self, shape: &Shape, value_size_min: usize) -> Amount {
        self.of_flows(shape.flows(), value_size_min)
    }

    pub(crate) fn of_flows<'a>(
        &self,
        flows: impl Iterator<Item = &'a Flow>,
        value_size_min: usize,
    ) -> Amount {
        let mut sum = Amount::default();
        for amount in flows.map(|it| self.of_flow(it, value_size_min)) {
            sum.records += amount.records;
            sum.batches += amount.batches;
            sum.value_bytes += amount.value_bytes;
            sum.stored_bytes += amount.stored_bytes;
        }
        sum
    }
}

/// Estimates the size of some of a flow's batches without compression.
pub(crate) fn uncompressed_bytes(flow: &Flow, batches: f64, records: f64, values: f64) -> f64 {
    let extra_size = (flow.key_size() + flow.header_size()) as f64 + RECORD_OVERHEAD;
    batches * HEADER_SIZE as f64 + records * extra_size + values
}

/// Returns a flow's stored bytes as a share of its [`uncompressed_bytes`].
pub(crate) fn stored_share(flow: &Flow) -> f64 {
    let [batches, records, values] = <[u64; 3]>::from(flow.total()).map(|it| it as f64);
    flow.stored_bytes as f64 / uncompressed_bytes(flow, batches, records, values)
}
