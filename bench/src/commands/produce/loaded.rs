//! Collects the results of a load's clients.

use std::time::Duration;

use anyhow::Result;

use crate::agents::{AgentReport, Remote};
use crate::load::busiest::Busiest;
use crate::load::client_threads::{ClientThreads, Results};
use crate::load::end_to_end::{Consumed, Group};
use crate::load::producer::{ProducePlan, Produced};
use crate::load::{Watched, retention};
use crate::measurement::counts::CountReport;
use crate::measurement::disk_bytes::DiskReport;
use crate::measurement::nodes::{NodeReport, Usage};
use crate::measurement::profiler::Profiled;
use crate::measurement::stages::StageReport;
use crate::records::checker::Written;

/// What a load has come to.
pub(super) struct Loaded {
    pub(super) watched: Watched,
    pub(super) written: Written,
    pub(super) produced: Produced,
    pub(super) busiest: Busiest,
    pub(super) agents: Vec<AgentReport>,
    pub(super) stages: Vec<StageReport>,
    /// The end of the warm-up, since the Unix epoch.
    pub(super) measured_from: Duration,
    pub(super) profiled: Profiled,
    pub(super) nodes: Vec<NodeReport>,
    pub(super) consumed: Option<Consumed>,
    pub(super) disk: Option<DiskReport>,
    pub(super) counts: Option<CountReport>,
    pub(super) retention: retention::Outcome,
    pub(super) warnings: Vec<String>,
}

impl Loaded {
    /// Takes from the brokers' metrics what this machine could not measure.
    pub(super) fn add_usage(&mut self, usage: Usage) {
        let seconds = self.watched.elapsed.as_secs_f64();
        let cpu = &mut self.watched.cpu;
        cpu.broker = cpu.broker.or(usage.busy_cores.map(|it| it * seconds));
        let shares = usage.nodes.iter().filter_map(|it| it.shard_share);
        self.busiest.shard_share = shares.reduce(f64::max);
        self.warnings.extend(usage.warnings);
        self.nodes = usage.nodes;
    }

    fn new(run: u32, watched: Watched, results: Results) -> Loaded {
        Loaded {
            watched,
            written: Written {
                run,
                counts: results.counts.into_values().collect(),
            },
            produced: results.produced,
            busiest: Busiest::default(),
            agents: Vec::new(),
            stages: Vec::new(),
            measured_from: Duration::ZERO,
            profiled: Profiled::default(),
            nodes: Vec::new(),
            consumed: None,
            disk: None,
            counts: None,
            retention: retention::Outcome::default(),
            warnings: Vec::new(),
        }
    }
}

/// The running clients of a load.
pub(super) enum Clients {
    Local(ClientThreads),
    Remote(Remote),
}

impl Clients {
    pub(super) fn join(
        self,
        plan: &ProducePlan,
        mut watched: Watched,
        groups: &[Group],
    ) -> Result<Loaded> {
        let (mut loaded, lag) = match self {
            Clients::Local(threads) => {
                let busiest = Busiest::of(&watched, threads.producer_thread_count);
                let loaded = Loaded::new(plan.run, watched, threads.join()?);
                (Loaded { busiest, ..loaded }, None)
            }
            Clients::Remote(remote) => {
                let merged = remote.join(groups, &mut watched)?;
                let mut loaded = Loaded::new(plan.run, watched, merged.results);
                let shares = merged.agents.iter().map(|it| it.producer_share);
                loaded.busiest.producer_share = shares.fold(0.0, f64::max);
                loaded.agents = merged.agents;
                (loaded, merged.lag)
            }
        };
        let consumed = groups.iter().map(|it| it.finish(&plan.properties));
        let consumed = consumed.collect::<Result<Vec<_>>>()?;
        loaded.consumed = consumed.into_iter().reduce(Consumed::merge);
        if let Some((consumed, lag)) = loaded.consumed.as_mut().zip(lag) {
            consumed.lag = lag;
        }
        Ok(loaded)
    }
}
