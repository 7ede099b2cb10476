//! The batches that an idempotent producer has in flight when an earlier one fails temporarily.

use ringlog_protocol::types::ErrorCode::{self, NotEnoughReplicas, OutOfOrderSequenceNumber};

use crate::cluster::replication::MIN_ISR_2;
use crate::cluster_harness::{Roles, TestCluster};
use crate::records::sequenced;
use crate::topics::{ACKS_ALL, PRODUCE_VERSION, end_offset, new_producer, produce_in};

/// After OUT_OF_ORDER_SEQUENCE_NUMBER, librdkafka sends all unacknowledged batches with a new
/// epoch, including those that are already stored.
#[test]
fn the_successors_of_a_temporarily_rejected_batch_get_a_retriable_error() {
    let mut cluster = TestCluster::new(&[(1, Roles::Combined), (2, Roles::Broker)], &[]);
    cluster.format_and_start(&[1, 2]);
    let topic = cluster.create_topic("t", &[&[1, 2]], &[MIN_ISR_2]);
    let wire = &mut cluster.leader(&topic, 0);
    let producer = new_producer(wire);
    let mut send = |sequence| {
        let records = sequenced(producer, sequence, &["a", "b"]);
        let result = produce_in(wire, PRODUCE_VERSION, ACKS_ALL, &topic, 0, &records);
        match result.error_code {
            0 => Ok(result.base_offset),
            code => Err(ErrorCode::from_code(code)),
        }
    };
    assert_eq!(send(0), Ok(0));
    cluster.stop(2);
    cluster.wait_for_isr(&topic, 0, &[1]);
    assert_eq!(send(2), Err(NotEnoughReplicas));
    cluster.start_nodes(&[2]);
    cluster.wait_for_isr(&topic, 0, &[1, 2]);
    for (sequence, expected) in [
        (4, Err(NotEnoughReplicas)),
        (6, Err(NotEnoughReplicas)),
        // A producer that has given up on the first batch must learn of the gap.
        (4, Err(OutOfOrderSequenceNumber)),
        (6, Err(OutOfOrderSequenceNumber)),
        (2, Ok(2)),
        (4, Ok(4)),
        (6, Ok(6)),
    ] {
        assert_eq!(send(sequence), expected, "sequence {sequence}");
    }
    assert_eq!(end_offset(wire, &topic, 0), 8);
}
