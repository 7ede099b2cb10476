//! A verification cursor stays valid while its log changes between two steps.

use ringlog_protocol::metrics::Counter;

use super::fixture::*;

/// A step reads 128 KiB.
const PACE: VerifyPace = VerifyPace {
    bytes_per_second: 1,
};

fn large() -> LogConfig {
    LogConfig {
        segment_size_max: 1 << 20,
        ..config()
    }
}

/// Seals a segment of 40 batches, which takes several steps. Every other batch has key 0.
async fn put_segment(log: &Log, value_size: usize) {
    for _ in 0..40 {
        let key = match log.state().log_end_offset {
            offset if offset % 2 == 0 => 0,
            offset => offset,
        };
        let mut builder = BatchBuilder::new(BatchOptions::default(), 0);
        let value = vec![7; value_size];
        builder.append(1000, Some(&key.to_be_bytes()), Some(&value), &[]);
        put_bytes(log, &builder.close());
    }
    seal(log).await;
}

/// Returns a cursor for two segments that has stopped inside the first.
async fn interrupted(log: &Log) -> VerifyCursor {
    put_segment(log, 10_000).await;
    put_segment(log, 10_000).await;
    let mut cursor = VerifyCursor::new(log.sealed_offsets());
    let step = log.verify_step(&mut cursor, PACE).await;
    assert_eq!(step.stop.unwrap(), VerifyStop::InsideSegment);
    assert_eq!(cursor.remaining(), 14..80);
    cursor
}

/// Returns the valid batches and the bytes that the remaining steps read.
async fn finish(log: &Log, mut cursor: VerifyCursor) -> (u64, u64) {
    let metrics = log.inner.directory.metrics();
    let batches = || metrics.snapshot().counter(Counter::VerifiedBatches);
    let (before, mut read_size) = (batches(), 0);
    for _ in 0..100 {
        let step = log.verify_step(&mut cursor, PACE).await;
        read_size += step.read_size;
        if step.stop.unwrap() == VerifyStop::EndOfRange {
            return (batches() - before, read_size);
        }
    }
    panic!("the cursor stays at {:?}", cursor.remaining());
}

#[test]
fn steps_read_each_byte_once() {
    run(&formatted(1), |reactor| async move {
        let (directory, log) = open(&reactor, large()).await;
        put_segment(&log, 7_000).await;
        put_segment(&log, 22_000).await;
        for size in [300_000, 70_000, 70_000, 1, 131_000] {
            let mut builder = BatchBuilder::new(BatchOptions::default(), 0);
            builder.append(1000, Some(b"k"), Some(&vec![7; size]), &[]);
            put_bytes(&log, &builder.close());
        }
        seal(&log).await;
        let cursor = VerifyCursor::new(log.sealed_offsets());
        assert_eq!(finish(&log, cursor).await, (85, log.size_in_bytes()));
        assert_eq!(corruption_count(&directory), 0);
    });
}

#[test]
fn a_cursor_continues_by_offset_after_compaction() {
    run(&formatted(1), |reactor| async move {
        let (directory, log) = open(&reactor, large()).await;
        let cursor = interrupted(&log).await;
        clean(&log).await.unwrap();
        // The odd offsets from 13, at which the index entry points, and the last even one.
        assert_eq!(finish(&log, cursor).await.0, 34 + 1);
        assert_eq!(corruption_count(&directory), 0);
    });
}

#[test]
fn a_cursor_continues_by_offset_after_a_truncation() {
    run(&formatted(1), |reactor| async move {
        let (directory, log) = open(&reactor, large()).await;
        let cursor = interrupted(&log).await;
        log.truncate_to(5).await.unwrap();
        put_segment(&log, 9_000).await;
        assert_eq!(finish(&log, cursor).await.0, 45 - 14);
        assert_eq!(corruption_count(&directory), 0);
    });
}

#[test]
fn a_cursor_skips_what_retention_has_deleted() {
    run(&formatted(1), |reactor| async move {
        let (directory, log) = open(&reactor, large()).await;
        let cursor = interrupted(&log).await;
        log.raise_log_start(40).await.unwrap();
        assert_eq!(log.drop_old_segments(Offset::MAX).await.unwrap(), 1);
        put_segment(&log, 10_000).await;
        assert_eq!(finish(&log, cursor).await.0, 40);
        assert_eq!(corruption_count(&directory), 0);
    });
}

#[test]
fn an_end_beyond_the_log_does_not_follow_new_segments() {
    run(&formatted(1), |reactor| async move {
        let (_directory, log) = open(&reactor, large()).await;
        put_segment(&log, 10_000).await;
        let mut cursor = VerifyCursor::new(0..Offset::MAX);
        log.verify_step(&mut cursor, PACE).await.stop.unwrap();
        put_segment(&log, 10_000).await;
        assert_eq!(finish(&log, cursor).await.0, 40 - 14);
    });
}

#[test]
fn a_wrong_index_entry_makes_a_resumed_cursor_repeat_its_segment() {
    let sim = formatted(1);
    run(&sim, |reactor| async move {
        let (directory, log) = open(&reactor, large()).await;
        put_segment(&log, 10_000).await;
        directory.stop().await.unwrap();
    });
    // The lowest byte of the position of offset 20.
    let index = file_path(0, extension::INDEX);
    assert!(sim.corrupt(MachineId::FIRST, &index, 19 * 8 + 7));
    run(&sim, |reactor| async move {
        let (directory, log) = open(&reactor, large()).await;
        assert_eq!(finish(&log, VerifyCursor::new(21..40)).await.0, 19);
        assert_eq!(finish(&log, VerifyCursor::new(20..40)).await.0, 40);
        assert_eq!(corruption_count(&directory), 0);
    });
}
