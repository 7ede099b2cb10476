//! Medians, ranges and ratios over repeated runs.

use std::fmt::{self, Display, Formatter};

use ringlog_node_cli::units::thousands;
use serde::Serialize;

/// The median and the range of some values.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub(crate) struct Spread {
    pub(crate) median: f64,
    pub(crate) min: f64,
    pub(crate) max: f64,
    pub(crate) count: usize,
}

impl Spread {
    /// Ignores values that are not finite. Returns `None` if no value remains.
    pub(crate) fn of(values: impl IntoIterator<Item = f64>) -> Option<Spread> {
        let mut values: Vec<f64> = values.into_iter().filter(|it| it.is_finite()).collect();
        values.sort_by(f64::total_cmp);
        let (min, max, count) = (*values.first()?, *values.last()?, values.len());
        Some(Spread {
            median: values[(count - 1) / 2].midpoint(values[count / 2]),
            min,
            max,
            count,
        })
    }
}

impl Display for Spread {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let text = |value| rounded(value, self.median);
        f.write_str(&text(self.median))?;
        if self.count > 1 {
            write!(f, " ({}–{})", text(self.min), text(self.max))?;
        }
        Ok(())
    }
}

/// Divides the values of the same round, so that slow drift of the host cancels out. A round that
/// lacks one of the values has no ratio.
pub(crate) fn ratios(dividends: &[Option<f64>], divisors: &[Option<f64>]) -> Vec<Option<f64>> {
    let pairs = dividends.iter().zip(divisors);
    let ratios = pairs.map(|(dividend, divisor)| Some((*dividend)? / (*divisor)?));
    ratios.map(|it| it.filter(|it| it.is_finite())).collect()
}

/// Formats `value` with as many decimals as show two or three digits of `scale`.
pub(crate) fn rounded(value: f64, scale: f64) -> String {
    match scale {
        100.0.. => thousands(value.round() as u64),
        10.0.. => format!("{value:.1}"),
        0.1.. => format!("{value:.2}"),
        _ => format!("{value:.3}"),
    }
}
