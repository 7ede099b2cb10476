//! Reads and lookups in cleaned segments, and while segments are being swapped.

use std::cell::Cell;

use ringlog_config::CleanerConfig;

use super::fixture::*;

async fn open_cached(
    reactor: &Reactor,
    tail_size: usize,
    config: LogConfig,
) -> (LogDirectory, Log) {
    let options = DirectoryOptions::new(PathBuf::from(DIRECTORY), TailBudget::new(tail_size));
    let directory = LogDirectory::open(reactor, options).await.unwrap();
    let log = try_open(&directory, config).await.unwrap();
    (directory, log)
}

fn small() -> LogConfig {
    LogConfig {
        segment_size_max: 2500,
        file_delete_delay: Duration::ZERO,
        ..config()
    }
}

#[test]
fn a_read_from_any_removed_offset_finds_the_next_batch_on_every_path() {
    run(&formatted(1), |reactor| async move {
        let (_directory, log) = open_cached(&reactor, 1 << 20, small()).await;
        put_segments(&log, 6).await;
        clean(&log).await.unwrap();
        let batches = headers(&log).await;
        assert!(batches.iter().any(|batch| batch.record_count == 0));
        let mut lent_count = 0;
        for offset in 0..60 {
            let next = batches
                .iter()
                .find(|it| it.last_offset() >= offset)
                .unwrap();
            let mut request = ReadRequest {
                offset,
                size_max: 1,
                end_bound: 60,
            };
            assert!(
                matches!(log.read(request), Ok(ReadOutcome::Cold)),
                "the tail is cleared"
            );
            assert_eq!(
                log.read_cold(request).await.unwrap().next_offset,
                next.next_offset()
            );
            if let Some(lent) = log.read_through_cache(&request).await {
                assert_eq!(
                    (lent.next_offset, lent.size()),
                    (next.next_offset(), next.size_in_bytes())
                );
                lent_count += 1;
            }
            request.end_bound = offset + 1;
            assert_eq!(
                log.read_cold(request).await.unwrap().next_offset,
                offset + 1
            );
        }
        assert!(lent_count > 30, "{lent_count}");
    });
}

#[test]
fn lookups_by_time_skip_removed_records_and_empty_batches() {
    run(&formatted(2), |reactor| async move {
        let (_directory, log) = open(&reactor, small()).await;
        let unique: Vec<Pair> = (10..15).map(|key| (key, Some(0))).collect();
        put_at(&log, BatchOptions::default(), 100, &[(1, Some(0))]);
        put_at(&log, BatchOptions::default(), 500, &unique);
        put_at(&log, BatchOptions::default(), 900, &[(1, Some(1))]);
        seal(&log).await;
        let filler: Vec<Pair> = (20..40).map(|key| (key, Some(0))).collect();
        put_at(&log, BatchOptions::default(), 200, &filler);
        put_at(&log, BatchOptions::default(), 300, &[(1, Some(2))]);
        seal(&log).await;
        clean(&log).await.unwrap();
        assert_eq!(headers(&log).await[1].record_count, 0);
        for (timestamp, expected) in [(0, Some(1)), (500, Some(1)), (501, None)] {
            let found = log.offset_for_timestamp(timestamp, 28).await.unwrap();
            assert_eq!(found.map(|found| found.offset), expected, "{timestamp}");
        }
        let found = log.max_timestamp(28).await.unwrap().unwrap();
        assert_eq!((found.timestamp, found.offset), (500, 1));
    });
}

#[test]
fn readers_see_every_latest_record_while_segments_are_swapped() {
    for seed in 0..30 {
        run(&formatted(seed), |reactor| async move {
            let (directory, log) =
                open_cached(&reactor, [0, 3000][seed as usize % 2], small()).await;
            put_segments(&log, 8).await;
            let before = records(&log).await;
            let is_done = Rc::new(Cell::new(false));
            let readers = [1, 400, 5000].map(|size_max| {
                let (log, is_done, before) = (log.clone(), Rc::clone(&is_done), before.clone());
                reactor.spawn(async move {
                    while !is_done.get() {
                        let read = decode(&read_bytes(&log, size_max, 80).await.unwrap());
                        assert!(read.is_sorted_by(|one, next| one.offset < next.offset));
                        assert!(read.iter().all(|it| before[it.offset as usize] == *it));
                        assert_eq!(latest(&read), latest(&before), "seed {seed}");
                        let first = log.offset_for_timestamp(0, 80).await.unwrap();
                        assert!(first.unwrap().offset <= 1, "seed {seed}");
                        let last = log.max_timestamp(80).await.unwrap();
                        assert_eq!(last.unwrap().timestamp, before[79].timestamp);
                    }
                })
            });
            let cleaner = CleanerConfig {
                key_map_size: 0,
                ..CLEANER
            };
            while clean_with(&log, EAGER, cleaner).await.unwrap().is_some() {}
            is_done.set(true);
            for reader in readers {
                reader.await;
            }
            assert_eq!(corruption_count(&directory), 0, "seed {seed}");
        });
    }
}

#[test]
fn a_swap_changes_the_generation_only_for_its_offsets() {
    run(&formatted(3), |reactor| async move {
        let (_directory, log) = open(&reactor, small()).await;
        put_segments(&log, 4).await;
        put(&log, &[(1, Some(1)), (2, Some(2))]);
        let generation = log.generation();
        clean(&log).await.unwrap();
        assert!(log.generation() > generation + 1);
        assert!(log.is_unchanged_since(generation, 40..42));
        assert!(!log.is_unchanged_since(generation, 39..42));
        assert!(!log.is_unchanged_since(generation, 0..1));
        assert!(log.is_unchanged_since(log.generation(), 0..42));
        log.truncate_to(41).await.unwrap();
        assert!(!log.is_unchanged_since(generation, 40..42));
    });
}

#[test]
fn a_cleaned_log_can_be_truncated_anywhere() {
    for offset in (0..40).step_by(3) {
        let sim = formatted(4);
        let expected = sim.run(MachineId::FIRST, |reactor| async move {
            let (_directory, log) = open(&reactor, small()).await;
            put_segments(&log, 4).await;
            clean(&log).await.unwrap();
            let mut expected = records(&log).await;
            expected.retain(|record| record.offset < offset);
            assert!(log.truncate_to(offset).await.unwrap() <= offset);
            assert_eq!(records(&log).await, expected);
            put_segments(&log, 1).await;
            records(&log).await
        });
        sim.power_cut(MachineId::FIRST);
        run(&sim, |reactor| async move {
            let (directory, log) = open(&reactor, small()).await;
            assert_eq!(records(&log).await, expected);
            clean(&log).await.unwrap();
            assert_eq!(records(&log).await, latest(&expected));
            assert_eq!(corruption_count(&directory), 0);
        });
    }
}

#[test]
fn an_imported_segment_before_a_huge_gap_is_cleaned() {
    let sim = formatted(5);
    let far: Offset = 5 << 31;
    run(&sim, |reactor| async move {
        let (directory, log) = open(&reactor, small()).await;
        put(&log, &[(1, Some(1)), (2, Some(2)), (3, Some(3))]);
        directory.stop().await.unwrap();
    });
    let mut imported = index::entries::SegmentIndex::new(far).checkpoint();
    (imported.state.log_end_offset, imported.gaps_end) = (far, far);
    let (contents, _) = checkpoint::file_contents(&imported.encode());
    let path = Path::new(LOG_PATH).join(CHECKPOINT_FILE);
    sim.put_file(MachineId::FIRST, &path, &contents).unwrap();
    sim.put_file(MachineId::FIRST, &file_path(far, "log"), &[])
        .unwrap();
    run(&sim, |reactor| async move {
        let (directory, log) = open(&reactor, small()).await;
        put(&log, &[(3, Some(4)), (1, Some(5))]);
        seal(&log).await;
        assert_eq!(clean(&log).await.unwrap().removed_count, 2);
        assert_eq!(
            pairs(&log).await,
            [(2, Some(2)), (3, Some(4)), (1, Some(5))]
        );
        assert_eq!(read(&log, far - 1).await.unwrap().next_offset, far + 1);
        log.verify(FAST).await.unwrap();
        assert_eq!((corruption_count(&directory), log.dirty_size()), (0, 0));
    });
}

#[test]
fn batches_measured_before_a_swap_stay_readable_until_their_files_are_removed() {
    run(&formatted(6), |reactor| async move {
        let config = LogConfig {
            file_delete_delay: Duration::from_secs(60),
            ..small()
        };
        let (_directory, log) = open(&reactor, config).await;
        put_segments(&log, 4).await;
        let (generation, before) = (log.generation(), read_all(&log).await.unwrap());
        for _ in 0..2 {
            clean(&log).await.unwrap();
            put_segments(&log, 1).await;
        }
        let read = async |offset| {
            let request = ReadRequest {
                offset,
                size_max: 400,
                end_bound: 40,
            };
            read_in(&log, DirectMode::AsOf(generation), request)
                .await
                .ok()
        };
        let (mut offset, mut bytes) = (0, Vec::new());
        while offset < 40 {
            let batches = read(offset).await.unwrap().0;
            bytes.extend(batches.chunks.concat());
            offset = batches.next_offset;
        }
        assert_eq!(bytes, before);
        reactor.sleep(Duration::from_secs(61)).await;
        assert!(read(0).await.is_none());
    });
}

#[test]
fn batches_measured_during_a_swap_are_found_again_in_their_generation() {
    run(&formatted(8), |reactor| async move {
        let config = LogConfig {
            file_delete_delay: Duration::from_secs(60),
            ..small()
        };
        let (directory, log) = open(&reactor, config).await;
        put_segments(&log, 4).await;
        let (before, cleaned) = (log.generation(), log.clone());
        let cleaning = reactor.spawn(async move { clean(&cleaned).await.unwrap() });
        let is_swapping = async || {
            let entries = directory.disk().list_dir(Path::new(LOG_PATH)).await;
            entries.unwrap().iter().any(|it| it.name.ends_with(".swap"))
        };
        while !is_swapping().await {
            assert_eq!(log.generation(), before, "the swap was missed");
        }
        let request = ReadRequest {
            offset: 0,
            size_max: 1,
            end_bound: 40,
        };
        let (measured, generation) = read_in(&log, DirectMode::Once, request).await.unwrap();
        cleaning.await;
        let read = async |generation| {
            let read = read_in(&log, DirectMode::AsOf(generation), request).await;
            read.unwrap().0.chunks.concat()
        };
        assert_eq!(read(generation).await, measured.chunks.concat());
        assert_ne!(read(before).await, measured.chunks.concat());
    });
}

#[test]
fn a_replaced_file_waits_briefly_for_a_response_even_without_a_delay() {
    run(&formatted(7), |reactor| async move {
        let (_directory, log) = open(&reactor, small()).await;
        put_segments(&log, 1).await;
        let request = ReadRequest {
            offset: 0,
            size_max: 1,
            end_bound: 10,
        };
        let mut lent = None;
        for _ in 0..10 {
            lent = lent.or(log.read_through_cache(&request).await);
        }
        assert!(lent.is_some());
        clean(&log).await.unwrap();
        reactor.sleep(Duration::from_secs(4)).await;
        assert_ne!(files(&reactor, ".deleted").await, [""; 0]);
        reactor.sleep(Duration::from_secs(2)).await;
        assert_eq!(files(&reactor, ".deleted").await, [""; 0]);
    });
}
