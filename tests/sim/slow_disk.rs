//! Producers that are faster than the disk: what the broker holds for them has a limit.

use std::cell::Cell;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use kafka_protocol::messages::ProduceRequest;
use ringlog_io::Reactor;
use ringlog_io::sim::{MachineId, SimOptions, Simulation};
use ringlog_protocol::batch::Producer;
use ringlog_protocol::types::ErrorCode;

use crate::frames::{scrape, start_broker};
use crate::stages::{Client, PRODUCE_VERSION};

/// The broker's `shard.request.memory.bytes`.
const REQUEST_MEMORY: f64 = (16 << 20) as f64;

/// Fits `socket.request.max.bytes`.
const RECORD_SIZE: usize = 1_000_000;

/// Every write takes as long as the simulated disk can: four of 1 MiB a second.
const SLOWNESS: u64 = 1_000_000;

/// Longer than a test takes.
const HANGS_FOR: Duration = Duration::from_secs(3600);

fn world_with_a_slow_disk() -> Simulation {
    let sim = Simulation::new(SimOptions::with_seed(3));
    start_broker(&sim, 1, &[]);
    sim.set_disk_slowness(MachineId::FIRST, SLOWNESS);
    sim
}

/// Whether a batch waits to be written, or was not taken since too many do.
pub(crate) fn is_late(error: ErrorCode) -> bool {
    matches!(
        error,
        ErrorCode::RequestTimedOut | ErrorCode::NotEnoughReplicas
    )
}

async fn unwritten(reactor: &Reactor) -> f64 {
    scrape(reactor).await.sum("ringlog_unwritten_bytes", &[])
}

/// Sends until the broker takes no more for half a second; how many requests it took.
async fn send_one_way(reactor: &Reactor, mut client: Client) -> u32 {
    let sent = Rc::new(Cell::new(0));
    let mut request = client.produce_request(client.near, RECORD_SIZE);
    request.acks = 0;
    let sending = {
        let sent = Rc::clone(&sent);
        reactor.spawn(async move {
            for _ in 0..200 {
                client.frames.send(PRODUCE_VERSION, &request).await;
                sent.set(sent.get() + 1);
            }
            client
        })
    };
    reactor.sleep(Duration::from_millis(500)).await;
    drop(sending);
    sent.get()
}

#[test]
fn what_nobody_waits_for_takes_no_more_memory_than_requests_may() {
    let sim = world_with_a_slow_disk();
    sim.run(MachineId::FIRST, |reactor| async move {
        let client = Client::connect(&reactor, 1).await;
        let sent = send_one_way(&reactor, client).await;
        assert!(
            sent > 10,
            "a slow disk is no reason to take nothing: {sent}"
        );
        let unwritten = unwritten(&reactor).await;
        assert!(
            unwritten <= REQUEST_MEMORY,
            "{unwritten} bytes, {sent} requests"
        );
    });
}

#[test]
fn who_waits_for_no_response_is_held_back_and_not_closed() {
    const REQUESTS: i64 = 60;
    let sim = world_with_a_slow_disk();
    sim.run(MachineId::FIRST, |reactor| async move {
        let mut client = Client::connect(&reactor, 1).await;
        let mut request = client.produce_request(client.near, RECORD_SIZE);
        (request.acks, request.timeout_ms) = (0, 1000);
        for _ in 0..REQUESTS {
            client.frames.send(PRODUCE_VERSION, &request).await;
        }
        request.acks = 1;
        request.timeout_ms = 60_000;
        let response = client.frames.call(PRODUCE_VERSION, &request).await;
        let last = &response.responses[0].partition_responses[0];
        assert_eq!((last.error_code, last.base_offset), (0, REQUESTS));
    });
}

/// Has the disk owe more than it is given while it hangs.
async fn owe(reactor: &Reactor) -> Vec<Client> {
    let mut clients = connect_many(reactor, 1, 10).await;
    for client in &mut clients {
        client.send_produce(client.near, RECORD_SIZE).await;
    }
    reactor.sleep(Duration::from_secs(15)).await;
    clients
}

/// Opens a connection for each large request, because a produce window admits only one at first.
async fn connect_many(reactor: &Reactor, shard_count: u16, count: usize) -> Vec<Client> {
    let mut clients = Vec::new();
    for _ in 0..count {
        clients.push(Client::connect_again(reactor, shard_count).await);
    }
    clients
}

/// What becomes of batches of a new producer, each with an epoch and a sequence, of which the first
/// comes while the disk hangs, and the others when it is back.
fn sent_to_a_disk_that_comes_back(batches: &[(i16, i32)]) -> Vec<(ErrorCode, i64)> {
    let sim = Rc::new(Simulation::new(SimOptions::with_seed(3)));
    start_broker(&sim, 1, &[]);
    let (world, batches) = (Rc::clone(&sim), batches.to_vec());
    sim.run(MachineId::FIRST, |reactor| async move {
        let mut client = Client::connect(&reactor, 1).await;
        client.produce(client.near, 100).await;
        let mut sender = Client::connect_again(&reactor, 1).await;
        let mut hangs_for = Duration::from_secs(20);
        world.hang_disk(MachineId::FIRST, Path::new("/data"), hangs_for);
        let _waiting = owe(&reactor).await;
        for &(epoch, base_sequence) in &batches {
            let producer = Producer {
                id: 7,
                epoch,
                base_sequence,
            };
            let request = sender.produce_request_of(sender.near, 100, Some(producer));
            sender.frames.send(PRODUCE_VERSION, &request).await;
            reactor.sleep(std::mem::take(&mut hangs_for)).await;
        }
        let mut outcomes = Vec::new();
        for _ in batches {
            let response = sender.frames.receive::<ProduceRequest>(PRODUCE_VERSION);
            let response = response.await.expect("an answer");
            let response = &response.responses[0].partition_responses[0];
            outcomes.push((
                ErrorCode::from_code(response.error_code),
                response.base_offset,
            ));
        }
        outcomes
    })
}

const LATE: (ErrorCode, i64) = (ErrorCode::NotEnoughReplicas, -1);
const STORED: [(ErrorCode, i64); 2] = [(ErrorCode::None, 11), (ErrorCode::None, 12)];

#[test]
fn a_new_producers_second_batch_is_not_taken_before_its_first() {
    // The second is on its way when the first is answered; then both come again.
    let outcomes = sent_to_a_disk_that_comes_back(&[(0, 0), (0, 1), (0, 0), (0, 1)]);
    assert_eq!(outcomes, [LATE, LATE, STORED[0], STORED[1]]);
    // It gives the first up, learns of the gap, and starts a new epoch.
    let outcomes = sent_to_a_disk_that_comes_back(&[(0, 0), (0, 1), (0, 1), (1, 0), (1, 1)]);
    let gap = (ErrorCode::OutOfOrderSequenceNumber, -1);
    assert_eq!(outcomes, [LATE, LATE, gap, STORED[0], STORED[1]]);
}

#[test]
fn a_new_producers_first_batch_is_taken_after_its_second_was_rejected() {
    // The first had been refused for its size, and comes in parts.
    let outcomes = sent_to_a_disk_that_comes_back(&[(0, 1), (0, 0), (0, 1)]);
    assert_eq!(outcomes, [LATE, STORED[0], STORED[1]]);
}

#[test]
fn a_disk_that_became_full_under_load_says_so() {
    let sim = Rc::new(world_with_a_slow_disk());
    let world = Rc::clone(&sim);
    sim.run(MachineId::FIRST, |reactor| async move {
        let mut client = Client::connect(&reactor, 1).await;
        world.set_disk_capacity(MachineId::FIRST, 1);
        for mut waiting in owe(&reactor).await {
            let error = waiting.produced().await;
            let expected = [ErrorCode::RequestTimedOut, ErrorCode::KafkaStorageError];
            assert!(expected.contains(&error), "{error:?}");
        }
        // The appended batches still wait for space, which must not look like a slow disk.
        let error = client.try_produce(client.near, 100).await;
        assert_eq!(error, ErrorCode::KafkaStorageError);
    });
}

#[test]
fn requests_that_time_out_again_and_again_take_no_more_memory_each_time() {
    let sim = world_with_a_slow_disk();
    sim.run(MachineId::FIRST, |reactor| async move {
        let mut client = Client::connect(&reactor, 1).await;
        let mut request = client.produce_request(client.near, RECORD_SIZE);
        request.timeout_ms = 1;
        let mut clients = connect_many(&reactor, 1, 16).await;
        let (mut largest, mut timed_out) = (0.0f64, 0);
        for _ in 0..10 {
            for client in &mut clients {
                client.frames.send(PRODUCE_VERSION, &request).await;
            }
            for client in &mut clients {
                let response = client
                    .frames
                    .receive::<kafka_protocol::messages::ProduceRequest>(PRODUCE_VERSION);
                let response = response.await.expect("an answer");
                let code = response.responses[0].partition_responses[0].error_code;
                timed_out += u32::from(is_late(ErrorCode::from_code(code)));
            }
            largest = largest.max(unwritten(&reactor).await);
        }
        assert!(timed_out > 20, "the disk was not slow: {timed_out}");
        assert!(largest <= 2.0 * REQUEST_MEMORY, "{largest} bytes");
        // The disk does not owe anything for ever.
        while unwritten(&reactor).await > 0.0 {
            reactor.sleep(Duration::from_secs(1)).await;
        }
        client.produce(client.near, RECORD_SIZE).await;
    });
}

#[test]
fn requests_that_time_out_on_all_shards_take_no_more_memory_than_all_of_them_may() {
    const SHARD_COUNT: u16 = 4;
    const SHARD_MEMORY: usize = 4 << 20;
    const PARTITIONS: i32 = 8;
    let sim = Rc::new(Simulation::new(SimOptions::with_seed(3)));
    let memory = format!("shard.request.memory.bytes={SHARD_MEMORY}");
    start_broker(&sim, SHARD_COUNT.into(), &[&memory]);
    let world = Rc::clone(&sim);
    sim.run(MachineId::FIRST, |reactor| async move {
        let mut first = Client::connect(&reactor, SHARD_COUNT).await;
        for partition in 0..PARTITIONS {
            first.produce(partition, 100).await;
        }
        let count = usize::from(SHARD_COUNT) * PARTITIONS as usize;
        let mut clients = connect_many(&reactor, SHARD_COUNT, count).await;
        world.hang_disk(MachineId::FIRST, Path::new("/data"), HANGS_FOR);
        let mut largest = 0.0f64;
        for _ in 0..10 {
            for (client, partition) in clients.iter_mut().zip((0..PARTITIONS).cycle()) {
                let mut request = client.produce_request(partition, 300_000);
                request.timeout_ms = 1;
                client.frames.send(PRODUCE_VERSION, &request).await;
            }
            for client in &mut clients {
                assert!(is_late(client.produced().await));
            }
            largest = largest.max(unwritten(&reactor).await);
        }
        let requests_max = f64::from(SHARD_COUNT) * SHARD_MEMORY as f64;
        assert!(largest > requests_max / 2.0, "{largest} bytes");
        assert!(largest <= 2.0 * requests_max, "{largest} bytes");
    });
}
