//! Flips bits in the small files next to the segments, between two broker incarnations. That must
//! lose no record, and should hardly ever be noticeable (docs/testing.md).

use std::path::{Path, PathBuf};

use ringlog_io::sim::{MachineId, Random, Simulation};
use ringlog_storage::log::CHECKPOINT_FILE;

use super::checker::Corruption;
use super::damage::{PARTITION_METADATA, draw_log};
use super::ledger::Ledger;
use super::tally::State;

/// One in this many flips hits a file of the log directory.
const DIRECTORY_EVERY: u64 = 8;

/// Kafka's checkpoint files of a log directory.
const DIRECTORY_FILES: [&str; 2] = [
    "recovery-point-offset-checkpoint",
    "log-start-offset-checkpoint",
];

/// Flips bits of one byte in a random small file, if there is one.
pub(super) fn rot((sim, machine): (&Simulation, MachineId), ledger: &Ledger, random: &mut Random) {
    if random.below(DIRECTORY_EVERY) == 0 {
        let directories = &ledger.scenario.config.log_dirs;
        let directory = &directories[random.below(directories.len() as u64) as usize];
        let name = DIRECTORY_FILES[random.below(DIRECTORY_FILES.len() as u64) as usize];
        flip((sim, machine), ledger, random, &directory.join(name));
        return;
    }
    let Some((topic_id, partition, log)) = draw_log(sim, machine, ledger, random) else {
        return;
    };
    let Some(file) = draw_file((sim, machine), random, &log) else {
        return;
    };
    if flip((sim, machine), ledger, random, &file) && file.ends_with(CHECKPOINT_FILE) {
        ledger.corrupted(&log, (topic_id, partition), Corruption::of_checkpoint());
    }
}

/// Draws a file. All kinds are equally likely, however many segments there are.
fn draw_file(
    (sim, machine): (&Simulation, MachineId),
    random: &mut Random,
    log: &Path,
) -> Option<PathBuf> {
    let names = sim.files(machine, log);
    let endings = [
        PARTITION_METADATA,
        CHECKPOINT_FILE,
        ".index",
        ".timeindex",
        ".snapshot",
        "leader-epoch-checkpoint",
    ];
    let ending = endings[random.below(endings.len() as u64) as usize];
    let of_kind: Vec<_> = names.iter().filter(|name| name.ends_with(ending)).collect();
    if of_kind.is_empty() {
        return None;
    }
    let name = of_kind[random.below(of_kind.len() as u64) as usize];
    Some(log.join(name))
}

/// Flips bits in a file, and returns whether it had any nonzero byte to corrupt.
fn flip(
    (sim, machine): (&Simulation, MachineId),
    ledger: &Ledger,
    random: &mut Random,
    file: &Path,
) -> bool {
    let contents = sim.file_contents(machine, file).unwrap_or_default();
    let used: Vec<usize> = (0..contents.len())
        .filter(|&at| contents[at] != 0)
        .collect();
    if used.is_empty() {
        return false;
    }
    let position = used[random.below(used.len() as u64) as usize];
    if !sim.corrupt(machine, file, position as u64) {
        return false;
    }
    logging::debug!(file = %file.display(), position, "damaged");
    let name = file.file_name().unwrap_or_default().to_string_lossy();
    ledger.reached(match &*name {
        PARTITION_METADATA => State::RotInTopicId,
        CHECKPOINT_FILE => State::RotInCheckpoint,
        name if name.ends_with("index") => State::RotInIndex,
        _ => State::RotInCopy,
    });
    true
}
