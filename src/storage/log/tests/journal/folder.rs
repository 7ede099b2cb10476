//! Journals on a disk of their own, which fails, hangs or fills up.

use ringlog_io::sim::DiskFault;
use ringlog_log_state::ring_ends::RING_ENDS_FILE;
use ringlog_protocol::metrics::Counter;

use super::super::*;
use super::fixture::{FOLDER_PARENT, OPTIONS, acknowledged, start_with, timestamps};

fn with_two_disks(seed: u64) -> Rc<Simulation> {
    let sim = simulation(seed);
    sim.mount(MachineId::FIRST, Path::new(FOLDER_PARENT));
    Rc::new(sim)
}

/// Returns the directory and a power-safe log with one acknowledged batch more.
async fn start(reactor: &Reactor) -> (LogDirectory, Log) {
    let mut journals = Journals::default();
    journals.parent = Some(FOLDER_PARENT.into());
    let (directory, [log, _]) = start_with(reactor, OPTIONS, journals).await;
    append_sized(reactor, &log, 100);
    acknowledged(&log).await;
    (directory, log)
}

#[test]
fn a_failed_write_or_flush_of_the_journal_acknowledges_nothing_and_loses_nothing() {
    for fault in [DiskFault::Write, DiskFault::Flush] {
        let sim = with_two_disks(1);
        let world = Rc::clone(&sim);
        run(&sim, async move |reactor| {
            let (directory, log) = start(&reactor).await;
            assert_eq!(log.inner.ends().written.bytes, 0);
            world.fail_disk(MachineId::FIRST, fault, 1, |it| {
                it.starts_with(FOLDER_PARENT)
            });
            append_sized(&reactor, &log, 100);
            let waiting = log.inner.wait_until(|ends| ends.power_safe.end > 1);
            waiting.await.unwrap_err();
            assert!(directory.is_lost());
        });
        sim.power_cut(MachineId::FIRST);
        run(&sim, async |reactor| {
            assert!(timestamps(&start(&reactor).await.1).await.len() >= 2);
        });
    }
}

#[test]
fn a_journal_that_hangs_makes_its_directory_stuck_although_the_segments_are_written() {
    let sim = with_two_disks(2);
    let world = Rc::clone(&sim);
    run(&sim, async move |reactor| {
        let (_directory, log) = start(&reactor).await;
        let second = Duration::from_secs(1);
        world.hang_disk(MachineId::FIRST, Path::new(FOLDER_PARENT), 3 * second);
        append_sized(&reactor, &log, 100);
        reactor.sleep(2 * second).await;
        log.flush_all().await.unwrap();
        assert!(log.is_directory_stuck(second));
        reactor.sleep(2 * second).await;
        assert!(!log.is_directory_stuck(second));
    });
}

#[test]
fn batches_go_to_their_segments_while_the_journals_disk_is_full() {
    let sim = with_two_disks(3);
    let world = Rc::clone(&sim);
    run(&sim, async move |reactor| {
        let (directory, log) = start(&reactor).await;
        world.fill_disk(MachineId::FIRST, Path::new(FOLDER_PARENT), Some(u64::MAX));
        for _ in 0..100 {
            append_sized(&reactor, &log, 4000);
            acknowledged(&log).await;
        }
        let metrics = directory.metrics().snapshot();
        assert!(metrics.counter(Counter::JournalOverflowBytes) > 300_000);
    });
}

#[test]
fn a_clean_shutdown_does_not_need_a_folder_that_was_removed() {
    let sim = with_two_disks(4);
    let world = Rc::clone(&sim);
    run(&sim, async move |reactor| {
        let (directory, _log) = start(&reactor).await;
        let (folder, _) = directory.journaling().folder().outside().await.unwrap();
        world.remove_directory(MachineId::FIRST, &folder);
        directory.stop().await.unwrap();
        directory.journaling().close().await.unwrap();
    });
    run(&sim, async |reactor| {
        assert_eq!(timestamps(&start(&reactor).await.1).await.len(), 2);
    });
}

#[test]
fn no_crash_makes_a_journal_look_outdated() {
    for seed in 0..24 {
        let sim = with_two_disks(seed);
        let process = sim.start(MachineId::FIRST, 1, |reactor| async move {
            let (directory, log) = start(&reactor).await;
            let watching = async move { directory.journaling().watch().await };
            reactor.spawn(watching).detach();
            loop {
                append_sized(&reactor, &log, 100 + reactor.random() as usize % 8000);
                // Many commits are in flight when the ends are recorded.
                let pause = reactor.until_multiple_of(Duration::from_secs(1)) / 8;
                reactor.sleep(pause.max(Duration::from_micros(50))).await;
            }
        });
        let path = Path::new(DIRECTORY).join(RING_ENDS_FILE);
        for _ in 0..2 + seed % 3 {
            let before = sim.file_contents(MachineId::FIRST, &path);
            sim.run_until(|it| it.file_contents(MachineId::FIRST, &path) != before);
        }
        // The record then outlives the power loss, whatever the journal's disk has kept.
        let recorded = sim.file_contents(MachineId::FIRST, &path).unwrap();
        sim.kill(process);
        sim.power_cut(MachineId::FIRST);
        sim.put_file(MachineId::FIRST, &path, &recorded).unwrap();
        run(&sim, async |reactor| drop(start(&reactor).await));
    }
}
