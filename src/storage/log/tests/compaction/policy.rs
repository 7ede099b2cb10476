//! Which records a pass removes, and when a pass is due.

use ringlog_config::{CleanerConfig, CompactionConfig};
use ringlog_io::sim::Random;
use ringlog_protocol::batch::{Codec, ControlRecord, control_batch};

use super::fixture::*;

const SECOND: Duration = Duration::from_secs(1);

fn from_producer(id: i64, base_sequence: i32, is_transactional: bool) -> BatchOptions {
    BatchOptions {
        producer: Some(Producer {
            id,
            epoch: 0,
            base_sequence,
        }),
        is_transactional,
        ..BatchOptions::default()
    }
}

async fn put_random_batches(log: &Log, random: &mut Random, now: Timestamp) {
    for _ in 0..random.between(1, 30) {
        let pairs: Vec<Pair> = (0..random.between(1, 12))
            .map(|_| {
                let value = random.below(1000) as u32;
                (random.below(40) as u8, (value >= 200).then_some(value))
            })
            .collect();
        let options = BatchOptions {
            compression: Codec::ALL[random.below(5) as usize].into(),
            ..BatchOptions::default()
        };
        put_at(log, options, now - random.below(5000) as i64, &pairs);
        if random.below(5) == 0 {
            seal(log).await;
        }
    }
    seal(log).await;
}

#[test]
fn exactly_the_latest_records_remain_whatever_the_map_size() {
    for seed in 0..24 {
        let sim = formatted(seed);
        let mut random = sim.random("records");
        run(&sim, |reactor| async move {
            let (directory, log) = open(&reactor, config()).await;
            let cleaner = CleanerConfig {
                key_map_size: [0, 600, 1 << 20][seed as usize % 3],
                ..CLEANER
            };
            let keeping = CompactionConfig {
                delete_retention_ms: 60_000,
                min_dirty_ratio: 0.001,
                ..EAGER
            };
            for _ in 0..3 {
                put_random_batches(&log, &mut random, reactor.wall_clock()).await;
                let before = records(&log).await;
                while let Some(report) = clean_with(&log, keeping, cleaner).await.unwrap() {
                    assert_eq!(latest(&records(&log).await), latest(&before), "seed {seed}");
                    assert_eq!(report.is_partial, report.clean_end < log.durable_end());
                }
                assert_eq!(records(&log).await, latest(&before), "seed {seed}");
            }
            let before = records(&log).await;
            reactor.sleep(61 * SECOND).await;
            clean_with(&log, keeping, cleaner).await.unwrap();
            assert_eq!(records(&log).await, table(&before), "seed {seed}");
            log.verify(FAST).await.unwrap();
            assert_eq!((corruption_count(&directory), log.dirty_size()), (0, 0));
        });
    }
}

#[test]
fn the_active_segment_replaces_nothing_and_the_format_rises_with_the_first_pass() {
    let sim = formatted(1);
    run(&sim, |reactor| async move {
        let (directory, log) = open(&reactor, config()).await;
        put(&log, &[(1, Some(1)), (1, Some(2))]);
        log.flush_all().await.unwrap();
        assert_eq!(clean(&log).await, None);
        directory.stop().await.unwrap();
    });
    assert_eq!(version(&sim), 1);
    run(&sim, |reactor| async move {
        let (_directory, log) = open(&reactor, config()).await;
        seal(&log).await;
        put(&log, &[(1, Some(3))]);
        log.flush_all().await.unwrap();
        assert_eq!(clean(&log).await.unwrap().removed_count, 1);
        assert_eq!(pairs(&log).await, [(1, Some(2)), (1, Some(3))]);
    });
    assert_eq!(version(&sim), 2);
}

#[test]
fn a_tombstone_stays_until_its_horizon_even_across_a_restart() {
    let sim = formatted(2);
    let horizon = sim.run(MachineId::FIRST, |reactor| async move {
        let (directory, log) = open(&reactor, config()).await;
        put(&log, &[(1, Some(1)), (2, Some(2)), (1, None)]);
        seal(&log).await;
        // The time counts from the first pass, not from the record's timestamp.
        reactor.sleep(10 * SECOND).await;
        let (before, now) = (records(&log).await, reactor.wall_clock());
        clean(&log).await.unwrap();
        assert_eq!(records(&log).await, before[1..]);
        let horizon = headers(&log).await[1].delete_horizon_ms().unwrap();
        assert_eq!(horizon, now + 1000);
        directory.stop().await.unwrap();
        horizon
    });
    run(&sim, |reactor| async move {
        let (_directory, log) = open(&reactor, config()).await;
        assert_eq!(clean(&log).await, None);
        put(&log, &[(3, Some(3))]);
        seal(&log).await;
        clean(&log).await.unwrap();
        assert_eq!(headers(&log).await[1].delete_horizon_ms(), Some(horizon));
        reactor.sleep(SECOND).await;
        assert_eq!(clean(&log).await.unwrap().removed_count, 1);
        assert_eq!(pairs(&log).await, [(2, Some(2)), (3, Some(3))]);
        assert_eq!(clean(&log).await, None);
    });
}

#[test]
fn a_pass_without_a_trusted_time_removes_only_replaced_values() {
    run(&formatted(2), |reactor| async move {
        let (_directory, log) = open(&reactor, config()).await;
        let clean_paused = async |config| {
            let request = CleanRequest {
                config,
                stable_end: log.durable_end(),
                now: None,
                keeps_tombstones: false,
                resources: &CleanerResources::new(1),
                settings: &|| Some(CLEANER),
            };
            log.clean(&request).await.unwrap()
        };
        put(&log, &[(1, None)]);
        seal(&log).await;
        clean(&log).await.unwrap();
        put(&log, &[(2, Some(2)), (2, None)]);
        seal(&log).await;
        reactor.sleep(10 * SECOND).await;
        let lagging = CompactionConfig {
            min_lag_ms: 1,
            ..EAGER
        };
        assert_eq!(clean_paused(lagging).await, None);
        assert_eq!(clean_paused(EAGER).await.unwrap().removed_count, 1);
        assert_eq!(pairs(&log).await, [(1, None), (2, None)]);
        assert_eq!(headers(&log).await[1].delete_horizon_ms(), None);
        assert_eq!(clean_paused(EAGER).await, None);
        // After the pause, the second tombstone gets its whole time, even without new records.
        clean(&log).await.unwrap();
        assert_eq!(pairs(&log).await, [(2, None)]);
        reactor.sleep(SECOND).await;
        clean(&log).await.unwrap();
        assert!(pairs(&log).await.is_empty());
    });
}

#[test]
fn the_dirty_ratio_and_the_lags_decide_when_a_pass_is_due() {
    run(&formatted(3), |reactor| async move {
        let (_directory, log) = open(&reactor, config()).await;
        let pass = async |config| clean_with(&log, config, CLEANER).await.unwrap();
        let unique: Vec<Pair> = (0..10).map(|key| (key, Some(0))).collect();
        put(&log, &unique);
        seal(&log).await;
        let lazy = CompactionConfig {
            min_dirty_ratio: 0.5,
            min_lag_ms: 2000,
            max_lag_ms: 10_000,
            ..EAGER
        };
        assert_eq!(pass(lazy).await, None, "too young");
        reactor.sleep(2 * SECOND).await;
        assert_eq!(pass(lazy).await.unwrap().clean_end, 10);
        put(&log, &unique[..3]);
        seal(&log).await;
        reactor.sleep(9 * SECOND).await;
        assert_eq!(pass(lazy).await, None, "too little is dirty");
        put(&log, &unique[3..4]);
        reactor.sleep(2 * SECOND).await;
        assert_eq!(pass(lazy).await.unwrap().clean_end, 13, "overdue");
        assert_eq!(pass(lazy).await, None);
        reactor.sleep(9 * SECOND).await;
        assert_eq!(
            pass(lazy).await.unwrap().clean_end,
            14,
            "the active segment is rolled"
        );
        assert_eq!(records(&log).await.len(), 10);
    });
}

#[test]
fn small_segments_are_merged_up_to_the_segment_size() {
    run(&formatted(4), |reactor| async move {
        let small = LogConfig {
            segment_size_max: 4096,
            ..config()
        };
        let (_directory, log) = open(&reactor, small).await;
        put_segments(&log, 20).await;
        let expected = latest(&records(&log).await);
        clean(&log).await.unwrap();
        assert_eq!(records(&log).await, expected);
        reactor.sleep(SECOND).await;
        let entries = reactor.disk().list_dir(Path::new(LOG_PATH)).await.unwrap();
        assert!(
            entries
                .iter()
                .all(|it| !it.name.ends_with(".log") || it.size <= 4096)
        );
        let count = files(&reactor, ".log").await.len();
        assert!((4..=6).contains(&count), "{count} segments");
        assert_eq!(files(&reactor, ".manifest").await.len(), count - 1);
        assert_eq!(files(&reactor, ".snapshot").await.len(), count - 1);
        assert_eq!(files(&reactor, ".deleted").await, [""; 0]);
    });
}

#[test]
fn a_producers_last_batch_survives_without_records_and_without_a_checkpoint() {
    let sim = formatted(5);
    run(&sim, |reactor| async move {
        let (directory, log) = open(&reactor, config()).await;
        put_at(&log, from_producer(7, 0, false), 1, &[(1, Some(1))]);
        put_at(
            &log,
            from_producer(7, 1, false),
            2,
            &[(1, Some(2)), (1, Some(3))],
        );
        put(&log, &[(1, Some(4))]);
        seal(&log).await;
        clean(&log).await.unwrap();
        let kept = headers(&log).await;
        let summary = |it: &BatchHeader| (it.base_offset, it.record_count, it.last_sequence());
        assert_eq!(
            kept.iter().map(summary).collect::<Vec<_>>(),
            [(1, 0, 2), (3, 1, -1)]
        );
        directory.stop().await.unwrap();
        let checkpoint = Path::new(LOG_PATH).join(CHECKPOINT_FILE);
        reactor.disk().remove_file(&checkpoint).await.unwrap();
    });
    run(&sim, |reactor| async move {
        let (_directory, log) = open(&reactor, config()).await;
        assert_eq!(log.state().producers.get(7).unwrap().last_sequence(), 2);
        assert_eq!(pairs(&log).await, [(1, Some(4))]);
        assert_eq!(clean(&log).await, None);
    });
}

#[test]
fn only_committed_transactions_replace_records() {
    for key_map_size in [0, 1 << 20] {
        run(&formatted(6), |reactor| async move {
            let (_directory, log) = open(&reactor, config()).await;
            let write = |id, pair| put_at(&log, from_producer(id, 0, true), 1, &[pair]);
            let end = |id, is_commit| {
                let marker = ControlRecord::EndTransaction {
                    is_commit,
                    coordinator_epoch: 0,
                };
                put_bytes(
                    &log,
                    &control_batch(&marker, 1, from_producer(id, -1, true)),
                );
            };
            let clean_fully = async || {
                let cleaner = CleanerConfig {
                    key_map_size,
                    ..CLEANER
                };
                log.flush_all().await.unwrap();
                while clean_with(&log, EAGER, cleaner).await.unwrap().is_some() {}
                pairs(&log).await.split_off(6)
            };
            put(
                &log,
                &(0..10).rev().map(|key| (key, Some(0))).collect::<Vec<_>>(),
            );
            write(1, (0, Some(1)));
            write(2, (1, None));
            write(3, (2, Some(3)));
            end(1, true);
            seal(&log).await;
            write(1, (0, Some(4)));
            end(1, false);
            end(2, false);
            put(&log, &[(3, Some(5))]);
            seal(&log).await;
            // Producer 3 is undecided, so nothing from its first record on counts yet.
            let mut expected = vec![(3, Some(0)), (2, Some(0)), (1, Some(0)), (0, Some(1))];
            expected.extend([(2, Some(3)), (0, Some(4)), (3, Some(5))]);
            assert_eq!(clean_fully().await, expected);
            end(3, false);
            let expected = [(2, Some(0)), (1, Some(0)), (0, Some(1)), (3, Some(5))];
            assert_eq!(clean_fully().await, expected);
            assert_eq!(
                headers(&log)
                    .await
                    .iter()
                    .filter(|it| it.is_control())
                    .count(),
                4
            );
        });
    }
}

#[test]
fn records_without_a_key_or_below_the_log_start_are_removed_and_retention_still_works() {
    run(&formatted(7), |reactor| async move {
        let retaining = LogConfig {
            retention_ms: Some(5000),
            ..config()
        };
        let (_directory, log) = open(&reactor, retaining).await;
        put(&log, &[(1, Some(1)), (2, Some(2))]);
        append(&reactor, &log, 2).await;
        seal(&log).await;
        log.raise_log_start(1).await.unwrap();
        assert_eq!(clean(&log).await.unwrap().removed_count, 3);
        assert_eq!(pairs(&log).await, [(2, Some(2))]);
        assert!(
            !apply_retention(&log, 4, reactor.wall_clock())
                .await
                .unwrap()
        );
        reactor.sleep(6 * SECOND).await;
        assert!(
            apply_retention(&log, 4, reactor.wall_clock())
                .await
                .unwrap()
        );
        assert_eq!(log.drop_old_segments(4).await.unwrap(), 1);
        assert_eq!(files(&reactor, ".manifest").await, [""; 0]);
    });
}

#[test]
fn the_throttle_limits_reads_and_writes_and_does_not_delay_a_shutdown() {
    run(&formatted(8), |reactor| async move {
        let (directory, log) = open(&reactor, config()).await;
        let slow = CleanerConfig {
            bytes_per_second: Some(1000.0),
            ..CLEANER
        };
        put_segments(&log, 3).await;
        let began = reactor.now();
        let report = clean_with(&log, EAGER, slow).await.unwrap().unwrap();
        let size = 2 * report.size_before + report.size_after.next_multiple_of(4096);
        let taken_ms = reactor.now().since(began).as_millis() as u64;
        assert!(
            taken_ms.abs_diff(size) < 100,
            "{size} bytes in {taken_ms} ms"
        );
        put_segments(&log, 3).await;
        let (cleaned, began) = (log.clone(), reactor.now());
        let pass = reactor.spawn(async move { clean_with(&cleaned, EAGER, slow).await });
        reactor.sleep(7 * SECOND).await;
        assert_eq!(files(&reactor, ".cleaned").await.len(), 1);
        directory.stop().await.unwrap();
        assert!(reactor.now().since(began) < 8 * SECOND);
        assert!(matches!(pass.await, Err(LogError::Closed)));
        assert_eq!(files(&reactor, ".cleaned").await, [""; 0]);
    });
}
