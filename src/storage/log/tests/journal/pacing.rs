//! Kill-safe bulk that is faster than its disk.

use ringlog_base::metrics::ShardCounter;
use ringlog_runtime::io::sim::DiskFault;
use ringlog_settings::config::BrokerConfig;

use super::super::*;
use super::fixture::{OPTIONS, acknowledged, config, link, start_with};
use crate::log::journal::coverage::Run;
use crate::log::journal::pacing::Pacing;

const RING: JournalOptions = JournalOptions {
    ring_size: 16 << 20,
    ..OPTIONS
};
const WRITE_TIME: Duration = Duration::from_secs(1);
const BATCH_COUNT: Offset = 100;

fn acknowledged_end(log: &Log) -> Offset {
    log.inner.core.borrow().placement.written.end
}

fn total(directory: &LogDirectory, counter: ShardCounter) -> u64 {
    directory.metrics().snapshot().counter_value(counter)
}

/// Appends three times the write window, in less than [`WRITE_TIME`].
async fn append_bulk(reactor: &Reactor, log: &Log) {
    for _ in 0..BATCH_COUNT {
        append_sized(reactor, log, 130_000);
        reactor.sleep(Duration::from_millis(5)).await;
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
    let overflow = total(&directory, ShardCounter::JournalOverflowBytes);
    sim.delay_disk(MachineId::FIRST, DiskFault::Write, WRITE_TIME);
    append_bulk(reactor, &logs[1]).await;
    assert_eq!(
        total(&directory, ShardCounter::JournalOverflowBytes),
        overflow
    );
    logs
}

#[test]
fn large_batches_are_acknowledged_as_writes_start_and_small_ones_at_once() {
    let sim = std::rc::Rc::new(simulation(1));
    let world = sim.clone();
    run(&sim, async move |reactor| {
        let [other, log] = fall_behind(&world, &reactor, Journals::default()).await;
        let first_end = acknowledged_end(&log);
        assert!((30..50).contains(&first_end), "{first_end}");
        assert!(total(&log.inner.directory, ShardCounter::JournalPacedBytes) > 0);

        let before = reactor.now();
        append_sized(&reactor, &other, 1000);
        acknowledged(&other).await;
        assert!(reactor.now().since(before) < Duration::from_millis(1));

        // The segment gets no more than the first window meanwhile.
        reactor.sleep(WRITE_TIME).await;
        let second_end = acknowledged_end(&log);
        assert!(log.inner.core.borrow().written_end < first_end);
        assert!(
            (first_end + 1..BATCH_COUNT).contains(&second_end),
            "{second_end}"
        );

        world.end_disk_delays(MachineId::FIRST);
        reactor.sleep(WRITE_TIME).await;
        assert_eq!(acknowledged_end(&log), BATCH_COUNT);
    });
}

#[test]
fn batches_that_their_segment_has_leave_the_queue_without_credit() {
    let sim = std::rc::Rc::new(simulation(1));
    let world = sim.clone();
    run(&sim, async move |reactor| {
        let [written, behind] = fall_behind(&world, &reactor, Journals::default()).await;
        let (pacing, directory) = (Pacing::default(), &behind.inner.directory);
        for log in [&written, &written, &behind, &written] {
            let to = log.inner.core.borrow().appended_bytes;
            let (from, end) = (to - 7000, log.state().log_end_offset);
            pacing.hold(&log.inner, Run { from, to, end });
        }
        for (submitted_size, held_count) in [(0, 2), (4000, 2), (4000, 0)] {
            pacing.submitted(submitted_size);
            pacing.acknowledge(directory);
            assert_eq!(pacing.held_count(), held_count);
        }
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
        assert_eq!(
            total(&log.inner.directory, ShardCounter::JournalPacedBytes),
            0
        );
    });
}
