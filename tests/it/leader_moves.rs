//! Producers that have pipelined requests in flight while a partition's leader moves.

use crate::cluster_admin::{elect, reassign};
use crate::cluster_harness::TestCluster;
use crate::records::sequenced;
use crate::replication::{NO_TIMEOUTS, with_own_controller};
use crate::topics::{ACKS_ALL, end_offset, new_producer, produce_in};

fn prefer(cluster: &TestCluster, topic: &str, replicas: &[i32]) {
    let wire = &mut cluster.connect(1);
    assert_eq!(reassign(wire, topic, 0, Some(replicas)), 0);
    assert_eq!(elect(wire, 2, topic, 0), 0);
}

#[test]
fn the_last_five_batches_of_a_former_leader_are_recognized_after_many_newer_ones() {
    let mut cluster = with_own_controller(&NO_TIMEOUTS);
    let topic = cluster.create_topic("t", &[&[1, 2]], &[]);
    let producer = new_producer(&mut cluster.connect(1));
    let send = |cluster: &TestCluster, sequences: std::ops::Range<i32>| {
        let wire = &mut cluster.leader(&topic, 0);
        for sequence in sequences {
            let records = sequenced(producer, sequence, &["x"]);
            let result = produce_in(wire, 13, ACKS_ALL, &topic, 0, &records);
            assert_eq!(
                (result.error_code, result.base_offset),
                (0, sequence.into())
            );
        }
    };
    send(&cluster, 0..7);
    prefer(&cluster, "t", &[2, 1]);
    send(&cluster, 7..40);
    send(&cluster, 2..7);
    // Broker 1 knows them as a follower, and then from its checkpoint.
    cluster.stop(2);
    send(&cluster, 2..7);
    cluster.restart(1);
    send(&cluster, 2..7);
    assert_eq!(end_offset(&mut cluster.connect(1), &topic, 0), 40);
}
