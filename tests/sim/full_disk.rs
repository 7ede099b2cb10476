//! A broker on a simulated disk that fills up.

use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use kafka_protocol::messages::ProduceRequest;
use ringlog_io::Reactor;
use ringlog_io::sim::{MachineId, SimOptions, Simulation};
use ringlog_protocol::batch::Producer;
use ringlog_protocol::types::ErrorCode;

use crate::directories::delete_before;
use crate::frames::{scrape, start_broker};
use crate::stages::{CREATE_VERSION, Client, PRODUCE_VERSION, create_request};

const MIB: u64 = 1 << 20;
const CAPACITY: u64 = 48 * MIB;

/// The default reserve of a disk of [`CAPACITY`].
const RESERVE: u64 = 8 * MIB;

const SHARD_COUNT: u16 = 4;
const PARTITION_COUNT: i32 = 8;
const RECORD_SIZE: usize = 200_000;
const IN_FLIGHT: usize = 8;

/// Less than any delete delay or retention interval that the tests leave at its default.
const PROMPTLY: Duration = Duration::from_secs(5);

fn world(seed: u64) -> Rc<Simulation> {
    let sim = Simulation::new(SimOptions::with_seed(seed));
    sim.set_disk_capacity(MachineId::FIRST, CAPACITY);
    Rc::new(sim)
}

async fn free_bytes(reactor: &Reactor) -> u64 {
    let space = reactor.disk().space(Path::new("/")).await;
    space.unwrap().free_bytes
}

/// Writes to all partitions at once until each is rejected.
async fn fill(reactor: &Reactor) {
    let write = async |reactor: Reactor, partition| {
        let mut client = Client::connect_again(&reactor, 1).await;
        for _ in 0..CAPACITY as usize / RECORD_SIZE {
            let mut is_rejected = false;
            for _ in 0..IN_FLIGHT {
                client.send_produce(partition, RECORD_SIZE).await;
            }
            for _ in 0..IN_FLIGHT {
                match client.produced().await {
                    ErrorCode::None => {}
                    ErrorCode::KafkaStorageError => is_rejected = true,
                    other => panic!("{other:?}"),
                }
            }
            if is_rejected {
                return;
            }
        }
        panic!("partition {partition} was never rejected");
    };
    let writers = (0..PARTITION_COUNT).map(|at| reactor.spawn(write(reactor.clone(), at)));
    for writer in writers.collect::<Vec<_>>() {
        writer.await;
    }
}

/// The writers fill the disk between two measurements of its free space.
#[test]
fn shards_and_directories_on_one_disk_keep_the_reserve() {
    for seed in 0..4 {
        let sim = world(seed);
        let settings = ["log.dirs=/first,/second", "log.segment.bytes=1073741824"];
        start_broker(&sim, SHARD_COUNT.into(), &settings);
        sim.run(MachineId::FIRST, |reactor| async move {
            let mut client = Client::connect(&reactor, 1).await;
            fill(&reactor).await;
            assert!(free_bytes(&reactor).await >= RESERVE - MIB / 2);
            // Writes into zeroed blocks are claimed twice until the next measurement.
            reactor.sleep(PROMPTLY).await;
            fill(&reactor).await;
            let free = free_bytes(&reactor).await;
            assert!((RESERVE - MIB / 2..2 * RESERVE).contains(&free), "{free}");
            let page = scrape(&reactor).await;
            assert!(page.sum("ringlog_log_directory_rejected_batches_total", &[]) >= 8.0);
            assert_eq!(page.sum("ringlog_log_directory_online", &[]), 2.0);
            // Every record is in an active segment.
            for partition in 0..PARTITION_COUNT {
                delete_before(&reactor, partition, -1).await;
            }
            reactor.sleep(PROMPTLY).await;
            assert!(free_bytes(&reactor).await > 2 * RESERVE);
            for partition in 0..PARTITION_COUNT {
                client.produce(partition, RECORD_SIZE).await;
            }
        });
        assert_eq!(sim.fault_counts().no_space, 0, "seed {seed}");
    }
}

#[test]
fn a_configured_reserve_replaces_the_default() {
    let sim = world(1);
    let setting = format!("log.disk.reserve.bytes={}", 3 * RESERVE);
    start_broker(&sim, 1, &[&setting]);
    sim.run(MachineId::FIRST, |reactor| async move {
        Client::connect(&reactor, 1).await;
        fill(&reactor).await;
        assert!(free_bytes(&reactor).await > 3 * RESERVE - MIB);
        let page = scrape(&reactor).await;
        let reserve = page.sum("ringlog_log_directory_reserve_bytes", &[]);
        assert_eq!(reserve, (3 * RESERVE) as f64);
    });
}

#[test]
fn a_topic_whose_partitions_would_use_up_the_reserve_is_rejected() {
    let sim = world(1);
    start_broker(&sim, 1, &[]);
    sim.run(MachineId::FIRST, |reactor| async move {
        let mut client = Client::connect(&reactor, 1).await;
        let request = create_request("wide", 3_000);
        let response = client.frames.call(CREATE_VERSION, &request).await;
        let error = ErrorCode::from_code(response.topics[0].error_code);
        assert_eq!(error, ErrorCode::KafkaStorageError);
        client.produce(0, 100).await;
    });
}

/// Accepting the second batch would lose the first, whose retry would be out of order.
#[test]
fn a_new_producers_second_batch_waits_for_its_rejected_first() {
    let sim = world(1);
    start_broker(&sim, 1, &[]);
    let world = Rc::clone(&sim);
    sim.run(MachineId::FIRST, |reactor| async move {
        let mut client = Client::connect(&reactor, 1).await;
        let mut send = async |base_sequence| {
            let producer = Producer {
                id: 7,
                epoch: 0,
                base_sequence,
            };
            let request: ProduceRequest = client.produce_request_of(0, 100, Some(producer));
            let response = client.frames.call(PRODUCE_VERSION, &request).await;
            ErrorCode::from_code(response.responses[0].partition_responses[0].error_code)
        };
        world.set_disk_capacity(MachineId::FIRST, RESERVE);
        reactor.sleep(PROMPTLY).await;
        assert_eq!(send(0).await, ErrorCode::KafkaStorageError);
        world.set_disk_capacity(MachineId::FIRST, CAPACITY);
        reactor.sleep(PROMPTLY).await;
        // The first attempt counts as having been in flight with the rejected batch.
        assert_eq!(send(1).await, ErrorCode::NotEnoughReplicas);
        assert_eq!(send(1).await, ErrorCode::OutOfOrderSequenceNumber);
        assert_eq!([send(0).await, send(1).await], [ErrorCode::None; 2]);
    });
}

/// Another program takes all free space with more bytes pending than the reserve file holds.
#[test]
fn retention_on_other_logs_frees_space_for_a_log_that_waits() {
    (0..4).for_each(free_space_for_a_log_that_waits);
}

fn free_space_for_a_log_that_waits(seed: u64) {
    let sim = world(seed);
    start_broker(&sim, 1, &[]);
    let world = Rc::clone(&sim);
    sim.run(MachineId::FIRST, |reactor| async move {
        let mut client = Client::connect(&reactor, 1).await;
        for _ in 0..20 {
            client.produce(7, 900_000).await;
        }
        client.produce(0, 100).await;
        // Background writes that find the disk full first would get the next batch rejected.
        reactor.sleep(Duration::from_millis(50)).await;
        let used = CAPACITY - free_bytes(&reactor).await;
        world.set_disk_capacity(MachineId::FIRST, used - RESERVE / 2);
        client.send_produce(0, 900_000).await;
        reactor.sleep(PROMPTLY).await;
        let page = scrape(&reactor).await;
        let rejected = page.sum("ringlog_log_directory_rejected_batches_total", &[]);
        assert_eq!(rejected, 0.0, "seed {seed}: the batch was not admitted");
        delete_before(&reactor, 7, 19).await;
        assert_eq!(client.produced().await, ErrorCode::None);
    });
    assert!(sim.fault_counts().no_space > 0);
}
