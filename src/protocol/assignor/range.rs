//! The range assignor.

use super::member::{Assignment, Member, subscribers};

/// Divides each topic into consecutive ranges, one per subscriber, like Kafka's `RangeAssignor`.
///
/// The first subscribers get one more partition if the count does not divide evenly. Topics with
/// equal partition counts and subscribers are co-partitioned. The caller orders the members.
pub fn range(partition_counts: &[i32], members: &[Member]) -> Assignment {
    let mut assignment = vec![Vec::new(); members.len()];
    for (topic, subscribers) in subscribers(partition_counts, members).iter().enumerate() {
        let mut partitions = 0..partition_counts[topic];
        let count = partitions.len();
        for (rank, &member) in subscribers.iter().enumerate() {
            let quota = count / subscribers.len() + usize::from(rank < count % subscribers.len());
            let range = partitions.by_ref().take(quota);
            assignment[member].extend(range.map(|partition| (topic, partition)));
        }
    }
    assignment
}
