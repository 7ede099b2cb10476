//! Logs on a disk that is low on space or full.

use ringlog_io::sim::DiskFault;
use ringlog_io::{FileSystem, IoClass, OpenOptions};

use super::*;
use crate::log::space::space_budget::ShardSpace;

pub(super) const MIB: u64 = 1 << 20;
const RESERVE: u64 = 8 * MIB;
const LARGE_DISK: u64 = 1 << 30;
const SEEDS: u64 = 30;

/// Long enough for a measurement of free space and for every limited retry.
pub(super) const SETTLE: Duration = Duration::from_secs(10);

pub(super) async fn open_managed(reactor: &Reactor, config: LogConfig) -> (LogDirectory, Log) {
    let (disk, path) = (reactor.disk(), Path::new(DIRECTORY));
    disk.create_dir_all(path).await.unwrap();
    disk.sync_dir(Path::new("/")).await.unwrap();
    let free_bytes = disk.space(path).await.unwrap().free_bytes;
    let budget = SpaceBudget::new(SpaceClaims::default(), RESERVE, free_bytes);
    let options = DirectoryOptions::new(path.to_owned(), TailBudget::new(0));
    let opened = LogDirectory::open_shared(reactor, options, budget, Default::default()).await;
    let directory = opened.unwrap();
    directory.space().start_monitor().await;
    let log = try_open(&directory, config).await.unwrap();
    (directory, log)
}

/// Sets the disk's capacity so that `size` bytes are free.
pub(super) async fn leave_free(world: &Simulation, reactor: &Reactor, size: u64) {
    world.set_disk_capacity(MachineId::FIRST, LARGE_DISK);
    let space = reactor.disk().space(Path::new("/")).await.unwrap();
    world.set_disk_capacity(MachineId::FIRST, LARGE_DISK - space.free_bytes + size);
}

pub(super) fn segments_of(size: u64) -> LogConfig {
    LogConfig {
        segment_size_max: size,
        ..small_segments()
    }
}

/// Recovers the log, checks that every batch is readable, and returns the end offset.
pub(super) fn recovered_end(sim: &Simulation) -> Offset {
    sim.set_disk_capacity(MachineId::FIRST, LARGE_DISK);
    sim.run(MachineId::FIRST, |reactor| async move {
        let (_, log) = open(&reactor, small_segments()).await;
        let (start, end) = {
            let state = log.state();
            (state.log_start_offset, state.log_end_offset)
        };
        for offset in start..end {
            assert_eq!(read(&log, offset).await.unwrap().next_offset, offset + 1);
        }
        end
    })
}

#[test]
fn shards_together_stop_at_the_reserve_without_another_measurement() {
    let claims = SpaceClaims::default();
    let directories = [(); 2].map(|()| SpaceBudget::new(claims.clone(), RESERVE, 100 * MIB));
    let shards: Vec<_> = (0..8)
        .map(|shard| ShardSpace::new(directories[shard % 2].clone()))
        .collect();
    let mut admitted = 0;
    for (shard, round) in shards.iter().cycle().zip(0..2_000) {
        let size = 1 + round * 7_919 % 300_000;
        if shard.admit(size) {
            shard.charge(size);
            admitted += size;
        }
    }
    assert!((90 * MIB..=92 * MIB).contains(&admitted), "{admitted}");
    assert!(shards.iter().all(|shard| !shard.admit(1)));
}

#[test]
fn writes_without_space_wait_and_resume_with_the_same_bytes() {
    for seed in 0..SEEDS {
        let sim = Rc::new(simulation(seed));
        let world = Rc::clone(&sim);
        run(&sim, |reactor| async move {
            let (directory, log) = open_managed(&reactor, segments_of(MIB)).await;
            append(&reactor, &log, 1 + seed as usize).await;
            world.set_disk_capacity(MachineId::FIRST, 0);
            for _ in 0..12 {
                append_sized(
                    &reactor,
                    &log,
                    150_000 + reactor.random() as usize % 100_000,
                );
                let pause = Duration::from_micros(reactor.random() % 300);
                reactor.sleep(pause).await;
            }
            reactor.sleep(SETTLE).await;
            assert!(log.written_end() < log.state().log_end_offset);
            assert!(!log.admit(1) && !directory.has_failed());
            world.set_disk_capacity(MachineId::FIRST, LARGE_DISK);
            log.flush_all().await.unwrap();
            reactor.sleep(SETTLE).await;
            assert!(log.admit(1));
        });
        sim.power_cut(MachineId::FIRST);
        assert_eq!(recovered_end(&sim), 13 + seed as Offset, "seed {seed}");
    }
}

#[test]
fn the_reserve_file_lets_pending_writes_finish_and_is_created_again() {
    let sim = Rc::new(simulation(1));
    let world = Rc::clone(&sim);
    run(&sim, |reactor| async move {
        let path = Path::new(DIRECTORY).join(RESERVE_FILE);
        let exists = || world.file_contents(MachineId::FIRST, &path).is_some();
        let (_, log) = open_managed(&reactor, segments_of(MIB)).await;
        assert!(exists());
        leave_free(&world, &reactor, 0).await;
        append_sized(&reactor, &log, 900_000);
        log.flush_all().await.unwrap();
        reactor.sleep(SETTLE).await;
        assert!(!exists() && !log.admit(1));
        leave_free(&world, &reactor, 2 * RESERVE).await;
        reactor.sleep(SETTLE).await;
        assert!(exists() && log.admit(1));
    });
}

#[test]
fn a_stop_abandons_writes_that_wait_for_space() {
    let sim = Rc::new(simulation(2));
    let world = Rc::clone(&sim);
    run(&sim, |reactor| async move {
        let (directory, log) = open_managed(&reactor, segments_of(MIB)).await;
        append(&reactor, &log, 3).await;
        world.set_disk_capacity(MachineId::FIRST, 0);
        append_sized(&reactor, &log, 900_000);
        reactor.sleep(SETTLE).await;
        let stopped = reactor.timeout(SETTLE, directory.stop()).await;
        assert!(matches!(stopped, Some(Err(LogError::Full { .. }))));
    });
    assert_eq!(recovered_end(&sim), 3);
}

#[test]
fn a_flush_is_never_retried() {
    let sim = Rc::new(simulation(3));
    let world = Rc::clone(&sim);
    run(&sim, |reactor| async move {
        let (directory, log) = open_managed(&reactor, segments_of(MIB)).await;
        let path = Path::new(DIRECTORY);
        let no_space = std::io::Error::from_raw_os_error(nix::libc::ENOSPC);
        let of_replacement = std::io::Error::from(no_space.kind());
        for error in [
            LogError::flush(path, no_space),
            LogError::replacing(path, of_replacement),
        ] {
            assert!(!directory.space().wait().should_repeat(&error).await);
        }
        // The sync that follows the removal of the reserve file.
        world.fail_disk(MachineId::FIRST, DiskFault::Flush, 1, move |at| at == path);
        leave_free(&world, &reactor, 0).await;
        append_sized(&reactor, &log, 900_000);
        assert!(log.flush_all().await.is_err() && directory.is_lost());
    });
}

#[test]
fn low_space_frees_the_blocks_after_the_active_segments_end() {
    for seed in 0..SEEDS {
        let sim = Rc::new(simulation(seed));
        let world = Rc::clone(&sim);
        let durable_end = sim.run(MachineId::FIRST, |reactor| async move {
            let (_directory, log) = open_managed(&reactor, segments_of(4 * MIB)).await;
            append_sized(&reactor, &log, 300_000);
            log.flush_all().await.unwrap();
            reactor.sleep(SETTLE).await;
            assert!(log.preallocated_bytes() >= 128 << 10);
            leave_free(&world, &reactor, RESERVE + 4 * MIB).await;
            reactor.sleep(SETTLE).await;
            let file = log.inner.core.borrow().active().open_file().unwrap();
            log.trim_if_needed().await.unwrap();
            assert_eq!(file.size(), log.size_in_bytes().next_multiple_of(4096));
            append(&reactor, &log, 1 + seed as usize % 9).await;
            assert_eq!(log.preallocated_bytes(), 0);
            log.durable_end()
        });
        sim.power_cut(MachineId::FIRST);
        assert_eq!(recovered_end(&sim), durable_end, "seed {seed}");
    }
}

#[test]
fn low_space_ends_delete_delays() {
    let sim = Rc::new(simulation(4));
    let world = Rc::clone(&sim);
    run(&sim, |reactor| async move {
        let with_delay = |file_delete_delay| LogConfig {
            file_delete_delay,
            ..segments_of(64 << 10)
        };
        let (_, log) = open_managed(&reactor, with_delay(Duration::ZERO)).await;
        append(&reactor, &log, 2 * 51 + 1).await;
        for start in [51, 2 * 51] {
            log.raise_log_start(start).await.unwrap();
            log.drop_old_segments(Offset::MAX).await.unwrap();
            log.set_config(with_delay(Duration::from_secs(86_400)));
            reactor.sleep(SETTLE).await;
        }
        assert_eq!(files(&reactor, ".log.deleted").await.len(), 1);
        leave_free(&world, &reactor, RESERVE + 4 * MIB).await;
        reactor.sleep(SETTLE).await;
        assert_eq!(files(&reactor, ".deleted").await, [""; 0]);
    });
}

#[test]
fn a_segment_is_sealed_without_indexes_if_they_do_not_fit() {
    let sim = Rc::new(simulation(5));
    let world = Rc::clone(&sim);
    run(&sim, |reactor| async move {
        let config = LogConfig {
            flush_before_ack: false,
            index_interval_bytes: 1,
            ..segments_of(4 * MIB)
        };
        let (directory, log) = open_managed(&reactor, config).await;
        append(&reactor, &log, 2_000).await;
        leave_free(&world, &reactor, 0).await;
        directory.space().release_reserve_file().await;
        // Enough for the next segment's snapshot.
        leave_free(&world, &reactor, 4096).await;
        let active = Rc::clone(log.inner.core.borrow().active());
        roll::roll(&log.inner, &active, reactor.wall_clock());
        reactor.sleep(SETTLE).await;
        assert!(active.is_sealed() && !directory.has_failed());
        assert_eq!(files(&reactor, "index").await, [""; 0]);
    });
    sim.power_cut(MachineId::FIRST);
    assert_eq!(recovered_end(&sim), 2_000);
}

#[test]
fn only_xfs_reuses_the_flush_file_on_a_full_disk() {
    for is_xfs in [false, true] {
        let sim = Rc::new(simulation(7));
        if is_xfs {
            sim.sync_files_alone(MachineId::FIRST, |facts| {
                facts.file_system = FileSystem::Xfs
            });
        }
        let world = Rc::clone(&sim);
        run(&sim, |reactor| async move {
            open_directory(&reactor).await.stop().await.unwrap();
            leave_free(&world, &reactor, 0).await;
            let options = DirectoryOptions::new(DIRECTORY.into(), TailBudget::new(0));
            assert_eq!(LogDirectory::open(&reactor, options).await.is_ok(), is_xfs);
        });
    }
}

/// A write that failed before one that succeeded leaves a hole in the segment.
#[test]
fn recovery_does_not_fill_holes_on_a_full_disk() {
    let sim = Rc::new(simulation(6));
    let path = segment_path(&Path::new(DIRECTORY).join("t-0"), 0, extension::LOG);
    let segment = path.clone();
    run(&sim, |reactor| async move {
        let (directory, log) = open(&reactor, segments_of(4 * MIB)).await;
        append(&reactor, &log, 2).await;
        directory.stop().await.unwrap();
        let options = OpenOptions {
            write: true,
            ..OpenOptions::default()
        };
        let file = reactor.disk().open(&segment, options).await.unwrap();
        let mut buffer = reactor.disk().buffer(4096);
        buffer.as_mut_slice().fill(7);
        file.write_at(buffer, MIB, IoClass::Commit).await.unwrap();
    });
    let world = Rc::clone(&sim);
    run(&sim, |reactor| async move {
        leave_free(&world, &reactor, 64 << 10).await;
        let (_, log) = open(&reactor, segments_of(4 * MIB)).await;
        assert_eq!(log.state().log_end_offset, 2);
    });
    assert!(sim.fault_counts().no_space > 0);
    assert!(sim.file_contents(MachineId::FIRST, &path).unwrap().len() <= 4096);
}
