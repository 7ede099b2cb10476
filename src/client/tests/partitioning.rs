//! Where records without a key go when some partitions take less than others (KIP-794).

use std::time::Duration;

use super::producer::{send, topic};
use crate::client::ProducerOptions;
use crate::scripted::broker::{Broker, with_two_nodes};

/// The even partitions are led by a node that responds, and the odd ones by one that does not.
const PARTITION_COUNT: i32 = 4;

/// Records of a run.
const RECORD_COUNT: usize = 400;

/// The client's limit, and thus the requests that the unresponsive node takes.
const IN_FLIGHT_MAX: usize = 5;

/// Returns how many records go to the responsive node and to the other one. Each record is a batch,
/// and gets a moment to be sent.
fn spread(seed: u64, options: ProducerOptions) -> [usize; 2] {
    with_two_nodes(seed, PARTITION_COUNT, |reactor, broker| async move {
        let (_producer, topic) = topic(&reactor, options).await;
        // Until a partition has acknowledged something, it has one batch on its way.
        for partition in 0..PARTITION_COUNT {
            let first = send(&topic, Some(partition), "first").await;
            first.wait().await.unwrap();
        }
        {
            let mut state = broker.state.borrow_mut();
            state.seen.clear();
            state.is_other_holding = true;
        }
        for _ in 0..RECORD_COUNT {
            send(&topic, None, "value").await;
            reactor.sleep(Duration::from_millis(1)).await;
        }
        broker.release();
        counts(&broker)
    })
}

/// Counts the batches by node. Those that the second node holds are not recorded as seen.
fn counts(broker: &Broker) -> [usize; 2] {
    let state = broker.state.borrow();
    let even = state.seen.iter().filter(|seen| seen.partition % 2 == 0);
    let taken = even.count();
    [taken, RECORD_COUNT - taken]
}

fn options() -> ProducerOptions {
    ProducerOptions {
        // Less than a record takes.
        batch_size: 1,
        linger: Duration::ZERO,
        ..ProducerOptions::default()
    }
}

#[test]
fn the_longer_a_queue_is_the_less_is_put_into_it() {
    for seed in 0..8 {
        let [quick, slow] = spread(seed, options());
        // Without adaptive partitioning, the slow node's queues would be a hundred long.
        assert!(slow < RECORD_COUNT / 5, "{quick} and {slow}");
        let alike = ProducerOptions {
            is_adaptive: false,
            ..options()
        };
        let [quick, slow] = spread(seed, alike);
        assert!(slow > RECORD_COUNT / 3, "{quick} and {slow}");
    }
}

#[test]
fn a_node_that_takes_nothing_for_too_long_gets_nothing() {
    for seed in 0..8 {
        let limited = ProducerOptions {
            availability_timeout: Duration::from_millis(20),
            ..options()
        };
        let [quick, slow] = spread(seed, limited);
        // The batches sent until the in-flight limit was reached, and for 20 ms after that.
        let most = IN_FLIGHT_MAX * PARTITION_COUNT as usize + 20;
        assert!(slow <= most, "{quick} and {slow}");
    }
}
