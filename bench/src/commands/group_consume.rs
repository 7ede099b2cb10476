//! `bench consume --group`: reads a topic through a consumer group, checked across rebalances.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, OnceLock};
use std::time::SystemTime;

use anyhow::{Context, Result, bail, ensure};
use ringlog_client::client::{Client, ClientRole, Consumer, ConsumerRecord};
use ringlog_io::Reactor;
use ringlog_protocol::types::TopicPartition;

use crate::clients::{self, bounds};
use crate::commands::consume::ReaderPlan;
use crate::load::lock;
use crate::load::membership::{Membership, POLL_TIMEOUT, join, new_member};
use crate::records::checker::{Checker, Faults, Retained};

/// The progress of each partition. All members share it, because partitions move between them.
#[derive(Default)]
pub(crate) struct GroupProgress {
    partitions: OnceLock<Vec<Mutex<Partition>>>,
    finished_count: AtomicUsize,
}

#[derive(Default)]
struct Partition {
    /// The high watermark at the start of the run.
    end: i64,
    is_at_end: bool,
    is_finished: bool,
    checker: Checker,
}

/// Returns a group name that no earlier run has used.
pub(crate) fn new_name() -> String {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    let now_ms = now.unwrap_or_default().as_millis();
    format!("ringlog-bench-{now_ms}-{}", std::process::id())
}

/// Runs one member until the group has read every partition. The caller closes `member`.
pub(crate) async fn read(
    reactor: &Reactor,
    plan: &ReaderPlan,
    group_id: &str,
    member: &mut Option<Consumer>,
) -> Result<Faults> {
    let topic = plan.reading.topic.as_str();
    let client = clients::connect(reactor, &plan.properties, ClientRole::Consumer).await?;
    let count = client.topic(topic).await?.partitions.len() as i32;
    let indexes: Vec<i32> = (0..count).collect();
    let parts = bounds(&client, topic, &indexes).await?;
    let partitions = plan.group.partitions.get_or_init(|| {
        let partition = |end| Partition {
            end,
            ..Partition::default()
        };
        let ends = parts.values().map(|part| part.end);
        ends.map(partition).map(Mutex::new).collect()
    });
    let numbers = Vec::from_iter(0..count.unsigned_abs());
    let log = plan.reading.retained_at_start(&client, &numbers).await;
    let consumer = member.insert(new_member(&client, &plan.properties, group_id)?);
    let all: Vec<_> = (0..count)
        .map(|it| TopicPartition::new(topic, it))
        .collect();
    ensure!(
        consumer.committed(&all).await?.is_empty(),
        "group `{group_id}` already has offsets for topic `{topic}`; specify another name, or none"
    );
    let membership = Membership {
        topic,
        partition_count: partitions.len(),
        member_count: plan.reading.args.consumers,
        poll_timeout: POLL_TIMEOUT,
    };
    join(&client, &plan.state, consumer, membership).await?;
    let timeout = client.options().api_timeout;
    let mut progress = (plan.state.records(), reactor.now());
    let is_finished = || plan.group.finished_count.load(Ordering::Acquire) == partitions.len();
    while !is_finished() && !plan.state.must_stop() {
        let records = consumer.poll(POLL_TIMEOUT).await?;
        check(plan, partitions, &records)?;
        mark_ends(plan, partitions, consumer, &records, &log).await?;
        if plan.state.records() != progress.0 {
            progress = (plan.state.records(), reactor.now());
        } else if reactor.now() - progress.1 >= timeout {
            // Records that are missing from a partition that was read to its end count as lost.
            let Some(index) = partitions.iter().position(|it| !lock(it).is_at_end) else {
                break;
            };
            bail!("no records arrived for {timeout:?}, although {topic}-{index} has more");
        }
    }
    faults(&client, plan, partitions).await
}

fn check(
    plan: &ReaderPlan,
    partitions: &[Mutex<Partition>],
    records: &[ConsumerRecord],
) -> Result<()> {
    let sizes = records.iter().flat_map(|it| &it.value).map(|it| it.len());
    let size = sizes.sum::<usize>();
    plan.state.add(records.len() as u64, size as u64);
    if plan.reading.args.no_check {
        return Ok(());
    }
    for run in records.chunk_by(|a, b| a.partition == b.partition) {
        let index = run[0].partition as u32;
        let partition = partitions.get(index as usize);
        let mut partition = lock(partition.context("the topic gained partitions during the run")?);
        for record in run {
            let value = record.value.as_deref();
            partition.checker.record(index, record.offset, value);
        }
    }
    Ok(())
}

/// Marks the member's partitions that are read to their end and lack no written record.
///
/// Checks those of `records`. A partition can also reach its end without a record, so a poll that
/// brings none of the awaited records checks all.
async fn mark_ends(
    plan: &ReaderPlan,
    partitions: &[Mutex<Partition>],
    consumer: &Consumer,
    records: &[ConsumerRecord],
    log: &Retained,
) -> Result<()> {
    let written = plan.reading.written.as_ref();
    let written = written.filter(|_| !plan.reading.args.no_check);
    let is_after_end = |record: &ConsumerRecord| {
        let partition = partitions.get(record.partition as usize);
        partition.is_none_or(|it| record.offset >= lock(it).end)
    };
    let keys: Vec<TopicPartition> = if records.iter().all(is_after_end) {
        consumer.assignment()
    } else {
        let runs = records.chunk_by(|a, b| a.partition == b.partition);
        runs.map(|run| TopicPartition::new(run[0].topic.clone(), run[0].partition))
            .collect()
    };
    for key in keys {
        // A partition with a lag has a position, so the lookup below does not wait.
        let partition = partitions.get(key.partition as usize);
        let Some((partition, _)) = partition.zip(consumer.lag(&key)) else {
            continue;
        };
        let position = consumer.position(&key).await?;
        let mut partition = lock(partition);
        partition.is_at_end = position >= partition.end;
        if partition.is_at_end
            && !partition.is_finished
            && (written.is_none()
                || (partition.checker).has_all(key.partition as u32, written, log))
        {
            partition.is_finished = true;
            plan.group.finished_count.fetch_add(1, Ordering::AcqRel);
        }
    }
    Ok(())
}

/// Returns the faults of all partitions for the first member, and none for the others.
async fn faults(
    client: &Client,
    plan: &ReaderPlan,
    partitions: &[Mutex<Partition>],
) -> Result<Faults> {
    let reading = &plan.reading;
    if client.reactor().shard().index() > 0 || reading.args.no_check {
        return Ok(Faults::default());
    }
    let checkers = (0..).zip(partitions);
    let checkers = checkers.map(|(index, it)| (std::mem::take(&mut lock(it).checker), vec![index]));
    let checkers = checkers.collect();
    clients::faults(client, &reading.topic, checkers, reading.written.as_ref()).await
}
