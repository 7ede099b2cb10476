//! A follower that is far behind, on a link with a long round trip.

use std::time::Duration;

use ringlog_runtime::io::sim::{Link, MachineId};

use super::rig::{PRODUCE_VERSION, Rig, SECOND, connect, production};

const MIB: usize = 1 << 20;
const BATCH_SIZE: usize = 256 << 10;
const BACKLOG_SIZE: usize = 60 * MIB;

const LINK: Link = Link {
    round_trip: Duration::from_millis(200),
    bytes_per_second: 1_000_000_000,
    window_size: 16 * MIB,
};

/// Returns the bytes that node 3 copies in a round trip, once its responses have grown.
fn size_per_round_trip(more: &[&str]) -> usize {
    let settings = [&["shard.tail.cache.bytes=0", "fetch.path=direct"], more].concat();
    let mut rig = Rig::start(0, 3, &settings);
    rig.create("t", 1, &[1, 3]);
    rig.configure("min.insync.replicas", "1");
    rig.node(3).stop.set();
    rig.sim.run_until(|it| !it.is_running(rig.node(3).process));
    let address = rig.address(1);
    rig.sim.run(MachineId::FIRST, |reactor| async move {
        let (mut wire, request) = (
            connect(&reactor, address).await,
            production("t", 0, BATCH_SIZE),
        );
        for _ in 0..BACKLOG_SIZE / BATCH_SIZE {
            let response = wire.call(PRODUCE_VERSION, &request).await.unwrap().unwrap();
            assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
        }
    });
    rig.sim
        .set_link(rig.node(1).machine, rig.node(3).machine, LINK);
    rig.restart(&settings);
    let [began, ended] = [2, 5].map(|sixths| {
        let size = (BACKLOG_SIZE * sixths / 6) as f64;
        let deadline = rig.sim.now() + 30 * SECOND;
        loop {
            let copied = rig.metric("replicated_bytes_total");
            if copied >= size {
                return (rig.sim.now(), copied);
            }
            assert!(rig.sim.now() < deadline, "{copied} bytes were copied");
            rig.sim.run_for(LINK.round_trip / 4);
        }
    });
    let round_trips = ended.0.since(began.0).div_duration_f64(LINK.round_trip);
    ((ended.1 - began.1) / round_trips) as usize
}

#[test]
fn a_lagging_partition_gets_the_whole_response() {
    let size = size_per_round_trip(&[]);
    assert!(size > 6 * MIB, "{size}");
}

#[test]
fn a_limit_that_the_operator_has_set_holds() {
    let size = size_per_round_trip(&["replica.fetch.max.bytes=2097152"]);
    assert!((MIB..=2 * MIB + BATCH_SIZE).contains(&size), "{size}");
}
