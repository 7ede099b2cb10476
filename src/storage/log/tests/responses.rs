//! The direct reads of Fetch responses: reading ahead, and reading deleted segments.

use ringlog_protocol::batch::{BatchIter, CrcCheck};
use ringlog_protocol::metrics::Counter;

use super::*;

const MIB: usize = 1 << 20;

fn one_segment() -> LogConfig {
    LogConfig {
        segment_size_max: 1 << 30,
        ..small_segments()
    }
}

fn disk_read_size(directory: &LogDirectory) -> usize {
    let snapshot = directory.metrics().snapshot();
    snapshot.counter(Counter::DiskReadBytes) as usize
}

#[test]
fn the_parts_of_large_responses_have_every_batch_and_read_it_about_once() {
    let cases = [(9_000, 3 * MIB), (200_000, 1_300_000), (1_500_000, 5 * MIB)];
    for (seed, (batch_size_max, limit_max)) in (0..).zip(cases) {
        run(&simulation(seed), move |reactor| async move {
            let (directory, log) = open(&reactor, one_segment()).await;
            let (mut sizes, random) = (Vec::new(), |max| reactor.random() as usize % max);
            while log.size_in_bytes() < 24 * MIB as u64 {
                let before = log.size_in_bytes();
                append_sized(&reactor, &log, random(batch_size_max));
                sizes.push((log.size_in_bytes() - before) as usize);
            }
            log.flush_all().await.unwrap();
            let (before, mut offset) = (disk_read_size(&directory), 0);
            while offset < sizes.len() {
                let size_max = limit_max - random(limit_max / 5);
                let mut rest = ReadRequest {
                    offset: offset as Offset,
                    size_max,
                    end_bound: sizes.len() as Offset,
                };
                while sizes.get(offset).is_some_and(|&it| it <= rest.size_max) {
                    let estimate = log.estimate_read(&rest);
                    let read = read_in(&log, DirectMode::PartOf(size_max), rest).await;
                    let batches = read.unwrap().0;
                    for batch in BatchIter::new(&batches.chunks.concat(), CrcCheck::Verify) {
                        assert_eq!(batch.base_offset, offset as Offset);
                        offset += 1;
                    }
                    assert_eq!(batches.next_offset, offset as Offset);
                    assert!(batches.size <= estimate.size.min(rest.size_max));
                    rest = rest.after(batches.size, batches.next_offset);
                }
            }
            let read_size = disk_read_size(&directory) - before;
            assert!(read_size < 28 * MIB, "case {seed}: {read_size}");
        });
    }
}

#[test]
fn the_next_large_response_is_read_ahead() {
    run(&simulation(1), |reactor| async move {
        let (directory, log) = open(&reactor, one_segment()).await;
        for _ in 0..100 {
            append_sized(&reactor, &log, 200_000);
        }
        log.flush_all().await.unwrap();
        let before = disk_read_size(&directory);
        let mut rest = ReadRequest {
            offset: 0,
            size_max: 6 * MIB,
            end_bound: 100,
        };
        while rest.size_max > MIB {
            let read = read_in(&log, DirectMode::PartOf(6 * MIB), rest).await;
            let batches = read.unwrap().0;
            rest = rest.after(batches.size, batches.next_offset);
        }
        reactor.sleep(Duration::from_secs(1)).await;
        let ahead_size = disk_read_size(&directory) - before - (6 * MIB - rest.size_max);
        assert!((6 * MIB..8 * MIB).contains(&ahead_size), "{ahead_size}");
    });
}

#[test]
fn deleted_batches_stay_readable_for_a_response_until_their_files_are_removed() {
    run(&simulation(2), |reactor| async move {
        let config = LogConfig {
            file_delete_delay: Duration::from_secs(60),
            ..small_segments()
        };
        let (_directory, log) = open(&reactor, config).await;
        append(&reactor, &log, 9).await;
        let mode = DirectMode::AsOf(log.generation());
        let next_offset = async |mode, offset| {
            let request = ReadRequest {
                offset,
                size_max: 1,
                end_bound: 9,
            };
            Some(read_in(&log, mode, request).await.ok()?.0.next_offset)
        };
        log.raise_log_start(7).await.unwrap();
        assert_eq!(log.drop_old_segments(7).await.unwrap(), 2);
        for offset in 0..7 {
            assert_eq!(next_offset(mode, offset).await, Some(offset + 1));
            assert_eq!(next_offset(DirectMode::Once, offset).await, None);
        }
        reactor.sleep(Duration::from_secs(61)).await;
        assert_eq!(next_offset(mode, 5).await, None);
        assert_eq!(next_offset(mode, 6).await, Some(7));
        log.truncate_to(8).await.unwrap();
        assert_eq!(next_offset(mode, 6).await, None);
    });
}
