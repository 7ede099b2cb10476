//! Cleaning on a disk that is corrupt, failing or nearly full.

use ringlog_io::sim::DiskFault;

use super::fixture::*;

fn small() -> LogConfig {
    LogConfig {
        segment_size_max: 2500,
        ..config()
    }
}

/// Returns a stopped log with several cleaned segments, its records, and their base offsets.
fn cleaned_log() -> (Simulation, Vec<Stored>, Vec<Offset>) {
    let sim = formatted(1);
    let (stored, bases) = sim.run(MachineId::FIRST, |reactor| async move {
        let (directory, log) = open(&reactor, small()).await;
        put_segments(&log, 8).await;
        clean(&log).await.unwrap();
        let stored = records(&log).await;
        let bases: Vec<Offset> = log.inner.core.borrow().segments.keys().copied().collect();
        directory.stop().await.unwrap();
        (stored, bases)
    });
    assert!(bases.len() > 3, "{bases:?}");
    (sim, stored, bases)
}

/// Changes the second segment. Returns whether reading the log fails, after checking that
/// verification and the cleaner notice.
fn is_unreadable_after(change: impl FnOnce(&mut Vec<u8>, usize)) -> bool {
    let (sim, _, bases) = cleaned_log();
    let path = file_path(bases[1], "log");
    let mut bytes = sim.file_contents(MachineId::FIRST, &path).unwrap();
    let batch_size = BatchHeader::parse(&bytes).unwrap().size_in_bytes();
    change(&mut bytes, batch_size);
    sim.put_file(MachineId::FIRST, &path, &bytes).unwrap();
    let is_unreadable = sim.run(MachineId::FIRST, |reactor| async move {
        let (directory, log) = open(&reactor, small()).await;
        log.verify(FAST).await.unwrap();
        assert!(corruption_count(&directory) > 0);
        put_segments(&log, 1).await;
        let cleaned = clean_with(&log, EAGER, CLEANER).await;
        assert!(
            matches!(cleaned, Err(LogError::Corrupt { .. })),
            "{cleaned:?}"
        );
        assert_eq!(files(&reactor, ".cleaned").await, [""; 0]);
        assert!(!directory.has_failed());
        matches!(read_all(&log).await, Err(LogError::Corrupt { .. }))
    });
    assert_eq!(sim.file_contents(MachineId::FIRST, &path), Some(bytes));
    is_unreadable
}

#[test]
fn missing_and_moved_batches_in_a_cleaned_segment_are_detected() {
    assert!(is_unreadable_after(|bytes, size| bytes.truncate(2 * size)));
    // The first batch now overlaps the second, and the offsets of both are within the segment.
    assert!(is_unreadable_after(|bytes, _| bytes[7] += 6));
    // Only the manifest's checksum shows these.
    is_unreadable_after(|bytes, size| drop(bytes.drain(size..2 * size)));
    is_unreadable_after(|bytes, size| bytes[size + 7] += 1);
}

#[test]
fn a_batch_with_a_corrupt_offset_is_not_served() {
    let (sim, _, bases) = cleaned_log();
    let path = file_path(bases[1], "log");
    let mut bytes = sim.file_contents(MachineId::FIRST, &path).unwrap();
    bytes[7] += 6;
    sim.put_file(MachineId::FIRST, &path, &bytes).unwrap();
    run(&sim, |reactor| async move {
        let (_directory, log) = open(&reactor, small()).await;
        let request = ReadRequest {
            offset: bases[1],
            size_max: 1,
            end_bound: 80,
        };
        assert!(log.read_through_cache(&request).await.is_none());
        assert!(matches!(
            log.read_cold(request).await,
            Err(LogError::Corrupt { .. })
        ));
    });
}

#[test]
fn a_missing_cleaned_segment_is_not_taken_for_a_gap() {
    let (sim, _, bases) = cleaned_log();
    run(&sim, |reactor| async move {
        reactor
            .disk()
            .remove_file(&file_path(bases[1], "log"))
            .await
            .unwrap();
        let (_directory, log) = open(&reactor, small()).await;
        let error = read_all(&log).await.unwrap_err().to_string();
        let expected = format!("offsets {} to {} are missing", bases[1], bases[2] - 1);
        assert!(error.contains(&expected), "{error}");
        read(&log, bases[2]).await.unwrap();
    });
}

#[test]
fn a_corrupt_manifest_only_causes_another_pass() {
    let (sim, stored, bases) = cleaned_log();
    assert!(sim.corrupt(MachineId::FIRST, &file_path(bases[1], "manifest"), 30));
    run(&sim, |reactor| async move {
        let (directory, log) = open(&reactor, small()).await;
        assert_eq!(corruption_count(&directory), 1);
        assert_eq!(records(&log).await, stored);
        assert_eq!(clean(&log).await.unwrap().removed_count, 0);
        assert_eq!((records(&log).await, log.dirty_size()), (stored, 0));
    });
}

#[test]
fn disk_errors_lose_nothing_and_only_a_failed_flush_or_swap_fails_the_directory() {
    for (fault, ending, is_final) in [
        (DiskFault::Read, "10.log", false),
        (DiskFault::Write, ".log.cleaned", false),
        (DiskFault::Name, ".log.cleaned", false),
        (DiskFault::Flush, ".log.cleaned", true),
    ] {
        let sim = Rc::new(formatted(2));
        let world = Rc::clone(&sim);
        let before = sim.run(MachineId::FIRST, |reactor| async move {
            let (directory, log) = open(&reactor, small()).await;
            put_segments(&log, 4).await;
            let before = records(&log).await;
            let is_hit = move |path: &Path| path.to_string_lossy().ends_with(ending);
            world.fail_disk(MachineId::FIRST, fault, 1, is_hit);
            clean_with(&log, EAGER, CLEANER).await.unwrap_err();
            assert_eq!(directory.has_failed(), is_final, "{fault:?}");
            directory.failure_recorded().await;
            before
        });
        sim.power_cut(MachineId::FIRST);
        run(&sim, |reactor| async move {
            let (_directory, log) = open(&reactor, small()).await;
            assert_eq!(records(&log).await, before);
            clean(&log).await.unwrap();
            assert_eq!(records(&log).await, latest(&before));
        });
    }
}

#[test]
fn a_pass_leaves_the_disk_reserve_alone() {
    run(&formatted(3), |reactor| async move {
        let reserve = 8 << 20;
        let budget = SpaceBudget::new(SpaceClaims::default(), reserve, reserve + (1 << 20));
        let options = DirectoryOptions::new(PathBuf::from(DIRECTORY), TailBudget::new(0));
        let opened =
            LogDirectory::open_shared(&reactor, options, budget.clone(), Default::default()).await;
        let directory = opened.unwrap();
        let log = try_open(&directory, small()).await.unwrap();
        put_segments(&log, 4).await;
        let before = records(&log).await;
        let error = clean_with(&log, EAGER, CLEANER).await.unwrap_err();
        assert!(error.is_no_space() && !directory.has_failed(), "{error}");
        assert_eq!(
            (budget.level(), records(&log).await),
            (SpaceLevel::Low, before.clone())
        );
        assert_eq!(files(&reactor, ".cleaned").await, [""; 0]);
        budget.update(budget.settled(), reserve + (4 << 20));
        assert_eq!(budget.level(), SpaceLevel::Low);
        clean(&log).await.unwrap();
        assert_eq!(records(&log).await, latest(&before));
    });
}

#[test]
fn retention_and_deletion_can_overtake_a_pass_at_any_time() {
    for delay_us in (0..8000).step_by(100) {
        run(&formatted(delay_us), |reactor| async move {
            let (directory, log) = open(&reactor, small()).await;
            put_segments(&log, 5).await;
            let (mut before, cleaned) = (records(&log).await, log.clone());
            let pass = reactor.spawn(async move { clean_with(&cleaned, EAGER, CLEANER).await });
            reactor.sleep(Duration::from_micros(delay_us)).await;
            if delay_us.is_multiple_of(300) {
                log.delete().await.unwrap();
                assert!(matches!(pass.await, Ok(_) | Err(LogError::Closed)));
            } else {
                log.raise_log_start(25).await.unwrap();
                log.drop_old_segments(25).await.unwrap();
                assert!(matches!(pass.await, Ok(_) | Err(LogError::Closed)));
                clean(&log).await;
                before.retain(|record| record.offset >= 25);
                assert_eq!(records(&log).await, latest(&before));
            }
            assert!(!directory.has_failed() && corruption_count(&directory) == 0);
        });
    }
}
