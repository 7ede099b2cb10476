//! `bench agent`: runs the clients that an authenticated driver assigns, one job at a time.

use std::net::{TcpListener, TcpStream};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use clap::Args;
use ringlog_client::client::ClientProperties;
use ringlog_node_cli::{PropertyArgs, escape_control};

use super::link::{Link, Secret, with_port};
use super::messages::{Hello, Job, LOAD_REVISION, Order, Outcome, Reply, Status};
use crate::base::console;
use crate::base::interrupt::Interrupt;
use crate::environment::host::{BrokerCpu, CpuMeter};
use crate::load::busiest::Busiest;
use crate::load::client_threads::ClientThreads;
use crate::load::end_to_end::Group;
use crate::load::producer::ProducePlan;
use crate::load::{LoadPlan, LoadState, watch};
use crate::records::payload_pool::PayloadPool;

/// Further connections are closed at once.
const CONNECTION_COUNT_MAX: usize = 64;
/// How long a new driver waits for the previous job to end.
const HANDOVER_TIME: Duration = Duration::from_secs(5);
const RETRY_INTERVAL: Duration = Duration::from_millis(10);

#[derive(Args, Debug)]
pub(crate) struct AgentArgs {
    /// Address to listen on; a missing port is 9650
    #[arg(long, value_name = "HOST:PORT")]
    listen: String,
    /// File with the secret that a driver must know
    #[arg(long, value_name = "FILE")]
    secret_file: PathBuf,
    #[command(flatten)]
    properties: PropertyArgs,
}

struct Agent {
    secret: Secret,
    properties: ClientProperties,
    /// Held by the connection whose job runs.
    permit: Mutex<()>,
}

pub(crate) fn run(args: &AgentArgs) -> Result<()> {
    let agent = Arc::new(Agent {
        secret: Secret::read(&args.secret_file)?,
        properties: args.properties.load(&[])?,
        permit: Mutex::new(()),
    });
    ringlog_io::preflight_client()?;
    let address = with_port(&args.listen);
    let listener =
        TcpListener::bind(&address).with_context(|| format!("cannot listen on {address}"))?;
    console::print(&format!("listening on {}\n", listener.local_addr()?))?;
    loop {
        let Ok((stream, peer)) = listener.accept() else {
            // A job's connections can use up the file descriptors for a while.
            thread::sleep(RETRY_INTERVAL);
            continue;
        };
        if Arc::strong_count(&agent) > CONNECTION_COUNT_MAX {
            continue;
        }
        let agent = Arc::clone(&agent);
        thread::Builder::new().spawn(move || {
            if let Err(error) = agent.serve(stream) {
                console::note(escape_control(&format!("{peer}: {error:#}")));
            }
        })?;
    }
}

impl Agent {
    fn serve(&self, stream: TcpStream) -> Result<()> {
        let peer = stream.peer_addr()?;
        let mut link = Link::to_driver(stream, &self.secret)?;
        let permit = self.acquire();
        link.send(&Hello {
            cpu_count: ringlog_io::available_cpus().len(),
            is_busy: permit.is_none(),
            load_revision: LOAD_REVISION,
        })?;
        ensure!(permit.is_some(), "rejected, because another job is running");
        let Some(job) = link.receive::<Option<Job>>()? else {
            return Ok(());
        };
        let mut plan = job.plan;
        let pool = Some(link.receive_bytes()?).filter(|bytes| !bytes.is_empty());
        let pool = pool.map(|it| PayloadPool::of_bytes(it, plan.record_size, plan.is_stamped()));
        plan.pool = pool.map(Arc::new);
        plan.properties = self.properties_with(&job.properties);
        let state = Arc::new(LoadState::remote());
        plan.state = Arc::clone(&state);
        console::note(format!("{peer}: running {} clients", job.clients.len()));
        let load = thread::Builder::new().spawn(move || run_clients(&Arc::new(plan), &job.clients));
        let mut load = Some(load?);
        let followed = follow_orders(&mut link, &state, &mut load);
        state.cancel();
        // The permit is held until the clients have ended.
        drop(load.map(JoinHandle::join));
        followed.context("the job was cancelled")
    }

    fn acquire(&self) -> Option<MutexGuard<'_, ()>> {
        let deadline = Instant::now() + HANDOVER_TIME;
        loop {
            let permit = self.permit.try_lock().ok();
            if permit.is_some() || Instant::now() >= deadline {
                return permit;
            }
            thread::sleep(RETRY_INTERVAL);
        }
    }

    /// Overrides the agent's properties with the driver's. The agent keeps its own security
    /// protocol, so that a driver cannot make it send credentials without TLS.
    fn properties_with(&self, received: &[(String, String)]) -> ClientProperties {
        let (mut offered, mut properties) = (ClientProperties::default(), self.properties.clone());
        for (key, value) in received {
            offered.set("the driver", key, value);
        }
        for (key, value) in offered.shareable() {
            if key != "security.protocol" || properties.get(&key).is_none() {
                properties.set("the driver", &key, value);
            }
        }
        properties
    }
}

/// Responds to orders until `load` has ended, and then takes it.
fn follow_orders(
    link: &mut Link,
    state: &LoadState,
    load: &mut Option<JoinHandle<Result<Outcome>>>,
) -> Result<()> {
    let epoch = Instant::now();
    while load.is_some() {
        let order: Order = link.receive()?;
        let clock_ns = epoch.elapsed().as_nanos() as i64;
        if let Some(start_ns) = order.start_ns {
            state.schedule_start(epoch + Duration::from_nanos(start_ns.try_into()?));
        }
        state.set_drift(order.drift_ns);
        state.set_paused(order.is_paused);
        if order.must_stop {
            state.stop();
        }
        if let Some(end) = order.consumers_end {
            state.end_consumers(end);
        }
        let outcome = match load.take_if(|it| it.is_finished()).map(JoinHandle::join) {
            Some(Ok(outcome)) => outcome.map(Some).map_err(|error| format!("{error:#}")),
            Some(Err(_)) => Err("the load panicked".to_owned()),
            None => state.failure().map_or(Ok(None), Err),
        };
        let reply: Reply = outcome.map(|outcome| Status {
            clock_ns,
            progress: state.progress(),
            outcome,
        });
        link.send(&reply)?;
        reply.map_err(|failure| anyhow!(failure))?;
    }
    Ok(())
}

fn run_clients(plan: &Arc<ProducePlan>, clients: &[usize]) -> Result<Outcome> {
    let groups = Group::all(plan);
    let mut meter = CpuMeter::new(BrokerCpu::Unknown);
    let threads = ClientThreads::start(plan, &groups, clients)?;
    let load = LoadPlan {
        what: "producing",
        thread_count: clients.len(),
        warmup: plan.warmup,
        duration: None,
        bytes_expected: None,
        backlog: None,
    };
    let watched = watch(&plan.state, load, &mut meter, || {}, &Interrupt::default());
    Ok(Outcome {
        producer_share: Busiest::of(&watched, threads.producer_thread_count).producer_share,
        results: threads.join()?,
        groups: groups.iter().map(Group::take_part).collect(),
        cpu_s: watched.cpu.client,
        busy_cores: watched.cpu.client / watched.elapsed.as_secs_f64().max(1e-9),
        steal_percent: watched.steal_percent,
    })
}
