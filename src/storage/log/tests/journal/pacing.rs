//! Kill-safe bulk that is faster than its disk.

use ringlog_config::BrokerConfig;
use ringlog_io::sim::DiskFault;
use ringlog_protocol::metrics::Counter;

use super::super::*;
use super::fixture::{OPTIONS, acknowledged, config, link, start_with};

const RING: JournalOptions = JournalOptions {
    ring_size: 32 << 20,
    ..OPTIONS
};
const WRITE_TIME: Duration = Duration::from_secs(1);
const BATCH_COUNT: Offset = 200;

fn acknowledged_end(log: &Log) -> Offset {
    log.inner.ends().kill_safe.end
}

fn total(directory: &LogDirectory, counter: Counter) -> u64 {
    directory.scheduling().report_traffic();
    directory.metrics().snapshot().counter(counter)
}

/// Appends most of a ring, in less than [`WRITE_TIME`].
async fn append_bulk(reactor: &Reactor, log: &Log) {
    for _ in 0..BATCH_COUNT {
        append_sized(reactor, log, 130_000);
        reactor.sleep(Duration::from_millis(4)).await;
    }
}

/// Returns two kill-safe logs, of which the second has just got bulk on a slow disk.
async fn fall_behind(sim: &Simulation, reactor: &Reactor, journals: Journals) -> [Log; 2] {
    let (directory, [_, other]) = start_with(reactor, RING, journals).await;
    // A ring needs writes during its first lap.
    append_bulk(reactor, &other).await;
    append_bulk(reactor, &other).await;
    reactor.sleep(Duration::from_secs(100)).await;
    let logs = [other, open_log(&directory, "bulk", config(false)).await];
    link(reactor, &logs).await;
    let overflow = total(&directory, Counter::JournalOverflowBytes);
    sim.delay_disk(MachineId::FIRST, DiskFault::Write, WRITE_TIME);
    append_bulk(reactor, &logs[1]).await;
    assert_eq!(total(&directory, Counter::JournalOverflowBytes), overflow);
    logs
}

#[test]
fn large_batches_wait_for_the_disk_before_the_ring_is_full_and_small_ones_do_not() {
    let sim = std::rc::Rc::new(simulation(1));
    let world = sim.clone();
    run(&sim, async move |reactor| {
        let [other, log] = fall_behind(&world, &reactor, Journals::default()).await;
        let first_end = acknowledged_end(&log);
        assert!((50..130).contains(&first_end), "{first_end}");
        assert!(total(&log.inner.directory, Counter::JournalPacedBytes) > 0);

        let before = reactor.now();
        append_sized(&reactor, &other, 1000);
        acknowledged(&other).await;
        assert!(reactor.now().since(before) < Duration::from_millis(1));

        world.end_disk_delays(MachineId::FIRST);
        reactor.sleep(WRITE_TIME).await;
        assert_eq!(acknowledged_end(&log), BATCH_COUNT);
    });
}

#[test]
fn without_pacing_the_ring_acknowledges_a_whole_burst() {
    let sim = std::rc::Rc::new(simulation(1));
    let world = sim.clone();
    run(&sim, async move |reactor| {
        let overrides = ["shard.journal.pacing.enable=false".to_owned()];
        let config = BrokerConfig::load(None, &overrides).unwrap();
        let [_, log] = fall_behind(&world, &reactor, Journals::new(&config)).await;
        assert_eq!(acknowledged_end(&log), BATCH_COUNT);
        assert_eq!(total(&log.inner.directory, Counter::JournalPacedBytes), 0);
    });
}
