//! The state of a seed, and the broker's processes.

use std::cell::RefCell;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use ringlog_broker::server::{BrokerPlan, run_shard};
use ringlog_broker::shard::{Broken, ShardError};
use ringlog_config::BrokerConfig;
use ringlog_io::StopSignal;
use ringlog_io::sim::{MachineId, ProcessId, Random, Simulation};
use ringlog_storage::log::{BrokenJournal, CoveragePoints};

use super::client::{PORT, Partition};
use super::event::Event;
use crate::Tally;
use crate::scenario::draw_journal_settings;
use crate::shard_moves::ShardMoves;

pub(super) const MACHINE: MachineId = MachineId::FIRST;

/// Longer than a killed process's writes stay in flight.
const LATE_WRITE_WAIT: Duration = Duration::from_millis(1_100);

pub(super) struct World {
    pub(super) sim: Simulation,
    pub(super) client_machine: MachineId,
    pub(super) log_dirs: Vec<PathBuf>,
    pub(super) partitions: Vec<Rc<Partition>>,
    pub(super) random: RefCell<Random>,
    pub(super) tally: RefCell<Tally>,
    pub(super) broken: Option<BrokenJournal>,
    /// These replace the drawn settings of every broker.
    pub(super) settings: Vec<String>,
    pub(super) shard_moves: ShardMoves,
}

pub(super) struct Broker {
    process: ProcessId,
    stop: StopSignal,
    started: Arc<OnceLock<Result<(), String>>>,
    /// What it has logged.
    pub(super) reports: CoveragePoints,
}

impl World {
    pub(super) fn below(&self, bound: u64) -> u64 {
        self.random.borrow_mut().below(bound)
    }

    pub(super) fn pick<T: Clone>(&self, items: &[T]) -> T {
        items[self.below(items.len() as u64) as usize].clone()
    }

    pub(super) fn count(&self, event: Event) {
        logging::info!("{}", event.name());
        self.tally.borrow_mut().add(event.name(), 1);
    }

    fn launch(&self) -> Broker {
        let log_dirs: Vec<_> = self
            .log_dirs
            .iter()
            .map(|it| it.to_string_lossy())
            .collect();
        let mut settings = vec![
            format!("listeners=PLAINTEXT://{}:{PORT}", MACHINE.address()),
            format!("log.dirs={}", log_dirs.join(",")),
        ];
        settings.extend(draw_journal_settings(&mut self.random.borrow_mut()));
        settings.extend_from_slice(&self.settings);
        let mut config = BrokerConfig::load(None, &settings).expect("valid settings");
        config.log_segment_size_limit = 128 << 10;
        let (stop, started, reports) = (
            StopSignal::new(),
            Arc::new(OnceLock::new()),
            CoveragePoints::counting(),
        );
        let reported = Arc::clone(&started);
        let report = move |result: Result<_, ShardError>| {
            reported.get_or_init(|| result.map(drop).map_err(|it| it.to_string()));
        };
        let shard_count = (1 + self.below(2) + self.shard_moves.extra_shard_count()) as usize;
        let broken = Broken {
            journal: self.broken,
            ..Broken::default()
        };
        let plan = BrokerPlan::new(config, shard_count, stop.clone(), Arc::new(report))
            .instrumented(broken, reports.clone())
            .with_random_moves(self.shard_moves.0.clone());
        let process = self.sim.start(MACHINE, shard_count, |reactor| {
            let running = run_shard(reactor, plan.clone());
            async move { drop(running.await) }
        });
        Broker {
            process,
            stop,
            started,
            reports,
        }
    }

    /// Starts a broker, or returns the error with which its startup fails.
    pub(super) fn start(&self) -> Result<Broker, String> {
        let broker = self.launch();
        self.sim.run_until(|sim| {
            broker.started.get() == Some(&Ok(())) || !sim.is_running(broker.process)
        });
        let started = broker.started.get().cloned();
        started
            .unwrap_or(Err("the broker exited".to_owned()))
            .map(|()| broker)
    }

    pub(super) fn end(&self, broker: &Broker) {
        self.end_by(
            broker,
            self.pick(&[Event::Stop, Event::Kill, Event::Kill, Event::PowerLoss]),
        );
    }

    pub(super) fn end_by(&self, broker: &Broker, ending: Event) {
        self.count(ending);
        match ending {
            Event::Kill => self.sim.kill(broker.process),
            Event::PowerLoss => self.sim.power_cut(MACHINE),
            _ => broker.stop.set(),
        }
        self.sim.run_until(|sim| !sim.is_running(broker.process));
        self.sim.run_for(LATE_WRITE_WAIT);
        if ending == Event::PowerLoss {
            self.partitions.iter().for_each(|it| it.lost_power());
        }
    }

    /// Sometimes starts brokers, and ends each at a random step of its recovery or shutdown.
    pub(super) fn interrupt_starts(&self) {
        for _ in 0..self.pick(&[0, 0, 0, 1, 2]) {
            self.count(Event::InterruptedStart);
            let broker = self.launch();
            if self.below(2) == 0 {
                // The old journals are removed while the broker already serves.
                self.sim.run_until(|sim| {
                    broker.started.get().is_some() || !sim.is_running(broker.process)
                });
            }
            if self.below(4) == 0 {
                broker.stop.set();
            }
            self.sim
                .run_steps(self.below(self.pick(&[100, 400, 1_500])));
            self.end(&broker);
        }
    }
}
