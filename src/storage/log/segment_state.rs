//! The phases of a segment, as one value without I/O.

/// How far a segment's file is from its final form.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Phase {
    /// A power loss can still remove its name or its producer snapshot.
    Creating,
    Open,
    /// Durable, truncated to its batches, and with its index files.
    Sealed,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Presence {
    Present,
    /// The last attempt to open the file did not find it.
    Missing,
    /// The log no longer has it. Running reads keep their files, and no new read may open one.
    Dropped,
}

/// Work on the file after the end of its batches. Nothing else may truncate the file meanwhile.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Preparation {
    None,
    /// Allocating, which changes no data.
    Growing,
    /// No write may start.
    Trimming,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct SegmentState {
    pub(super) phase: Phase,
    pub(super) presence: Presence,
    pub(super) preparation: Preparation,
}

impl SegmentState {
    pub(super) fn new(phase: Phase) -> SegmentState {
        SegmentState {
            phase,
            presence: Presence::Present,
            preparation: Preparation::None,
        }
    }

    pub(super) fn name_synced(&mut self) {
        assert_ne!(
            self.phase,
            Phase::Sealed,
            "a segment is created before it is sealed"
        );
        self.phase = Phase::Open;
    }

    pub(super) fn seal(&mut self) {
        assert_eq!(
            self.preparation,
            Preparation::None,
            "a sealed file never changes"
        );
        self.phase = Phase::Sealed;
    }

    pub(super) fn reopen(&mut self) {
        assert_ne!(
            self.presence,
            Presence::Dropped,
            "a dropped segment stays dropped"
        );
        if self.phase == Phase::Sealed {
            self.phase = Phase::Open;
        }
    }

    pub(super) fn set_missing(&mut self, is_missing: bool) {
        self.presence = match self.presence {
            Presence::Dropped => Presence::Dropped,
            _ if is_missing => Presence::Missing,
            _ => Presence::Present,
        };
    }
}

/// What a segment has allocated ahead.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) enum Allocation {
    #[default]
    None,
    /// The segment's size at the last check for idleness.
    Ahead { checked_size: u64 },
    /// The file system has rejected it; the next segment tries again.
    Rejected,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn later_events_do_not_undo_a_drop() {
        let mut state = SegmentState::new(Phase::Open);
        state.presence = Presence::Dropped;
        state.set_missing(false);
        assert_eq!(state.presence, Presence::Dropped);
    }
}
