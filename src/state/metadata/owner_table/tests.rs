//! The balance and the stability of owners.

use std::collections::BTreeSet;

use super::*;

fn key(topic: u8, partition: PartitionIndex) -> TopicIdPartition {
    TopicIdPartition {
        topic_id: TopicId([topic; 16]),
        partition,
    }
}

fn on_disk(replicas: &[NodeId], directory: usize) -> Option<(Role, DirectoryId)> {
    Role::of(0, replicas).map(|role| (role, DirectoryId([directory as u8; 16])))
}

/// Creates topics with three striped replicas. Returns each partition's replicas and owner.
fn striped(brokers: i32, shards: usize, topics: u8, size: i32) -> Vec<([NodeId; 3], ShardId)> {
    let (mut table, mut placed) = (OwnerTable::new(0, shards), Vec::new());
    for topic in 0..topics {
        let stripe = |partition: i32| {
            let (first, shift) = (partition + i32::from(topic), partition / brokers);
            let follower = |index: i32| first + 1 + (shift + index) % (brokers - 1);
            [first, follower(0), follower(1)].map(|id| id % brokers)
        };
        let stripes: Vec<[NodeId; 3]> = (0..size).map(stripe).collect();
        let changed = Vec::from_iter((0..size).zip(stripes.iter().map(|it| on_disk(it, 0))));
        table.update_topic(key(topic, 0).topic_id, &changed);
        placed.extend((0..size).map(|it| (stripe(it), table.owner(key(topic, it)))));
    }
    placed
}

#[test]
fn leaders_and_followers_are_balanced_also_while_a_broker_is_down() {
    for brokers in 3..=8 {
        for shards in [2, 3, 4, 7, 8, 16, 48, 64] {
            for (topics, size) in [(1, 36), (1, 1000), (50, 12), (200, 1)] {
                let placed = striped(brokers, shards, topics, size);
                let excess = |is_counted: &dyn Fn([NodeId; 3]) -> bool| {
                    let mut counts = vec![0_usize; shards];
                    for (replicas, owner) in &placed {
                        counts[owner.index()] += usize::from(is_counted(*replicas));
                    }
                    counts.iter().max().unwrap() - counts.iter().sum::<usize>().div_ceil(shards)
                };
                let case = (brokers, shards, topics, size);
                assert_eq!(excess(&|it| it[0] == 0), 0, "{case:?}");
                assert!(excess(&|it| it[1..].contains(&0)) <= 1, "{case:?}");
                for down in 1..brokers {
                    assert!(
                        excess(&|it| it[usize::from(it[0] == down)] == 0) <= 1,
                        "{case:?}"
                    );
                }
            }
        }
    }
}

#[test]
fn a_partition_keeps_its_owner_and_a_removed_one_frees_its_shard() {
    fn assign(table: &mut OwnerTable, topic: u8, replicas: &[NodeId]) -> u16 {
        table.update_topic(key(topic, 0).topic_id, &[(0, on_disk(replicas, 0))]);
        table.owner(key(topic, 0)).0
    }
    let table = &mut OwnerTable::new(0, 3);
    assert_eq!([1, 2, 3].map(|topic| assign(table, topic, &[0])), [2, 1, 0]);
    table.remove_topic(key(2, 0).topic_id);
    assert_eq!(assign(table, 4, &[0]), 1);
    assert_eq!(assign(table, 3, &[5]), 0, "it was reassigned away");
    assert_eq!(assign(table, 5, &[0]), 0);
    assert_eq!(assign(table, 3, &[0]), 0, "it has returned");
}

/// Spreads a topic over `used` directories. Returns its journals, and the most replicas of a shard.
fn spread(table: &mut OwnerTable, size: usize, used: usize) -> (usize, usize) {
    let changed = Vec::from_iter((0..size).map(|it| (it as i32, on_disk(&[0], it % used))));
    table.update_topic(key(1, 0).topic_id, &changed);
    let journals =
        BTreeSet::from_iter((0..size).map(|it| (table.owner(key(1, it as i32)), it % used)));
    (
        journals.len(),
        table
            .loads
            .iter()
            .map(|it| it.leaders as usize)
            .max()
            .unwrap(),
    )
}

#[test]
fn a_topic_uses_at_most_one_journal_for_each_shard_and_each_directory() {
    for shards in [2, 3, 4, 7, 8, 16, 48, 64] {
        for directories in [2, 3, 5, 8, 12] {
            for (size, is_single_node) in [(6, true), (36, false), (100, true), (1000, false)] {
                let place = |used| {
                    let mut table = OwnerTable::new(0, shards);
                    table.configure(directories, is_single_node);
                    spread(&mut table, size, used)
                };
                let (case, load_max) = ((shards, directories, size), size.div_ceil(shards) * 9 / 8);
                let (journals, load) = place(directories);
                assert!(journals <= shards + directories, "{case:?}: {journals}");
                assert!(load <= load_max && place(1).1 <= load_max, "{case:?}");
            }
        }
    }
    let mut table = OwnerTable::new(0, 2);
    table.configure(3, true);
    assert_eq!(spread(&mut table, 6, 3), (4, 3));
}
