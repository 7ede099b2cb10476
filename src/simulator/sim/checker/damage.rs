//! What a damaged disk may do to one partition: some offsets cannot be read any more, and recovery
//! may cut the log there, if it says so. Nobody ever reads anything else than what was written.

use std::ops::Range;

use ringlog_base::types::Offset;

/// Something in a log file that is not as it was written.
#[derive(Clone, Debug)]
pub(in crate::sim) struct Damage {
    /// From the first batch that is touched to the end of its segment: what lies behind the batch
    /// may be found only through it.
    pub(in crate::sim) unreadable: Range<Offset>,
    /// The first batch from which on there are zeros up to the end of the segment, so that nothing
    /// in it shows that there was more. [`Offset::MAX`] if there is none.
    pub(in crate::sim) silent_from: Offset,
    /// Nothing in a later segment shows it either.
    pub(in crate::sim) is_newest: bool,
}

impl Damage {
    /// Of the file that says where recovery begins: no record is touched. Recovery may begin
    /// earlier, or the log stay closed, if somebody is told.
    pub(in crate::sim) fn of_checkpoint() -> Damage {
        Damage {
            unreadable: Offset::MAX..Offset::MAX,
            silent_from: Offset::MAX,
            is_newest: false,
        }
    }

    /// Whether records that were deleted may be back.
    pub(super) fn brings_back(&self) -> bool {
        self.unreadable.start == Offset::MAX
    }
}

/// All that has befallen a partition.
#[derive(Debug, Default)]
pub(in crate::sim) struct Damages {
    all: Vec<Damage>,
    /// Since the last start that served.
    unjudged: Vec<Damage>,
    /// The broker has told of it, with file and place.
    is_reported: bool,
}

impl Damages {
    pub(super) fn add(&mut self, damage: Damage) {
        if damage.is_newest {
            self.ends_before(damage.silent_from);
        }
        self.all.push(damage.clone());
        self.unjudged.push(damage);
    }

    /// Zeros are all that is left from `offset` on. If a segment began there, the one before it
    /// is the newest that shows anything, and nothing shows what it has lost at its end.
    fn ends_before(&mut self, offset: Offset) {
        for damage in &mut self.all {
            if !damage.is_newest && damage.unreadable.end == offset {
                damage.is_newest = true;
                self.unjudged.push(damage.clone());
            }
        }
    }

    /// The recovery point goes back. It may have been all that showed that a lost write was not the
    /// log's end, if no record from there on was seen since: none was from `seen_end` on.
    pub(super) fn judge_again(&mut self, seen_end: Offset) {
        let at_end = self.all.iter().filter(|damage| damage.is_newest);
        let silent = at_end.filter(|damage| (seen_end..Offset::MAX).contains(&damage.silent_from));
        self.unjudged.extend(silent.cloned());
    }

    /// Whether a segment is among what is damaged.
    pub(super) fn touch_records(&self) -> bool {
        !self.all.iter().all(Damage::brings_back)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    pub(super) fn reported(&mut self) {
        self.is_reported = true;
    }

    pub(super) fn is_reported(&self) -> bool {
        self.is_reported
    }

    /// Where reading may go on if it fails at `offset`; `None` where it may not fail.
    pub(super) fn readable_behind(&self, offset: Offset) -> Option<Offset> {
        let here = self.all.iter().map(|damage| &damage.unreadable);
        let here = here.filter(|unreadable| unreadable.contains(&offset));
        here.map(|unreadable| unreadable.end).max()
    }

    /// A broker serves, and recovery has told of a cut at `cut_end` or of none: from which offset
    /// on records may be gone.
    pub(super) fn judge(&mut self, cut_end: Option<Offset>) -> Option<Offset> {
        let unjudged = std::mem::take(&mut self.unjudged);
        let silent = unjudged.iter().filter(|damage| damage.is_newest);
        let silent = silent.map(|damage| damage.silent_from);
        let silent = silent.filter(|&from| from < Offset::MAX).min();
        let Some(cut_end) = cut_end else {
            return silent;
        };
        let starts = self.all.iter().map(|damage| damage.unreadable.start);
        let cut = starts.min().map(|start| start.max(cut_end));
        [silent, cut].into_iter().flatten().min()
    }

    /// The log may end at `offset` now, or anywhere behind it: what is appended there goes into the
    /// segment that has the end, and may be found only through what is damaged of it.
    pub(super) fn may_end_from(&mut self, offset: Offset) {
        for damage in self.all.iter_mut().chain(&mut self.unjudged) {
            if damage.unreadable.end >= offset {
                damage.unreadable.end = Offset::MAX;
                damage.is_newest = true;
            }
        }
    }

    /// What was behind damage may be gone, and with it what showed that.
    pub(super) fn power_cut(&mut self) {
        for damage in &mut self.unjudged {
            if damage.is_newest {
                damage.silent_from = damage.unreadable.start;
            }
        }
    }
}
