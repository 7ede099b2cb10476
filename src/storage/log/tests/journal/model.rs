//! Seeded appends, truncations, deletions, moves and crashes, checked against acknowledgements.

use std::cell::{Cell, RefCell};

use ringlog_io::sim::{DiskFault, Random};
use ringlog_protocol::metrics::Counter;

use super::super::*;
use super::fixture::{FOLDER_PARENT, load_with, timestamps};

const SEED_COUNT: u64 = 12;
/// From this seed on, batches and segments are large enough for segment writes with `RWF_DSYNC`.
const FIRST_LARGE_SEED: u64 = 1 << 32;
/// From this seed on, the journal also takes bulk, as on a distant disk.
const FIRST_DISTANT_SEED: u64 = 1 << 33;
/// From this seed on, the load also fills the write window, so acknowledgements are paced.
const FIRST_BEHIND_SEED: u64 = 1 << 34;
/// The seeds from this one up to the next kind have rounds and growing rings, and half of them
/// keep their journals on another disk.
const FIRST_PLANNED_SEED: u64 = 1 << 31;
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
    /// A restarted broker leads in a new epoch. Until a log's link has ended, only that keeps a
    /// second recovery from replaying batches that the first has dropped (rule 14).
    leader_epoch: Cell<LeaderEpoch>,
    broken: Option<BrokenJournal>,
    violation: RefCell<Option<String>>,
    /// Groups are large enough to be in flight together.
    is_bulk: bool,
    is_large: bool,
    is_distant: bool,
    is_behind: bool,
    is_planned: bool,
    has_folder: bool,
    coverage: CoveragePoints,
    has_rounds: Cell<bool>,
    has_grown: Cell<bool>,
    has_paced: Cell<bool>,
    has_durable_write: Cell<bool>,
    is_checked: Cell<bool>,
    move_count: Cell<u32>,
}

impl World {
    fn below(&self, bound: u64) -> u64 {
        self.random.borrow_mut().below(bound)
    }

    fn on_progress(self: &Rc<Self>, index: usize) -> OnProgress {
        let world = Rc::clone(self);
        Rc::new(move |progress: LogProgress| {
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
        })
    }

    async fn open(self: &Rc<Self>, directory: &LogDirectory, index: usize) -> Log {
        let options = OpenLog {
            partition: TopicPartition::new(TOPICS[index], 0),
            topic_id: TopicId([index as u8 + 1; 16]),
            config: LogConfig {
                segment_size_max: if self.is_large { 4 << 20 } else { 256 << 10 },
                flush_before_ack: index > 0,
                ..LogConfig::default()
            },
            on_progress: self.on_progress(index),
            producer_reset: None,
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
            20..36 if self.is_behind => 100 << 10,
            1..20 if self.is_large && index == 2 => self.below(400_000) as usize,
            _ if self.is_bulk => self.below(40_000) as usize,
            _ => self.below(3_000) as usize,
        };
        let id = self.next_id.replace(self.next_id.get() + 1);
        self.logs[index].borrow_mut().batches.push(id);
        let mut builder = BatchBuilder::new(BatchOptions::default(), 0);
        builder.append(id, None, Some(&vec![7; size]), &[]);
        append_bytes(log, builder.close(), self.leader_epoch.get(), id);
        let mut paths = self.coverage.path_counts();
        let has_durable_write = paths.any(|(name, count)| name.contains("RWF_DSYNC") && count > 0);
        self.has_durable_write.set(has_durable_write);
        if self.is_behind && !self.has_paced.get() {
            log.inner.directory.scheduling().report_traffic();
            let metrics = log.inner.directory.metrics().snapshot();
            self.has_paced
                .set(metrics.counter(Counter::JournalPacedBytes) > 0);
        }
        if index == 1 && id % 64 == 0 {
            log.hurry_write();
        }
        if let Some(journal) = log.inner.directory.journal().filter(|_| self.is_planned) {
            let is_busy =
                (log.inner.directory.scheduling().scheduler()).is_busy(log.inner.reactor.now());
            self.has_rounds.update(|it| it || is_busy);
            let has_grown = !journal.ring_size().is_power_of_two();
            self.has_grown.update(|it| it || has_grown);
            if id % 50 == 0 {
                journal.grow_soon();
            }
        }
    }

    fn journals(&self) -> Journals {
        let mut journals = Journals::default();
        journals.broken = self.broken;
        journals.fixed_route = self.is_distant.then_some(FixedRoute::All);
        journals.stated_limits.bytes_per_second = self.is_planned.then_some(1000.0);
        journals.parent = self.has_folder.then(|| FOLDER_PARENT.into());
        journals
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

    async fn truncate(&self, log: &Log, index: usize) {
        let end = (log.state().log_end_offset as u64).saturating_sub(self.below(6));
        let truncate = async { log.truncate_to(end as Offset).await.unwrap() };
        self.discard(log, index, end as usize, truncate).await;
    }

    /// Moves a log to the other of two shards, or sometimes gives up.
    async fn move_log(self: &Rc<Self>, log: Log, index: usize, all: &[LogDirectory]) -> Log {
        let reactor = log.inner.reactor.clone();
        log.begin_leaving();
        self.append(&log, index);
        for _ in 0..self.below(200) {
            if log.can_detach() {
                let target = &all[1 - reactor.shard().index()];
                self.move_count.update(|it| it + 1);
                return log.detach().attach(target, self.on_progress(index));
            }
            reactor.sleep(Duration::from_micros(200)).await;
        }
        log.cancel_leaving();
        log
    }

    /// Acts for all shards, which share a thread in a simulation.
    async fn process(self: Rc<Self>, reactors: Vec<Reactor>) {
        // As in a broker, the lock is free only after a killed process's last rename.
        let _lock = loop {
            match reactors[0].disk().lock_file(Path::new("/.lock")).await {
                Ok(lock) => break lock,
                Err(error) => assert_eq!(error.kind(), std::io::ErrorKind::WouldBlock),
            }
            reactors[0].sleep(Duration::from_millis(20)).await;
        };
        let journals = self.journals();
        let (disk, mut directories) = (SharedDisk::default(), Vec::new());
        for reactor in &reactors {
            let change = |options: &mut DirectoryOptions| {
                (options.shared_disk, options.coverage) = (disk.clone(), self.coverage.clone());
                if self.is_behind {
                    options.write_window_max = 1 << 20;
                }
            };
            directories.push(load_with(reactor, &journals, change).await);
        }
        let mut logs = Vec::new();
        for index in 0..TOPICS.len() {
            logs.push(self.open(&directories[0], index).await);
            self.check(&logs[index], index).await;
        }
        self.is_checked.set(true);
        journals.logs_opened();
        let ring_size = (if self.is_bulk { 2 << 20 } else { 64 << 10 }) << self.below(3);
        let options = JournalOptions {
            ring_size,
            ring_size_max: u64::from(self.is_planned) * 3 * ring_size,
            is_cached: self.below(4) > 0,
        };
        for directory in &directories {
            directory.journaling().start(options).await;
        }
        loop {
            let index = self.below(3) as usize;
            let log = logs[index].clone();
            match self.below(120) {
                0 => self.truncate(&log, index).await,
                1 => {
                    let delete = async { log.delete().await.unwrap() };
                    self.discard(&log, index, 0, delete).await;
                    logs[index] = self.open(&log.inner.directory, index).await;
                }
                2..12 if directories.len() > 1 => {
                    logs.remove(index);
                    logs.insert(index, self.move_log(log, index, &directories).await);
                    if self.below(2) == 0 {
                        self.truncate(&logs[index], index).await;
                    }
                }
                2..40 => {
                    reactors[0]
                        .sleep(Duration::from_micros(self.below(600)))
                        .await
                }
                _ => self.append(&log, index),
            }
        }
    }
}

/// Returns the first violation of a seed.
fn run_seed(seed: u64, broken: Option<BrokenJournal>) -> Option<String> {
    run_shards(seed, 1, broken).err()
}

/// Returns the final state, or the first violation.
fn run_shards(seed: u64, count: usize, broken: Option<BrokenJournal>) -> Result<Rc<World>, String> {
    let sim = simulation(seed);
    if seed >= FIRST_BEHIND_SEED {
        sim.delay_disk(MachineId::FIRST, DiskFault::Write, Duration::from_millis(3));
    }
    let is_planned = (FIRST_PLANNED_SEED..FIRST_LARGE_SEED).contains(&seed);
    if is_planned {
        sim.mount(MachineId::FIRST, Path::new(FOLDER_PARENT));
    }
    let world = Rc::new(World {
        is_planned,
        has_folder: is_planned && seed % 8 >= 4,
        coverage: CoveragePoints::counting(),
        has_rounds: Cell::new(false),
        has_grown: Cell::new(false),
        logs: Default::default(),
        random: RefCell::new(sim.random("journal model")),
        next_id: Cell::new(1),
        leader_epoch: Cell::new(0),
        broken,
        violation: RefCell::default(),
        is_bulk: seed % 4 == 3 || seed >= FIRST_DISTANT_SEED,
        is_distant: seed >= FIRST_DISTANT_SEED,
        is_large: seed >= FIRST_LARGE_SEED,
        is_behind: seed >= FIRST_BEHIND_SEED,
        has_paced: Cell::new(false),
        has_durable_write: Cell::new(false),
        is_checked: Cell::new(false),
        move_count: Cell::new(0),
    });
    for _ in 0..10 {
        world.is_checked.set(false);
        world.leader_epoch.update(|it| it + 1);
        let reactors = Rc::new(RefCell::new(Vec::new()));
        let process = sim.start(MachineId::FIRST, count, |reactor| {
            reactors.borrow_mut().push(reactor.clone());
            let (world, reactors) = (Rc::clone(&world), Rc::clone(&reactors));
            async move {
                if reactor.shard().index() > 0 {
                    std::future::pending::<()>().await;
                }
                world.process(reactors.take()).await;
            }
        });
        // The other processes may crash during recovery.
        if world.below(5) > 0 {
            sim.run_until(|_| world.is_checked.get());
        }
        let step_count_max = (100 * count as u64) << world.below(6);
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
            return Err(violation);
        }
    }
    Ok(world)
}

/// `RINGLOG_SIM_SEEDS` sets the number of seeds.
#[test]
fn acknowledged_batches_survive_and_discarded_ones_stay_gone() {
    let count = std::env::var("RINGLOG_SIM_SEEDS").map_or(SEED_COUNT, |it| it.parse().unwrap());
    for seed in 0..count {
        assert_eq!(run_seed(seed, None), None, "seed {seed}");
    }
}

/// Runs seeds from `first` on, and if necessary a few times as many, until more than a quarter of
/// that number have reached the state under test.
fn check_seeds(first: u64, count: usize, has_reached: fn(&World) -> bool) {
    let count = std::env::var("RINGLOG_SIM_SEEDS").map_or(count, |it| it.parse().unwrap());
    let mut reached_count = 0;
    for (run_count, seed) in (1..=2 * count + 20).zip(first..) {
        let world = run_shards(seed, 1 + seed as usize % 2, None);
        let world = world.unwrap_or_else(|it| panic!("seed {seed}: {it}"));
        reached_count += usize::from(has_reached(&world));
        if run_count >= count && reached_count > count / 4 {
            return;
        }
    }
    panic!("only {reached_count} seeds reached the state");
}

#[test]
fn the_same_holds_beside_durable_segment_writes() {
    check_seeds(FIRST_LARGE_SEED, 6, |it| it.has_durable_write.get());
}

#[test]
fn the_same_holds_while_the_journal_takes_bulk() {
    let count = std::env::var("RINGLOG_SIM_SEEDS").map_or(4, |it| it.parse().unwrap());
    let known = [32, 62].map(|it| FIRST_DISTANT_SEED + it);
    for seed in (FIRST_DISTANT_SEED..).take(count).chain(known) {
        let violation = run_shards(seed, 1 + seed as usize % 2, None).err();
        assert_eq!(violation, None, "seed {seed}");
    }
}

#[test]
fn the_same_holds_while_acknowledgements_are_paced() {
    check_seeds(FIRST_BEHIND_SEED, 4, |it| it.has_paced.get());
}

#[test]
fn the_same_holds_in_rounds_while_rings_grow_on_either_disk() {
    check_seeds(FIRST_PLANNED_SEED, 16, |it| {
        it.has_rounds.get() && it.has_grown.get()
    });
}

#[test]
#[ignore = "searches seeds"]
fn search_finds_every_broken_rule() {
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

#[test]
fn a_crash_at_any_step_of_a_move_between_shards_loses_nothing() {
    let count = std::env::var("RINGLOG_SIM_SEEDS").map_or(SEED_COUNT, |it| it.parse().unwrap());
    let run = |seed| run_shards(seed, 2, None).unwrap_or_else(|it| panic!("seed {seed}: {it}"));
    assert!(
        (0..count)
            .map(|seed| run(seed).move_count.get())
            .sum::<u32>()
            > 0
    );
}

#[test]
#[ignore = "searches seeds"]
fn search_finds_a_move_with_frames() {
    let is_caught =
        |&seed: &u64| run_shards(seed, 2, Some(BrokenJournal::MovesWithFrames)).is_err();
    let seed = (0..500).find(is_caught);
    let seed = seed.expect("the broken rule is noticed");
    assert_eq!(run_shards(seed, 2, None).err(), None, "seed {seed}");
}
