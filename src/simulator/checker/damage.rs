//! The permitted effects of disk corruption on one partition. Some offsets may become unreadable,
//! and recovery may truncate the log there if it reports that. No reader ever gets data other than
//! what was written.

use std::ops::Range;

use ringlog_protocol::types::Offset;

/// One corruption of a log file.
#[derive(Clone, Debug)]
pub(crate) struct Corruption {
    /// From the first affected batch to the end of its segment, because later batches may be
    /// reachable only through that one.
    pub(crate) unreadable: Range<Offset>,
    /// The first batch from which the segment has only zeros, so that nothing in it shows the loss.
    /// [`Offset::MAX`] if there is none.
    pub(crate) silent_from: Offset,
    /// No later segment shows the loss either.
    pub(crate) is_newest: bool,
}

impl Corruption {
    /// Corruption of the recovery checkpoint, which affects no record. Recovery may begin earlier,
    /// or the log may stay offline, provided that this is reported.
    pub(crate) fn of_checkpoint() -> Corruption {
        Corruption {
            unreadable: Offset::MAX..Offset::MAX,
            silent_from: Offset::MAX,
            is_newest: false,
        }
    }

    /// Returns whether deleted records may reappear.
    pub(super) fn brings_back(&self) -> bool {
        self.unreadable.start == Offset::MAX
    }
}

/// All corruption of one partition.
#[derive(Debug, Default)]
pub(crate) struct Corruptions {
    all: Vec<Corruption>,
    /// The corruption since a broker last began to serve.
    unjudged: Vec<Corruption>,
    /// The broker has reported the corruption, with its file and position.
    is_reported: bool,
}

impl Corruptions {
    pub(super) fn add(&mut self, corruption: Corruption) {
        if corruption.is_newest {
            self.ends_before(corruption.silent_from);
        }
        self.all.push(corruption.clone());
        self.unjudged.push(corruption);
    }

    /// Records that only zeros remain from `offset` on. If a segment began there, the previous one
    /// is now the newest with data, and nothing shows a loss at its end.
    fn ends_before(&mut self, offset: Offset) {
        for corruption in &mut self.all {
            if !corruption.is_newest && corruption.unreadable.end == offset {
                corruption.is_newest = true;
                self.unjudged.push(corruption.clone());
            }
        }
    }

    /// Handles a recovery point that has moved back. It may have been the only evidence that a lost
    /// write was not the log's end, unless a later record was seen since. No record was seen from
    /// `seen_end` on.
    pub(super) fn judge_again(&mut self, seen_end: Offset) {
        let at_end = self.all.iter().filter(|corruption| corruption.is_newest);
        let silent =
            at_end.filter(|corruption| (seen_end..Offset::MAX).contains(&corruption.silent_from));
        self.unjudged.extend(silent.cloned());
    }

    /// Returns whether any segment is corrupt.
    pub(super) fn touch_records(&self) -> bool {
        !self.all.iter().all(Corruption::brings_back)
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

    /// Returns where reading may resume after a failure at `offset`, or `None` if it must not fail
    /// there.
    pub(super) fn readable_after(&self, offset: Offset) -> Option<Offset> {
        let here = self.all.iter().map(|corruption| &corruption.unreadable);
        let here = here.filter(|unreadable| unreadable.contains(&offset));
        here.map(|unreadable| unreadable.end).max()
    }

    /// Returns the offset from which records may be lost, once a broker serves. `truncated_end` is
    /// where recovery has reported a truncation, if it has.
    pub(super) fn judge(&mut self, truncated_end: Option<Offset>) -> Option<Offset> {
        let unjudged = std::mem::take(&mut self.unjudged);
        let silent = unjudged.iter().filter(|corruption| corruption.is_newest);
        let silent = silent.map(|corruption| corruption.silent_from);
        let silent = silent.filter(|&from| from < Offset::MAX).min();
        let Some(truncated_end) = truncated_end else {
            return silent;
        };
        let starts = self
            .all
            .iter()
            .map(|corruption| corruption.unreadable.start);
        let cut = starts.min().map(|start| start.max(truncated_end));
        [silent, cut].into_iter().flatten().min()
    }

    /// Records that the log may now end at or after `offset`. New records go into the segment that
    /// has the end, and may be reachable only through its corrupt part.
    pub(super) fn may_end_from(&mut self, offset: Offset) {
        for corruption in self.all.iter_mut().chain(&mut self.unjudged) {
            if corruption.unreadable.end >= offset {
                corruption.unreadable.end = Offset::MAX;
                corruption.is_newest = true;
            }
        }
    }

    /// A power cut may remove the data after a corruption, which was the evidence for it.
    pub(super) fn power_cut(&mut self) {
        for corruption in &mut self.unjudged {
            if corruption.is_newest {
                corruption.silent_from = corruption.unreadable.start;
            }
        }
    }
}
