//! Classifies a disk or shard by how many check periods its probes take.
//!
//! Periods are counted and not measured, so that a pause of the whole process counts as one.

/// A probe that is overdue for this many periods has stalled.
const STALLED_PERIODS: u32 = 4;

/// The timely probes in a row that end a slow or stalled state.
const RECOVERY_PROBES: u32 = 3;

#[derive(Clone, Copy, Default)]
pub(super) struct Pace {
    /// The periods that the current probe has taken.
    current: u32,
    /// The most that any has taken since the last recovery.
    worst: u32,
    timely_count: u32,
}

impl Pace {
    pub(super) fn period_passed(&mut self) {
        self.current = self.current.saturating_add(1);
        self.worst = self.worst.max(self.current);
        self.timely_count = 0;
    }

    pub(super) fn probe_ended(&mut self) {
        self.timely_count += u32::from(std::mem::take(&mut self.current) == 0);
        if self.timely_count >= RECOVERY_PROBES {
            *self = Pace::default();
        }
    }

    pub(super) fn is_slow(self) -> bool {
        self.worst > 0
    }

    pub(super) fn is_stalled(self) -> bool {
        self.worst >= STALLED_PERIODS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stall_ends_only_after_three_timely_probes_in_a_row() {
        let mut pace = Pace::default();
        let states = [0, 3, 3, 4, 0, 0, 1, 0, 0, 0].map(|periods| {
            (0..periods).for_each(|_| pace.period_passed());
            pace.probe_ended();
            u8::from(pace.is_slow()) + u8::from(pace.is_stalled())
        });
        assert_eq!(states, [0, 1, 1, 2, 2, 2, 2, 2, 2, 0]);
    }
}
