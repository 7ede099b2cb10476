//! Transactions in a log: the index of aborted ones, markers under compaction, and imports.

use ringlog_config::CleanerConfig;
use ringlog_log_state::{AbortedTransaction, RecoveryCheckpoint};

use super::committed::*;
use super::fixture::*;
use crate::log::aborts::aborted::ABORTED_PER_SEGMENT_MAX;

/// Writes three segments. Producer 1 aborts across the first roll, and producer 3 stays open.
async fn write_sample(log: &Log) {
    write(log, 1, (1, Some(1)));
    write(log, 2, (2, Some(2)));
    end(log, 2, true);
    seal(log).await;
    end(log, 1, false);
    write(log, 1, (3, Some(3)));
    end(log, 1, true);
    seal(log).await;
    write(log, 2, (4, Some(4)));
    end(log, 2, false);
    write(log, 3, (5, Some(5)));
    put(log, &[(6, Some(6))]);
}

const SAMPLE_COMMITTED: [Pair; 2] = [(2, Some(2)), (3, Some(3))];

fn with_sample() -> Simulation {
    let sim = formatted(1);
    run(&sim, |reactor| async move {
        let (_directory, log) = open(&reactor, config()).await;
        write_sample(&log).await;
        assert_eq!(committed_pairs(&log).await, SAMPLE_COMMITTED);
        log.stop().await.unwrap();
    });
    sim
}

fn index_file(sim: &Simulation, base_offset: Offset) -> Vec<u8> {
    let path = file_path(base_offset, extension::TXN_INDEX);
    sim.file_contents(MachineId::FIRST, &path).unwrap()
}

#[test]
fn a_missing_torn_or_altered_index_is_rebuilt() {
    let corruptions: [fn(&mut Vec<u8>); 3] = [Vec::clear, |it| it.truncate(20), |it| it[17] ^= 1];
    for damage in corruptions {
        let sim = with_sample();
        let before = [3, 6].map(|base_offset| index_file(&sim, base_offset));
        for base_offset in [3, 6] {
            let mut bytes = index_file(&sim, base_offset);
            damage(&mut bytes);
            let path = file_path(base_offset, extension::TXN_INDEX);
            sim.put_file(MachineId::FIRST, &path, &bytes).unwrap();
        }
        run(&sim, |reactor| async move {
            let (_directory, log) = open(&reactor, config()).await;
            assert_eq!(committed_pairs(&log).await, SAMPLE_COMMITTED);
            log.stop().await.unwrap();
        });
        assert_eq!([3, 6].map(|it| index_file(&sim, it)), before);
    }
}

#[test]
fn an_import_keeps_aborted_and_open_transactions() {
    for is_from_release in [false, true] {
        let sim = with_sample();
        run(&sim, |reactor| async move {
            let kafkas = KafkasLog {
                path: LOG_PATH.into(),
                topic_id: TopicId([7; 16]),
                recovery_point: 10,
                log_start_offset: 0,
            };
            let mut checkpoint = examine(&reactor, &kafkas).await.unwrap();
            let transactions = &mut checkpoint.state.producers.transactions;
            assert_eq!(transactions.summaries.len(), 2);
            if is_from_release {
                // Ringlog 0.1.0 kept Kafka's files, and its checkpoints say nothing about them.
                transactions.end_offset = 0;
                checkpoint = RecoveryCheckpoint::decode(&checkpoint.encode()).unwrap();
            }
            adopt(&reactor, &kafkas.path, &checkpoint).await.unwrap();
            let (_directory, log) = open(&reactor, config()).await;
            assert_eq!(committed_pairs(&log).await, SAMPLE_COMMITTED);
            end(&log, 3, false);
            let expected = [(2, Some(2)), (3, Some(3)), (6, Some(6))];
            assert_eq!(committed_pairs(&log).await, expected);
        });
    }
}

#[test]
fn the_format_version_is_raised_before_a_transaction_is_written() {
    for seed in 0..20 {
        let sim = formatted(seed);
        sim.start(MachineId::FIRST, 1, |reactor| async move {
            let (_directory, log) = open(&reactor, config()).await;
            write(&log, 1, (1, Some(1)));
            std::future::pending::<()>().await;
        });
        let path = file_path(0, extension::LOG);
        sim.run_until(|_| {
            let contents = sim.file_contents(MachineId::FIRST, &path);
            contents.is_some_and(|bytes| bytes.iter().any(|&byte| byte != 0))
        });
        sim.power_cut(MachineId::FIRST);
        assert_eq!(version(&sim), 2, "seed {seed}");
    }
}

#[test]
fn a_restart_and_retention_delete_the_indexes() {
    run(&with_sample(), |reactor| async move {
        let (_directory, log) = open(&reactor, config()).await;
        log.raise_log_start(6).await.unwrap();
        assert_eq!(log.drop_old_segments(6).await.unwrap(), 2);
        assert_eq!(files(&reactor, ".txnindex").await.len(), 1);
        log.restart_at(2).await.unwrap();
        assert!(files(&reactor, ".txnindex").await.is_empty());
        for value in 0..8 {
            write(&log, 2, (1, Some(value)));
        }
        end(&log, 2, true);
        assert_eq!(committed_pairs(&log).await.len(), 8);
    });
}

async fn markers(log: &Log) -> Vec<Offset> {
    let mut all = headers(log).await;
    all.retain(BatchHeader::is_control);
    all.iter().map(|it| it.base_offset).collect()
}

#[test]
fn a_marker_stays_while_a_snapshot_has_its_transaction_open() {
    for (segment_size_max, expected) in [(200, &[2, 3][..]), (4096, &[3])] {
        run(&formatted(4), |reactor| async move {
            let (_directory, log) = open(&reactor, config()).await;
            put(&log, &[(1, Some(1))]);
            write(&log, 2, (2, Some(2)));
            seal(&log).await;
            end(&log, 2, false);
            end(&log, 2, false);
            seal(&log).await;
            log.set_config(LogConfig {
                segment_size_max,
                ..config()
            });
            for _ in 0..2 {
                clean(&log).await;
                reactor.sleep(Duration::from_secs(2)).await;
            }
            assert_eq!(markers(&log).await, expected);
        });
    }
}

#[test]
fn a_checkpoint_from_before_a_merge_loses_no_aborted_transaction() {
    let (sim, path) = (formatted(5), || Path::new(LOG_PATH).join(CHECKPOINT_FILE));
    let plain: Vec<Pair> = (0..200).map(|key| (key, Some(0))).collect();
    let expected = plain.clone();
    run(&sim, |reactor| async move {
        let (_directory, log) = open(&reactor, config()).await;
        for pairs in [&[][..], &plain] {
            put(&log, pairs);
            write(&log, 1, (1, Some(1)));
            end(&log, 1, false);
            seal(&log).await;
        }
        checkpoint::advance(&log.inner).await.unwrap();
        let before = reactor.disk().read_file(&path(), 1 << 20).await.unwrap();
        // The pass ends before the second aborted record.
        let cleaner = CleanerConfig {
            key_map_size: 0,
            ..CLEANER
        };
        let report = clean_with(&log, EAGER, cleaner).await.unwrap().unwrap();
        assert!(report.is_partial);
        assert_eq!(log.inner.core.borrow().segments.len(), 2);
        log.stop().await.unwrap();
        reactor.disk().write_file(&path(), before).await.unwrap();
    });
    run(&sim, |reactor| async move {
        let (_directory, log) = open(&reactor, config()).await;
        assert_eq!(committed_pairs(&log).await, expected);
    });
}

#[test]
fn a_marker_is_removed_one_retention_period_after_its_records() {
    run(&formatted(2), |reactor| async move {
        let (_directory, log) = open(&reactor, config()).await;
        for value in 0..6 {
            write(&log, 2, (1, Some(value)));
            end(&log, 2, value % 2 == 0);
        }
        seal(&log).await;
        clean(&log).await.unwrap();
        assert_eq!(markers(&log).await, [1, 3, 5, 7, 9, 11]);
        assert_eq!(clean(&log).await, None);
        reactor.sleep(Duration::from_secs(2)).await;
        clean(&log).await.unwrap();
        // The first still has a record, and the second has the producer's epoch.
        assert_eq!(markers(&log).await, [9, 11]);
        assert_eq!(clean(&log).await, None);
        assert_eq!(committed_pairs(&log).await, [(1, Some(4))]);
        let path = file_path(0, extension::TXN_INDEX);
        let file = reactor.disk().read_file(&path, 1000).await.unwrap();
        let entries = AbortedTransaction::decode_all(&file).unwrap();
        assert_eq!((entries.len(), entries[0].last_offset), (1, 11));
    });
}

#[test]
fn a_segment_rolls_when_its_index_is_full() {
    run(&formatted(3), |reactor| async move {
        let (_directory, log) = open(&reactor, config()).await;
        write(&log, 1, (1, Some(1)));
        end(&log, 1, false);
        let entry = log.loaded_aborts(&(0..2)).unwrap()[0];
        for _ in 2..ABORTED_PER_SEGMENT_MAX {
            crate::log::aborts::aborted::append(&log.inner, entry);
        }
        for expected_count in [1, 2] {
            write(&log, 1, (1, Some(1)));
            assert_eq!(log.inner.core.borrow().segments.len(), expected_count);
            end(&log, 1, false);
        }
    });
}
