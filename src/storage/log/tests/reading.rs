use ringlog_protocol::batch::Codec;
use ringlog_protocol::metrics::Counter;

use super::*;

/// What one read asks for: less than the log has, in many.
const SIZE_MAX: usize = 128 << 10;

fn one_segment() -> LogConfig {
    LogConfig {
        segment_size_max: 1 << 30,
        ..small_segments()
    }
}

#[test]
fn a_reader_that_comes_back_finds_its_next_bytes_read() {
    run(&simulation(41), |reactor| async move {
        let (directory, log) = open(&reactor, one_segment()).await;
        append(&reactor, &log, 8 * SIZE_MAX / VALUE.len()).await;
        let reads = || directory.metrics().snapshot().counter(Counter::DiskReads);
        let before = reads();
        let mut offset = 0;
        for expected in [1, 3, 4] {
            let request = ReadRequest {
                offset,
                size_max: SIZE_MAX,
                end_bound: Offset::MAX,
            };
            let batches = log.read_cold(request).await.unwrap();
            assert!(batches.size > 0 && batches.next_offset > offset);
            offset = batches.next_offset;
            reactor.sleep(Duration::from_secs(1)).await;
            assert_eq!(reads() - before, expected, "reads of the disk");
        }
    });
}

#[test]
fn a_read_in_turn_counts_all_that_it_reads() {
    run(&simulation(42), |reactor| async move {
        let (directory, log) = open(&reactor, one_segment()).await;
        // Room for one of two that are so large, and for the beginnings of both.
        let size = directory.cold_reads().permits().capacity() / 8 * 7;
        let offset = append_sized(&reactor, &log, size);
        log.flush_all().await.unwrap();
        let request = ReadRequest {
            offset,
            size_max: 1,
            end_bound: Offset::MAX,
        };
        let reads = [(); 2].map(|()| {
            let log = log.clone();
            reactor.spawn(async move {
                let turn = log.cold_permit(&request).await;
                let read = log.read_cold_with_permit(request, turn).await;
                let (batches, permit) = read.unwrap();
                assert!(batches.size > size);
                assert!(permit.unwrap().amount() >= batches.size);
            })
        });
        for read in reads {
            read.await;
        }
        let permits = directory.cold_reads().permits();
        assert_eq!(permits.available(), permits.capacity());
    });
}

#[test]
fn a_small_deleted_log_leaves_nothing_in_the_tail_cache() {
    run(&simulation(61), |reactor| async move {
        let path = PathBuf::from(DIRECTORY);
        reactor.disk().create_dir_all(&path).await.unwrap();
        let options = DirectoryOptions::new(path, TailBudget::new(1 << 20));
        let directory = LogDirectory::open(&reactor, options).await.unwrap();
        let log = open_log(&directory, "d", LogConfig::default()).await;
        append_sized(&reactor, &log, 100);
        log.flush_all().await.unwrap();
        assert!(directory.tail_budget().used() > 0);
        log.delete().await.unwrap();
        drop(log);
        reactor.sleep(Duration::from_secs(1)).await;
        assert_eq!(directory.tail_budget().used(), 0);
    });
}

#[test]
fn a_derived_tail_cache_grows_only_while_readers_miss_or_need_it() {
    const MIB: usize = 1 << 20;
    run(&simulation(60), |reactor| async move {
        let (budget, path) = (TailBudget::new(80 * MIB), PathBuf::from(DIRECTORY));
        budget.start_small();
        reactor.disk().create_dir_all(&path).await.unwrap();
        let options = DirectoryOptions::new(path, budget.clone());
        let directory = LogDirectory::open(&reactor, options).await.unwrap();
        let log = try_open(&directory, LogConfig::default()).await.unwrap();
        let cached_mib_after = async |count: usize| {
            (0..count).for_each(|_| _ = append_sized(&reactor, &log, MIB - 4096));
            log.flush_all().await.unwrap();
            budget.used().div_ceil(MIB)
        };
        assert_eq!(cached_mib_after(66).await, 64);
        read(&log, 65).await.unwrap();
        assert_eq!(cached_mib_after(2).await, 64, "a hit changes nothing");
        let consumer = std::sync::Arc::new(());
        log.reader_reached(&std::sync::Arc::downgrade(&consumer), 4);
        assert_eq!(cached_mib_after(4).await, 68, "a consumer has paused");
        log.reader_reached(&std::sync::Arc::downgrade(&consumer), 72);
        log.set_high_watermark(4);
        assert_eq!(cached_mib_after(4).await, 72, "a follower has paused");
        log.set_high_watermark(76);
        assert_eq!(cached_mib_after(2).await, 72, "both have caught up");
        read(&log, 0).await.unwrap();
        assert_eq!(cached_mib_after(10).await, 80);
        log.reader_reached(&std::sync::Arc::downgrade(&consumer), 0);
        assert_eq!(cached_mib_after(2).await, 80, "the budget wins");
    });
}

#[test]
fn only_lookups_in_batches_that_expand_greatly_wait_for_a_worker() {
    run(&simulation(1), |reactor| async move {
        let (directory, log) = open(&reactor, one_segment()).await;
        for (timestamp, size) in [(10, 100), (20, 2 << 20)] {
            let options = BatchOptions {
                compression: Codec::Zstd.into(),
                ..BatchOptions::default()
            };
            let mut builder = BatchBuilder::new(options, 0);
            builder.append(timestamp, None, Some(&vec![7; size]), &[]);
            append_bytes(&log, builder.close(), 0, timestamp);
        }
        log.harden().await.unwrap();
        let worker = directory.cold_reads().large_searches().acquire(1).await;
        let [small, large] = [10, 20].map(|timestamp| {
            let log = log.clone();
            reactor.spawn(async move { log.offset_for_timestamp(timestamp, 2).await })
        });
        reactor.sleep(Duration::from_secs(1)).await;
        assert!(small.is_finished() && !large.is_finished());
        drop(worker);
        let found = [small.await, large.await, log.max_timestamp(2).await];
        assert_eq!(found.map(|it| it.unwrap().unwrap().offset), [0, 1, 1]);
    });
}

#[test]
fn a_deleted_log_leaves_the_tail_cache() {
    const SIZE: usize = 100_000;
    run(&simulation(61), |reactor| async move {
        let path = PathBuf::from(DIRECTORY);
        reactor.disk().create_dir_all(&path).await.unwrap();
        let options = DirectoryOptions::new(path, TailBudget::new(SIZE * 3));
        let directory = LogDirectory::open(&reactor, options).await.unwrap();
        let log = open_log(&directory, "n", LogConfig::default()).await;
        append_sized(&reactor, &log, SIZE);
        log.flush_all().await.unwrap();
        let kept_size = directory.tail_budget().used();
        let deleted = open_log(&directory, "d", LogConfig::default()).await;
        let mut builder = BatchBuilder::new(BatchOptions::default(), 0);
        builder.append(1, None, Some(&vec![7; SIZE]), &[]);
        let frame = Bytes::copy_from_slice(&builder.close());
        append_bytes(&deleted, frame.clone(), 0, 1);
        deleted.delete().await.unwrap();
        let dropped = Rc::downgrade(&deleted.inner);
        drop(deleted);
        reactor.sleep(Duration::from_secs(1)).await;
        assert_eq!((dropped.strong_count(), frame.is_unique()), (0, true));
        assert_eq!(directory.tail_budget().used(), kept_size);
    });
}
