//! When the header that releases ring space is synced (rule 13).

use ringlog_log_state::journal::{JournalHeader, Ring};
use ringlog_protocol::metrics::Counter;

use super::super::*;
use super::fixture::{OPTIONS, acknowledged, config, link, start, timestamps};

const BATCH_SIZE: usize = 20_000;
const BATCHES_PER_LAP: usize = OPTIONS.ring_size as usize / BATCH_SIZE;

async fn append_batches(reactor: &Reactor, log: &Log, count: usize) {
    for _ in 0..count {
        append_sized(reactor, log, BATCH_SIZE);
        acknowledged(log).await;
        reactor.sleep(Duration::from_millis(2)).await;
    }
}

fn cached_start(sim: &Simulation) -> u64 {
    let path = Path::new(DIRECTORY).join(Ring::Direct.file_name(0));
    let contents = sim.file_contents(MachineId::FIRST, &path).unwrap();
    JournalHeader::decode(&contents).unwrap().starts[Ring::Cached as usize]
}

#[test]
fn laps_of_the_cached_ring_need_few_flushes_and_survive_a_kill() {
    const COUNT: usize = 5 * BATCHES_PER_LAP;
    let sim = simulation(1);
    run(&sim, async |reactor| {
        let (directory, [_, log]) = start(&reactor, OPTIONS).await;
        let flush_count = || {
            directory.scheduling().report_traffic();
            directory.metrics().snapshot().counter(Counter::DiskFlushes)
        };
        let before = flush_count();
        append_batches(&reactor, &log, COUNT).await;
        // There have been over 30 releases.
        assert!(flush_count() - before < 10, "{}", flush_count() - before);
        assert!(log.inner.ends().written.end < COUNT as Offset);
    });
    assert!(cached_start(&sim) > 3 * OPTIONS.ring_size);
    run(&sim, async |reactor| {
        let (_directory, [_, log]) = start(&reactor, OPTIONS).await;
        assert_eq!(timestamps(&log).await.len(), COUNT);
    });
}

#[test]
fn a_power_loss_does_not_undo_a_release_that_a_log_has_waited_for() {
    for seed in 0..8 {
        let sim = Rc::new(simulation(seed));
        let world = Rc::clone(&sim);
        let needed = Rc::new(std::cell::Cell::new(0));
        let noted = Rc::clone(&needed);
        run(&sim, async move |reactor| {
            let (directory, [_, busy]) = start(&reactor, OPTIONS).await;
            let log = open_log(&directory, "l", config(false)).await;
            link(&reactor, std::slice::from_ref(&log)).await;
            append_batches(&reactor, &busy, BATCHES_PER_LAP).await;
            append_batches(&reactor, &log, 1).await;
            let frame_end = ((BATCHES_PER_LAP + 1) * BATCH_SIZE) as u64;
            noted.set(frame_end);
            append_batches(&reactor, &busy, BATCHES_PER_LAP).await;
            assert!(cached_start(&world) > frame_end + BATCH_SIZE as u64);
            let journaling = directory.journaling();
            assert!(!journaling.try_release_frames(log.inner.key()));
            journaling.release_frames(log.inner.key()).await.unwrap();
            assert!(journaling.try_release_frames(log.inner.key()));
        });
        sim.power_cut(MachineId::FIRST);
        assert!(cached_start(&sim) > needed.get(), "seed {seed}");
    }
}
