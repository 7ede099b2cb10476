//! Scales and tick marks.

use plotters::coord::ranged1d::Ranged;
use plotters::coord::types::RangedCoordf64;

/// A range of values with labelled ticks.
pub(super) struct Axis {
    low: f64,
    high: f64,
    is_logarithmic: bool,
    pub(super) ticks: Vec<(f64, String)>,
}

impl Axis {
    /// A linear axis from zero to `high` with the given ticks.
    pub(super) fn with_ticks(high: f64, ticks: Vec<(f64, String)>) -> Axis {
        Axis {
            low: 0.0,
            high,
            is_logarithmic: false,
            ticks,
        }
    }

    /// A linear axis from zero to `high`, with at most `tick_count` round ticks.
    pub(super) fn linear(high: f64, tick_count: usize, label: fn(f64) -> String) -> Axis {
        let high = if high.is_normal() && high > 0.0 {
            high
        } else {
            1.0
        };
        let values = RangedCoordf64::from(0.0..high).key_points(tick_count);
        Axis::with_ticks(high, values.into_iter().map(|it| (it, label(it))).collect())
    }

    /// A logarithmic axis that covers `low..=high`, with at most `tick_count` round ticks.
    pub(super) fn logarithmic(
        low: f64,
        high: f64,
        tick_count: usize,
        label: fn(f64) -> String,
    ) -> Axis {
        let round_values = |factors: &[f64]| -> Vec<f64> {
            let decades = (-6..=15).map(|exponent| 10_f64.powi(exponent));
            let all = decades.flat_map(|decade| factors.iter().map(move |it| it * decade));
            all.collect()
        };
        let fine = round_values(&[1.0, 2.0, 5.0]);
        let first = fine.iter().rposition(|it| *it <= low).unwrap_or(0);
        let first = first.min(fine.len() - 2);
        let last = fine.iter().position(|it| *it >= high);
        let last = last.unwrap_or(fine.len() - 1).max(first + 1);
        let (low, high) = (fine[first], fine[last]);
        let mut values = fine[first..=last].to_vec();
        if values.len() > tick_count {
            values = round_values(&[1.0]);
            values.retain(|it| (low..=high).contains(it));
        }
        let stride = values.len().div_ceil(tick_count).max(1);
        let values = values.into_iter().step_by(stride);
        Axis {
            low,
            high,
            is_logarithmic: true,
            ticks: values.map(|it| (it, label(it))).collect(),
        }
    }

    /// Maps a value to a pixel between `from` and `to`. Values outside the axis map to its ends.
    pub(super) fn pixel(&self, value: f64, from: i32, to: i32) -> i32 {
        let value = value.max(self.low).min(self.high);
        let share = if self.is_logarithmic {
            (value / self.low).ln() / (self.high / self.low).ln()
        } else {
            (value - self.low) / (self.high - self.low)
        };
        from + (share * f64::from(to - from)).round() as i32
    }
}
