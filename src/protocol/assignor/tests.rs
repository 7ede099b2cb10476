//! The examples in the documentation of Kafka's assignors, and properties of random groups.

use std::collections::BTreeSet;

use fastrand::Rng;

use super::{Assignment, Member, range, round_robin, sticky};

const SEEDS: u64 = 1000;

fn member(topics: &[usize], owned: &[(usize, i32)]) -> Member {
    Member {
        topics: topics.to_vec(),
        owned: owned.to_vec(),
    }
}

fn nested_subscriptions() -> [Member; 3] {
    [&[0][..], &[0, 1], &[0, 1, 2]].map(|topics| member(topics, &[]))
}

fn owning(members: &[Member], assignment: &Assignment) -> Vec<Member> {
    (members.iter().zip(assignment))
        .map(|(old, owned)| member(&old.topics, owned))
        .collect()
}

/// Counts the claims that the assignment does not keep.
fn revoked(members: &[Member], assignment: &Assignment) -> usize {
    (members.iter().zip(assignment))
        .flat_map(|(old, new)| old.owned.iter().filter(|p| new.binary_search(p).is_err()))
        .count()
}

/// Generates topics and members whose claims include stale, invalid and repeated ones.
fn random_group(random: &mut Rng, equal: bool) -> (Vec<i32>, Vec<Member>) {
    let counts: Vec<i32> = (0..random.usize(1..7)).map(|_| random.i32(0..20)).collect();
    let members = (0..random.usize(1..9))
        .map(|_| Member {
            topics: (0..=counts.len())
                .filter(|_| equal || random.bool())
                .collect(),
            owned: (0..random.usize(0..40))
                .map(|_| (random.usize(0..8), random.i32(-1..21)))
                .collect(),
        })
        .collect();
    (counts, members)
}

fn assert_complete(counts: &[i32], members: &[Member], assignment: &Assignment) {
    assert_eq!(assignment.len(), members.len());
    for (member, partitions) in members.iter().zip(assignment) {
        assert!(partitions.is_sorted());
        assert!(partitions.iter().all(|p| member.topics.contains(&p.0)));
    }
    let expected: Vec<(usize, i32)> = (0..counts.len())
        .filter(|topic| members.iter().any(|member| member.topics.contains(topic)))
        .flat_map(|topic| (0..counts[topic]).map(move |partition| (topic, partition)))
        .collect();
    let mut assigned = assignment.concat();
    assigned.sort_unstable();
    assert_eq!(assigned, expected);
}

fn assert_balanced(members: &[Member], assignment: &Assignment) {
    for held in assignment {
        for (other, fewer) in members.iter().zip(assignment) {
            let could_take = || held.iter().any(|p| other.topics.contains(&p.0));
            assert!(
                held.len() < fewer.len() + 2 || !could_take(),
                "{assignment:?}"
            );
        }
    }
}

#[test]
fn range_matches_kafkas_example() {
    let members = vec![member(&[0, 1], &[]); 2];
    let expected = [vec![(0, 0), (0, 1), (1, 0), (1, 1)], vec![(0, 2), (1, 2)]];
    assert_eq!(range(&[3, 3], &members), expected);
}

#[test]
fn round_robin_matches_kafkas_examples() {
    let members = vec![member(&[0, 1], &[]); 2];
    let expected = [[(0, 0), (0, 2), (1, 1)], [(0, 1), (1, 0), (1, 2)]];
    assert_eq!(round_robin(&[3, 3], &members), expected);

    let last = vec![(1, 1), (2, 0), (2, 1), (2, 2)];
    let expected = [vec![(0, 0)], vec![(1, 0)], last];
    assert_eq!(round_robin(&[1, 2, 3], &nested_subscriptions()), expected);
}

#[test]
fn sticky_matches_kafkas_example_with_equal_subscriptions() {
    let members = vec![member(&[0, 1, 2, 3], &[]); 3];
    let first = sticky(&[2; 4], &members);
    assert_eq!(first[0], [(0, 0), (1, 1), (3, 0)]);
    assert_eq!(first[1], [(0, 1), (2, 0), (3, 1)]);
    assert_eq!(first[2], [(1, 0), (2, 1)]);

    let mut members = owning(&members, &first);
    members.remove(1);
    let second = sticky(&[2; 4], &members);
    assert_eq!(second[0], [(0, 0), (1, 1), (2, 0), (3, 0)]);
    assert_eq!(second[1], [(0, 1), (1, 0), (2, 1), (3, 1)]);
}

#[test]
fn sticky_matches_kafkas_example_with_unequal_subscriptions() {
    let members = nested_subscriptions();
    let first = sticky(&[1, 2, 3], &members);
    let last = vec![(2, 0), (2, 1), (2, 2)];
    assert_eq!(first, [vec![(0, 0)], vec![(1, 0), (1, 1)], last.clone()]);

    let second = sticky(&[1, 2, 3], &owning(&members, &first)[1..]);
    assert_eq!(second, [vec![(0, 0), (1, 0), (1, 1)], last]);
}

#[test]
fn sticky_gives_a_contested_partition_to_the_first_valid_claim() {
    let claim = [(0, 0)];
    let members = [member(&[], &claim), member(&[0], &[]), member(&[0], &claim)];
    assert_eq!(sticky(&[1], &members), [vec![], vec![], vec![(0, 0)]]);
    let members = [member(&[0], &[(0, 1)]), member(&[0], &[(0, 1)])];
    assert_eq!(sticky(&[2], &members), [[(0, 1)], [(0, 0)]]);
}

#[test]
fn sticky_revokes_from_every_topic() {
    let all = [(0, 0), (0, 1), (1, 0), (1, 1)];
    let members = [member(&[0, 1], &all), member(&[0, 1], &[])];
    assert_eq!(sticky(&[2, 2], &members)[1], [(0, 1), (1, 1)]);
}

#[test]
fn sticky_revokes_only_what_a_new_member_with_another_subscription_needs() {
    let whole = |topic| (0..12).map(|p| (topic, p)).collect::<Vec<_>>();
    let members = [
        member(&[0, 1], &whole(0)),
        member(&[0, 1], &whole(1)),
        member(&[0, 1, 2], &[]),
    ];
    assert_eq!(revoked(&members, &sticky(&[12, 12, 3], &members)), 6);
}

#[test]
fn every_subscribed_partition_is_assigned_once() {
    for assignor in [range, round_robin, sticky] {
        assert!(assignor(&[3], &[]).is_empty());
        let odd = [member(&[0, 1, 1, 9], &[(0, 0)])];
        assert_eq!(assignor(&[-1, 1], &odd), [[(1, 0)]]);
        for seed in 0..SEEDS {
            let (counts, members) = random_group(&mut Rng::with_seed(seed), seed % 4 == 0);
            assert_complete(&counts, &members, &assignor(&counts, &members));
        }
    }
}

#[test]
fn sticky_is_balanced_and_keeps_a_balanced_assignment() {
    for seed in 0..SEEDS {
        let (counts, members) = random_group(&mut Rng::with_seed(seed), seed % 4 == 0);
        let assignment = sticky(&counts, &members);
        assert_balanced(&members, &assignment);
        let again = sticky(&counts, &owning(&members, &assignment));
        assert_eq!(again, assignment, "seed {seed}");
    }
}

#[test]
fn sticky_moves_the_fewest_partitions_with_equal_subscriptions() {
    for seed in 0..SEEDS {
        let (counts, mut members) = random_group(&mut Rng::with_seed(seed), true);
        let mut claimed = BTreeSet::new();
        for member in &mut members {
            member.owned.retain(|&(topic, partition)| {
                (0..*counts.get(topic).unwrap_or(&0)).contains(&partition)
                    && claimed.insert((topic, partition))
            });
        }
        let total = counts.iter().sum::<i32>() as usize;
        let (quota, larger_quotas) = (total / members.len(), total % members.len());
        let excess = members.iter().map(|m| m.owned.len().saturating_sub(quota));
        let above_quota = excess.clone().filter(|excess| *excess > 0).count();
        let fewest = excess.sum::<usize>() - above_quota.min(larger_quotas);
        let moved = revoked(&members, &sticky(&counts, &members));
        assert_eq!(moved, fewest, "seed {seed}");
    }
}

/// A cooperative rebalance withholds moved partitions for one round, then assigns again.
#[test]
fn cooperative_rounds_converge() {
    for seed in 0..SEEDS {
        let equal = seed % 4 == 0;
        let (counts, members) = random_group(&mut Rng::with_seed(seed), equal);
        let mut first = sticky(&counts, &members[1..]);
        first.insert(0, Vec::new());
        let mut members = owning(&members, &first);
        let converged = (0..if equal { 2 } else { 5 }).any(|_| {
            let target = sticky(&counts, &members);
            let done = revoked(&members, &target) == 0;
            let held: BTreeSet<_> = members.iter().flat_map(|m| m.owned.clone()).collect();
            for (member, mut target) in members.iter_mut().zip(target) {
                target.retain(|p| member.owned.contains(p) || !held.contains(p));
                member.owned = target;
            }
            done
        });
        assert!(converged, "seed {seed}");
    }
}

#[test]
fn sticky_assigns_large_groups() {
    let counts = [5000; 10];
    let all: Vec<usize> = (0..10).collect();
    for first_topics in [&all[..], &all[1..]] {
        let mut members = vec![member(&all, &[]); 500];
        members[0].topics = first_topics.to_vec();
        let mut members = owning(&members, &sticky(&counts, &members));
        members.extend(vec![member(&all, &[]); 500]);
        let assignment = sticky(&counts, &members);
        assert_complete(&counts, &members, &assignment);
        assert!(assignment.iter().all(|partitions| partitions.len() == 50));
        assert_eq!(revoked(&members, &assignment), 25_000);
    }
}

/// In a chain of subscriptions, load spreads slowly and balancing reaches its bound.
#[test]
fn sticky_is_complete_when_balancing_reaches_its_bound() {
    let counts: Vec<i32> = (0..200).map(|topic| 400 - 2 * topic).collect();
    let members: Vec<Member> = (0..200)
        .map(|topic| {
            let owned: Vec<_> = (0..counts[topic]).map(|p| (topic, p)).collect();
            member(&[topic.saturating_sub(1), topic], &owned)
        })
        .collect();
    let first = sticky(&counts, &members);
    assert_complete(&counts, &members, &first);
    let second = sticky(&counts, &owning(&members, &first));
    let unevenness = |a: &Assignment| a.iter().map(|p| p.len().pow(2)).sum::<usize>();
    assert!(unevenness(&second) < unevenness(&first));
}
