//! Learns a disk's limits from the samples in which it had a queue.
//!
//! A disk has a bandwidth and a limit on operations. Their quotient is its *break-even size*: a
//! smaller transfer costs as much as one of that size. A full queue does not show which limit was
//! reached. But with the right break-even size, samples of any mix give the same bandwidth.

use std::time::Duration;

use ringlog_runtime::io::Transfers;

/// Consecutive samples are fitted together once they last this long. Writes complete in bursts, so
/// shorter ones are mostly noise.
const FITTED_TIME_MIN: Duration = Duration::from_millis(200);

/// The candidates for the break-even size grow from 4 KiB to 256 KiB by a factor of √2.
const CANDIDATE_COUNT: usize = 13;
const CANDIDATE_SIZE_MIN: f64 = 4096.0;

/// 45 KiB, which suits a general-purpose cloud volume.
const INITIAL_CANDIDATE: usize = 7;

/// The weight of a new sample in a candidate's fit, and in the bandwidth.
const FIT_WEIGHT: f64 = 1.0 / 16.0;
const BANDWIDTH_WEIGHT: f64 = 1.0 / 2.0;

/// A candidate fits unless its variance exceeds the lowest by this factor, plus that of 4 % noise.
const VARIANCE_FACTOR_MAX: f64 = 1.5;
const NOISE_VARIANCE: f64 = 0.04 * 0.04;

/// A size that is too large writes bytes twice, so the next smaller one needs only this advantage.
const LOWERING_FACTOR: f64 = 0.9;

/// The highest rates fade by this factor with each fit, so by half in over two minutes.
const PEAK_FADING: f64 = 0.999;

/// The initial candidate stays for this many fits, so that it can show the disk's bandwidth.
const INITIAL_FIT_COUNT: u32 = 12;

/// The factor by which a sample raises a bandwidth that is too low.
const RAISE_FACTOR: f64 = 1.125;

/// After raises were withdrawn, only a higher measured rate causes another within this time.
const RAISE_PAUSE: Duration = Duration::from_secs(10);

/// What the configuration says about a disk.
#[derive(Clone, Copy, Default, Debug)]
pub struct StatedLimits {
    pub bytes_per_second: Option<f64>,
    pub operations_per_second: Option<f64>,
}

/// What a disk has completed in each second of a sample.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct Rates {
    pub(super) bytes: f64,
    pub(super) operations: f64,
}

impl Rates {
    fn of(transfers: Transfers, time: Duration) -> Rates {
        Rates {
            bytes: transfers.size as f64 / time.as_secs_f64(),
            operations: transfers.operation_count as f64 / time.as_secs_f64(),
        }
    }

    pub(super) fn mean_size(self) -> f64 {
        self.bytes / self.operations
    }

    /// Returns the bandwidth that they need on a disk with this break-even size.
    pub(super) fn cost(self, break_even_size: f64) -> f64 {
        self.bytes.max(self.operations * break_even_size)
    }
}

/// The moving mean and variance of the logarithm of a candidate's costs.
#[derive(Clone, Copy)]
struct Fit {
    mean: f64,
    variance: f64,
}

impl Fit {
    fn add(&mut self, value: f64) {
        let deviation = value - self.mean;
        self.mean += FIT_WEIGHT * deviation;
        self.variance += FIT_WEIGHT * (deviation * deviation - self.variance);
    }
}

fn candidate_size(index: usize) -> f64 {
    CANDIDATE_SIZE_MIN * (index as f64 / 2.0).exp2()
}

pub(super) struct Estimate {
    stated: StatedLimits,
    /// `None` until the disk has had a queue.
    fits: Option<[Fit; CANDIDATE_COUNT]>,
    chosen: usize,
    measured_bandwidth: Option<f64>,
    /// The measured bandwidth before the raises that no fit has confirmed.
    raised_from: Option<f64>,
    raise_pause: Duration,
    peaks: Rates,
    fit_count: u32,
    /// The latest samples, which were all saturated.
    unfitted: (Transfers, Duration),
}

impl Estimate {
    pub(super) fn new(stated: StatedLimits) -> Estimate {
        Estimate {
            stated,
            fits: None,
            chosen: INITIAL_CANDIDATE,
            measured_bandwidth: None,
            raised_from: None,
            raise_pause: Duration::ZERO,
            peaks: Rates::default(),
            fit_count: 0,
            unfitted: Default::default(),
        }
    }

    /// Returns the bytes per second, unless the disk has never been the limit.
    pub(super) fn bandwidth(&self) -> Option<f64> {
        self.stated.bytes_per_second.or(self.measured_bandwidth)
    }

    pub(super) fn is_bandwidth_stated(&self) -> bool {
        self.stated.bytes_per_second.is_some()
    }

    pub(super) fn break_even_size(&self) -> f64 {
        match (self.bandwidth(), self.stated.operations_per_second) {
            (Some(bytes), Some(operations)) => bytes / operations,
            _ => candidate_size(self.chosen),
        }
    }

    /// Adds a sample in which the disk was the limit.
    pub(super) fn add_saturated(&mut self, transfers: Transfers, time: Duration) {
        let cost = Rates::of(transfers, time).cost(self.break_even_size());
        self.measured_bandwidth.get_or_insert(cost);
        self.unfitted.0 += transfers;
        self.unfitted.1 += time;
        if self.unfitted.1 >= FITTED_TIME_MIN {
            let (transfers, time) = std::mem::take(&mut self.unfitted);
            self.fit(Rates::of(transfers, time));
        }
    }

    /// Adds any other sample. If the disk had no queue although the plan took it for the limit, the
    /// bandwidth `is_too_low`. It would confirm itself, because its plan never asks for more.
    pub(super) fn add_unsaturated(
        &mut self,
        transfers: Transfers,
        time: Duration,
        is_too_low: bool,
    ) {
        self.unfitted = Default::default();
        self.raise_pause = self.raise_pause.saturating_sub(time);
        let cost = Rates::of(transfers, time).cost(self.break_even_size());
        if let Some(bandwidth) = &mut self.measured_bandwidth
            && is_too_low
            && (self.raise_pause.is_zero() || cost > *bandwidth)
        {
            self.raised_from.get_or_insert(*bandwidth);
            *bandwidth *= RAISE_FACTOR;
        }
    }

    /// Takes back the raises, because the disk could not carry the plan that they led to. Rounds
    /// can fill a disk without a queue, and the fits would take a second to correct that.
    pub(super) fn withdraw_raises(&mut self, transfers: Transfers, time: Duration) {
        let cost = Rates::of(transfers, time).cost(self.break_even_size());
        if let Some(before) = self.raised_from.take() {
            self.measured_bandwidth = self.measured_bandwidth.map(|it| cost.clamp(before, it));
            self.raise_pause = RAISE_PAUSE;
        }
    }

    /// Returns the lowest candidate that the highest rates allow, up to the initial one. Stalls and
    /// the file system's own operations can mislead the fits, but raise neither rate.
    fn lowest_candidate(&self) -> usize {
        let size = self.peaks.mean_size();
        let is_new = self.fit_count <= INITIAL_FIT_COUNT;
        (0..=INITIAL_CANDIDATE)
            .rfind(|it| is_new || candidate_size(*it) <= size)
            .unwrap_or_default()
    }

    fn fit(&mut self, rates: Rates) {
        self.fit_count = self.fit_count.saturating_add(1);
        self.peaks = Rates {
            bytes: rates.bytes.max(self.peaks.bytes * PEAK_FADING),
            operations: rates.operations.max(self.peaks.operations * PEAK_FADING),
        };
        let lowest = self.lowest_candidate();
        let values: [f64; CANDIDATE_COUNT] =
            std::array::from_fn(|index| rates.cost(candidate_size(index)).ln());
        let first = values.map(|mean| Fit {
            mean,
            variance: 0.0,
        });
        let fits = self.fits.get_or_insert(first);
        for (fit, value) in fits.iter_mut().zip(values) {
            fit.add(value);
        }
        self.chosen = next_candidate(fits, self.chosen, rates.mean_size()).max(lowest);
        let cost = rates.cost(self.break_even_size());
        let before = self.measured_bandwidth.unwrap_or(cost);
        let bandwidth = before + BANDWIDTH_WEIGHT * (cost - before);
        self.measured_bandwidth = Some(bandwidth);
        self.raised_from = self
            .raised_from
            .filter(|it| *it < bandwidth && cost < before);
    }
}

/// Keeps a candidate that fits, and otherwise steps towards the best. Noise favours large ones, so
/// those above the initial candidate need stronger evidence.
///
/// Samples with one mean size fit all candidates, so the step must then change that size. Small
/// transfers become larger with the initial candidate, and others smaller with a smaller one.
fn next_candidate(fits: &[Fit; CANDIDATE_COUNT], chosen: usize, mean_size: f64) -> usize {
    let by_variance = |a: &usize, b: &usize| fits[*a].variance.total_cmp(&fits[*b].variance);
    let best = (0..CANDIDATE_COUNT).min_by(by_variance).unwrap_or(chosen);
    let variance_max = fits[best].variance * VARIANCE_FACTOR_MAX + NOISE_VARIANCE;
    let is_unfit = |index: usize| {
        let factor = if index < INITIAL_CANDIDATE { 1.0 } else { 2.0 };
        fits[index].variance > factor * variance_max
    };
    let is_lower_better = || {
        (chosen > INITIAL_CANDIDATE && !is_unfit(chosen - 1))
            || fits[chosen - 1].variance < fits[chosen].variance * LOWERING_FACTOR
    };
    let goal = if is_unfit(chosen) {
        best
    } else if chosen > 0 && is_lower_better() {
        chosen - 1
    } else if fits.iter().any(|it| it.variance > variance_max) {
        chosen
    } else if mean_size < candidate_size(INITIAL_CANDIDATE - 1) {
        INITIAL_CANDIDATE
    } else if mean_size < 2.0 * candidate_size(chosen) {
        0
    } else {
        chosen
    };
    goal.clamp(chosen.saturating_sub(1), chosen + 1)
}
