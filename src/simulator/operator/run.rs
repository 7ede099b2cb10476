//! The rounds of one seed, and their checks.

use std::cell::RefCell;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use ringlog_io::sim::{SimOptions, Simulation};
use ringlog_storage::log::{BrokenJournal, CorruptionReport, CoveragePoint};

use super::broker::{Broker, MACHINE, World};
use super::client::{Partition, RecordId, ids_in};
use super::event::Event;
use super::files::Tree;
use crate::shard_moves::ShardMoves;
use crate::{ClusterOutcome, Tally};

const PARTITION_COUNT: usize = 5;

/// After this time a new broker has removed the old journals and started its own.
pub(super) const SETTLE_TIME: Duration = Duration::from_millis(500);

pub(super) type Verdict<T = ()> = Result<T, String>;

/// What [`run_operator_seed`] runs.
#[derive(Clone, Copy, Debug)]
pub struct OperatorOptions {
    pub seed: u64,
    /// The number of rounds.
    pub steps: u64,
    pub keep_trace: bool,
    pub broken: Option<BrokenJournal>,
}

/// Runs one seed until it ends or a check fails.
pub fn run_operator_seed(options: &OperatorOptions) -> ClusterOutcome {
    let mut world = World::new(options);
    let violation = world.run(options.steps).err();
    world.shard_moves.add_to(world.tally.get_mut());
    ClusterOutcome {
        violation,
        tally: world.tally.take(),
        trace_hash: world.sim.trace_hash(),
        trace: world.sim.trace_text(),
        simulator_steps: world.sim.step_count(),
        simulated_nanos: world.sim.now().0,
    }
}

impl World {
    pub(super) fn new(options: &OperatorOptions) -> World {
        let sim = Simulation::new(SimOptions {
            keep_trace: options.keep_trace,
            ..SimOptions::with_seed(options.seed)
        });
        let partitions = (0..PARTITION_COUNT).map(|index| Partition {
            topic: format!("t{index}"),
            is_power_safe: index.is_multiple_of(2),
            ..Partition::default()
        });
        let mut tally = Tally::default();
        Event::ALL.iter().for_each(|it| tally.add(it.name(), 0));
        World {
            client_machine: sim.add_machine(),
            log_dirs: ["/data/a", "/data/b", "/data/c"].map(PathBuf::from).into(),
            partitions: partitions.map(Rc::new).collect(),
            random: RefCell::new(sim.random("operator")),
            tally: RefCell::new(tally),
            broken: options.broken,
            settings: Vec::new(),
            shard_moves: ShardMoves::of_seed(options.seed),
            sim,
        }
    }

    /// Starts the first broker, and creates the topics.
    pub(super) fn set_up(&self) -> Verdict<Broker> {
        let broker = self.start()?;
        for partition in &self.partitions {
            let created = self
                .sim
                .run(self.client_machine, |it| Rc::clone(partition).create(it));
            created.ok_or("cannot create a topic")?;
        }
        Ok(broker)
    }

    fn run(&mut self, round_count: u64) -> Verdict {
        let mut broker = self.set_up()?;
        for round in 0..round_count {
            let snapshot = self.write_and_end(&broker);
            self.interrupt_starts();
            let change = self.pick_change();
            let changed = self
                .change(change, &snapshot)
                .and_then(|()| self.check_recovered());
            broker = changed.map_err(|text| format!("round {round}, {}: {text}", change.name()))?;
        }
        self.end_by(&broker, Event::Stop);
        Ok(())
    }

    /// Ends the broker under load. Returns an earlier atomic snapshot of each log directory.
    fn write_and_end(&self, broker: &Broker) -> Vec<Tree> {
        self.sim.run_for(SETTLE_TIME);
        let start_writer = |partition: &Rc<Partition>| {
            self.sim.start(self.client_machine, 1, |reactor| {
                let writing = Rc::clone(partition).write(reactor, self.pick(&[0, 3, 12, 25]));
                async move { _ = writing.await }
            })
        };
        let writers: Vec<_> = self.partitions.iter().map(start_writer).collect();
        let wait = |limits_us: &[u64]| {
            self.sim
                .run_for(Duration::from_micros(self.below(self.pick(limits_us))))
        };
        wait(&[1, 20_000]);
        let snapshot = self.log_dirs.iter().map(|it| self.copy(it)).collect();
        wait(&[20_000, 100_000, 12_000_000]);
        self.end(broker);
        writers.into_iter().for_each(|it| self.sim.kill(it));
        snapshot
    }

    /// Returns what a partition serves, which must be a prefix of what was sent to it.
    pub(super) fn read(&self, partition: &Rc<Partition>) -> Verdict<Option<Vec<RecordId>>> {
        let served = self
            .sim
            .run(self.client_machine, |it| Rc::clone(partition).read(it));
        if served
            .as_ref()
            .is_some_and(|it| !partition.sent.borrow().starts_with(it))
        {
            return Err(format!("{} serves wrong records", partition.name()));
        }
        Ok(served)
    }

    fn check_complete(&self, partition: &Partition, served: &[RecordId]) -> Verdict {
        let (name, count, wanted) = (
            partition.name(),
            served.len(),
            partition.acknowledged_count.get(),
        );
        if count < wanted {
            return Err(format!(
                "{name} serves {count} of {wanted} acknowledged records"
            ));
        }
        self.count(Event::Served);
        Ok(())
    }

    /// With all files back, every acknowledged record must be served.
    pub(super) fn check_recovered(&self) -> Verdict<Broker> {
        self.interrupt_starts();
        let broker = self.start()?;
        for partition in &self.partitions {
            let served = self.read(partition)?;
            let served = served.ok_or_else(|| format!("{} stays offline", partition.name()))?;
            self.check_complete(partition, &served)?;
            partition.acknowledged_count.set(served.len());
            partition.recovered_count.set(served.len());
            partition.sent.replace(served);
        }
        Ok(broker)
    }

    /// Runs a broker on the changed files. Its startup may fail only with the text `rejection`.
    /// Each partition must be complete, unless it `is_replaced`, or else offline and reported.
    pub(super) fn check_changed(
        &self,
        rejection: Option<&str>,
        is_replaced: impl Fn(&str) -> bool,
    ) -> Verdict {
        self.interrupt_starts();
        let broker = match self.start() {
            Err(error) if rejection.is_some_and(|it| error.contains(it)) => {
                self.count(Event::Rejected);
                return Ok(());
            }
            started => started?,
        };
        let reports = broker.reports.take_reports();
        let mut without_directory = broker.reports.count(CoveragePoint::PartitionOffline);
        for partition in &self.partitions {
            let name = partition.name();
            let is_about_it = |report: &CorruptionReport| {
                let CorruptionReport::Offline { file, .. } = report else {
                    return false;
                };
                file.parent().is_some_and(|it| it.ends_with(&name))
            };
            match self.read(partition)? {
                Some(_) if is_replaced(&name) => {}
                Some(served) => self.check_complete(partition, &served)?,
                None if reports.iter().any(is_about_it) => self.count(Event::Offline),
                None if without_directory > 0 => without_directory -= 1,
                None => return Err(format!("{name} is offline without a report")),
            }
        }
        self.end(&broker);
        Ok(())
    }

    /// While a partition is replaced, each acknowledged record must be served, be in its `original`
    /// directory, or be in a file that the broker has named. Returns whether all are served.
    pub(super) fn check_kept(&self, partition: &Rc<Partition>, original: &Tree) -> Verdict<bool> {
        let broker = self.start()?;
        let served = self.read(partition)?;
        self.end_by(&broker, Event::Stop);
        let files = broker.reports.kept_files();
        let files = files
            .iter()
            .filter_map(|it| self.sim.file_contents(MACHINE, it));
        let kept: Vec<_> = files.flat_map(|it| ids_in(&it)).collect();
        let stored: Vec<_> = original.iter().flat_map(|(_, it)| ids_in(it)).collect();
        let unserved = served.as_ref().map_or(0, Vec::len)..partition.acknowledged_count.get();
        for offset in unserved.clone() {
            let id = partition.sent.borrow()[offset];
            if kept.contains(&id) {
                self.count(Event::Kept);
            } else if !stored.contains(&id) {
                return Err(format!("offset {offset} of {} is lost", partition.name()));
            }
        }
        Ok(served.is_some() && unserved.is_empty())
    }
}
