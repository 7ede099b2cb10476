//! The sticky assignor: the client's `sticky` and `cooperative-sticky`, and the broker's `uniform`.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use super::member::{Assignment, Member, subscribers};
use super::shares::Shares;

/// The owner of each partition, indexed by topic and partition. Unsubscribed topics are empty.
pub(super) type Owners = Vec<Vec<Option<usize>>>;

/// Balances the members' partition counts while keeping partitions with their owners.
///
/// With equal subscriptions, counts differ by at most one and the fewest possible partitions move.
/// This takes O(n log members) time, where n counts partitions, claims and subscribed topics.
///
/// With unequal subscriptions, the goal is Kafka's: no member holds a partition that a subscriber
/// with at least two fewer partitions could take. [`Shares::balance`] states the bound on the work.
/// If the bound is reached, the assignment is complete but less even, and the next call continues
/// from it. In both cases, an assignment that is already complete and balanced does not change.
pub fn sticky(partition_counts: &[i32], members: &[Member]) -> Assignment {
    let subscribers = subscribers(partition_counts, members);
    let mut owners = valid_claims(partition_counts, members, &subscribers);
    let mut subscribed = subscribers.iter().filter(|list| !list.is_empty());
    if let Some(first) = subscribed.next() {
        if subscribed.all(|list| list == first) {
            assign_evenly(&mut owners, first, members.len());
        } else {
            let mut shares = Shares::new(&owners, &subscribers, members.len());
            shares.balance();
            shares.apply(&mut owners);
        }
    }
    by_member(&owners, members.len())
}

fn valid_claims(
    partition_counts: &[i32],
    members: &[Member],
    subscribers: &[Vec<usize>],
) -> Owners {
    let mut owners: Owners = (partition_counts.iter().zip(subscribers))
        .map(|(&count, list)| vec![None; if list.is_empty() { 0 } else { count as usize }])
        .collect();
    for (index, member) in members.iter().enumerate() {
        for &(topic, partition) in &member.owned {
            let slot = (owners.get_mut(topic))
                .and_then(|partitions| partitions.get_mut(usize::try_from(partition).ok()?));
            if let Some(slot @ None) = slot
                && subscribers[topic].binary_search(&index).is_ok()
            {
                *slot = Some(index);
            }
        }
    }
    owners
}

fn by_member(owners: &Owners, member_count: usize) -> Assignment {
    let mut assignment = vec![Vec::new(); member_count];
    for (topic, partitions) in owners.iter().enumerate() {
        for (partition, owner) in (0..).zip(partitions) {
            if let Some(member) = *owner {
                assignment[member].push((topic, partition));
            }
        }
    }
    assignment
}

/// Revokes what exceeds each member's quota, then gives each free partition to the member that has
/// the fewest. All `subscribers` subscribe to the same topics.
fn assign_evenly(owners: &mut Owners, subscribers: &[usize], member_count: usize) {
    let total: usize = owners.iter().map(Vec::len).sum();
    let quota = total / subscribers.len();
    let mut larger_quotas = total % subscribers.len();
    let mut claims = by_member(owners, member_count);
    let mut by_load = BinaryHeap::with_capacity(subscribers.len());
    for &member in subscribers {
        let owned = &mut claims[member];
        let mut kept = owned.len().min(quota);
        if owned.len() > quota && larger_quotas > 0 {
            larger_quotas -= 1;
            kept += 1;
        }
        if kept < owned.len() {
            // Revoking the highest partition numbers spreads the revocations over the topics.
            owned.select_nth_unstable_by_key(kept, |&(topic, partition)| (partition, topic));
            for &(topic, partition) in &owned[kept..] {
                owners[topic][partition as usize] = None;
            }
        }
        by_load.push(Reverse((kept, member)));
    }
    for owner in owners.iter_mut().flatten().filter(|owner| owner.is_none()) {
        let mut least_loaded = by_load.peek_mut().expect("there is a subscriber");
        let Reverse((load, member)) = &mut *least_loaded;
        *owner = Some(*member);
        *load += 1;
    }
}
