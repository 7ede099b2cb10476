//! The journal on a disk with a long round trip and bandwidth to spare.

use ringlog_io::sim::DiskFault;
use ringlog_protocol::metrics::Counter;

use super::super::*;
use super::fixture::{OPTIONS, acknowledged, config, start, start_with, timestamps, with_route};

const ROUND_TRIP: Duration = Duration::from_millis(20);
const RING: JournalOptions = JournalOptions {
    ring_size: 8 << 20,
    ..OPTIONS
};

fn distant(seed: u64) -> Simulation {
    let sim = simulation(seed);
    sim.delay_disk(MachineId::FIRST, DiskFault::Write, ROUND_TRIP);
    sim
}

#[test]
fn the_round_trip_is_known_at_startup_and_sizes_the_writes_of_zeros() {
    for (sim, expected) in [(simulation(1), 16), (distant(1), 2)] {
        run(&sim, async move |reactor| {
            let (directory, _) = start(&reactor, RING).await;
            let (disk, path) = (directory.disk(), Path::new("/zeros"));
            let options = directory.locked_for_writing(true);
            let file = disk.open(path, options).await.unwrap();
            let writes = || (directory.metrics().snapshot()).counter(Counter::DiskWrites);
            let before = writes();
            let zeros = file.write_zeros(0, 4 << 20, ringlog_io::IoClass::Background);
            zeros.await.unwrap();
            assert_eq!(writes() - before, expected);
        });
    }
}

#[test]
fn a_release_of_many_logs_takes_a_few_round_trips() {
    run(&distant(2), async |reactor| {
        let (directory, [first, _]) = start(&reactor, RING).await;
        let mut logs = vec![first];
        for index in 0..100 {
            let options = OpenLog {
                partition: TopicPartition::new("t", index),
                ..open_options(config(true))
            };
            logs.push(Log::open(&directory, options).await.unwrap().0);
        }
        for log in logs.iter().rev() {
            append_sized(&reactor, log, 10);
        }
        acknowledged(&logs[0]).await;
        let began = reactor.now();
        logs[0].delete().await.unwrap();
        let released = logs[1].inner.wait_until(|ends| ends.synced.bytes > 0);
        let reopened = open_log(&directory, "p", config(true));
        futures_lite::future::zip(released, reopened)
            .await
            .0
            .unwrap();
        let time = reactor.now().since(began);
        assert!(time < 6 * ROUND_TRIP, "{time:?}");
    });
}

#[test]
fn bulk_survives_a_power_loss_in_the_journal() {
    let sim = distant(3);
    sim.delay_disk(MachineId::FIRST, DiskFault::Flush, 2 * ROUND_TRIP);
    let end = sim.run(MachineId::FIRST, async |reactor| {
        let (_directory, [log, _]) = start_with(&reactor, RING, with_route(FixedRoute::All)).await;
        for _ in 0..60 {
            (0..6).for_each(|_| _ = append_sized(&reactor, &log, 130_000));
            acknowledged(&log).await;
            if log.inner.ends().written.end <= log.durable_end() - 6 {
                return log.durable_end();
            }
        }
        panic!("no round was acknowledged from the journal");
    });
    sim.power_cut(MachineId::FIRST);
    run(&sim, async move |reactor| {
        let (_directory, [log, _]) = start(&reactor, RING).await;
        assert_eq!(timestamps(&log).await.len() as Offset, end);
    });
}
