//! The phases of a segment, as one value without I/O.

use std::ops::Range;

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

/// The plain writes that have completed since the last flush was submitted.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Unflushed {
    None,
    /// A device flush makes them durable (rule 5).
    InCoveredBlocks,
    /// They need a sync of the file.
    InNewBlocks,
}

/// Work on the file after the end of its batches. Nothing else may truncate the file meanwhile.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Preparation {
    None,
    /// Allocating or syncing, which changes no data.
    Growing,
    /// Writing zeros or the write mark.
    Writing {
        from: u64,
        to: u64,
    },
    Trimming,
}

impl Preparation {
    /// Returns whether a write of these whole units must wait.
    pub(super) fn blocks(self, units: Range<u64>) -> bool {
        match self {
            Preparation::None | Preparation::Growing => false,
            Preparation::Writing { from, to } => units.start < to && from < units.end,
            Preparation::Trimming => true,
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct SegmentState {
    pub(super) phase: Phase,
    pub(super) presence: Presence,
    pub(super) unflushed: Unflushed,
    pub(super) preparation: Preparation,
}

impl SegmentState {
    pub(super) fn new(phase: Phase) -> SegmentState {
        SegmentState {
            phase,
            presence: Presence::Present,
            unflushed: Unflushed::None,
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

    /// Records a completed plain write. Returns whether it is the first since the last flush.
    pub(super) fn add_unflushed(&mut self, write: Unflushed) -> bool {
        let before = self.unflushed;
        self.unflushed = before.max(write);
        before == Unflushed::None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_preparation_blocks_only_the_writes_that_it_could_harm() {
        let writing = Preparation::Writing { from: 8, to: 16 };
        assert_eq!(
            [0..8, 4..12, 12..20, 16..20].map(|it| writing.blocks(it)),
            [false, true, true, false]
        );
        assert!(Preparation::Trimming.blocks(0..4) && !Preparation::Growing.blocks(0..4));
    }

    #[test]
    fn later_events_undo_neither_a_drop_nor_the_need_for_a_file_sync() {
        let mut state = SegmentState::new(Phase::Open);
        assert!(state.add_unflushed(Unflushed::InNewBlocks));
        assert!(!state.add_unflushed(Unflushed::InCoveredBlocks));
        state.presence = Presence::Dropped;
        state.set_missing(false);
        assert_eq!(
            (state.unflushed, state.presence),
            (Unflushed::InNewBlocks, Presence::Dropped)
        );
    }
}
