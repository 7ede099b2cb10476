//! A promoted mirror's log forgets the source's producers wherever its state comes from.

use ringlog_log_state::{ProducerReset, SequenceVerdict};

use super::*;

/// Only the first of them also writes after the promotion.
const REUSED: i64 = 7;
const SILENT: i64 = 8;

const FIRST_LOCAL_EPOCH: LeaderEpoch = 5;

async fn replicate(log: &Log, id: i64, base_sequence: i32, leader_epoch: LeaderEpoch) {
    let producer = Some(Producer {
        id,
        epoch: 0,
        base_sequence,
    });
    let mut builder = BatchBuilder::new(
        BatchOptions {
            producer,
            ..BatchOptions::default()
        },
        0,
    );
    builder.append(0, None, Some(VALUE), &[]);
    let bytes = builder.close();
    let head = BatchHeader::parse(&bytes)
        .unwrap()
        .head(log.state().log_end_offset, leader_epoch);
    let records = [&head[..], &bytes[HEAD_SIZE..]].concat().into();
    log.append_replicated(records, 0, || true, |_| {})
        .await
        .unwrap();
    log.flush_all().await.unwrap();
}

async fn open_promoted(reactor: &Reactor, offset: Offset) -> (LogDirectory, Log) {
    let directory = open_directory(reactor).await;
    let reset = ProducerReset {
        leader_epoch: FIRST_LOCAL_EPOCH,
        offset,
    };
    let options = OpenLog {
        producer_reset: Some(reset),
        ..open_options(small_segments())
    };
    let opened = Log::open(&directory, options).await;
    (
        directory,
        opened.map_err(|it| it.error().clone()).unwrap().0,
    )
}

/// Writes the source's batches up to `boundary`, and two local ones.
async fn write(log: &Log, boundary: Offset) {
    replicate(log, SILENT, 0, 1).await;
    for sequence in 0..boundary as i32 - 1 {
        replicate(log, REUSED, sequence, 1).await;
    }
    for sequence in 0..2 {
        replicate(log, REUSED, sequence, FIRST_LOCAL_EPOCH + sequence).await;
    }
}

/// Asserts that exactly the local batches count as duplicates.
fn assert_reset(log: &Log, boundary: Offset) {
    let state = log.state();
    assert!(state.producers.get(SILENT).is_none());
    let duplicates = (0..9).filter_map(|base_sequence| {
        let batch = ProducerBatch {
            producer_id: REUSED,
            producer_epoch: 0,
            base_sequence,
            last_offset_delta: 0,
            is_transactional: false,
        };
        match state.producers.check_sequence(&batch) {
            SequenceVerdict::Duplicate(it) => Some(it.last_offset),
            _ => None,
        }
    });
    assert_eq!(
        Vec::from_iter(duplicates),
        Vec::from_iter(boundary..state.log_end_offset)
    );
}

/// Segments have three batches, so the boundary is at the start of one or inside it.
#[test]
fn recovery_resets_with_or_without_checkpoint_and_snapshots() {
    for boundary in [3, 4, 5] {
        let sim = simulation(boundary as u64);
        run(&sim, move |reactor| async move {
            let (_directory, log) = open_promoted(&reactor, boundary).await;
            write(&log, boundary).await;
        });
        for lost in [
            &[][..],
            &["ringlog-checkpoint"],
            &["ringlog-checkpoint", ".snapshot"],
        ] {
            run(&sim, move |reactor| async move {
                for ending in lost {
                    for name in files(&reactor, ending).await {
                        let path = Path::new(DIRECTORY).join("t-0").join(name);
                        reactor.disk().remove_each(vec![path]).await;
                    }
                }
                let (_directory, log) = open_promoted(&reactor, boundary).await;
                assert_eq!(log.state().log_end_offset, boundary + 2);
                assert_reset(&log, boundary);
            });
        }
    }
}

#[test]
fn a_follower_resets_again_after_each_truncation() {
    for boundary in [3, 4, 5] {
        run(&simulation(1), move |reactor| async move {
            let (_directory, log) = open_promoted(&reactor, boundary).await;
            write(&log, boundary).await;
            assert_reset(&log, boundary);
            log.truncate_to(boundary + 1).await.unwrap();
            assert_reset(&log, boundary);
            // The second is an unclean leader's end.
            for end in [boundary, boundary - 1] {
                log.truncate_to(end).await.unwrap();
                for sequence in 0..7 {
                    replicate(&log, REUSED, sequence, 9).await;
                }
                // The producer's state must now be replayed.
                log.truncate_to(end + 1).await.unwrap();
                assert_reset(&log, end);
            }
        });
    }
}

#[test]
fn a_replica_that_starts_from_a_stored_snapshot_resets_only_at_the_boundary() {
    for (boundary, start) in [(3, 3), (4, 6)] {
        run(&simulation(2), move |reactor| async move {
            let (directory, log) = open_promoted(&reactor, boundary).await;
            write(&log, boundary).await;
            replicate(&log, REUSED, 2, 9).await;
            stop::end_rolls(&log.inner).await.unwrap();
            let snapshot = log.producer_snapshot(start).await.unwrap().unwrap();
            let producers = ringlog_log_state::ProducerState::decode_snapshot(&snapshot).unwrap();
            let new = open_log(&directory, "new", small_segments()).await;
            new.set_producer_reset(log.inner.replication.producer_reset.get());
            new.restart_with(start, producers).await.unwrap();
            replicate(&new, REUSED, (start - boundary) as i32, 9).await;
            assert_reset(&new, boundary);
        });
    }
}
