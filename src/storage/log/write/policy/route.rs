//! The choice of a route from the load of one interval after another, without I/O.
//!
//! A full queue alone does not show what the disk lacks. So under a heavy load another route is
//! tried, and kept for as long as it does better than [`Route::Medium`] did.

use std::ops::Range;
use std::time::Duration;

use ringlog_base::types::Monotonic;

/// The load is light or heavy if on average fewer or more bytes than these wait for the disk. A
/// light load leaves the bandwidth to write large batches twice. The gap keeps the route steady.
const LIGHT_SIZE_MAX: f64 = 192e3;
const HEAVY_SIZE_MIN: f64 = 512e3;

/// A journal that takes more batches in a second is faster than a sync of each one's file.
const SLOW_BATCH_RATE_MAX: f64 = 14e3;

/// The waits, in round trips to the disk, that the journal can shorten. Without a queue, an append
/// to new blocks takes two or three, and may wait as long for its log's previous one.
const DISTANT_ROUND_TRIPS: Range<f64> = 2.0..12.0;

/// A release takes about four round trips, and the ring must hold what arrives meanwhile.
const RING_SHARE_MAX: f64 = 1.0 / 6.0;

/// A trial follows this many consecutive intervals that call for it.
const BASELINE_INTERVAL_COUNT: u32 = 3;

/// The multiples of the baseline's rate that trials must reach. They favour writing a byte once.
const SMALL_GAIN_MIN: f64 = 0.95;
const ALL_GAIN_MIN: f64 = 1.15;

/// Producers with a fixed rate get it on any route, so a trial's waits are limited too.
const WAIT_FACTOR_MAX: f64 = 1.5;

/// A trial's [`Trial::lead`] at first, and at most. The latter outlasts one stalled interval.
const LEAD_INITIAL: f64 = 0.25;
const LEAD_MAX: f64 = 1.0;

/// The bounds of a [`Backoff`].
const PAUSE_MIN: Duration = Duration::from_secs(4);
const PAUSE_MAX: Duration = Duration::from_secs(256);

/// The largest batches that the journal takes.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub enum Route {
    Small,
    #[default]
    Medium,
    Large,
    /// Like [`Route::Large`], however many bytes their log has waiting.
    All,
}

/// The medium and large power-safe batches of an interval. Rates are per second.
#[derive(Clone, Copy)]
pub(in crate::log) struct Load {
    pub(in crate::log) byte_rate: f64,
    pub(in crate::log) batch_rate: f64,
    /// The mean time until a batch is durable, in seconds.
    pub(in crate::log) wait: f64,
    /// The size of the direct rings of the shards with such batches.
    pub(in crate::log) rings_size: f64,
    /// That time in round trips to the disk.
    pub(in crate::log) round_trip_count: f64,
    pub(in crate::log) is_mostly_medium: bool,
    /// The journal is slower than it will be once its rings have their size.
    pub(in crate::log) is_growing: bool,
}

impl Load {
    /// Returns the mean bytes that wait for the disk (Little's law).
    fn waiting_size(&self) -> f64 {
        self.byte_rate * self.wait
    }

    /// Otherwise a commit's one round trip is most of a wait, and the disk has bandwidth to spare.
    fn is_mostly_queued(&self) -> bool {
        self.round_trip_count >= 2.0
    }

    /// Returns the route that might carry more than [`Route::Medium`].
    fn alternative(&self) -> Option<Route> {
        if self.waiting_size() < HEAVY_SIZE_MIN {
            None
        } else if self.is_mostly_medium {
            (self.is_mostly_queued() && self.batch_rate < SLOW_BATCH_RATE_MAX)
                .then_some(Route::Small)
        } else {
            let fits = self.waiting_size() <= self.rings_size * RING_SHARE_MAX;
            (DISTANT_ROUND_TRIPS.contains(&self.round_trip_count) && fits).then_some(Route::All)
        }
    }
}

/// A pause that doubles while its cause recurs.
#[derive(Clone, Copy, Default)]
struct Backoff {
    length: Duration,
    ends_at: Monotonic,
}

impl Backoff {
    fn begin(&mut self, now: Monotonic) {
        let has_recurred = now.since(self.ends_at) < self.length;
        self.length = if has_recurred {
            (self.length * 2).min(PAUSE_MAX)
        } else {
            PAUSE_MIN
        };
        self.ends_at = now + self.length;
    }
}

/// Sums of the usual route's intervals before a trial.
#[derive(Clone, Copy, Default)]
struct Baseline {
    count: u32,
    rate: f64,
    wait: f64,
}

#[derive(Clone, Copy)]
struct Trial {
    route: Route,
    rate_min: f64,
    wait_max: f64,
    /// The sum of the fractions by which its intervals were better than both limits. `None` during
    /// the first interval, in which the previous route's writes are still running.
    lead: Option<f64>,
    /// It has had the whole lead.
    has_won: bool,
}

#[derive(Clone, Copy, Default)]
enum Phase {
    #[default]
    Usual,
    /// One light interval may be only the pause before a burst.
    Easing,
    Light,
    Baseline(Baseline),
    Trial(Trial),
}

#[derive(Default)]
pub(in crate::log) struct Choice {
    phase: Phase,
    /// Until it ends, no other trial begins, and the running one may last.
    trials: Backoff,
    /// Follows a load that was too heavy for [`Route::Large`].
    overload: Backoff,
}

impl Choice {
    pub(in crate::log) fn route(&self) -> Route {
        match self.phase {
            Phase::Usual | Phase::Easing | Phase::Baseline(_) => Route::Medium,
            Phase::Light => Route::Large,
            Phase::Trial(trial) => trial.route,
        }
    }

    pub(in crate::log) fn step(&mut self, now: Monotonic, load: Load) {
        let is_light = load.waiting_size() < LIGHT_SIZE_MAX;
        self.phase = match self.phase {
            Phase::Light if load.waiting_size() >= HEAVY_SIZE_MIN => {
                self.overload.begin(now);
                Phase::Usual
            }
            Phase::Light => Phase::Light,
            Phase::Trial(trial) if now >= self.trials.ends_at && !trial.is_unbeatable(load) => {
                Phase::Usual
            }
            Phase::Trial(trial) => trial
                .after(load)
                .map_or_else(|| self.end(trial), Phase::Trial),
            Phase::Easing if is_light && now >= self.overload.ends_at => Phase::Light,
            _ if is_light => Phase::Easing,
            Phase::Usual | Phase::Easing => self.measure(now, load, Baseline::default()),
            Phase::Baseline(baseline) => self.measure(now, load, baseline),
        };
    }

    /// A trial that had won ends because the load has changed, so the next needs no pause.
    fn end(&mut self, trial: Trial) -> Phase {
        if trial.has_won {
            self.trials = Backoff::default();
        }
        Phase::Usual
    }

    fn measure(&mut self, now: Monotonic, load: Load, mut baseline: Baseline) -> Phase {
        let Some(route) = load.alternative().filter(|_| now >= self.trials.ends_at) else {
            return Phase::Usual;
        };
        if !load.is_growing {
            baseline.count += 1;
            baseline.rate += load.byte_rate;
            baseline.wait += load.wait;
        }
        if baseline.count < BASELINE_INTERVAL_COUNT {
            return Phase::Baseline(baseline);
        }
        self.trials.begin(now);
        let gain_min = if route == Route::All {
            ALL_GAIN_MIN
        } else {
            SMALL_GAIN_MIN
        };
        Phase::Trial(Trial {
            route,
            rate_min: baseline.rate / f64::from(baseline.count) * gain_min,
            wait_max: baseline.wait / f64::from(baseline.count) * WAIT_FACTOR_MAX,
            lead: None,
            has_won: false,
        })
    }
}

impl Trial {
    /// Returns whether it needs no new baseline: an append never beats a journal without a queue.
    fn is_unbeatable(&self, load: Load) -> bool {
        self.route == Route::All && !load.is_mostly_queued() && !load.is_mostly_medium
    }

    /// Returns `None` if the trial has lost its lead.
    fn after(self, load: Load) -> Option<Trial> {
        if load.is_growing {
            return Some(self);
        }
        let gain = (load.byte_rate / self.rate_min).min(self.wait_max / load.wait) - 1.0;
        let lead = self.lead.map_or(LEAD_INITIAL, |it| it + gain);
        (lead > 0.0).then_some(Trial {
            lead: Some(lead.min(LEAD_MAX)),
            has_won: self.has_won || lead >= LEAD_MAX,
            ..self
        })
    }
}
