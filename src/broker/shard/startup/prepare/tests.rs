//! Tests of startup on a simulated disk.

use ringlog_io::sim::{DiskFault, MachineId, SimOptions, Simulation};

use super::*;

const MIB: u64 = 1 << 20;

fn prepared(sim: &Simulation) -> Result<(), ShardError> {
    let mut config = BrokerConfig::default();
    config.log_dirs = vec![PathBuf::from("/data")];
    sim.run(MachineId::FIRST, |reactor| async move {
        let prepared = prepare(&reactor, &config, &DirectoryLocks::default()).await;
        prepared.map(drop)
    })
}

/// A deleted topic, a segment that retention has dropped, and one that is in use: 12 MiB each.
#[test]
fn what_was_deleted_is_no_reason_to_reject_a_start() {
    let sim = Simulation::new(SimOptions::with_seed(1));
    prepared(&sim).unwrap();
    let files = [
        "/data/orders-0.00000000000000000000000000000007-delete/00000000000000000000.log",
        "/data/kept-0/00000000000000000000.log.deleted",
        "/data/kept-0/00000000000000000007.log",
    ];
    let is_there = |path| {
        sim.file_contents(MachineId::FIRST, Path::new(path))
            .is_some()
    };
    for path in files {
        let contents = vec![7; 12 * MIB as usize];
        sim.put_file(MachineId::FIRST, Path::new(path), &contents)
            .unwrap();
    }
    sim.set_disk_capacity(MachineId::FIRST, 37 * MIB);
    // This is the first flush after a crash, and the next startup must know that it failed.
    sim.fail_disk(MachineId::FIRST, DiskFault::Flush, 1, |path| {
        path == Path::new("/data")
    });
    prepared(&sim).unwrap_err();
    assert!(is_there("/data/ringlog-flush-failed.boot-0"));
    prepared(&sim).unwrap();
    assert_eq!(files.map(is_there), [false, false, true]);
}

/// Each segment has 1 MiB of records and 1 MiB of indexes, and the disk has no free block.
#[test]
fn startup_on_a_full_disk_removes_only_the_oldest_indexes() {
    let sim = Simulation::new(SimOptions::with_seed(1));
    prepared(&sim).unwrap();
    let path = |base: u8, extension| PathBuf::from(format!("/data/t-0/{base:020}.{extension}"));
    let files = [0, 1, 2].map(|base| [path(base, "log"), path(base, "index")]);
    for path in files.as_flattened() {
        let put = sim.put_file(MachineId::FIRST, path, &vec![7; MIB as usize]);
        put.unwrap();
    }
    sim.set_disk_capacity(MachineId::FIRST, 6 * MIB + 4096);
    prepared(&sim).unwrap();
    let exists = |path: PathBuf| sim.file_contents(MachineId::FIRST, &path).is_some();
    let kept = files.map(|of_segment| of_segment.map(exists));
    assert_eq!(kept, [[true, false], [true, true], [true, true]]);
}

#[test]
fn a_disk_that_may_lose_records_is_told() {
    let sim = Simulation::new(SimOptions::with_seed(1));
    let sound = sim.run(MachineId::FIRST, |reactor| async move {
        reactor.disk().facts(Path::new("/")).await.unwrap()
    });
    let directory = PreparedDirectory {
        path: PathBuf::from("/"),
        directory_id: None,
        facts: Some(sound),
        refused: None,
        was_stopped_cleanly: true,
    };
    assert_eq!(describe(&directory, &[], false).len(), 1);
    let lines = describe(&directory, &[Caveat::NoJournal, Caveat::NoBarriers], false);
    assert!(lines[1].contains("tune2fs -O has_journal"));
    assert!(lines[2].contains("barriers are off"));
}
