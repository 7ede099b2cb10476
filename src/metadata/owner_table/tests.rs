//! The balance and the stability of owners.

use super::*;

fn key(topic: u8, partition: PartitionIndex) -> TopicIdPartition {
    TopicIdPartition {
        topic_id: TopicId([topic; 16]),
        partition,
    }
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
        let changed = Vec::from_iter((0..size).zip(stripes.iter().map(|it| it.as_slice())));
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
        table.update_topic(key(topic, 0).topic_id, &[(0, replicas)]);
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
