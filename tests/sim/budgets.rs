//! The budgets that the shards of a node share, and the disk bytes that direct reads cost.

use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use kafka_protocol::messages::FetchRequest;
use ringlog_broker::server::{BrokerPlan, run_shard};
use ringlog_config::BrokerConfig;
use ringlog_io::sim::{DiskFault, MachineId, Simulation};
use ringlog_io::{Reactor, StopSignal};
use ringlog_protocol::batch::BatchView;

use crate::directories::{TWO, partitions_in, world};
use crate::frames::{scrape, start_broker};
use crate::stages::{Client, FETCH_VERSION};

const MIB: usize = 1 << 20;

const DIRECT: [&str; 6] = [
    "fetch.path=direct",
    "shard.tail.cache.bytes=0",
    "shard.journal.bytes=0",
    "log.segment.bytes=1073741824",
    "socket.request.max.bytes=4194304",
    "message.max.bytes=4000000",
];

async fn metric(reactor: &Reactor, name: &str) -> usize {
    scrape(reactor).await.sum(name, &[]) as usize
}

/// Returns a request for these partitions and offsets.
fn fetch(client: &Client, positions: &[(i32, i64)], max_bytes: usize) -> FetchRequest {
    let mut request = client.fetch_request(0, Duration::ZERO);
    let template = request.topics[0].partitions.remove(0);
    for &(partition, offset) in positions {
        let asked = template.clone().with_partition(partition);
        request.topics[0]
            .partitions
            .push(asked.with_fetch_offset(offset));
    }
    request.with_max_bytes(max_bytes as i32)
}

/// Reads and verifies the first `count` batches of the first partitions. Returns their size.
async fn consume(client: &mut Client, partition_count: i32, count: i64, max_bytes: usize) -> usize {
    let mut positions = Vec::from_iter((0..partition_count).map(|it| (it, 0)));
    let mut size = 0;
    while positions[0].1 < count {
        let (request, before) = (fetch(client, &positions, max_bytes), size);
        let response = client.frames.call(FETCH_VERSION, &request).await;
        for ((_, offset), data) in positions.iter_mut().zip(&response.responses[0].partitions) {
            let mut records = data.records.as_deref().unwrap_or_default();
            size += records.len();
            while !records.is_empty() {
                let batch = BatchView::parse(records).unwrap();
                batch.check_crc().unwrap();
                assert_eq!(batch.last_offset(), *offset);
                *offset += 1;
                records = &records[batch.size_in_bytes()..];
            }
        }
        assert!(size > before, "no progress at {positions:?}");
        positions.sort_by_key(|it| it.1);
    }
    size
}

/// Starts a broker as if it had derived a tail cache of this total size.
fn start_with_cache(sim: &Simulation, shard_count: usize, size: usize) {
    let settings = [
        "listeners=PLAINTEXT://127.0.0.1:9092",
        "log.dirs=/data",
        "shard.journal.bytes=0",
    ];
    let mut config = BrokerConfig::load(None, &settings.map(str::to_owned)).unwrap();
    config.shard_tail_cache_bytes = size / shard_count;
    let is_serving = Arc::new(AtomicBool::new(false));
    let reported = Arc::clone(&is_serving);
    let report = Arc::new(move |_: Result<_, _>| reported.store(true, Ordering::Relaxed));
    let plan = BrokerPlan::new(config, shard_count, StopSignal::new(), report);
    sim.start(MachineId::FIRST, shard_count, move |reactor| {
        let plan = plan.clone();
        async move { run_shard(reactor, plan).await.expect("nothing fails") }
    });
    sim.run_until(|_| is_serving.load(Ordering::Relaxed));
}

#[test]
fn a_hot_partition_gets_half_of_the_tail_cache_from_quiet_shards() {
    const TOTAL: usize = 16 * MIB;
    let sim = world(1, &[]);
    start_with_cache(&sim, 32, TOTAL);
    sim.run(MachineId::FIRST, |reactor| async move {
        let mut client = Client::connect(&reactor, 1).await;
        // The consumer of each partition pauses at its start.
        for (partition, count) in [(2, 64), (1, 64), (0, 70)] {
            client.try_fetch(partition).await;
            for _ in 0..count {
                client.produce(partition, TOTAL / 128).await;
            }
            reactor.sleep(Duration::from_secs(2)).await;
            let cached = metric(&reactor, "ringlog_tail_cache_bytes").await;
            assert!((TOTAL / 2..TOTAL).contains(&cached), "{cached}");
        }
        let size = consume(&mut client, 1, 70, MIB).await;
        assert_eq!(
            metric(&reactor, "ringlog_fetched_memory_bytes_total").await,
            size
        );
    });
}

/// Checks that a backlog of `count` batches in each partition is read from the disk about once.
fn check_reads(more: &[&str], partition_count: i32, count: i64, size: usize, max_bytes: usize) {
    let sim = world(1, &[]);
    start_broker(&sim, 3, &[&DIRECT[..], more].concat());
    sim.run(MachineId::FIRST, move |reactor| async move {
        let mut client = Client::connect(&reactor, 1).await;
        for partition in 0..partition_count {
            for _ in 0..count {
                client.produce(partition, size).await;
            }
        }
        let before = metric(&reactor, "ringlog_disk_read_bytes_total").await;
        let sent = consume(&mut client, partition_count, count, max_bytes).await;
        let read = metric(&reactor, "ringlog_disk_read_bytes_total").await - before;
        assert!(
            (sent..sent * 115 / 100).contains(&read),
            "{read} for {sent}"
        );
        assert_eq!(metric(&reactor, "ringlog_response_memory_bytes").await, 0);
    });
}

#[test]
fn small_batches_of_several_owners_are_read_once() {
    check_reads(&[], 6, 70, 32_000, 50 * MIB);
}

#[test]
fn large_batches_are_read_once_although_few_fit_into_a_response() {
    check_reads(&[], 4, 4, 600_000, MIB);
}

#[test]
fn a_batch_that_is_sent_in_chunks_is_read_once() {
    check_reads(&["shard.response.memory.bytes=1048576"], 1, 2, 3 * MIB, MIB);
}

#[test]
fn an_unreadable_partition_leaves_its_space_in_the_response_to_the_next() {
    let sim = Rc::new(world(1, &[]));
    start_broker(&sim, 2, &DIRECT);
    let world = Rc::clone(&sim);
    sim.run(MachineId::FIRST, |reactor| async move {
        let mut client = Client::connect(&reactor, 1).await;
        for partition in 0..2 {
            client.produce(partition, 60_000).await;
        }
        world.fail_disk(MachineId::FIRST, DiskFault::Read, 1, |path| {
            path.starts_with("/data/stages-0")
        });
        let request = fetch(&client, &[(0, 0), (1, 0)], 100_000);
        let response = client.frames.call(FETCH_VERSION, &request).await;
        let partitions = &response.responses[0].partitions;
        assert_ne!(partitions[0].error_code, 0);
        assert!(partitions[1].records.as_ref().unwrap().len() > 60_000);
    });
}

#[test]
fn readers_of_a_hung_disk_leave_response_memory_to_the_others() {
    for (path, held_max) in [("fetch.path=direct", 2 * MIB), ("fetch.path=sendfile", 0)] {
        let sim = Rc::new(world(1, &["/second"]));
        let more = [TWO, path, "shard.response.memory.bytes=8388608"];
        start_broker(&sim, 1, &[&DIRECT[..], &more].concat());
        let world = Rc::clone(&sim);
        sim.run(MachineId::FIRST, move |reactor| async move {
            let mut client = Client::connect(&reactor, 1).await;
            let [works, hangs] = ["/first", "/second"].map(|it| partitions_in(&world, it)[0]);
            for partition in [works, hangs].repeat(3) {
                client.produce(partition, 300_000).await;
            }
            world.hang_disk(
                MachineId::FIRST,
                Path::new("/second"),
                Duration::from_secs(3600),
            );
            for _ in 0..12 {
                let mut reader = Client::connect_again(&reactor, 1).await;
                reactor
                    .spawn(async move { reader.try_fetch(hangs).await })
                    .detach();
            }
            reactor.sleep(Duration::from_secs(1)).await;
            assert_eq!(
                metric(&reactor, "ringlog_response_memory_bytes").await,
                held_max
            );
            let request = fetch(&client, &[(works, 0)], MIB);
            let response = client.frames.call(FETCH_VERSION, &request).await;
            let records = &response.responses[0].partitions[0].records;
            assert!(records.as_ref().unwrap().len() > 900_000, "{path}");
        });
    }
}

/// Asks for `count` sessions, and returns how many were granted.
async fn open_sessions(client: &mut Client, count: usize) -> usize {
    let request = fetch(client, &[(0, 0)], MIB).with_session_epoch(0);
    let mut granted = 0;
    for _ in 0..count {
        let response = client.frames.call(FETCH_VERSION, &request).await;
        granted += usize::from(response.session_id != 0);
    }
    granted
}

#[test]
fn a_shard_leases_fetch_sessions_and_returns_stale_ones() {
    let sim = world(1, &[]);
    start_broker(&sim, 2, &["max.incremental.fetch.session.cache.slots=16"]);
    sim.run(MachineId::FIRST, |reactor| async move {
        let mut first = Client::connect(&reactor, 1).await;
        let mut second = Client::connect_again(&reactor, 1).await;
        assert_eq!(open_sessions(&mut first, 20).await, 14);
        reactor.sleep(Duration::from_secs(100)).await;
        assert_eq!(open_sessions(&mut second, 20).await, 2, "its floor");
        reactor.sleep(Duration::from_secs(30)).await;
        assert_eq!(open_sessions(&mut second, 1).await, 0, "it does not wait");
        reactor.sleep(Duration::from_secs(1)).await;
        assert_eq!(open_sessions(&mut second, 20).await, 12);
        assert_eq!(metric(&reactor, "ringlog_fetch_sessions").await, 16);
    });
}
