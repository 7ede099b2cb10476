//! A directory that has failed, as several shards see it. Here they share one reactor.

use ringlog_io::sim::DiskFault;
use ringlog_io::{IoClass, OpenOptions};

use super::*;

/// The same directory as another shard opens it.
async fn open_again(reactor: &Reactor, fault: &DirectoryFault) -> LogDirectory {
    let options = DirectoryOptions {
        fault: fault.clone(),
        ..DirectoryOptions::new(PathBuf::from(DIRECTORY), TailBudget::new(0))
    };
    LogDirectory::open(reactor, options).await.unwrap()
}

/// Flushes only when it is asked.
fn lazy() -> LogConfig {
    LogConfig {
        flush_before_ack: false,
        ..LogConfig::default()
    }
}

/// Waits until all is written, flushed or not.
async fn written(reactor: &Reactor, log: &Log) {
    while log.unwritten_bytes() > 0 {
        reactor.yield_now().await;
    }
}

#[test]
fn what_one_shard_has_written_no_flush_of_it_confirms_after_one_of_another_shard_failed() {
    let sim = Rc::new(simulation(1));
    let world = Rc::clone(&sim);
    run(&sim, |reactor| async move {
        open_directory(&reactor).await;
        let fault = DirectoryFault::default();
        let first = open_again(&reactor, &fault).await;
        let second = open_again(&reactor, &fault).await;
        let failing = open_log(&first, "failing", lazy()).await;
        let other = open_log(&second, "other", lazy()).await;
        for log in [&failing, &other] {
            let now = reactor.wall_clock();
            append_at(log, 0, now, now);
            written(&reactor, log).await;
        }
        world.fail_disk(MachineId::FIRST, DiskFault::Flush, 1, |path| {
            path.to_string_lossy().contains("failing")
        });
        failing.flush_all().await.unwrap_err();
        let rejected = other.flush_all().await;
        assert!(
            matches!(rejected, Err(LogError::Failed { .. })),
            "{rejected:?}"
        );
        assert_eq!(other.durable_end(), 0);
        // Its own tasks end when it is told.
        second.notice_failure();
        first.failure_recorded().await;
        assert!(second.stop().await.is_err());
    });
    // Both have left word, in one file.
    let marker = Path::new(DIRECTORY).join("ringlog-flush-failed.boot-0");
    assert!(sim.file_contents(MachineId::FIRST, &marker).is_some());
}

/// The system tells of it once, and goes on showing what a killed process has written.
#[test]
fn a_flush_that_fails_as_the_directory_is_opened_is_noted_for_the_next_start() {
    let sim = Rc::new(simulation(1));
    run(&sim, |reactor| async move {
        let (_directory, log) = open(&reactor, lazy()).await;
        let now = reactor.wall_clock();
        append_at(&log, 0, now, now);
        written(&reactor, &log).await;
    });
    sim.fail_disk(MachineId::FIRST, DiskFault::Flush, 1, |path| {
        path.ends_with(".ringlog-flush-0")
    });
    let start = || {
        sim.run(MachineId::FIRST, |reactor| async move {
            let options = DirectoryOptions::new(PathBuf::from(DIRECTORY), TailBudget::new(0));
            let fault = options.fault.clone();
            let opened = LogDirectory::open(&reactor, options).await;
            (opened.err(), fault.state())
        })
    };
    let (failed, state) = start();
    assert!(matches!(failed, Some(LogError::Flush { .. })), "{failed:?}");
    assert_eq!(state, DirectoryState::Lost);
    let (rejected, _) = start();
    assert!(
        matches!(rejected, Some(LogError::NotTrusted { .. })),
        "{rejected:?}"
    );
}

#[test]
fn a_failed_write_ends_its_directory_and_a_failed_flush_all_on_its_disks() {
    let failed = |make: fn(&Path, std::io::Error) -> LogError, failing: usize| {
        let disks = [(); 3].map(|()| FlushFault::default());
        // The first directory is on two disks.
        let directories = [&[0, 1][..], &[0], &[1], &[2]].map(|on| {
            let disks = on.iter().map(|&disk: &usize| disks[disk].clone());
            DirectoryFault::on(disks.collect())
        });
        let error = std::io::Error::from_raw_os_error(5);
        directories[failing].report(&make(Path::new("/a"), error));
        directories.map(|directory| directory.has_failed())
    };
    assert_eq!(failed(LogError::io, 0), [true, false, false, false]);
    assert_eq!(failed(LogError::flush, 0), [true, true, true, false]);
    assert_eq!(failed(LogError::flush, 1), [true, true, false, false]);
    assert_eq!(failed(LogError::flush, 2), [true, false, true, false]);
}

/// Nothing was flushed in vain: the next start need not wait for one of the machine.
#[test]
fn a_sync_for_which_there_was_no_descriptor_is_no_failed_flush() {
    run(&simulation(1), |reactor| async move {
        for code in [nix::libc::EMFILE, nix::libc::ENFILE] {
            let directory = open_directory(&reactor).await;
            let error = std::io::Error::from_raw_os_error(code);
            directory.fail(&LogError::flush(Path::new(DIRECTORY), error));
            assert!(directory.is_lost());
            directory.failure_recorded().await;
        }
        open_directory(&reactor).await;
    });
}

#[test]
fn a_write_without_room_makes_a_directory_full_and_a_failed_flush_takes_it_away() {
    let error = || std::io::Error::from_raw_os_error(nix::libc::ENOSPC);
    let path = Path::new("/a");
    let disk = FlushFault::default();
    let [fault, neighbour] = [(); 2].map(|()| DirectoryFault::on(vec![disk.clone()]));
    // Only the first is news.
    assert!(fault.report(&LogError::io(path, error())));
    assert!(!fault.report(&LogError::io(path, error())));
    assert_eq!(fault.state(), DirectoryState::Full);
    assert!(matches!(fault.failure(), Some(LogError::Full { .. })));
    assert_eq!(neighbour.state(), DirectoryState::Works);
    // What it was to make durable may be lost, whatever the reason.
    assert!(fault.report(&LogError::flush(path, error())));
    assert!(matches!(fault.failure(), Some(LogError::Failed { .. })));
    for each in [fault, neighbour] {
        assert_eq!(each.state(), DirectoryState::Lost);
    }
}

#[test]
fn a_topic_that_cannot_be_deleted_durably_ends_the_directory() {
    let sim = Rc::new(simulation(2));
    let world = Rc::clone(&sim);
    run(&sim, |reactor| async move {
        let (directory, log) = open(&reactor, lazy()).await;
        append(&reactor, &log, 1).await;
        world.fail_disk(MachineId::FIRST, DiskFault::Flush, 1, |path| {
            path == Path::new(DIRECTORY)
        });
        log.delete().await.unwrap_err();
        assert!(directory.has_failed());
    });
}

#[test]
fn a_stop_beside_a_deletion_is_a_clean_one() {
    let sim = simulation(3);
    run(&sim, |reactor| async move {
        let (directory, log) = open(&reactor, lazy()).await;
        let now = reactor.wall_clock();
        append_at(&log, 0, now, now);
        let deleted = log.clone();
        let deleting = reactor.spawn(async move { deleted.delete().await });
        while !log.inner.is_closed.get() {
            reactor.yield_now().await;
        }
        assert!(!deleting.is_finished());
        directory.stop().await.unwrap();
    });
}

#[test]
fn no_checkpoint_promises_anything_after_a_failed_flush() {
    run(&simulation(3), |reactor| async move {
        open_directory(&reactor).await;
        let fault = DirectoryFault::default();
        let directory = open_again(&reactor, &fault).await;
        let log = open_log(&directory, "log", lazy()).await;
        append(&reactor, &log, 3).await;
        let file = Path::new(DIRECTORY).join("log-0/ringlog-checkpoint");
        let before = reactor.disk().read_file(&file, usize::MAX).await.unwrap();
        let error = std::io::Error::from_raw_os_error(nix::libc::EIO);
        directory.fail(&LogError::flush(Path::new("another"), error));
        checkpoint::make(&log.inner).await.unwrap_err();
        let after = reactor.disk().read_file(&file, usize::MAX).await.unwrap();
        assert!(before == after, "the checkpoint has changed");
    });
}

#[test]
fn what_readers_of_a_full_disk_have_seen_can_be_made_durable() {
    const COUNT: Offset = 20;
    for seed in 0..10 {
        let sim = simulation(seed);
        run(&sim, |reactor| async move {
            let (directory, log) = open(&reactor, lazy()).await;
            for _ in 0..COUNT {
                let now = reactor.wall_clock();
                append_at(&log, 0, now, now);
            }
            written(&reactor, &log).await;
            fill(&directory);
            log.harden().await.unwrap();
        });
        sim.power_cut(MachineId::FIRST);
        run(&sim, move |reactor| async move {
            let (_directory, log) = open(&reactor, lazy()).await;
            assert_eq!(log.state().log_end_offset, COUNT, "seed {seed}");
        });
    }
}

/// Whatever of it was under way when the disk was full.
#[test]
fn a_topic_that_is_deleted_makes_room_on_a_full_disk() {
    for step in 0..40 {
        run(&simulation(step), move |reactor| async move {
            let (directory, log) = open(&reactor, small_segments()).await;
            for _ in 0..10 {
                let now = reactor.wall_clock();
                append_at(&log, 0, now, now);
            }
            reactor.sleep(Duration::from_micros(50 * step)).await;
            fill(&directory);
            log.delete().await.unwrap();
            reactor.sleep(2 * directory.removals().delete_delay()).await;
            let entries = reactor.disk().list_dir(Path::new(DIRECTORY)).await.unwrap();
            let left: Vec<_> = entries.iter().filter(|entry| entry.is_dir).collect();
            assert!(left.is_empty(), "step {step}: {left:?}");
            assert!(!directory.is_lost(), "step {step}");
        });
    }
}

/// Another shard says so between the step of a partition's state and its append.
#[test]
fn a_failure_seen_first_by_another_shard_ends_no_checkpoint_with_a_panic() {
    run(&simulation(5), |reactor| async move {
        open_directory(&reactor).await;
        let fault = DirectoryFault::default();
        let directory = open_again(&reactor, &fault).await;
        let log = open_log(&directory, "log", lazy()).await;
        append(&reactor, &log, 3).await;
        let error = std::io::Error::from_raw_os_error(nix::libc::EIO);
        fault.report(&LogError::io(Path::new("another"), error));
        let now = reactor.wall_clock();
        append_at(&log, 0, now, now);
        let made = checkpoint::make(&log.inner).await;
        assert!(matches!(made, Err(LogError::Failed { .. })), "{made:?}");
    });
}

/// ext4 before Linux 6.14 takes a file that was changed very many transactions ago for one that was
/// changed in the transaction that is being written: its sync flushes nothing.
#[test]
fn the_flush_file_does_not_grow_old() {
    const HOURS: u64 = 72;
    const CHANGES_PER_HOUR: u64 = 10;
    for seed in 0..8 {
        let sim = simulation(seed);
        // Of two days.
        sim.forget_old_syncs(MachineId::FIRST, 2 * 24 * 2 * CHANGES_PER_HOUR);
        let path = Path::new(DIRECTORY).join("written");
        let written = path.clone();
        run(&sim, |reactor| async move {
            let directory = open_directory(&reactor).await;
            let disk = reactor.disk();
            disk.write_file(&written, vec![1; 4096]).await.unwrap();
            for _ in 0..HOURS {
                reactor.sleep(Duration::from_secs(3600)).await;
                for _ in 0..CHANGES_PER_HOUR {
                    let other = Path::new(DIRECTORY).join("other");
                    disk.write_file(&other, vec![0]).await.unwrap();
                }
            }
            let options = OpenOptions {
                write: true,
                ..OpenOptions::default()
            };
            let file = disk.open(&written, options).await.unwrap();
            let mut buffer = disk.buffer(4096);
            buffer.as_mut_slice().fill(2);
            file.write_at(buffer, 0, IoClass::Commit).await.unwrap();
            directory.flusher().device_flush().flush().await.unwrap();
        });
        sim.power_cut(MachineId::FIRST);
        let left = sim.file_contents(MachineId::FIRST, &path).unwrap();
        assert_eq!(left[0], 2, "seed {seed}");
    }
}

#[test]
fn a_failed_creation_leaves_no_directory() {
    let sim = Rc::new(simulation(1));
    let world = Rc::clone(&sim);
    run(&sim, |reactor| async move {
        let directory = open_directory(&reactor).await;
        world.fail_disk(MachineId::FIRST, DiskFault::Flush, 1, |_| true);
        assert!(try_open(&directory, lazy()).await.is_err());
    });
    let left = sim.directories(MachineId::FIRST, Path::new(DIRECTORY));
    assert!(left.is_empty(), "{left:?}");
}

#[test]
fn a_log_that_is_never_flushed_gets_a_checkpoint_by_size() {
    run(&simulation(1), |reactor| async move {
        let (_directory, log) = open(&reactor, lazy()).await;
        let began = reactor.now();
        for _ in 0..65 {
            append_sized(&reactor, &log, 1 << 20);
            written(&reactor, &log).await;
        }
        while log.inner.checkpoint.recovery_point() == 0 {
            reactor.sleep(Duration::from_millis(10)).await;
        }
        // In simulated time. The periodic checkpoint comes after 5 s.
        assert!(reactor.now().since(began) < Duration::from_secs(4));
    });
}
