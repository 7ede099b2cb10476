//! The rack rule: no move makes more of a partition's replicas share a rack.
//!
//! The rule compares two placements and ignores which brokers are up, so a restart cannot relax it.

use std::collections::{BTreeMap, BTreeSet};

use ringlog_protocol::types::NodeId;
use ringlog_state::metadata::MetadataImage;

/// The racks of the registered brokers. A broker without one shares a rack with no other.
#[derive(Debug)]
pub struct Racks {
    indexes: BTreeMap<NodeId, usize>,
    count: usize,
}

impl Racks {
    pub fn new<'a>(brokers: impl Iterator<Item = (NodeId, Option<&'a str>)>) -> Racks {
        let mut names = BTreeMap::new();
        let indexes = BTreeMap::from_iter(brokers.filter_map(|(id, rack)| {
            let next = names.len();
            Some((id, *names.entry(rack?).or_insert(next)))
        }));
        Racks {
            indexes,
            count: names.len(),
        }
    }

    pub fn of(image: &MetadataImage) -> Racks {
        Racks::new(image.brokers().map(|it| (it.node_id, it.rack.as_deref())))
    }

    /// Counts the pairs of replicas that share a rack.
    pub fn shared_pairs(&self, replicas: &[NodeId]) -> usize {
        let racks = || replicas.iter().filter_map(|id| self.indexes.get(id));
        let earlier = |(index, rack)| racks().take(index).filter(|it| *it == rack).count();
        racks().enumerate().map(earlier).sum()
    }

    /// Returns whether a change of replicas breaks the rule. It does not if the rack of a removed
    /// replica is unknown.
    pub fn is_worse(&self, from: &[NodeId], to: &[NodeId]) -> bool {
        self.shared_pairs(to) > self.shared_pairs(from)
            && from
                .iter()
                .all(|id| to.contains(id) || self.indexes.contains_key(id))
    }

    /// Returns whether two replicas share a rack while another rack has none.
    pub fn is_crowded(&self, replicas: &[NodeId]) -> bool {
        let used = replicas.iter().filter_map(|id| self.indexes.get(id));
        self.shared_pairs(replicas) > 0 && BTreeSet::from_iter(used).len() < self.count
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn placements_are_compared_by_the_replicas_that_share_a_rack() {
        let racks = Racks::new((1..).zip(["a", "a", "a", "b", "b", "c"].map(Some)));
        for (from, to, is_worse, is_crowded) in [
            (&[1, 4, 6][..], &[2, 4, 6][..], false, false),
            (&[1, 4, 6], &[5, 4, 6], true, true),
            (&[1, 2, 4], &[1, 5, 4], false, true),
            (&[1, 2, 4, 5], &[1, 2, 4, 3], true, true),
            (&[1, 2, 4, 5], &[1, 2, 4, 6], false, false),
            (&[1, 4, 9], &[1, 4, 5], false, true),
            (&[1, 4, 9], &[1, 2, 9], true, true),
        ] {
            let found = (racks.is_worse(from, to), racks.is_crowded(to));
            assert_eq!(found, (is_worse, is_crowded), "{from:?} to {to:?}");
        }
    }
}
