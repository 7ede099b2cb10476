//! Recovery keeps a copy of the valid batches that it truncates.

use super::imitations::{BASE_OFFSET, killed_with, plain, power_safe, recovered, segment};
use super::space::{leave_free, open_managed};
use super::*;
use crate::log::state::truncated::{COUNT_MAX, SIZE_MAX};

/// Returns eight batches, of which the third is corrupt.
fn corrupt_file() -> Vec<u8> {
    let mut file = plain(0, 8);
    file[2 * 1024 + 500] ^= 1;
    file
}

fn path_of(name: &str) -> PathBuf {
    Path::new(DIRECTORY).join("t-0").join(name)
}

fn copies(sim: &Simulation) -> Vec<(std::ops::Range<Offset>, Vec<u8>)> {
    let names = sim.files(MachineId::FIRST, segment().parent().unwrap());
    assert!(!names.iter().any(|it| it == "ringlog-truncated.tmp"));
    let read = |name| sim.file_contents(MachineId::FIRST, &path_of(name));
    let copy = |name| Some((parse_truncated_name(name)?, read(name)?));
    names.iter().filter_map(|it| copy(it)).collect()
}

#[test]
fn the_batches_after_a_corrupt_one_are_kept() {
    let file = corrupt_file();
    let sim = killed_with(0, &power_safe(), &file);
    for _ in 0..2 {
        assert!(recovered(&sim, &power_safe()).unwrap().0 == plain(0, 2));
        assert!(copies(&sim) == [(BASE_OFFSET + 2..BASE_OFFSET + 8, file[2048..].to_vec())]);
    }
}

#[test]
fn a_torn_last_batch_leaves_no_copy() {
    let sim = killed_with(0, &power_safe(), &plain(0, 3)[..2560]);
    assert!(recovered(&sim, &power_safe()).unwrap().0 == plain(0, 2));
    assert!(copies(&sim).is_empty());
}

#[test]
fn a_crash_at_any_step_loses_no_batch() {
    let file = [corrupt_file(), plain(8, 8)].concat();
    for step_count in 0.. {
        let sim = killed_with(step_count, &power_safe(), &file);
        let process = sim.start(MachineId::FIRST, 1, |reactor| async move {
            open(&reactor, power_safe()).await;
        });
        sim.run_steps(step_count / 2);
        let is_done = !sim.is_running(process);
        if step_count % 2 == 0 {
            sim.power_cut(MachineId::FIRST);
        } else {
            sim.kill(process);
        }
        assert!(recovered(&sim, &power_safe()).unwrap().0 == plain(0, 2));
        let has_all = copies(&sim).iter().any(|it| it.1 == file[2048..]);
        assert!(has_all, "step {step_count}");
        if is_done {
            break;
        }
    }
}

#[test]
fn a_full_disk_does_not_stop_recovery() {
    let sim = Rc::new(simulation(0));
    let world = Rc::clone(&sim);
    run(&sim, async move |reactor| {
        let (_directory, log) = open_managed(&reactor, LogConfig::default()).await;
        log.restart_at(BASE_OFFSET).await.unwrap();
        let file = [corrupt_file(), plain(8, 500)].concat();
        world.put_file(MachineId::FIRST, &segment(), &file).unwrap();
    });
    let world = Rc::clone(&sim);
    run(&sim, async move |reactor| {
        let directory = open_directory(&reactor).await;
        leave_free(&world, &reactor, 8192).await;
        let log = try_open(&directory, LogConfig::default()).await.unwrap();
        assert_eq!(log.state().log_end_offset, BASE_OFFSET + 2);
        append(&reactor, &log, 3).await;
    });
    assert!(copies(&sim).is_empty());
}

#[test]
fn earlier_copies_stay_and_limit_a_new_one() {
    let name = |number| format!("{:020}-{:020}-{number:08x}.truncated", 0, 1_000);
    for (count, size, kept) in [(1, SIZE_MAX as usize - 3000, 3000), (COUNT_MAX, 1, 0)] {
        let sim = killed_with(0, &power_safe(), &corrupt_file());
        for number in 0..count {
            let put = sim.put_file(MachineId::FIRST, &path_of(&name(number)), &vec![1; size]);
            put.unwrap();
        }
        assert!(recovered(&sim, &power_safe()).unwrap().0 == plain(0, 2));
        let sizes = copies(&sim).into_iter().map(|it| it.1.len());
        assert_eq!(sizes.sum::<usize>(), count * size + kept);
    }
}

#[test]
fn a_copy_goes_when_the_log_start_offset_passes_its_offsets() {
    for is_restarted in [false, true] {
        let sim = killed_with(0, &power_safe(), &corrupt_file());
        if is_restarted {
            recovered(&sim, &power_safe()).unwrap();
        }
        run(&sim, async |reactor| {
            let (directory, mut log) = open(&reactor, power_safe()).await;
            append(&reactor, &log, 10).await;
            for (start, count) in [(BASE_OFFSET + 7, 1), (BASE_OFFSET + 8, 0)] {
                log.raise_log_start(start).await.unwrap();
                log.drop_old_segments(start).await.unwrap();
                reactor.sleep(Duration::from_secs(1)).await;
                assert_eq!(files(&reactor, ".truncated").await.len(), count);
                log = log.detach().attach(&directory, Rc::new(|_| {}));
            }
        });
    }
}

#[test]
fn a_copy_stays_on_the_disk_that_its_replica_leaves() {
    let sim = killed_with(0, &power_safe(), &corrupt_file());
    run(&sim, async |reactor| {
        let (directory, log) = open(&reactor, power_safe()).await;
        let names = files(&reactor, ".truncated").await;
        directory
            .partitions()
            .save_unserved(log.partition())
            .await
            .unwrap();
        log.delete().await.unwrap();
        let entries = reactor.disk().list_dir(directory.path()).await.unwrap();
        let stray = entries.iter().find(|it| it.name.ends_with("-stray"));
        let path = directory.path().join(&stray.unwrap().name).join(&names[0]);
        let saved = reactor.disk().read_file(&path, 1 << 20).await.unwrap();
        assert!(saved == corrupt_file()[2048..]);
    });
}
