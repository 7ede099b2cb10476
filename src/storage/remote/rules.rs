//! Which objects that no manifest lists may be deleted. These functions have no I/O and no clock.

use std::collections::BTreeSet;

use super::keys::{ManifestName, SegmentId, Term};
use super::manifest::Manifest;
use crate::io::store::KeyPage;

/// What becomes of an unlisted segment that is not in quarantine.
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
