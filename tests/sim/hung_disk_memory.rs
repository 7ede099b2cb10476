//! Producers send many times the request memory to one of two disks.

use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use ringlog_io::sim::{DiskFault, MachineId, Simulation};
use ringlog_io::{Reactor, Task};
use ringlog_protocol::types::ErrorCode;

use crate::directories::{TWO, partitions_in, world};
use crate::frames::{scrape, start_broker};
use crate::stages::Client;

const SHARD_COUNT: u16 = 2;
const SHARD_MEMORY: usize = 2 << 20;
const RECORD_SIZE: usize = 100_000;
const PRODUCER_COUNT: usize = 64;

/// Shorter than the timeout of the requests.
const HANG_TIME: Duration = Duration::from_secs(25);

fn simulate(body: impl AsyncFnOnce(Reactor, &Simulation, Client) + 'static) {
    let sim = Rc::new(world(1, &["/second"]));
    let memory = format!("shard.request.memory.bytes={SHARD_MEMORY}");
    start_broker(&sim, SHARD_COUNT.into(), &[TWO, &memory]);
    let world = Rc::clone(&sim);
    sim.run(MachineId::FIRST, |reactor| async move {
        let client = Client::connect(&reactor, SHARD_COUNT).await;
        body(reactor, &world, client).await;
    });
}

/// Starts producers that pipeline records of these sizes to the second disk, three times each.
async fn flood(
    reactor: &Reactor,
    sim: &Simulation,
    sizes: &'static [usize],
) -> Vec<Task<Vec<ErrorCode>>> {
    let (partitions, mut producers) = (partitions_in(sim, "/second"), Vec::new());
    for partition in partitions.into_iter().cycle().take(PRODUCER_COUNT) {
        let mut client = Client::connect_again(reactor, SHARD_COUNT).await;
        let reactor = reactor.clone();
        producers.push(async move {
            let mut errors = Vec::new();
            for _ in 0..3 {
                for &size in sizes {
                    client.send_produce(partition, size).await;
                }
                for _ in sizes {
                    errors.push(client.produced().await);
                }
                reactor.sleep(Duration::from_secs(2)).await;
            }
            errors
        });
    }
    producers.into_iter().map(|it| reactor.spawn(it)).collect()
}

fn assert_healthy_disk_works(sizes: &'static [usize]) {
    simulate(async move |reactor, sim, mut client| {
        let healthy = partitions_in(sim, "/first")[0];
        sim.hang_disk(MachineId::FIRST, Path::new("/second"), HANG_TIME);
        let producers = flood(&reactor, sim, sizes).await;
        let mut waited = Duration::ZERO;
        for _ in 0..15 {
            reactor.sleep(Duration::from_secs(1)).await;
            let began = reactor.now();
            client.produce(healthy, RECORD_SIZE).await;
            assert_eq!(client.try_fetch(healthy).await, (ErrorCode::None, true));
            waited += reactor.now().since(began);
        }
        assert!(waited < Duration::from_secs(3), "{waited:?}");
        let unwritten = scrape(&reactor).await.sum("ringlog_unwritten_bytes", &[]) as usize;
        assert!(
            (SHARD_MEMORY..=2 * SHARD_MEMORY).contains(&unwritten),
            "{unwritten}"
        );
        // No request times out, and the appended ones are acknowledged when the disk returns.
        let mut acknowledged_count = 0;
        for producer in producers {
            for error in producer.await {
                assert!(matches!(
                    error,
                    ErrorCode::None | ErrorCode::NotEnoughReplicas
                ));
                acknowledged_count += usize::from(error == ErrorCode::None);
            }
        }
        let page = scrape(&reactor).await;
        let appended_count = page.sum("ringlog_produced_batches_total", &[]) as usize;
        assert_eq!(appended_count, acknowledged_count + 15);
        client
            .produce(partitions_in(sim, "/second")[0], RECORD_SIZE)
            .await;
    });
}

#[test]
fn large_requests_for_a_hung_disk_release_their_memory() {
    assert_healthy_disk_works(&[RECORD_SIZE]);
}

#[test]
fn requests_that_follow_a_small_one_for_a_hung_disk_release_their_memory() {
    assert_healthy_disk_works(&[100, RECORD_SIZE]);
}

#[test]
fn a_slow_disk_applies_back_pressure_and_rejects_nothing() {
    simulate(async |reactor, sim, _| {
        sim.delay_disk(
            MachineId::FIRST,
            DiskFault::Write,
            Duration::from_millis(600),
        );
        let producers = flood(&reactor, sim, &[RECORD_SIZE; 2]).await;
        reactor.sleep(Duration::from_millis(1100)).await;
        assert!(
            scrape(&reactor)
                .await
                .sum("ringlog_request_memory_waiters", &[])
                > 0.0
        );
        for producer in producers {
            assert_eq!(producer.await, [ErrorCode::None; 6]);
        }
    });
}
