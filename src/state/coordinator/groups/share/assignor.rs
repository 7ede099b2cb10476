//! The `simple` assignor of share groups.

use std::ops::Range;

/// Returns which of a topic's partitions one of its subscribers consumes, both by position.
///
/// The members divide the partitions like a line into equal parts, and each member gets every
/// partition that its part touches. Every member and every partition is used, and the load can be
/// even for any two counts. A member that joins or leaves moves the other parts only slightly.
pub(super) fn partitions_of(
    member: usize,
    member_count: usize,
    partition_count: usize,
) -> Range<usize> {
    member * partition_count / member_count..((member + 1) * partition_count).div_ceil(member_count)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_member_and_partition_is_used_evenly() {
        for (members, partitions) in (1..40).flat_map(|m| (1..40).map(move |p| (m, p))) {
            let mut sharers = vec![0; partitions];
            for member in 0..members {
                let range = partitions_of(member, members, partitions);
                let least = partitions.div_ceil(members);
                assert!(
                    (least..=least + 1).contains(&range.len()),
                    "{members} {partitions}"
                );
                range.for_each(|partition| sharers[partition] += 1);
            }
            let least = members.div_ceil(partitions);
            let is_even = sharers
                .iter()
                .all(|count| (least..=least + 1).contains(count));
            assert!(is_even, "{members} {partitions}: {sharers:?}");
            if members % partitions == 0 || partitions % members == 0 {
                assert_eq!(sharers, vec![least; partitions]);
            }
        }
    }
}
