//! The driver's side of `--agents`. One thread for each agent stands in for that agent's clients
//! in the load's state, so the driver watches the load as it watches a local one.

use std::net::{TcpStream, ToSocketAddrs};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use ringlog_client::client::ClientRole;

use super::clock::ClockOffset;
use super::fleet::Fleet;
use super::link::{Link, Secret, TIMEOUT, with_port};
use super::messages::{Hello, Job, Order, Outcome, PACING_REVISION, Reply, SHAPE_REVISION};
use super::report::AgentReport;
use crate::clients;
use crate::load::client_threads::Results;
use crate::load::end_to_end::Group;
use crate::load::producer::ProducePlan;
use crate::load::{Progress, Watched, lock};
use crate::options::DriverArgs;

const AGENT_COUNT_MAX: usize = 64;
const ORDER_INTERVAL: Duration = Duration::from_millis(20);
/// Exchanges without a pause, for the first estimate of an agent's clock.
const FIRST_SAMPLE_COUNT: usize = 32;

/// Checks that all agents are available. Returns the CPU count of the smallest, or 0.
pub(crate) fn check(args: &DriverArgs) -> Result<usize> {
    let mut connections = connect(args)?;
    for agent in &mut connections {
        let sent = agent.link.send(&None::<Job>);
        sent.with_context(|| format!("agent {}", agent.address))?;
    }
    Ok(connections.iter().map(|it| it.cpu_count).min().unwrap_or(0))
}

fn connect(args: &DriverArgs) -> Result<Vec<Connection>> {
    let Some(path) = &args.secret_file else {
        return Ok(Vec::new());
    };
    ensure!(
        args.agents.len() <= AGENT_COUNT_MAX,
        "--agents takes at most {AGENT_COUNT_MAX} machines"
    );
    let secret = Secret::read(path)?;
    let open = &|address: &str| {
        let address = with_port(address.trim());
        Connection::open(&address, &secret).with_context(|| format!("agent {address}"))
    };
    thread::scope(|scope| {
        let threads = Vec::from_iter(args.agents.iter().map(|it| scope.spawn(move || open(it))));
        all_or_errors(threads.into_iter().map(|it| it.join()))
    })
}

/// Returns the results of all threads, or one error that lists every failure.
fn all_or_errors<T>(joined: impl Iterator<Item = thread::Result<Result<T>>>) -> Result<Vec<T>> {
    let (mut values, mut errors) = (Vec::new(), Vec::new());
    for result in joined {
        match result.unwrap_or_else(|panic| std::panic::resume_unwind(panic)) {
            Ok(value) => values.push(value),
            Err(error) => errors.push(format!("{error:#}")),
        }
    }
    ensure!(errors.is_empty(), "{}", errors.join("; "));
    Ok(values)
}

/// What the threads of all agents share.
struct Shared {
    plan: Arc<ProducePlan>,
    agent_count: usize,
    epoch: Instant,
    fleet: Mutex<Fleet>,
}

struct Connection {
    address: String,
    cpu_count: usize,
    load_revision: u32,
    link: Link,
    clock: ClockOffset,
}

/// `None` if another agent's failure cancelled the load.
type Ended = Option<(AgentReport, Outcome)>;

impl Connection {
    fn open(address: &str, secret: &Secret) -> Result<Connection> {
        let mut stream = Err(std::io::ErrorKind::NotFound.into());
        for candidate in address.to_socket_addrs()? {
            stream = stream.or_else(|_| TcpStream::connect_timeout(&candidate, TIMEOUT));
        }
        let stream = stream.context("cannot connect; check that `bench agent` listens there")?;
        let mut link = Link::to_agent(stream, secret)?;
        let Hello {
            cpu_count,
            is_busy,
            load_revision,
        } = link.receive()?;
        ensure!(!is_busy, "it runs another job, or is listed twice");
        if load_revision < PACING_REVISION {
            tracing::warn!(
                "agent {address} is an older release, which paces producers, partitions keys and \
                 commits offsets differently; upgrade it"
            );
        }
        Ok(Connection {
            address: address.to_owned(),
            cpu_count,
            load_revision,
            link,
            clock: ClockOffset::default(),
        })
    }

    fn drive(&mut self, index: usize, shared: &Shared) -> Result<Ended> {
        let (plan, state) = (&*shared.plan, &shared.plan.state);
        ensure!(
            plan.replay.is_none() || self.load_revision >= SHAPE_REVISION,
            "it is an older release, which cannot replay a shape; upgrade it"
        );
        let job = Job {
            plan: plan.clone(),
            properties: plan.properties.shareable(),
            clients: (index..plan.client_count())
                .step_by(shared.agent_count)
                .collect(),
        };
        self.link.send(&job).context("lost")?;
        let pool = plan.pool.as_ref().map_or(&[][..], |it| it.bytes());
        self.link.send_bytes(pool).context("lost")?;
        for _ in 0..FIRST_SAMPLE_COUNT {
            self.exchange(&Order::default(), shared.epoch)?;
        }
        while !state.is_cancelled() {
            let order = self.order(shared);
            let (progress, outcome) = self.exchange(&order, shared.epoch)?;
            let previous = lock(&shared.fleet).update(index, progress, shared.epoch.elapsed());
            let records = progress.records - previous.records;
            state.add(records, records * plan.record_size as u64);
            state.add_consumed(progress.consumed - previous.consumed);
            for _ in previous.ended_producer_count..progress.ended_producer_count {
                state.end_producer();
            }
            if let Some(outcome) = outcome {
                return Ok(Some((self.report(&job, progress, &outcome), outcome)));
            }
            thread::sleep(ORDER_INTERVAL);
        }
        Ok(None)
    }

    fn order(&mut self, shared: &Shared) -> Order {
        let (fleet, state) = (lock(&shared.fleet), &shared.plan.state);
        if let Some(start) = fleet.start {
            state.schedule_start(shared.epoch + start);
        }
        Order {
            start_ns: fleet.start.map(|it| self.clock.start(it.as_nanos() as i64)),
            drift_ns: self.clock.drift(),
            must_stop: state.must_stop(),
            is_paused: state.is_paused() && fleet.lag.is_none(),
            consumers_end: fleet.consumers_end,
        }
    }

    fn exchange(&mut self, order: &Order, epoch: Instant) -> Result<(Progress, Option<Outcome>)> {
        let now = || epoch.elapsed().as_nanos() as i64;
        let sent = now();
        let reply = self
            .link
            .send(order)
            .and_then(|()| self.link.receive::<Reply>());
        let status = reply.context("lost")?.map_err(|failure| anyhow!(failure))?;
        self.clock.sample(sent, status.clock_ns, now());
        Ok((status.progress, status.outcome))
    }

    fn report(&self, job: &Job, progress: Progress, outcome: &Outcome) -> AgentReport {
        let Results { counts, produced } = &outcome.results;
        AgentReport {
            address: self.address.clone(),
            producers: counts.len(),
            consumers: job.clients.len() - counts.len(),
            records: produced.records,
            consumed_records: progress.consumed,
            record_us: produced.record.summary(),
            cpu_count: self.cpu_count,
            busy_cores: outcome.busy_cores,
            producer_share: outcome.producer_share,
            round_trip_us: self.clock.round_trip() as f64 / 1e3,
            clock_drift_us: self.clock.drift() as f64 / 1e3,
        }
    }
}

/// A load that runs on the agents.
pub(crate) struct Remote {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<Result<Ended>>>,
}

/// The merged results of the agents.
pub(crate) struct Merged {
    pub(crate) results: Results,
    pub(crate) agents: Vec<AgentReport>,
    pub(crate) lag: Option<u64>,
}

impl Remote {
    /// Deals the clients out to the agents. Each agent counts as one thread of the plan's state.
    pub(crate) fn start(args: &DriverArgs, plan: &Arc<ProducePlan>) -> Result<Remote> {
        let client_count = plan.client_count();
        // A shape and its scale decide the number of clients, so the last agents may stay idle.
        let mut args = args.clone();
        if plan.replay.is_some() {
            args.agents.truncate(client_count);
        }
        let agent_count = args.agents.len();
        ensure!(
            agent_count <= client_count,
            "{agent_count} agents need as many clients, but the load has {client_count}; add \
             clients or remove agents"
        );
        let (options, _) = clients::options(&plan.properties, ClientRole::Consumer)?;
        let fleet = Fleet {
            client_count,
            producer_count: plan.producer_count,
            groups_per_topic: match plan.replay {
                Some(_) => 0,
                None => (plan.group_count / plan.topics.len()) as u64,
            },
            stall_timeout: options.api_timeout,
            agents: vec![Progress::default(); agent_count],
            ..Fleet::default()
        };
        let shared = Arc::new(Shared {
            plan: Arc::clone(plan),
            agent_count,
            epoch: Instant::now(),
            fleet: Mutex::new(fleet),
        });
        let mut threads = Vec::new();
        for (index, mut connection) in connect(&args)?.into_iter().enumerate() {
            let shared = Arc::clone(&shared);
            threads.push(thread::spawn(move || {
                let state = &shared.plan.state;
                state.set_ready();
                let ended = connection.drive(index, &shared);
                if ended.is_err() {
                    state.cancel();
                }
                state.set_finished();
                ended.with_context(|| format!("agent {}", connection.address))
            }));
        }
        Ok(Remote { shared, threads })
    }

    pub(crate) fn agent_count(&self) -> usize {
        self.shared.agent_count
    }

    /// Adds what the agents consumed to `groups`, and puts their CPU time into `watched`.
    pub(crate) fn join(self, groups: &[Group], watched: &mut Watched) -> Result<Merged> {
        let ended = all_or_errors(self.threads.into_iter().map(JoinHandle::join))?;
        let (mut results, mut agents) = (Results::new(), Vec::new());
        (watched.cpu.client, watched.steal_percent) = (0.0, 0.0);
        // This machine ran no client.
        watched.contention = None;
        for (report, outcome) in ended.into_iter().flatten() {
            watched.cpu.client += outcome.cpu_s;
            watched.steal_percent = watched.steal_percent.max(outcome.steal_percent);
            for (group, part) in groups.iter().zip(outcome.groups) {
                group.add_part(part);
            }
            results.merge(outcome.results);
            agents.push(report);
        }
        assert_eq!(results.counts.len(), self.shared.plan.producer_count);
        for (&index, counts) in &results.counts {
            for group in groups {
                group.end_producer(&self.shared.plan, index, Some(counts));
            }
        }
        let lag = lock(&self.shared.fleet).lag;
        Ok(Merged {
            results,
            agents,
            lag,
        })
    }
}
