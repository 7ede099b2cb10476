//! `bench groups workers`: the broker memory that idle share consumers take. Each worker has its
//! own connections, and a fetch that waits on an empty partition.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use anyhow::Result;
use clap::{Args, value_parser};
use ringlog_client::client::{ShareConsumer, ShareConsumerOptions};

use super::command::Figures;
use super::members::resident_mb;
use super::requests::Cluster;

/// The default of `group.share.max.size`.
const GROUP_SIZE_MAX: usize = 200;
const POLL_TIMEOUT: Duration = Duration::from_millis(500);
/// A burst of connections would overflow Kafka's listen backlog.
const START_INTERVAL: Duration = Duration::from_millis(5);
/// Lets every worker complete some fetches before the memory is read.
const SETTLE_TIME: Duration = Duration::from_secs(2);

#[derive(Args, Clone, Debug)]
pub(super) struct WorkersArgs {
    /// Number of share consumers, in groups of up to 200
    #[arg(long, value_name = "N", default_value_t = 1000)]
    #[arg(value_parser = value_parser!(u16).range(1..))]
    workers: u16,
    /// Process ID of the broker, which must run on this machine
    #[arg(long, value_name = "PID")]
    broker_pid: u32,
}

/// What the workers share with the task that measures.
#[derive(Default)]
struct Progress {
    assigned_count: Cell<usize>,
    is_over: Cell<bool>,
}

pub(super) async fn run(cluster: &Cluster, args: &WorkersArgs, topic: &str) -> Result<Figures> {
    let client = cluster.client().await?;
    let progress = Rc::new(Progress::default());
    let (mut tasks, mut resident) = (Vec::new(), Vec::new());
    // One further worker comes first, so that the internal topics exist before the baseline.
    for (stage, count) in [("first", 1), ("idle", usize::from(args.workers))] {
        for index in 0..count {
            cluster.check_interrupt()?;
            let group_id = format!("{topic}-{stage}-{}", index / GROUP_SIZE_MAX);
            let worker = ShareConsumer::new(&client, ShareConsumerOptions::for_group(&group_id))?;
            worker.subscribe(&[topic])?;
            tasks.push(cluster.reactor.spawn(idle(worker, Rc::clone(&progress))));
            cluster.reactor.sleep(START_INTERVAL).await;
        }
        let started_count = tasks.len();
        let assigned = cluster.until("the workers to get their partition", async || {
            if let Some(index) = tasks.iter().position(|task| task.is_finished()) {
                tasks.swap_remove(index).await?;
            }
            Ok((progress.assigned_count.get() == started_count).then_some(()))
        });
        assigned.await?;
        cluster.reactor.sleep(SETTLE_TIME).await;
        resident.push(resident_mb(args.broker_pid)?);
    }
    progress.is_over.set(true);
    for task in tasks {
        task.await?;
    }
    let figures = [
        ("workers", f64::from(args.workers)),
        ("resident_before_mb", resident[0]),
        ("resident_extra_mb", resident[1] - resident[0]),
    ];
    Ok(Figures(figures.into()))
}

async fn idle(worker: ShareConsumer, progress: Rc<Progress>) -> Result<()> {
    let mut is_assigned = false;
    while !progress.is_over.get() {
        worker.poll(POLL_TIMEOUT).await?;
        if !is_assigned && !worker.assignment().is_empty() {
            is_assigned = true;
            let count = &progress.assigned_count;
            count.set(count.get() + 1);
        }
    }
    Ok(worker.close().await?)
}
