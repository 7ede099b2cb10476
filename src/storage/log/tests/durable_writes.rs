//! Segment writes with `RWF_DSYNC`.

use ringlog_io::sim::DiskFault;

use super::space::{MIB, SETTLE, leave_free, open_managed, recovered_end, segments_of};
use super::*;

const BATCH_SIZE: usize = 100_000;

async fn acknowledged(log: &Log) -> Result<(), LogError> {
    log.inner
        .wait_until(|it| it.power_safe.bytes == it.appended.bytes)
        .await
}

/// Fills a log until it has blocks allocated ahead.
async fn warm(reactor: &Reactor, log: &Log) {
    for _ in 0..12 {
        append_sized(reactor, log, BATCH_SIZE);
        acknowledged(log).await.unwrap();
    }
}

/// Returns whether the last batch is durable as soon as it is written.
async fn needs_no_flush(log: &Log) -> bool {
    log.inner
        .wait_until(|it| it.written.bytes == it.appended.bytes)
        .await
        .unwrap();
    log.unflushed_bytes() == 0
}

#[test]
fn a_large_append_needs_no_separate_flush_unless_acks_1_waits_or_space_is_low() {
    for (is_hurried, is_low) in [(false, false), (true, false), (false, true)] {
        let sim = Rc::new(simulation(1));
        let world = Rc::clone(&sim);
        run(&sim, async move |reactor| {
            let (_, log) = open_managed(&reactor, segments_of(64 * MIB)).await;
            warm(&reactor, &log).await;
            if is_low {
                leave_free(&world, &reactor, 14 * MIB).await;
            }
            reactor.sleep(SETTLE).await;
            append_sized(&reactor, &log, BATCH_SIZE);
            if is_hurried {
                log.hurry_write();
            }
            assert_eq!(needs_no_flush(&log).await, !is_hurried && !is_low);
            acknowledged(&log).await.unwrap();
        });
    }
}

#[test]
fn a_write_includes_its_flush_only_on_a_disk_whose_flushes_are_fast() {
    for (latency_ms, is_durable) in [(0, true), (20, false)] {
        let sim = simulation(4);
        let latency = Duration::from_millis(latency_ms);
        sim.delay_disk(MachineId::FIRST, DiskFault::Flush, latency);
        run(&sim, async move |reactor| {
            let mut journals = Journals::default();
            journals.measures_disks = true;
            let directory = super::journal::fixture::load(&reactor, &journals).await;
            let log = open_log(&directory, "t", segments_of(64 * MIB)).await;
            for _ in 0..16 {
                append_sized(&reactor, &log, 1_000_000);
                acknowledged(&log).await.unwrap();
            }
            append_sized(&reactor, &log, BATCH_SIZE);
            assert_eq!(needs_no_flush(&log).await, is_durable, "{latency_ms} ms");
        });
    }
}

#[test]
fn without_dsync_a_write_waits_until_a_thin_volume_has_space() {
    let sim = Rc::new(simulation(3));
    let world = Rc::clone(&sim);
    run(&sim, async move |reactor| {
        let (directory, log) = open_managed(&reactor, segments_of(64 * MIB)).await;
        let config = ringlog_config::BrokerConfig::load(
            None,
            &["shard.write.dsync.enable=false".to_owned()],
        );
        directory.flusher().configure(&config.unwrap().io_budgets());
        warm(&reactor, &log).await;
        world.set_disk_capacity(MachineId::FIRST, 0);
        append_sized(&reactor, &log, BATCH_SIZE);
        assert!(reactor.timeout(SETTLE, acknowledged(&log)).await.is_none());
        leave_free(&world, &reactor, 100 * MIB).await;
        acknowledged(&log).await.unwrap();
    });
}

#[test]
fn any_error_is_a_failed_flush_and_acknowledges_nothing() {
    for fault in [Some(DiskFault::Write), Some(DiskFault::Flush), None] {
        let sim = Rc::new(simulation(2));
        let world = Rc::clone(&sim);
        run(&sim, async move |reactor| {
            let (_, log) = open(&reactor, segments_of(64 * MIB)).await;
            warm(&reactor, &log).await;
            match fault {
                Some(fault) => world.fail_disk(MachineId::FIRST, fault, 1, |it| {
                    it.extension().is_some_and(|it| it == "log")
                }),
                // The simulator's allocated blocks take no space, as on a thin volume.
                None => leave_free(&world, &reactor, 0).await,
            }
            let offset = append_sized(&reactor, &log, BATCH_SIZE);
            acknowledged(&log).await.unwrap_err();
            leave_free(&world, &reactor, MIB).await;
            reactor.sleep(SETTLE).await;
            let entries = reactor.disk().list_dir(Path::new(DIRECTORY)).await.unwrap();
            assert!(
                entries
                    .iter()
                    .any(|it| it.name.starts_with("ringlog-flush-failed")),
                "{fault:?}"
            );
            assert_eq!((log.written_end(), log.durable_end()), (offset, offset));
        });
    }
}

/// Appends batches whose plain and durable writes overlap with each other, flushes and rolls.
/// Returns the durable end, and how often a durable write was seen waiting for a plain one's flush.
async fn append_mixed(reactor: Reactor, waits_for_all: bool) -> (Offset, u32) {
    let (_, log) = open(&reactor, segments_of(4 * MIB)).await;
    warm(&reactor, &log).await;
    let mut waiting_count = 0;
    for _ in 0..2 + reactor.random() % 24 {
        let sizes = [6_000, 6_000, 40_000, 40_000, 150_000, 1_200_000];
        append_sized(
            &reactor,
            &log,
            sizes[reactor.random() as usize % sizes.len()],
        );
        log.inner.progressed.notified().await;
        waiting_count += u32::from(log.inner.write_state().holds_back_durable_writes());
    }
    if waits_for_all {
        // Sooner than a checkpoint would flush them.
        reactor
            .timeout(Duration::from_secs(2), acknowledged(&log))
            .await
            .unwrap()
            .unwrap();
    }
    (log.durable_end(), waiting_count)
}

#[test]
fn a_power_loss_keeps_what_mixed_writes_have_acknowledged() {
    let seed_count = std::env::var("RINGLOG_SIM_SEEDS").map_or(40, |it| it.parse().unwrap());
    let mut waiting_total = 0;
    for seed in 0..seed_count {
        let sim = simulation(seed);
        let (durable_end, waiting_count) = sim.run(MachineId::FIRST, |reactor| {
            append_mixed(reactor, seed % 4 == 0)
        });
        waiting_total += waiting_count;
        sim.power_cut(MachineId::FIRST);
        assert!(recovered_end(&sim) >= durable_end, "seed {seed}");
    }
    assert!(waiting_total > 0);
}
