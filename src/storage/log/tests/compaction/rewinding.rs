//! Truncations and restarts that a crash interrupts, or that other work overlaps.

use std::cell::Cell;

use ringlog_log_state::{LogState, ProducerState};

use super::fixture::*;
use super::replicas::{placed, replicate, small};

fn history(offsets: std::ops::Range<Offset>, epoch: LeaderEpoch) -> Vec<u8> {
    offsets
        .flat_map(|offset| placed(offset, epoch, 1))
        .collect()
}

/// The state after one batch at offset 3.
fn earlier_producers() -> ProducerState {
    let batch = ProducerBatch {
        producer_id: 7,
        producer_epoch: 0,
        base_sequence: 0,
        last_offset_delta: 0,
        is_transactional: false,
    };
    let mut producers = ProducerState::default();
    producers.apply(&batch, 3, 1000, 0);
    producers
}

#[test]
fn a_crash_at_any_step_of_a_restart_leaves_the_old_log_or_the_new_one() {
    for (offset, is_power_loss) in [(5, true), (104, false), (104, true), (900, true)] {
        let has_producers = offset == 104;
        for step_count in 0.. {
            let sim = formatted(step_count);
            let phase = Rc::new(Cell::new(0));
            let process = sim.start(MachineId::FIRST, 1, |reactor| {
                let phase = Rc::clone(&phase);
                async move {
                    let (_directory, log) = open(&reactor, small()).await;
                    log.restart_at(100).await.unwrap();
                    replicate(&log, &history(100..110, 1)).await;
                    log.flush_all().await.unwrap();
                    phase.set(1);
                    let producers = has_producers.then(earlier_producers).unwrap_or_default();
                    log.restart_with(offset, producers).await.unwrap();
                    phase.set(2);
                    replicate(&log, &placed(offset, 0, 1)).await;
                    log.flush_all().await.unwrap();
                    phase.set(3);
                    std::future::pending::<()>().await;
                }
            });
            sim.run_until(|_| phase.get() > 0);
            sim.run_steps(step_count);
            if is_power_loss {
                sim.power_cut(MachineId::FIRST)
            } else {
                sim.kill(process)
            }
            let phase = phase.get();
            run(&sim, move |reactor| async move {
                let (_directory, log) = open(&reactor, small()).await;
                let (start, found) = (log.state().log_start_offset, read_all(&log));
                let outcomes = [
                    (100, history(100..110, 1)),
                    (offset, Vec::new()),
                    (offset, placed(offset, 0, 1)),
                ];
                let found = (start, found.await.unwrap());
                assert!(
                    outcomes[phase - 1..].contains(&found),
                    "{offset} {step_count}"
                );
                let is_known = log.state().producers.get(7).is_some();
                assert_eq!(is_known, has_producers && start == offset, "{step_count}");
                assert_eq!(files(&reactor, ".restart").await, [""; 0]);
            });
            if phase == 3 {
                break;
            }
        }
    }
}

/// Runs `other` after a delay that grows with the seed, beside a truncation or a restart.
async fn overlap<T: 'static>(
    log: &Log,
    seed: u64,
    other: impl Future<Output = T> + 'static,
) -> (Result<(), LogError>, T) {
    let reactor = log.inner.reactor.clone();
    let other = log.inner.reactor.spawn(async move {
        reactor.sleep(Duration::from_micros(seed * seed * 2)).await;
        other.await
    });
    let rewound = match seed % 3 {
        0 => log.restart_at(6).await,
        _ => log.truncate_to(6).await.map(drop),
    };
    (rewound, other.await)
}

#[test]
fn reads_during_a_truncation_leave_the_active_segment_writable() {
    for seed in 0..120 {
        run(&formatted(seed), move |reactor| async move {
            let options = DirectoryOptions {
                sealed_files_max: 1,
                ..DirectoryOptions::new(PathBuf::from(DIRECTORY), TailBudget::new(0))
            };
            let directory = LogDirectory::open(&reactor, options).await.unwrap();
            let log = try_open(&directory, small()).await.unwrap();
            replicate(&log, &history(0..14, 1)).await;
            let reader = log.clone();
            let (rewound, batch) = overlap(&log, seed, async move { read(&reader, 5).await }).await;
            rewound.unwrap();
            match batch {
                Ok(batch) => assert_eq!(batch.chunks.concat(), placed(5, 1, 1)),
                Err(error) => assert!(seed % 3 == 0, "{error}"),
            }
            let kept = read_all(&log).await.unwrap();
            replicate(&log, &history(6..14, 2)).await;
            log.flush_all().await.unwrap();
            assert_eq!(
                read_all(&log).await.unwrap(),
                [kept, history(6..14, 2)].concat()
            );
            assert_eq!(corruption_count(&directory), 0);
        });
    }
}

#[test]
fn a_stop_a_deletion_or_retention_may_overlap_a_truncation() {
    for seed in 0..240 {
        run(&formatted(seed), move |reactor| async move {
            let (directory, log) = open(&reactor, small()).await;
            replicate(&log, &history(0..14, 1)).await;
            let (other, kind) = (log.clone(), seed % 4);
            let work = async move {
                match kind {
                    0 => other.stop().await,
                    1 => other.delete().await,
                    _ => {
                        other
                            .raise_log_start(if kind == 2 { 5 } else { 13 })
                            .await?;
                        other.drop_old_segments(Offset::MAX).await?;
                        other.stop().await
                    }
                }
            };
            let (rewound, worked) = overlap(&log, seed / 4, work).await;
            worked.unwrap();
            assert!(!directory.has_failed(), "{rewound:?}");
            let log = try_open(&directory, small()).await.unwrap();
            let LogState {
                log_start_offset: start,
                log_end_offset: end,
                ..
            } = *log.state();
            let expected = match (kind, rewound) {
                (1, _) => 0,
                (_, Ok(())) => 6,
                (_, Err(_)) => 14,
            };
            assert_eq!(end, expected, "seed {seed}");
            assert_eq!(read_all(&log).await.unwrap(), history(start..end, 1));
        });
    }
}
