//! Rule 5: one flush of the device stands for those of all files only where it does flush them.
//! Elsewhere each file is synced, or a loss of power takes what was confirmed.

use ringlog_io::sim::{MachineId, SimOptions, Simulation};
use ringlog_io::{DiskFacts, FileSystem};

use crate::one_log::{append, directory_options, open};

/// All but the last are then deleted, which a checkpoint confirms.
const RECORDS: i64 = 20;

const SEEDS: u64 = 10;

/// Changes the facts of a disk.
type Tell = fn(&mut DiskFacts);

/// Disks on which a sync of a clean file flushes nothing else, by what their facts say.
const DISKS: [(&str, Tell); 4] = [
    ("barriers are off", |facts| facts.barriers_off = true),
    ("direct IO stays in memory", |facts| facts.is_direct = false),
    ("a clean sync flushes nothing", |facts| {
        facts.clean_sync_flushes = false;
    }),
    ("the file system is not known", |facts| {
        facts.file_system = FileSystem::Other(0x1234);
    }),
];

/// Returns the start and end offsets of a log after a power loss.
fn kept(seed: u64, tell: Option<Tell>) -> (i64, i64) {
    let sim = Simulation::new(SimOptions::with_seed(seed));
    if seed == 0 {
        sim.lose_all_unflushed_data();
    }
    if let Some(tell) = tell {
        sim.sync_files_alone(MachineId::FIRST, tell);
    }
    sim.run(MachineId::FIRST, |reactor| async move {
        let (_directory, log) = open(&reactor, directory_options()).await.unwrap();
        reactor.disk().sync_dir("/".as_ref()).await.unwrap();
        for _ in 0..RECORDS {
            append(&log, reactor.wall_clock());
            log.flush_all().await.unwrap();
        }
        log.raise_log_start(RECORDS - 1).await.unwrap();
    });
    sim.power_cut(MachineId::FIRST);
    sim.run(MachineId::FIRST, |reactor| async move {
        let (_directory, log) = open(&reactor, directory_options()).await.unwrap();
        let state = log.state();
        (state.log_start_offset, state.log_end_offset)
    })
}

#[test]
fn where_a_flush_of_the_device_is_none_what_was_confirmed_is_durable_too() {
    let loses = |tell| (0..SEEDS).any(|seed| kept(seed, tell) != (RECORDS - 1, RECORDS));
    let disks = DISKS.iter().filter(|(_, tell)| loses(Some(*tell)));
    let losing: Vec<_> = disks.map(|(what, _)| what).collect();
    assert!(
        losing.is_empty(),
        "confirmed changes are lost where {losing:?}"
    );
    // The disk does lose them when it is trusted.
    assert!(loses(Some(|_| {})), "this test would not notice");
    assert!(!loses(None));
}
