//! Which orphans and deleted topics may leave the store. These functions have no I/O and no clock.

use std::collections::BTreeSet;

use ringlog_io::store::KeyPage;

use super::keys::{ManifestName, SegmentId, Term};
use super::manifest::Manifest;

/// The action for an unlisted segment that is not in quarantine.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Fate {
    Deleted,
    Kept,
    /// It is deleted if its index ends at or before the manifest's start.
    ByIndex,
}

/// The leader that collects orphans, with its confirmed manifest.
pub(super) struct Collector<'a> {
    pub(super) term: Term,
    pub(super) manifest: &'a Manifest,
    pub(super) is_purging: bool,
}

impl Collector<'_> {
    pub(super) fn is_orphan(&self, id: SegmentId) -> bool {
        id.term <= self.term && !self.manifest.contains(id)
    }

    pub(super) fn fate(&self, id: SegmentId, is_in_gap: bool) -> Fate {
        assert!(self.is_orphan(id), "listed segments and a successor's stay");
        if self.is_purging || id.term == self.term {
            return Fate::Deleted;
        }
        let start = self.manifest.start_offset();
        if is_in_gap || id.base_offset >= start {
            return Fate::Kept;
        }
        // An interrupted upload has no index, but its records precede those of later leaders.
        let uploader = (id.term.generation, id.term.leader_epoch);
        match self.manifest.epochs.epoch_for_offset(start - 1) {
            Some(epoch) if (self.term.generation, epoch) > uploader => Fate::Deleted,
            _ => Fate::ByIndex,
        }
    }
}

/// Returns whether objects that arrived after their topic's deletion may be more than the late
/// uploads of its last leaders.
pub(super) fn may_be_foreign(page: &KeyPage, last_terms: &BTreeSet<Term>) -> bool {
    let mut terms = page.keys.iter().filter_map(|key| {
        let manifest = ManifestName::parse(key).filter(|it| it.sequence.is_some());
        manifest
            .map(|it| it.term)
            .or(SegmentId::parse(key).map(|it| it.term))
    });
    !page.is_last || terms.any(|it| !last_terms.contains(&it))
}

/// The evidence so far about the objects of a deleted topic.
pub(super) struct DeletedTopic {
    /// A later generation has claimed the partitions.
    pub(super) is_taken_over: bool,
    /// The key of an object that holds back the deletion.
    pub(super) hold: Option<String>,
    /// This node has inspected the origin of the objects, or an operator had the choice.
    pub(super) is_inspected: bool,
    /// Why a borrower needs the objects, once the descriptors have been read.
    pub(super) borrowed: Option<Option<String>>,
    pub(super) copy_hold: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum DeletionStep<'a> {
    /// Only the topic's own descriptor goes.
    LeaveToOwner,
    Inspect,
    ReadBorrowers,
    /// Wait until an operator deletes the object with this key.
    AwaitOperator(&'a str),
    /// Wait for this reason.
    Hold(&'a str),
    Delete,
}

impl DeletedTopic {
    pub(super) fn next_step(&self) -> DeletionStep<'_> {
        match (&self.hold, &self.borrowed, &self.copy_hold) {
            _ if self.is_taken_over => DeletionStep::LeaveToOwner,
            (Some(key), ..) => DeletionStep::AwaitOperator(key),
            _ if !self.is_inspected => DeletionStep::Inspect,
            (_, None, _) => DeletionStep::ReadBorrowers,
            (_, Some(Some(reason)), _) | (.., Some(reason)) => DeletionStep::Hold(reason),
            (None, Some(None), None) => DeletionStep::Delete,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::remote::PartitionKeys;

    fn id(base_offset: i64, leader_epoch: i32) -> SegmentId {
        let term = Term {
            leader_epoch,
            ..Term::default()
        };
        SegmentId {
            base_offset,
            term,
            number: 0,
        }
    }

    #[test]
    fn an_earlier_leaders_orphan_stays_until_it_has_provably_expired() {
        let mut manifest = Manifest::empty(20);
        manifest.epochs.assign(3, 15);
        for (case, orphan, is_in_gap, is_purging, expected) in [
            ("own", id(30, 5), false, false, Fate::Deleted),
            ("live", id(20, 2), false, false, Fate::Kept),
            ("purged", id(20, 2), true, true, Fate::Deleted),
            ("expired epoch", id(10, 2), false, false, Fate::Deleted),
            ("in a gap", id(10, 2), true, false, Fate::Kept),
            ("epoch of the start", id(10, 3), false, false, Fate::ByIndex),
        ] {
            let collector = Collector {
                term: id(0, 5).term,
                manifest: &manifest,
                is_purging,
            };
            assert_eq!(collector.fate(orphan, is_in_gap), expected, "{case}");
            assert!(!collector.is_orphan(id(0, 6)));
        }
    }

    #[test]
    fn a_topic_is_deleted_only_after_every_hold_is_ruled_out() {
        use DeletionStep::*;
        let (free, lent, copy) = (Some(None), Some(Some("lent")), Some("copy"));
        for (is_taken_over, hold, is_inspected, borrowed, copy_hold, expected) in [
            (false, None, true, free, None, Delete),
            (true, None, true, free, None, LeaveToOwner),
            (true, Some("key"), false, None, copy, LeaveToOwner),
            (false, Some("key"), true, free, None, AwaitOperator("key")),
            (false, Some("key"), false, None, copy, AwaitOperator("key")),
            (false, None, false, free, None, Inspect),
            (false, None, false, None, copy, Inspect),
            (false, None, true, None, None, ReadBorrowers),
            (false, None, true, lent, None, Hold("lent")),
            (false, None, true, lent, copy, Hold("lent")),
            (false, None, true, free, copy, Hold("copy")),
        ] {
            let topic = DeletedTopic {
                is_taken_over,
                hold: hold.map(String::from),
                is_inspected,
                borrowed: borrowed.map(|it| it.map(String::from)),
                copy_hold: copy_hold.map(String::from),
            };
            assert_eq!(topic.next_step(), expected);
        }
    }

    #[test]
    fn arrivals_are_held_unless_the_last_leaders_wrote_them() {
        let keys = PartitionKeys::new("t.id", 0);
        let manifest = |sequence| {
            keys.manifest(ManifestName {
                term: id(0, 4).term,
                sequence,
            })
        };
        for (key, is_last, expected) in [
            (keys.index(id(0, 5)), true, false),
            (keys.index(id(0, 5)), false, true),
            (keys.index(id(0, 4)), true, true),
            (manifest(Some(0)), true, true),
            (manifest(None), true, false),
        ] {
            let page = KeyPage {
                keys: vec![key.clone()],
                is_last,
            };
            assert_eq!(
                may_be_foreign(&page, &[id(0, 5).term].into()),
                expected,
                "{key}"
            );
        }
    }
}
