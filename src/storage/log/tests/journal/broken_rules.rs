//! A script for each [`BrokenJournal`], which passes with the rule and fails without it in any
//! seed.

use std::cell::{Cell, RefCell};

use super::super::broken_rules::{LOST, RETURNED, assert_detects, assert_prefix};
use super::super::*;
use super::fixture::{OPTIONS, acknowledged, config, load, start_with, timestamps};

/// What happens between the acknowledgement of three journaled batches and a power cut.
#[derive(Clone, Copy)]
enum Script {
    Nothing,
    /// Another log writes twice the size of the rings.
    WrapRing,
    /// Only the first batch stays.
    Truncate,
    /// The same, on a shard that has no journal yet.
    MoveAndTruncate,
}

/// Checks one flag. A new flag needs an arm here, and a place in the list below.
fn assert_caught(flag: BrokenJournal) {
    let (script, failure) = match flag {
        BrokenJournal::SkipsFlush | BrokenJournal::ReplaysNothing => (Script::Nothing, LOST),
        BrokenJournal::ReleasesUnwritten | BrokenJournal::ReleasesUnflushed => {
            (Script::WrapRing, LOST)
        }
        BrokenJournal::KeepsOldFrames => (Script::Truncate, RETURNED),
        BrokenJournal::MovesWithFrames => (Script::MoveAndTruncate, RETURNED),
        BrokenJournal::IgnoresMissingJournal | BrokenJournal::DropsUnclaimed => {
            unreachable!("the tests of the operator simulation have its script")
        }
    };
    assert_detects(flag, failure, |sim, broken| {
        cut_power_after(&sim, script, broken);
    });
}

#[test]
fn each_script_fails_only_without_its_rule() {
    assert_caught(BrokenJournal::SkipsFlush);
    assert_caught(BrokenJournal::ReplaysNothing);
    assert_caught(BrokenJournal::ReleasesUnwritten);
    assert_caught(BrokenJournal::ReleasesUnflushed);
    assert_caught(BrokenJournal::KeepsOldFrames);
    assert_caught(BrokenJournal::MovesWithFrames);
}

fn journals(broken: Option<BrokenJournal>) -> Journals {
    let mut journals = Journals::default();
    journals.broken = broken;
    journals
}

fn cut_power_after(sim: &Simulation, script: Script, broken: Option<BrokenJournal>) {
    let reactors = Rc::new(RefCell::new(Vec::new()));
    let is_done = Rc::new(Cell::new(false));
    sim.start(MachineId::FIRST, 2, |reactor| {
        reactors.borrow_mut().push(reactor.clone());
        let (reactors, is_done) = (Rc::clone(&reactors), Rc::clone(&is_done));
        async move {
            // One task acts for both shards, which share a thread in a simulation.
            if reactor.shard().index() == 0 {
                run_script(script, &reactors.take(), journals(broken)).await;
                is_done.set(true);
            }
            std::future::pending().await
        }
    });
    sim.run_until(|_| is_done.get());
    sim.power_cut(MachineId::FIRST);
    let found = sim.run(MachineId::FIRST, async move |reactor| {
        let directory = load(&reactor, &journals(broken)).await;
        timestamps(&open_log(&directory, "p", config(true)).await).await
    });
    let kept: &[Timestamp] = match script {
        Script::Nothing | Script::WrapRing => &[1, 2, 3],
        Script::Truncate | Script::MoveAndTruncate => &[1],
    };
    assert_prefix(&found, kept, kept.len() as Offset);
}

async fn run_script(script: Script, reactors: &[Reactor], journals: Journals) {
    let reactor = &reactors[0];
    let second_shard = load(&reactors[1], &journals).await;
    let (_directory, [log, other]) = start_with(reactor, OPTIONS, journals).await;
    for timestamp in 1..=3 {
        // The pause keeps unrelated flushes, such as those of the rings' zeros, apart.
        reactor.sleep(Duration::from_millis(100)).await;
        append_at(&log, 0, timestamp, timestamp);
        acknowledged(&log).await;
    }
    match script {
        Script::Nothing => {}
        Script::WrapRing => {
            for _ in 0..2 * OPTIONS.ring_size / 4_000 {
                append_sized(reactor, &other, 4_000);
                reactor.sleep(Duration::from_millis(1)).await;
            }
        }
        Script::Truncate => assert_eq!(log.truncate_to(1).await.unwrap(), 1),
        Script::MoveAndTruncate => {
            log.begin_leaving();
            log.flush_all().await.unwrap();
            while !log.can_detach() {
                reactor.sleep(Duration::from_millis(1)).await;
            }
            let log = log.detach().attach(&second_shard, Rc::new(|_| {}));
            assert_eq!(log.truncate_to(1).await.unwrap(), 1);
        }
    }
}
