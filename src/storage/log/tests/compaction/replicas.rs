//! A follower's log: replicated appends, with the gaps that a compacted leader has.

use ringlog_log_state::{EpochEntry, SequenceVerdict};

use super::fixture::*;

/// Returns a batch with `count` records at `offset`, as a leader stores it.
pub(super) fn placed(offset: Offset, epoch: LeaderEpoch, count: u32) -> Vec<u8> {
    placed_of(None, offset, epoch, count)
}

pub(super) fn placed_of(
    producer: Option<Producer>,
    offset: Offset,
    epoch: LeaderEpoch,
    count: u32,
) -> Vec<u8> {
    let options = BatchOptions {
        producer,
        ..BatchOptions::default()
    };
    let mut builder = BatchBuilder::new(options, 0);
    for _ in 0..count {
        let value = (offset as u32).to_be_bytes().repeat(100);
        let timestamp = 1000 + offset * 7919 % 1009 + offset;
        builder.append(timestamp, Some(&[offset as u8 % 4]), Some(&value), &[]);
    }
    let bytes = builder.close();
    let head = BatchHeader::parse(&bytes).unwrap().head(offset, epoch);
    [&head[..], &bytes[HEAD_SIZE..]].concat()
}

pub(super) async fn try_replicate(log: &Log, bytes: &[u8]) -> Result<usize, ReplicateError> {
    let (records, now) = (Bytes::copy_from_slice(bytes), 1000);
    log.append_replicated(records, now, || true, |_| {}).await
}

pub(super) async fn replicate(log: &Log, bytes: &[u8]) {
    assert_eq!(try_replicate(log, bytes).await.unwrap(), bytes.len());
}

pub(super) fn small() -> LogConfig {
    LogConfig {
        segment_size_max: 2000,
        ..config()
    }
}

fn with_gaps(offsets: std::ops::Range<Offset>) -> Vec<u8> {
    offsets.flat_map(|n| placed(5 + 3 * n, 1, 1)).collect()
}

#[test]
fn a_follower_stores_a_cleaned_log_byte_for_byte_and_cleans_it_again() {
    let sim = formatted(1);
    let copied = sim.run(MachineId::FIRST, |reactor| async move {
        let (directory, follower) = open(&reactor, small()).await;
        let leader = open_log(&directory, "leader", config()).await;
        put_segments(&leader, 4).await;
        clean(&leader).await.unwrap();
        put_segments(&leader, 2).await;
        let bytes = read_all(&leader).await.unwrap();
        let mut position = 0;
        while position < bytes.len() {
            let response = &bytes[position..bytes.len().min(position + 777)];
            position += try_replicate(&follower, response).await.unwrap();
            assert_eq!(read_all(&follower).await.unwrap(), bytes[..position]);
        }
        follower.flush_all().await.unwrap();
        bytes
    });
    sim.power_cut(MachineId::FIRST);
    run(&sim, |reactor| async move {
        let (directory, log) = open(&reactor, small()).await;
        assert_eq!(read_all(&log).await.unwrap(), copied);
        seal(&log).await;
        log.verify(FAST).await.unwrap();
        clean(&log).await.unwrap();
        assert_eq!(records(&log).await, latest(&decode(&copied)));
        assert_eq!(
            (corruption_count(&directory), log.has_corruption()),
            (0, false)
        );
    });
}

#[test]
fn copies_of_a_cleaned_log_know_where_each_leader_epoch_ends() {
    run(&formatted(1), |reactor| async move {
        let (directory, mut source) = open(&reactor, config()).await;
        for offset in (0..40).step_by(2) {
            replicate(&source, &placed(offset, offset as LeaderEpoch / 10, 2)).await;
        }
        for name in ["copy", "second"] {
            seal(&source).await;
            clean(&source).await.unwrap();
            let copy = open_log(&directory, name, config()).await;
            replicate(&copy, &read_all(&source).await.unwrap()).await;
            assert_eq!(records(&copy).await.len(), 2);
            for epoch in 0..4 {
                let end = copy.state().epochs.end_offset_for(epoch, 40);
                assert_eq!(end, Some((epoch, Offset::from(epoch) * 10 + 10)), "{name}");
            }
            source = copy;
        }
    });
}

#[test]
fn flushed_gaps_survive_a_power_loss_with_either_checkpoint_slot() {
    for position in [40, 4096 + 40] {
        let sim = formatted(2);
        run(&sim, |reactor| async move {
            let (_directory, log) = open(&reactor, small()).await;
            replicate(&log, &with_gaps(0..12)).await;
            log.flush_all().await.unwrap();
        });
        sim.power_cut(MachineId::FIRST);
        let checkpoint = Path::new(LOG_PATH).join(CHECKPOINT_FILE);
        assert!(sim.corrupt(MachineId::FIRST, &checkpoint, position));
        run(&sim, |reactor| async move {
            let (_directory, log) = open(&reactor, small()).await;
            assert_eq!(read_all(&log).await.unwrap(), with_gaps(0..12));
        });
    }
}

#[test]
fn gaps_below_the_log_start_offset_are_not_corruption() {
    let sim = formatted(3);
    let sparse = || LogConfig {
        index_interval_bytes: 1 << 20,
        ..config()
    };
    run(&sim, |reactor| async move {
        let (directory, log) = open(&reactor, sparse()).await;
        replicate(
            &log,
            &[with_gaps(0..2), placed(9, 1, 1), placed(10, 1, 1)].concat(),
        )
        .await;
        log.raise_log_start(10).await.unwrap();
        directory.stop().await.unwrap();
    });
    run(&sim, |reactor| async move {
        let (_directory, log) = open(&reactor, sparse()).await;
        assert_eq!(read_all(&log).await.unwrap(), placed(10, 1, 1));
    });
}

#[test]
fn gaps_too_large_for_an_index_roll_the_segment() {
    let sim = formatted(4);
    const OFFSETS: [Offset; 4] = [0, (1 << 31) - 1, 1 << 31, 7 << 31];
    run(&sim, |reactor| async move {
        let (_directory, log) = open(&reactor, config()).await;
        replicate(&log, &OFFSETS.map(|offset| placed(offset, 1, 1)).concat()).await;
        log.flush_all().await.unwrap();
    });
    sim.power_cut(MachineId::FIRST);
    run(&sim, |reactor| async move {
        let (directory, log) = open(&reactor, config()).await;
        let offsets: Vec<_> = records(&log).await.iter().map(|it| it.offset).collect();
        assert_eq!(offsets, OFFSETS);
        log.verify(FAST).await.unwrap();
        assert_eq!(corruption_count(&directory), 0);
    });
}

#[test]
fn invalid_batches_append_nothing() {
    run(&formatted(5), |reactor| async move {
        let (_directory, log) = open(&reactor, config()).await;
        replicate(&log, &placed(0, 3, 2)).await;
        let mut flipped = placed(3, 3, 1);
        flipped[100] ^= 1;
        for (second, expected) in [
            (flipped, "is corrupt"),
            (vec![0; 100], "is corrupt"),
            (placed(2, 3, 2), "cannot follow"),
            (placed(1 << 50, 3, 1), "cannot follow"),
            (placed(3, 2, 1), "higher epoch 3"),
        ] {
            let error = try_replicate(&log, &[placed(2, 3, 1), second].concat()).await;
            let error = error.unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
        let gap = Bytes::from(placed(9, 3, 1));
        let appended = log.append_replicated(gap, 0, || false, |_| {});
        assert_eq!(appended.await.unwrap(), 0);
        assert_eq!(read_all(&log).await.unwrap(), placed(0, 3, 2));
    });
}

#[test]
fn an_epoch_without_records_gives_way_durably() {
    let sim = formatted(6);
    run(&sim, |reactor| async move {
        let (_directory, log) = open(&reactor, config()).await;
        assert_eq!(log.last_record_epoch(), None);
        replicate(&log, &placed(0, 1, 2)).await;
        log.state().epochs.assign(7, 2);
        checkpoint::advance(&log.inner).await.unwrap();
        assert_eq!(log.last_record_epoch(), Some(1));
        replicate(&log, &[placed(2, 1, 1), placed(3, 4, 1)].concat()).await;
        log.flush_all().await.unwrap();
    });
    sim.power_cut(MachineId::FIRST);
    run(&sim, |reactor| async move {
        let (_directory, log) = open(&reactor, config()).await;
        let expected = [(1, 0), (4, 3)].map(|(epoch, start_offset)| EpochEntry {
            epoch,
            start_offset,
        });
        assert_eq!(log.state().epochs.entries(), expected);
        assert_eq!(log.state().log_end_offset, 4);
    });
}

#[test]
fn an_empty_log_accepts_a_batch_that_spans_its_start() {
    run(&formatted(7), |reactor| async move {
        let (_directory, log) = open(&reactor, config()).await;
        log.restart_at(102).await.unwrap();
        replicate(&log, &placed(100, 1, 5)).await;
        assert_eq!(log.state().log_start_offset, 102);
        assert_eq!(read_all(&log).await.unwrap(), placed(100, 1, 5));
    });
}

/// Three producers write in turn. After each truncation, the log must equal one that never had
/// the truncated batches.
#[test]
fn a_truncation_restores_the_index_and_the_last_five_batches_of_each_producer() {
    let producer = |offset: Offset| match offset % 100 {
        0 => (2, offset / 100),
        _ if offset % 2 == 0 => (0, offset / 2 - offset / 100 - 1),
        _ => (1, offset / 2),
    };
    let batches = move |end: Offset| -> Vec<u8> {
        let of = |(id, sequence)| Producer {
            id,
            epoch: 0,
            base_sequence: sequence as i32,
        };
        let batch = |offset| placed_of(Some(of(producer(offset))), offset, 1, 1);
        (0..end).flat_map(batch).collect()
    };
    for segment_size_max in [2000, 100_000, 1 << 30] {
        run(&formatted(8), move |reactor| async move {
            let config = LogConfig {
                segment_size_max,
                ..config()
            };
            let (directory, log) = open(&reactor, config.clone()).await;
            replicate(&log, &batches(900)).await;
            for end in [899, 870, 800, 420, 3] {
                assert_eq!(log.truncate_to(end).await.unwrap(), end);
                let model = open_log(&directory, "model", config.clone()).await;
                replicate(&model, &batches(end)).await;
                assert_eq!(*log.state(), *model.state(), "{segment_size_max} {end}");
                let index = |log: &Log| log.inner.core.borrow().active().loaded_index();
                assert!(segment_size_max < 1 << 30 || index(&log) == index(&model));
                model.delete().await.unwrap();
            }
            let retry = ProducerBatch {
                producer_id: 1,
                producer_epoch: 0,
                base_sequence: 0,
                last_offset_delta: 0,
                is_transactional: false,
            };
            let check = log.state().producers.check_sequence(&retry);
            assert!(matches!(check, SequenceVerdict::Duplicate(it) if it.last_offset == 1));
        });
    }
}

#[test]
fn the_high_watermark_survives_reopening_and_a_restart() {
    let sim = formatted(9);
    run(&sim, |reactor| async move {
        let (directory, log) = open(&reactor, config()).await;
        replicate(&log, &placed(0, 1, 9)).await;
        assert!(directory.high_watermarks().is_empty());
        log.set_high_watermark(6);
        log.stop().await.unwrap();
        let offsets = directory.high_watermarks();
        directory
            .offset_files()
            .high_watermarks()
            .write(offsets)
            .await
            .unwrap();
        let again = try_open(&directory, config()).await.unwrap();
        assert_eq!(again.checkpointed_high_watermark(), 6);
    });
    sim.power_cut(MachineId::FIRST);
    run(&sim, |reactor| async move {
        let (directory, log) = open(&reactor, config()).await;
        assert_eq!(log.checkpointed_high_watermark(), 6);
        log.delete().await.unwrap();
        let again = try_open(&directory, config()).await.unwrap();
        replicate(&again, &placed(0, 1, 9)).await;
        assert_eq!(again.checkpointed_high_watermark(), 0);
    });
}

#[test]
fn a_recreated_topic_does_not_take_the_high_watermark_of_the_deleted_one() {
    let recreated = || OpenLog {
        topic_id: TopicId([8; 16]),
        ..open_options(config())
    };
    let sim = formatted(9);
    run(&sim, |reactor| async move {
        let (directory, log) = open(&reactor, config()).await;
        replicate(&log, &placed(0, 1, 9)).await;
        log.set_high_watermark(6);
        let offsets = directory.high_watermarks();
        directory
            .offset_files()
            .high_watermarks()
            .write(offsets)
            .await
            .unwrap();
        log.delete().await.unwrap();
        let (log, _) = Log::open(&directory, recreated()).await.unwrap();
        replicate(&log, &placed(0, 1, 9)).await;
        log.flush_all().await.unwrap();
    });
    run(&sim, |reactor| async move {
        let directory = open_directory(&reactor).await;
        let (log, _) = Log::open(&directory, recreated()).await.unwrap();
        assert_eq!(log.state().log_end_offset, 9);
        assert_eq!(log.checkpointed_high_watermark(), 0);
    });
}

#[test]
fn a_restart_inside_the_first_batch_is_announced_while_the_log_is_unchanged() {
    run(&formatted(9), |reactor| async move {
        let (_directory, log) = open(&reactor, config()).await;
        log.restart_at(5).await.unwrap();
        let mut announced = None;
        let will_restart = |offset| announced = Some((offset, log.state().log_end_offset));
        let appended = log.append_replicated(placed(2, 1, 9).into(), 0, || false, will_restart);
        assert_eq!(appended.await.unwrap(), 0);
        assert_eq!(announced, Some((2, 5)));
        assert_eq!(log.state().log_end_offset, 2);
    });
}

#[test]
fn retention_and_the_cleaner_stop_at_the_high_watermark() {
    run(&formatted(10), |reactor| async move {
        let config = LogConfig {
            retention_size: Some(0),
            ..config()
        };
        let (_directory, log) = open(&reactor, config).await;
        put_segments(&log, 3).await;
        let before = records(&log).await;
        let request = CleanRequest {
            config: EAGER,
            stable_end: 15,
            now: Some(reactor.wall_clock()),
            keeps_tombstones: false,
            resources: &CleanerResources::new(1),
            settings: &|| Some(CLEANER),
        };
        log.clean(&request).await.unwrap().unwrap();
        let expected = [latest(&before[..10]), before[10..].to_vec()].concat();
        assert_eq!(records(&log).await, expected);
        apply_retention(&log, 25, reactor.wall_clock())
            .await
            .unwrap();
        assert_eq!(log.state().log_start_offset, 20);
    });
}
