//! The round-robin assignor.

use super::member::{Assignment, Member, subscribers};

/// Assigns each partition to the next member that subscribes to its topic, like Kafka's
/// `RoundRobinAssignor`. The caller orders the topics and the members.
pub fn round_robin(partition_counts: &[i32], members: &[Member]) -> Assignment {
    let mut assignment = vec![Vec::new(); members.len()];
    let mut next_member = 0;
    for (topic, subscribers) in subscribers(partition_counts, members).iter().enumerate() {
        let first = subscribers.partition_point(|member| *member < next_member);
        let turns = subscribers.iter().cycle().skip(first);
        for (partition, &member) in (0..partition_counts[topic]).zip(turns) {
            assignment[member].push((topic, partition));
            next_member = member + 1;
        }
    }
    assignment
}
