//! The input and output of every assignor.

/// A group member as an assignor sees it.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Member {
    /// Indexes of the subscribed topics, sorted.
    pub topics: Vec<usize>,
    /// The `(topic, partition)` pairs that the member claims. Claims to unknown partitions and
    /// unsubscribed topics are ignored. If several members claim a partition, the first one wins.
    pub owned: Vec<(usize, i32)>,
}

/// The sorted `(topic, partition)` pairs of each member, in the members' order.
pub type Assignment = Vec<Vec<(usize, i32)>>;

/// Lists each topic's subscribers in ascending order. A topic without partitions has none.
pub(super) fn subscribers(partition_counts: &[i32], members: &[Member]) -> Vec<Vec<usize>> {
    let mut subscribers = vec![Vec::new(); partition_counts.len()];
    for (index, member) in members.iter().enumerate() {
        for &topic in &member.topics {
            let has_partitions = partition_counts.get(topic).is_some_and(|count| *count > 0);
            if has_partitions && subscribers[topic].last() != Some(&index) {
                subscribers[topic].push(index);
            }
        }
    }
    subscribers
}
