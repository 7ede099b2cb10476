//! A kill or a power loss at every step of a pass, and of the recovery after it.

use std::cell::RefCell;
use std::collections::BTreeSet;

use ringlog_io::sim::ProcessId;

use super::fixture::*;

fn merging() -> LogConfig {
    LogConfig {
        segment_size_max: 3000,
        ..config()
    }
}

/// A world that is about to run a pass with two swaps, over clean and dirty segments.
pub(super) struct Stage {
    pub(super) sim: Simulation,
    process: ProcessId,
    before: Vec<Stored>,
    is_done: Rc<RefCell<bool>>,
}

impl Stage {
    pub(super) fn new(seed: u64) -> Stage {
        let sim = formatted(seed);
        let (before, is_done) = (
            Rc::new(RefCell::new(Vec::new())),
            Rc::new(RefCell::new(false)),
        );
        let process = sim.start(MachineId::FIRST, 1, |reactor| {
            let (before, is_done) = (Rc::clone(&before), Rc::clone(&is_done));
            async move {
                let (_directory, log) = open(&reactor, merging()).await;
                put(&log, &[(200, Some(0)), (201, Some(0)), (201, None)]);
                seal(&log).await;
                if seed.is_multiple_of(3) {
                    // This tombstone expires in the pass that crashes.
                    clean(&log).await.unwrap();
                    reactor.sleep(Duration::from_secs(2)).await;
                }
                put_segments(&log, 4).await;
                put(&log, &[(200, None)]);
                seal(&log).await;
                let stored = records(&log).await;
                before.replace(stored);
                clean(&log).await.unwrap();
                is_done.replace(true);
                std::future::pending::<()>().await;
            }
        });
        sim.run_until(|_| !before.borrow().is_empty());
        let before = before.take();
        Stage {
            sim,
            process,
            before,
            is_done,
        }
    }

    pub(super) fn has_file(&self, ending: &str) -> bool {
        let names = self.sim.files(MachineId::FIRST, Path::new(LOG_PATH));
        names.iter().any(|name| name.ends_with(ending))
    }

    fn crash(&self, process: ProcessId, is_power_loss: bool) {
        if is_power_loss {
            self.sim.power_cut(MachineId::FIRST)
        } else {
            self.sim.kill(process);
            self.sim.run_for(Duration::from_millis(100));
        }
        let is_cleaned = self.has_file(".manifest") || self.has_file(".swap");
        assert!(!is_cleaned || version(&self.sim) == 2);
    }

    /// Recovers the log, checks it, and finishes the cleaning.
    fn check(&self, context: String) {
        let before = self.before.clone();
        run(&self.sim, |reactor| async move {
            let (directory, log) = open(&reactor, merging()).await;
            let found = records(&log).await;
            assert!(
                found.iter().all(|record| before.contains(record)),
                "{context}"
            );
            assert_eq!(table(&found), table(&before), "{context}");
            for ending in [".cleaned", ".swap"] {
                assert_eq!(files(&reactor, ending).await, [""; 0], "{context}");
            }
            log.verify(FAST).await.unwrap();
            clean(&log).await;
            reactor.sleep(Duration::from_secs(2)).await;
            clean(&log).await;
            assert_eq!(records(&log).await, table(&before), "{context}");
            assert_eq!(corruption_count(&directory), 0, "{context}");
        });
    }
}

#[test]
fn a_crash_at_any_step_of_a_pass_loses_nothing() {
    let mut seen = BTreeSet::new();
    for seed in 0..4 {
        for step_count in 0.. {
            let stage = Stage::new(seed);
            stage.sim.run_steps(step_count);
            stage.crash(stage.process, seed < 3);
            seen.insert([".log.cleaned", ".swap"].map(|ending| stage.has_file(ending)));
            stage.check(format!("seed {seed}, step {step_count}"));
            if *stage.is_done.borrow() {
                break;
            }
        }
    }
    assert_eq!(seen.len(), 4, "{seen:?}");
}

#[test]
fn a_crash_at_any_step_of_completing_a_swap_loses_nothing() {
    for step_count in 0.. {
        let stage = Stage::new(step_count);
        stage.sim.run_until(|_| stage.has_file(".swap"));
        stage.sim.run_steps(step_count % 24);
        stage.crash(stage.process, false);
        let recovery = stage.sim.start(MachineId::FIRST, 1, |reactor| async move {
            open(&reactor, merging()).await;
        });
        stage.sim.run_steps(step_count);
        let is_recovered = !stage.sim.is_running(recovery);
        stage.crash(recovery, step_count % 4 > 0);
        stage.check(format!("step {step_count}"));
        if is_recovered && step_count > 200 {
            break;
        }
    }
}

#[test]
fn either_checkpoint_slot_or_none_recovers_a_cleaned_log() {
    for positions in [&[40][..], &[4096 + 40], &[40, 4096 + 40]] {
        let stage = Stage::new(1);
        stage.sim.run_until(|_| *stage.is_done.borrow());
        stage.crash(stage.process, true);
        let checkpoint = Path::new(LOG_PATH).join(CHECKPOINT_FILE);
        for &position in positions {
            assert!(stage.sim.corrupt(MachineId::FIRST, &checkpoint, position));
        }
        stage.check(format!("{positions:?}"));
    }
}

#[test]
fn a_corrupt_new_segment_never_replaces_its_originals() {
    let stage = Stage::new(1);
    stage.sim.run_until(|_| stage.has_file(".swap"));
    stage.crash(stage.process, false);
    assert!(
        stage
            .sim
            .corrupt(MachineId::FIRST, &file_path(0, "log.cleaned"), 80)
    );
    let names = stage.sim.files(MachineId::FIRST, Path::new(LOG_PATH));
    run(&stage.sim, |reactor| async move {
        let directory = open_directory(&reactor).await;
        let error = try_open(&directory, merging()).await.err().unwrap();
        assert!(
            error.to_string().contains("interrupted compaction"),
            "{error}"
        );
        assert_eq!(files(&reactor, "").await, names);
        // The documented remedy.
        let removed = reactor.disk().remove_file(&file_path(0, "manifest.swap"));
        removed.await.unwrap();
    });
    stage.check("without the manifest".to_owned());
}
