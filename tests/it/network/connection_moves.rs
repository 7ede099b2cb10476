//! A sequential producer's connection moves to the shard that owns its partition.

use kafka_protocol::messages::ApiVersionsRequest;

use crate::broker::TestBroker;
use crate::eventually;
use crate::monitoring::metrics::page;
use crate::records::batch;
use crate::topics::{Topic, create, produce, values};
use crate::wire::Wire;

/// More than the streak that moves a connection.
const REQUEST_COUNT: usize = 40;

fn total(broker: &TestBroker, name: &str, labels: &[(&str, &str)]) -> f64 {
    page(broker.info().metrics_address.unwrap()).sum(name, labels)
}

fn produce_one_at_a_time(wire: &mut Wire, topic: &Topic, partition: i32) {
    for number in 0..REQUEST_COUNT {
        produce(wire, topic, partition, &batch(&[&number.to_string()]));
    }
}

#[test]
fn a_connection_follows_its_partition_and_loses_no_request() {
    let broker = TestBroker::start(&[
        "shards=4",
        "shard.balance.fold.enable=false",
        "max.connections.per.ip=1",
    ]);
    let mut wire = broker.connect();
    let topic = create(&mut wire, "t", 4, &[]);
    let mut visited = Vec::new();
    for partition in 0..4 {
        produce_one_at_a_time(&mut wire, &topic, partition);
        let serves =
            |shard: &&str| total(&broker, "ringlog_connections", &[("shard", shard)]) > 0.0;
        visited.extend(["0", "1", "2", "3"].into_iter().filter(serves));
    }
    visited.sort_unstable();
    assert_eq!(visited, ["0", "1", "2", "3"]);
    let expected: Vec<String> = (0..REQUEST_COUNT).map(|it| it.to_string()).collect();
    for partition in 0..4 {
        assert_eq!(values(&mut wire, &topic, partition), expected);
    }
    assert_eq!(
        total(&broker, "ringlog_connections_accepted_total", &[]),
        1.0
    );
    assert_eq!(total(&broker, "ringlog_connections_closed_total", &[]), 0.0);

    // The address's only place is free again after the connection closes on its last shard.
    drop(wire);
    eventually("a new connection", || {
        let mut wire = broker.connect();
        let sent = wire.send(0, &ApiVersionsRequest::default());
        wire.try_receive(sent)
    });
}

#[test]
fn the_producers_of_one_partition_do_not_crowd_its_shard() {
    let broker = TestBroker::start(&["shards=2", "log.flush.before.ack=false"]);
    let mut wires: Vec<Wire> = (0..16).map(|_| broker.connect()).collect();
    let topic = create(&mut wires[0], "t", 1, &[]);
    for wire in &mut wires {
        produce_one_at_a_time(wire, &topic, 0);
    }
    let mut counts = ["0", "1"].map(|it| total(&broker, "ringlog_connections", &[("shard", it)]));
    counts.sort_by(f64::total_cmp);
    assert_eq!(counts, [4.0, 12.0]);
}
