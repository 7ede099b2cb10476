//! A follower or a mirror that lags far, on a link with a long round trip.

use std::path::Path;
use std::time::Duration;

use ringlog_client::client::{Admin, Client, ClientOptions};
use ringlog_io::sim::{DiskLimits, Link, MachineId};
use ringlog_protocol::mirror::MirrorSpec;
use ringlog_protocol::types::NodeId;

use super::rig::{PRODUCE_VERSION, Rig, SECOND, connect, production};

const MIB: usize = 1 << 20;
const BATCH_SIZE: usize = 256 << 10;

const LINK: Link = Link {
    round_trip: Duration::from_millis(200),
    bytes_per_second: 1_000_000_000,
    window_size: 64 * MIB,
};

const UNCACHED: [&str; 2] = ["shard.tail.cache.bytes=0", "fetch.path=direct"];

fn store_backlog(rig: &Rig, size: usize) {
    store_in(rig, 1, ("t", 0), size);
}

fn store_in(rig: &Rig, leader: NodeId, (topic, index): (&'static str, i32), size: usize) {
    let address = rig.address(leader);
    rig.sim.run(MachineId::FIRST, move |reactor| async move {
        let (mut wire, request) = (
            connect(&reactor, address).await,
            production(topic, index, BATCH_SIZE),
        );
        for _ in 0..size / BATCH_SIZE {
            let response = wire.call(PRODUCE_VERSION, &request).await.unwrap().unwrap();
            assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
        }
    });
}

/// Returns the growth of `metric` in a round trip, once the responses have grown.
fn growth_per_round_trip(rig: &Rig, metric: &str, backlog_size: usize) -> usize {
    let [began, ended] = [2, 5].map(|sixths| {
        let size = (backlog_size * sixths / 6) as f64;
        let deadline = rig.sim.now() + 30 * SECOND;
        loop {
            let copied = rig.metric(metric);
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

/// Returns the bytes that node 3 copies in a round trip.
fn size_per_round_trip(backlog_size: usize, more: &[&str], disk: Option<DiskLimits>) -> usize {
    let settings = [&UNCACHED, more].concat();
    let mut rig = Rig::start(0, 3, &settings);
    rig.create("t", 1, &[1, 3]);
    rig.configure("min.insync.replicas", "1");
    rig.node(3).stop.set();
    rig.sim.run_until(|it| !it.is_running(rig.node(3).process));
    store_backlog(&rig, backlog_size);
    rig.sim
        .set_link(rig.node(1).machine, rig.node(3).machine, LINK);
    if let Some(limits) = disk {
        rig.sim
            .limit_disk(rig.node(3).machine, Path::new("/"), limits);
    }
    rig.restart(&settings);
    growth_per_round_trip(&rig, "replicated_bytes_total", backlog_size)
}

#[test]
fn a_lagging_mirror_gets_a_large_response() {
    let (rig, backlog_size) = (Rig::start(0, 1, &UNCACHED), 150 * MIB);
    rig.create("t", 1, &[1]);
    store_backlog(&rig, backlog_size);
    let machine = rig.start_other_cluster(&[]).machine;
    rig.sim.set_link(rig.node(1).machine, machine, LINK);
    let spec = MirrorSpec::new(rig.address(1).to_string(), "t");
    rig.sim.run(MachineId::FIRST, move |reactor| async move {
        let options = ClientOptions::new(&format!("{}:9092", machine.address()));
        let client = Client::connect(&reactor, options).await.unwrap();
        Admin::new(&client).create_mirror("m", &spec).await.unwrap();
    });
    let size = growth_per_round_trip(&rig, "fetched_direct_bytes_total", backlog_size);
    assert!(size > 8 * MIB, "{size}");
}

#[test]
fn a_lagging_partition_gets_a_large_response() {
    let size = size_per_round_trip(150 * MIB, &[], None);
    assert!(size > 14 * MIB, "{size}");
}

#[test]
fn a_limit_that_the_operator_has_set_holds() {
    for setting in [
        "replica.fetch.max.bytes=2097152",
        "replica.fetch.response.max.bytes=2097152",
    ] {
        let size = size_per_round_trip(48 * MIB, &[setting], None);
        assert!((MIB..=2 * MIB + BATCH_SIZE).contains(&size), "{size}");
    }
}

#[test]
fn a_response_is_stored_while_the_next_one_arrives() {
    let disk = DiskLimits {
        latency: Duration::from_millis(1),
        operations_per_second: 10_000,
        // A response takes one round trip.
        bytes_per_second: 10 * MIB as u64,
        flush_time: Duration::ZERO,
        burst: Duration::ZERO,
    };
    let settings = ["replica.fetch.response.max.bytes=2097152"];
    let size = size_per_round_trip(48 * MIB, &settings, Some(disk));
    assert!(size > 3 * MIB / 2, "{size}");
}

#[test]
fn a_slow_disk_is_given_at_most_half_of_the_request_memory_from_all_leaders() {
    const PARTITION_COUNT: i32 = 32;
    let settings = [
        "shards=1",
        "shard.request.memory.bytes=16777216",
        "socket.request.max.bytes=1048576",
    ];
    let (mut rig, leaders) = (Rig::start(0, 3, &settings), [(1, "a"), (2, "b")]);
    rig.configure("min.insync.replicas", "1");
    for (leader, topic) in leaders {
        rig.create(topic, PARTITION_COUNT, &[leader, 3]);
    }
    rig.node(3).stop.set();
    rig.sim.run_until(|it| !it.is_running(rig.node(3).process));
    for (leader, topic) in leaders {
        for index in 0..PARTITION_COUNT {
            store_in(&rig, leader, (topic, index), MIB / 2);
        }
    }
    let disk = DiskLimits {
        latency: Duration::from_millis(1),
        operations_per_second: 10_000,
        bytes_per_second: 2 * MIB as u64,
        flush_time: Duration::ZERO,
        burst: Duration::ZERO,
    };
    rig.sim
        .limit_disk(rig.node(3).machine, Path::new("/"), disk);
    rig.restart(&settings);
    rig.within(30 * SECOND, || {
        let [unwritten, copied] = rig.metrics(["unwritten_bytes", "replicated_bytes_total"]);
        assert!(unwritten <= (8 * MIB) as f64, "{unwritten}");
        copied >= (32 * MIB) as f64
    });
}
