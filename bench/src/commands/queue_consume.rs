//! `bench consume --queue`: reads a topic through a share group, and counts confirmed acceptances.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use ringlog_client::client::{
    AcknowledgementMode, Admin, Client, ClientRole, ConfigEdit, ShareConsumer,
    ShareConsumerOptions, ShareRecord,
};
use ringlog_io::Reactor;
use ringlog_protocol::types::TopicPartition;

use crate::clients;
use crate::clients::{Part, bounds};
use crate::commands::consume::ReaderPlan;
use crate::load::lock;
use crate::options::WORKER_COUNT;
use crate::records::checker::{Checker, Faults};

/// Bounds a poll, and a fetch's wait at the broker, which delays the last confirmations.
const WAIT_MAX: Duration = Duration::from_millis(20);
/// After this long without a confirmation, the start offsets decide whether the run is over.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The records that the workers of all threads have seen.
pub(crate) struct QueueProgress(Mutex<Checker>);

impl Default for QueueProgress {
    fn default() -> QueueProgress {
        QueueProgress(Mutex::new(Checker::unordered()))
    }
}

/// Runs one thread's workers until the group has accepted every record.
pub(crate) async fn run(reactor: &Reactor, plan: &ReaderPlan, group_id: &str) -> Result<Faults> {
    let mut workers = Vec::new();
    let result = read(reactor, plan, group_id, &mut workers).await;
    plan.state.finish(reactor, result.is_err()).await;
    // Leaving the group is not part of the measurement.
    let mut closed = Ok(());
    for worker in workers {
        closed = closed.and(worker.close().await);
    }
    let (client, partitions) = result?;
    closed?;
    if reactor.shard().index() > 0 || plan.reading.args.no_check {
        return Ok(Faults::default());
    }
    let checker = std::mem::take(&mut *lock(&plan.queue.0));
    let (topic, written) = (&plan.reading.topic, plan.reading.written.as_ref());
    clients::faults(&client, topic, vec![(checker, partitions)], written).await
}

/// Returns the client and the topic's partitions. The caller closes `workers`.
async fn read(
    reactor: &Reactor,
    plan: &ReaderPlan,
    group_id: &str,
    workers: &mut Vec<ShareConsumer>,
) -> Result<(Client, Vec<u32>)> {
    let topic = plan.reading.topic.as_str();
    let client = clients::connect(reactor, &plan.properties, ClientRole::Consumer).await?;
    let count = client.topic(topic).await?.partitions.len() as i32;
    let indexes: Vec<i32> = (0..count).collect();
    let parts = committed_bounds(&client, plan, &indexes).await?;
    join(&client, plan, group_id, workers).await?;
    plan.state.wait_for_start(reactor).await;
    let spawn = |worker: ShareConsumer| {
        let plan = plan.clone();
        reactor.spawn(async move {
            let result = work(&worker, &plan).await;
            plan.state.stop();
            (worker, result)
        })
    };
    let tasks: Vec<_> = std::mem::take(workers).into_iter().map(spawn).collect();
    let mut result = wait_for_end(&client, plan, group_id, &parts).await;
    plan.state.stop();
    for task in tasks {
        let (worker, worked) = task.await;
        workers.push(worker);
        result = worked.and(result);
    }
    result.map(|()| (client, (0..count.unsigned_abs()).collect()))
}

/// Returns the bounds once they cover the written records, or after `default.api.timeout.ms`. With
/// `acks=0` or `acks=1`, the high watermarks can lag.
async fn committed_bounds(
    client: &Client,
    plan: &ReaderPlan,
    partitions: &[i32],
) -> Result<BTreeMap<i32, Part>> {
    let counts = plan.reading.written.iter().flat_map(|it| &it.counts);
    let written_count: u64 = counts.flatten().sum();
    let reactor = client.reactor();
    let deadline = reactor.now() + client.options().api_timeout;
    loop {
        let parts = bounds(client, &plan.reading.topic, partitions).await?;
        let count: u64 = parts.values().map(|it| it.end.unsigned_abs()).sum();
        if count >= written_count || reactor.now() >= deadline || plan.state.must_stop() {
            return Ok(parts);
        }
        reactor.sleep(WAIT_MAX).await;
    }
}

/// Makes the group start at the beginning, and waits until each new worker has partitions.
async fn join(
    client: &Client,
    plan: &ReaderPlan,
    group_id: &str,
    workers: &mut Vec<ShareConsumer>,
) -> Result<()> {
    let (admin, topic) = (Admin::new(client), plan.reading.topic.as_str());
    let key = "share.auto.offset.reset";
    let edits = [(key.to_owned(), ConfigEdit::Set("earliest".to_owned()))];
    let altered = admin.alter_group_configs(group_id, &edits, false).await;
    altered.with_context(|| format!("cannot set {key} of group `{group_id}`"))?;
    let mut defaults = ShareConsumerOptions::for_group(group_id);
    defaults.max_wait = WAIT_MAX;
    let mut options = plan.properties.share_consumer_options(defaults)?;
    options.group_id = group_id.to_owned();
    options.acknowledgement_mode = AcknowledgementMode::Implicit;
    for _ in 0..plan.reading.args.workers.unwrap_or(WORKER_COUNT) {
        let worker = ShareConsumer::new(client, options.clone())?;
        worker.subscribe(&[topic])?;
        workers.push(worker);
    }
    let (reactor, timeout) = (client.reactor(), client.options().api_timeout);
    let deadline = reactor.now() + timeout;
    // A poll would start to fetch, so it only serves to obtain the reason for a failure.
    while let Some(worker) = workers.iter().find(|it| it.assignment().is_empty()) {
        if plan.state.must_stop() {
            return Ok(());
        }
        let is_early = reactor.now() < deadline;
        if !is_early {
            worker.poll(WAIT_MAX).await?;
        }
        ensure!(
            is_early,
            "a worker has no partitions after {timeout:?}; check that the broker has share groups"
        );
        reactor.sleep(WAIT_MAX).await;
    }
    let offsets = admin.share_group_offsets(group_id).await?;
    ensure!(
        !offsets.keys().any(|key| &*key.topic == topic),
        "group `{group_id}` already has offsets for topic `{topic}`; specify another name, or none"
    );
    Ok(())
}

async fn work(worker: &ShareConsumer, plan: &ReaderPlan) -> Result<()> {
    let mut counted = 0;
    while !plan.state.must_stop() {
        let records = worker.poll(WAIT_MAX).await?;
        let accepted = worker.accepted_count();
        plan.state.add(accepted - counted, check(plan, &records));
        counted = accepted;
    }
    Ok(())
}

/// Returns the size of the records' values.
fn check(plan: &ReaderPlan, records: &[ShareRecord]) -> u64 {
    if !plan.reading.args.no_check {
        let mut checker = lock(&plan.queue.0);
        for it in records {
            checker.record(it.partition as u32, it.offset, it.value.as_deref());
        }
    }
    let values = records.iter().filter_map(|it| it.value.as_deref());
    values.map(|value| value.len() as u64).sum()
}

/// Waits until every offset is accepted. Transaction markers and compaction leave fewer records
/// than offsets, so the group's start offsets also count.
async fn wait_for_end(
    client: &Client,
    plan: &ReaderPlan,
    group_id: &str,
    parts: &BTreeMap<i32, Part>,
) -> Result<()> {
    let (reactor, timeout) = (client.reactor(), client.options().api_timeout);
    let total: u64 = parts.values().map(|it| it.end.abs_diff(it.position)).sum();
    let (mut count, mut counted_at) = (0, reactor.now());
    while plan.state.records() < total && !plan.state.must_stop() {
        reactor.sleep(WAIT_MAX / 4).await;
        let idle_time = reactor.now() - counted_at;
        if plan.state.records() != count {
            (count, counted_at) = (plan.state.records(), reactor.now());
        } else if idle_time >= IDLE_CHECK_INTERVAL {
            let offsets = Admin::new(client).share_group_offsets(group_id).await?;
            let is_done = |(index, part): (&i32, &Part)| {
                let key = TopicPartition::new(plan.reading.topic.as_str(), *index);
                offsets.get(&key).map_or(part.position, |it| it.offset) >= part.end
            };
            if parts.iter().all(is_done) {
                break;
            }
            ensure!(
                idle_time < timeout,
                "no acceptance was confirmed for {timeout:?}, after {count} of {total} records"
            );
            reactor.sleep(5 * WAIT_MAX).await;
        }
    }
    Ok(())
}
