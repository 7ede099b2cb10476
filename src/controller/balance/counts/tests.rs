//! Properties of plans for random clusters, and the plans of common operations.

use std::collections::BTreeSet;

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use ringlog_protocol::types::{NodeId, TopicPartition};

use super::{Broker, Goal, Partition, plan};

const BALANCE: Goal = Goal::Balance { factor_min: 1 };

/// Brokers 0, 1 and so on, each with the number of its rack.
fn brokers(racks: &[Option<u8>]) -> Vec<Broker> {
    let brokers = (0..).zip(racks).map(|(id, rack)| Broker {
        id,
        rack: rack.map(|rack| rack.to_string()),
        is_destination: true,
        other_count: 0,
    });
    brokers.collect()
}

fn partitions(replicas: &[Vec<NodeId>], per_topic: i32) -> Vec<Partition> {
    let partitions = (0..).zip(replicas).map(|(index, replicas)| Partition {
        key: TopicPartition::new(format!("t{}", index / per_topic), index % per_topic),
        replicas: replicas.clone(),
    });
    partitions.collect()
}

fn replica_counts(replicas: &[Vec<NodeId>], broker_count: usize) -> Vec<usize> {
    let on = |id| replicas.iter().flatten().filter(|&&it| it == id).count();
    (0..).take(broker_count).map(on).collect()
}

fn leader_counts(replicas: &[Vec<NodeId>], broker_count: usize) -> Vec<usize> {
    let on = |id| replicas.iter().filter(|it| it[0] == id).count();
    (0..).take(broker_count).map(on).collect()
}

fn spread(counts: &[usize]) -> usize {
    counts.iter().max().unwrap() - counts.iter().min().unwrap()
}

fn copy_count(before: &[Vec<NodeId>], after: &[Vec<NodeId>]) -> usize {
    let new = |(old, new): (&Vec<NodeId>, &Vec<NodeId>)| {
        new.iter().filter(|id| !old.contains(id)).count()
    };
    before.iter().zip(after).map(new).sum()
}

fn set(replicas: &[NodeId]) -> BTreeSet<NodeId> {
    replicas.iter().copied().collect()
}

/// Each broker's rack, and replicas that use only some of the brokers.
fn cluster() -> impl Strategy<Value = (Vec<Option<u8>>, Vec<Vec<NodeId>>)> {
    (1..7_usize, 0..4_usize).prop_flat_map(|(used, empty)| {
        let ids: Vec<NodeId> = (0..).take(used).collect();
        let replicas = prop::sample::subsequence(ids, 1..=used.min(4)).prop_shuffle();
        (
            prop::collection::vec((0..3_u8).prop_map(Some), used + empty),
            prop::collection::vec(replicas, 0..40),
        )
    })
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 500,
        rng_seed: RngSeed::Fixed(35),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn without_racks_replicas_become_even_with_the_fewest_copies((racks, before) in cluster()) {
        let count = racks.len();
        let after = plan(&brokers(&vec![None; count]), &partitions(&before, 7), BALANCE).unwrap();
        prop_assert!(spread(&replica_counts(&after, count)) <= 1);
        let counts = replica_counts(&before, count);
        let total: usize = counts.iter().sum();
        let excess: usize = counts.iter().map(|it| it.saturating_sub(total.div_ceil(count))).sum();
        let deficit: usize = counts.iter().map(|it| (total / count).saturating_sub(*it)).sum();
        prop_assert_eq!(copy_count(&before, &after), excess.max(deficit));
    }

    #[test]
    fn partitions_span_the_racks_and_a_second_plan_changes_nothing(
        (racks, before) in cluster(),
        factor_min in 1..4_usize,
    ) {
        let factor_min = factor_min.min(racks.len());
        let goal = Goal::Balance { factor_min };
        let after = plan(&brokers(&racks), &partitions(&before, 7), goal).unwrap();
        let rack_count = racks.iter().collect::<BTreeSet<_>>().len();
        for (old, new) in before.iter().zip(&after) {
            prop_assert_eq!(new.len(), old.len().max(factor_min));
            prop_assert_eq!(set(new).len(), new.len());
            let used: BTreeSet<_> = new.iter().map(|&id| racks[id as usize]).collect();
            prop_assert_eq!(used.len(), new.len().min(rack_count));
        }
        let counts = replica_counts(&after, racks.len());
        for rack in &racks {
            let in_rack = counts.iter().zip(&racks).filter(|(_, it)| *it == rack);
            prop_assert!(spread(&in_rack.map(|(count, _)| *count).collect::<Vec<_>>()) <= 1);
        }
        prop_assert_eq!(&plan(&brokers(&racks), &partitions(&after, 7), goal).unwrap(), &after);
    }

    #[test]
    fn leaders_become_even_if_all_partitions_have_one_factor((racks, before) in cluster()) {
        let count = racks.len();
        let factor_min = before.iter().map(Vec::len).max().unwrap_or(1);
        let goal = Goal::Balance { factor_min };
        let after = plan(&brokers(&vec![None; count]), &partitions(&before, 7), goal).unwrap();
        prop_assert!(spread(&leader_counts(&after, count)) <= 1);
    }

    #[test]
    fn a_drain_replaces_exactly_the_replicas_of_its_broker((racks, before) in cluster()) {
        let planned = plan(&brokers(&racks), &partitions(&before, 7), Goal::Drain(0));
        let is_impossible = before.iter().any(|replicas| replicas.len() == racks.len());
        prop_assert_eq!(planned.is_err(), is_impossible);
        let rack_count = |ids: &[NodeId]| {
            ids.iter().map(|&id| racks[id as usize]).collect::<BTreeSet<_>>().len()
        };
        let remaining: Vec<NodeId> = (1..).take(racks.len() - 1).collect();
        for (old, new) in before.iter().zip(&planned.unwrap_or_default()) {
            prop_assert!(old.contains(&0) || new == old);
            prop_assert!(old[0] == 0 || new[0] == old[0]);
            prop_assert_eq!(set(new).len(), old.len());
            prop_assert!(old.iter().all(|id| new.contains(id) == (*id != 0)));
            prop_assert!(rack_count(new) >= rack_count(old).min(rack_count(&remaining)));
        }
    }
}

#[test]
fn a_single_node_grows_to_three_and_every_topic_has_even_leaders() {
    let before = partitions(&vec![vec![0]; 18], 6);
    let after = plan(
        &brokers(&[None; 3]),
        &before,
        Goal::Balance { factor_min: 3 },
    )
    .unwrap();
    for topic in after.chunks(6) {
        assert_eq!(replica_counts(topic, 3), [6, 6, 6]);
        assert_eq!(leader_counts(topic, 3), [2, 2, 2]);
    }
}

#[test]
fn a_new_broker_gets_a_share_of_every_topic() {
    let before: Vec<Vec<NodeId>> = (0..36).map(|it| vec![it % 3, (it + 1) % 3]).collect();
    let after = plan(&brokers(&[None; 4]), &partitions(&before, 12), BALANCE).unwrap();
    for topic in after.chunks(12) {
        assert_eq!(replica_counts(topic, 4), [6; 4]);
    }
    assert_eq!(leader_counts(&after, 4), [9; 4]);
}

#[test]
fn replicas_leave_unregistered_brokers_and_avoid_fenced_ones() {
    let mut brokers = brokers(&[None; 3]);
    brokers[1].is_destination = false;
    let before = partitions(&[vec![9, 0]], 1);
    assert_eq!(plan(&brokers, &before, BALANCE).unwrap(), [[0, 2]]);
    let error = plan(&brokers, &before, Goal::Balance { factor_min: 3 }).unwrap_err();
    let expected = "t0-0 needs 3 brokers for its replicas, but only 2 can take them";
    assert_eq!(error.to_string(), expected);
}

#[test]
fn a_drain_revises_a_choice_that_leaves_the_brokers_uneven() {
    let before = partitions(&[vec![2, 3], vec![3, 0], vec![1, 2]], 3);
    let after = plan(&brokers(&[None; 4]), &before, Goal::Drain(2)).unwrap();
    assert_eq!(replica_counts(&after, 4), [2, 2, 0, 2]);
}
