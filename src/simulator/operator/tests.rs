//! A sample of seeds, and proof that the checks fail when rule 15 is broken.

use std::rc::Rc;

use ringlog_storage::log::BrokenJournal;

use super::broker::World;
use super::changes::is_journal;
use super::event::Event;
use super::run::{SETTLE_TIME, Verdict};
use super::{OperatorOptions, run_operator_seed};
use crate::directed::assert_detects;

fn options(seed: u64, broken: Option<BrokenJournal>) -> OperatorOptions {
    OperatorOptions {
        seed,
        steps: 10,
        keep_trace: false,
        broken,
    }
}

fn violation(seed: u64, broken: Option<BrokenJournal>) -> Option<String> {
    run_operator_seed(&options(seed, broken)).violation
}

#[test]
fn no_change_of_an_operator_loses_acknowledged_records() {
    for seed in 0..6 {
        assert_eq!(violation(seed, None), None, "seed {seed}");
    }
}

/// Kills a broker whose journals alone have the last records, and runs `change` on its files.
fn after_a_kill(options: &OperatorOptions, change: fn(&World) -> Verdict) -> Verdict {
    let mut world = World::new(options);
    let settings = ["shard.journal.bytes=1048576", "log.disk.bytes.per.second=0"];
    world.settings = settings.map(str::to_owned).into();
    let broker = world.set_up()?;
    // A log uses the journal once its first append has linked it.
    for _ in 0..2 {
        world.sim.run_for(SETTLE_TIME);
        for partition in &world.partitions {
            let write = |reactor| Rc::clone(partition).write(reactor, 2);
            let written = world.sim.run(world.client_machine, write);
            written.ok_or("cannot write")?;
        }
    }
    world.end_by(&broker, Event::Kill);
    change(&world)
}

fn omit_journals(world: &World) -> Verdict {
    for root in &world.log_dirs {
        world.take_files(root, is_journal);
    }
    world.check_changed(None, |_| false)
}

/// The partitions return after a broker has removed their journals.
fn omit_partitions(world: &World) -> Verdict {
    let paths = world.partitions.iter().map(|it| world.locate(&it.name()));
    let taken = Vec::from_iter(paths.flatten().map(|path| (world.take(&path), path)));
    let broker = world.start()?;
    world.sim.run_for(SETTLE_TIME);
    world.end_by(&broker, Event::Stop);
    for (files, path) in &taken {
        world.put(path, files);
    }
    world.check_recovered().map(drop)
}

#[test]
fn a_log_that_opens_without_its_journal_is_caught() {
    let flag = BrokenJournal::IgnoresMissingJournal;
    assert_detects(flag, "acknowledged records", |seed, broken| {
        after_a_kill(&options(seed, broken), omit_journals).err()
    });
}

#[test]
fn dropping_the_batches_of_an_absent_log_is_caught() {
    let flag = BrokenJournal::DropsUnclaimed;
    assert_detects(flag, "stays offline", |seed, broken| {
        after_a_kill(&options(seed, broken), omit_partitions).err()
    });
}

#[test]
#[ignore = "searches seeds"]
fn search_finds_a_log_that_is_separated_from_its_journal() {
    for broken in [
        BrokenJournal::IgnoresMissingJournal,
        BrokenJournal::DropsUnclaimed,
    ] {
        let seed = (0..100).find(|&seed| violation(seed, Some(broken)).is_some());
        let seed = seed.unwrap_or_else(|| panic!("{broken:?} was not noticed"));
        assert_eq!(violation(seed, None), None, "{broken:?}, seed {seed}");
    }
}
