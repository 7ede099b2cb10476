//! Seeded appends, truncations, deletions and crashes, checked against what was acknowledged.

use std::cell::{Cell, RefCell};

use super::super::*;
use super::fixture::{load, timestamps};
use crate::io::sim::Random;

const SEED_COUNT: u64 = 12;
const TOPICS: [&str; 3] = ["a", "b", "c"];

/// What one log may and must contain. A batch is identified by its timestamp.
#[derive(Default)]
struct Expected {
    batches: Vec<Timestamp>,
    /// The batches that survive a kill, and those that survive a power loss.
    written: usize,
    durable: usize,
    is_discarding: bool,
}

struct World {
    logs: [RefCell<Expected>; 3],
    random: RefCell<Random>,
    next_id: Cell<Timestamp>,
    broken: Option<BrokenJournal>,
    violation: RefCell<Option<String>>,
    is_checked: Cell<bool>,
}

impl World {
    fn below(&self, bound: u64) -> u64 {
        self.random.borrow_mut().below(bound)
    }

    async fn open(self: &Rc<Self>, directory: &LogDirectory, index: usize) -> Log {
        let world = Rc::clone(self);
        let on_progress = move |progress: LogProgress| {
            let mut expected = world.logs[index].borrow_mut();
            if expected.is_discarding {
                return;
            }
            let count = expected.batches.len();
            expected.written = expected
                .written
                .max(progress.written_end as usize)
                .min(count);
            expected.durable = expected
                .durable
                .max(progress.durable_end as usize)
                .min(count);
        };
        let options = OpenLog {
            partition: TopicPartition::new(TOPICS[index], 0),
            topic_id: TopicId([index as u8 + 1; 16]),
            config: LogConfig {
                segment_size_max: 256 << 10,
                flush_before_ack: index > 0,
                ..LogConfig::default()
            },
            on_progress: Rc::new(on_progress),
        };
        Log::open(directory, options).await.unwrap().0
    }

    async fn check(&self, log: &Log, index: usize) {
        let found = timestamps(log).await;
        let mut expected = self.logs[index].borrow_mut();
        if !expected.batches.starts_with(&found) || found.len() < expected.written {
            let (all, written) = (&expected.batches, expected.written);
            let text = format!("log {index} has {found:?}, not {written} or more of {all:?}");
            self.violation.replace(Some(text));
        }
        (expected.written, expected.durable) = (found.len(), found.len());
        expected.batches = found;
        expected.is_discarding = false;
    }

    fn append(&self, log: &Log, index: usize) {
        let size = match self.below(40) {
            0 => 70 << 10,
            _ => self.below(3_000) as usize,
        };
        let id = self.next_id.replace(self.next_id.get() + 1);
        self.logs[index].borrow_mut().batches.push(id);
        let mut builder = BatchBuilder::new(BatchOptions::default(), 0);
        builder.append(id, None, Some(&vec![7; size]), &[]);
        append_bytes(log, builder.close(), 0, id);
    }

    /// Runs `discard`, which removes the batches from `end` on. A crash may come before its effect.
    async fn discard(&self, log: &Log, index: usize, end: usize, discard: impl Future) {
        log.flush_all().await.unwrap();
        let expected = &self.logs[index];
        let batches = expected.take().batches;
        expected.replace(Expected {
            batches,
            written: end,
            durable: end,
            is_discarding: true,
        });
        discard.await;
        let mut expected = expected.borrow_mut();
        expected.batches.truncate(end);
        expected.is_discarding = false;
    }

    async fn process(self: Rc<Self>, reactor: Reactor) {
        let mut journals = Journals::default();
        journals.broken = self.broken;
        let directory = load(&reactor, &journals).await;
        let mut logs = Vec::new();
        for index in 0..TOPICS.len() {
            logs.push(self.open(&directory, index).await);
            self.check(&logs[index], index).await;
        }
        self.is_checked.set(true);
        journals.logs_opened();
        let options = JournalOptions {
            ring_size: (64 << 10) << self.below(3),
            is_cached: self.below(4) > 0,
        };
        directory.start_journal(options).await;
        loop {
            let index = self.below(3) as usize;
            let log = logs[index].clone();
            match self.below(120) {
                0 => {
                    let end = (log.state().log_end_offset as u64).saturating_sub(self.below(6));
                    let truncate = async { log.truncate_to(end as Offset).await.unwrap() };
                    self.discard(&log, index, end as usize, truncate).await;
                }
                1 => {
                    let delete = async { log.delete().await.unwrap() };
                    self.discard(&log, index, 0, delete).await;
                    logs[index] = self.open(&directory, index).await;
                }
                2..40 => reactor.sleep(Duration::from_micros(self.below(600))).await,
                _ => self.append(&log, index),
            }
        }
    }
}

/// Returns the first violation of a seed.
fn run_seed(seed: u64, broken: Option<BrokenJournal>) -> Option<String> {
    let sim = simulation(seed);
    let world = Rc::new(World {
        logs: Default::default(),
        random: RefCell::new(sim.random("journal model")),
        next_id: Cell::new(1),
        broken,
        violation: RefCell::default(),
        is_checked: Cell::new(false),
    });
    for _ in 0..10 {
        world.is_checked.set(false);
        let process = sim.start(MachineId::FIRST, 1, |reactor| {
            Rc::clone(&world).process(reactor)
        });
        // The other processes may crash during recovery.
        if world.below(5) > 0 {
            sim.run_until(|_| world.is_checked.get());
        }
        let step_count_max = 100 << world.below(6);
        sim.run_steps(world.below(step_count_max));
        if world.below(2) == 0 {
            sim.kill(process);
        } else {
            sim.power_cut(MachineId::FIRST);
            for expected in &world.logs {
                let mut expected = expected.borrow_mut();
                expected.written = expected.durable;
            }
        }
        if let Some(violation) = world.violation.take() {
            return Some(violation);
        }
    }
    None
}

/// `RINGLOG_SIM_SEEDS` sets the number of seeds.
#[test]
fn acknowledged_batches_survive_and_discarded_ones_stay_gone() {
    let count = std::env::var("RINGLOG_SIM_SEEDS").map_or(SEED_COUNT, |it| it.parse().unwrap());
    for seed in 0..count {
        assert_eq!(run_seed(seed, None), None, "seed {seed}");
    }
}

#[test]
fn every_broken_rule_is_caught() {
    for broken in [
        BrokenJournal::SkipsFlush,
        BrokenJournal::ReleasesUnwritten,
        BrokenJournal::ReleasesUnflushed,
        BrokenJournal::KeepsOldFrames,
        BrokenJournal::ReplaysNothing,
    ] {
        let seed = (0..500).find(|&seed| run_seed(seed, Some(broken)).is_some());
        let seed = seed.unwrap_or_else(|| panic!("{broken:?} was not noticed"));
        assert_eq!(run_seed(seed, None), None, "{broken:?}, seed {seed}");
    }
}
