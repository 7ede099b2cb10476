//! The cleaner's settings in a seed, and crashes that are aimed at a running pass.

use ringlog_io::sim::{MachineId, Random, Simulation};

use crate::ledger::Ledger;
use crate::tally::State;

/// The compacted topic. It has one partition and is power-safe.
pub(crate) const TOPIC: &str = "compacted";

/// One in this many seeds has the topic.
const COMPACTION_EVERY: u64 = 3;

/// Steps of the world for which a crash waits for a pass, and by which it may then be late.
const WAIT_STEPS_MAX: u64 = 3_000;
const LATE_STEPS_MAX: u64 = 60;

/// Draws the broker's `log.cleaner.*` settings; none if the seed has no compacted topic.
pub(crate) fn draw_settings(random: &mut Random) -> Vec<String> {
    if random.below(COMPACTION_EVERY) > 0 {
        return Vec::new();
    }
    // The smallest map holds 7 keys, so cleaning takes several passes.
    let map_size = [0, 1 << 20][random.below(2) as usize];
    let rate = [0, 0, 1 << 20][random.below(3) as usize];
    vec![
        format!("log.cleaner.backoff.ms={}", 10 << random.below(2)),
        format!("log.cleaner.dedupe.buffer.size={map_size}"),
        format!("log.cleaner.io.max.bytes.per.second={rate}"),
    ]
}

/// Call before a kill or power loss. Half of the time it lets the world run into the cleaner's next
/// swap, by calling `run` with a number of steps, which returns whether the broker is running.
pub(crate) fn crash_point(
    (sim, machine): (&Simulation, MachineId),
    ledger: &Ledger,
    run: impl Fn(u64) -> bool,
) {
    if !ledger.scenario.has_compaction {
        return;
    }
    let has_file = |ending: &str| {
        let directories = ledger.scenario.config.log_dirs.iter();
        let mut names =
            directories.flat_map(|it| sim.files(machine, &it.join(format!("{TOPIC}-0"))));
        names.any(|name| name.ends_with(ending))
    };
    if ledger.one_in(2) {
        let ending = [".log.cleaned", ".swap"][ledger.below(2) as usize];
        for _ in 0..WAIT_STEPS_MAX {
            if has_file(ending) || !run(1) {
                break;
            }
        }
        run(ledger.below(LATE_STEPS_MAX));
    }
    if has_file(".swap") {
        ledger.reached(State::CrashDuringSwap);
    } else if has_file(".cleaned") {
        ledger.reached(State::CrashDuringCleaning);
    }
}
