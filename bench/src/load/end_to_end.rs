//! The consumer groups of `bench e2e`, which read and verify records while they are produced.
//!
//! Each value carries the time at which it was due, on the clock that all clients share. A
//! producer that falls behind its schedule therefore adds to the latency instead of hiding it.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use ringlog_client::client::{
    Client, ClientProperties, ClientRole, CommittedOffset, Consumer, ConsumerRecord,
};
use ringlog_io::Reactor;
use ringlog_node_cli::units::{duration, thousands};
use ringlog_protocol::types::{Monotonic, TopicPartition};

use crate::clients;
use crate::load::membership::{self, Membership, POLL_TIMEOUT};
use crate::load::producer::ProducePlan;
use crate::load::{ConsumersEnd, lock};
use crate::measurement::latency_log::{LatencyLog, LatencySummary};
use crate::measurement::rate::RateReport;
use crate::measurement::timeline::TimelinePoint;
use crate::records::checker::{Checker, CheckerPart, Faults, Retained, Written};
use crate::records::payload;

const POLL_TIMEOUT_MAX: Duration = Duration::from_millis(100);

/// The fields that `bench e2e` adds to the report of `bench produce`.
#[derive(Clone, Debug, Default, PartialEq, serde::Serialize)]
pub(crate) struct EndToEndReport {
    /// Of each group.
    pub(crate) consumers: usize,
    /// Every group reads all records of its topic, and `consumed` counts each reading.
    pub(crate) groups: usize,
    pub(crate) commits_each_poll: bool,
    /// From the end of the warm-up to the last record that was consumed.
    pub(crate) consumed: RateReport,
    /// From when a record was due until a poll returned it.
    pub(crate) end_to_end_us: LatencySummary,
    /// Records that were not yet consumed when the last producer finished.
    pub(crate) lag_records: u64,
    /// From the last acknowledgement to the last record that was consumed.
    pub(crate) catch_up_s: f64,
    pub(crate) consumed_timeline: Vec<TimelinePoint>,
}

impl EndToEndReport {
    pub(crate) fn consumers_text(&self) -> String {
        let commits = if self.commits_each_poll {
            ", committing after each poll"
        } else {
            ""
        };
        match self.groups {
            1 => format!("{} in one group{commits}", self.consumers),
            count => format!("{} in each of {count} groups{commits}", self.consumers),
        }
    }

    pub(crate) fn lag_text(&self) -> String {
        let count = thousands(self.lag_records);
        match self.lag_records {
            0 => "0 records when the producers finished".to_owned(),
            _ => format!(
                "{count} records when the producers finished, consumed within {}",
                duration(self.catch_up_s * 1e6)
            ),
        }
    }
}

/// What the members of a group share with the producers of its topic.
pub(crate) struct Group {
    id: String,
    topic: String,
    run: u32,
    commits_each_poll: bool,
    member_count: usize,
    /// By partition, because partitions can move between members.
    checkers: Vec<Mutex<Checker>>,
    /// Including the warm-up.
    consumed_count: AtomicU64,
    /// The acknowledged records of each producer that has finished, by partition.
    produced: Mutex<Vec<Option<Vec<u64>>>>,
    ending: OnceLock<Ending>,
    /// Set when a thread has failed, so that no member waits for more records.
    is_aborted: AtomicBool,
    tally: Mutex<Tally>,
}

/// What the members of a group on one agent have read.
#[derive(serde::Serialize, serde::Deserialize)]
pub(crate) struct GroupPart {
    checkers: Vec<CheckerPart>,
    consumed_count: u64,
    /// `None` if they have read nothing.
    tally: Option<Tally>,
}

/// The state when the last producer finished.
struct Ending {
    written: Written,
    record_count: u64,
    lag: u64,
}

/// The records that were consumed after the warm-up.
#[derive(Clone, serde::Serialize, serde::Deserialize)]
pub(crate) struct Tally {
    pub(crate) latencies: LatencyLog,
    /// Of the values. Older agents omit it, but they do not replay shapes, whose sizes vary.
    #[serde(default)]
    pub(crate) bytes: u64,
    /// From the end of the warm-up to the last record.
    pub(crate) elapsed: Duration,
}

impl Tally {
    fn new() -> Tally {
        Tally {
            latencies: LatencyLog::new(),
            bytes: 0,
            elapsed: Duration::ZERO,
        }
    }

    fn merge(&mut self, other: &Tally) {
        self.latencies.merge(&other.latencies);
        self.bytes += other.bytes;
        self.elapsed = self.elapsed.max(other.elapsed);
    }

    /// Records the latencies of what a poll returned at `now`.
    fn add(&mut self, records: &[ConsumerRecord], now: Monotonic, measured_from: Monotonic) {
        if records.is_empty() || now < measured_from {
            return;
        }
        self.elapsed = now - measured_from;
        let values = records.iter().flat_map(|it| &it.value);
        self.bytes += values.map(|it| it.len() as u64).sum::<u64>();
        let due = |record: &ConsumerRecord| payload::stamp(record.value.as_deref()?);
        for burst in records.chunk_by(|a, b| due(a) == due(b)) {
            // The checker reports a value without a stamp as corrupt.
            if let Some(due) = due(&burst[0]) {
                let (latency, count) = (now.since(Monotonic(due)), burst.len() as u64);
                self.latencies.record_at(self.elapsed, latency, count);
            }
        }
    }
}

impl Group {
    pub(crate) fn all(plan: &ProducePlan) -> Arc<[Group]> {
        (0..plan.group_count)
            .map(|index| Group::new(plan, index))
            .collect()
    }

    fn new(plan: &ProducePlan, index: usize) -> Group {
        let topic = plan.topic_of_group(index);
        Group {
            id: format!("{}-{index}", plan.group_prefix),
            topic: plan.topics[topic].clone(),
            run: plan.run,
            commits_each_poll: plan.commits_each_poll,
            member_count: plan.member_count,
            checkers: (0..plan.partitions_in(topic))
                .map(|_| Mutex::default())
                .collect(),
            consumed_count: AtomicU64::new(0),
            produced: Mutex::new(vec![None; plan.producers_in(topic)]),
            ending: OnceLock::new(),
            is_aborted: AtomicBool::new(false),
            tally: Mutex::new(Tally::new()),
        }
    }

    pub(crate) fn take_part(&self) -> GroupPart {
        let checkers = self
            .checkers
            .iter()
            .map(|it| std::mem::take(&mut *lock(it)));
        GroupPart {
            checkers: checkers.map(Checker::into_part).collect(),
            consumed_count: self.consumed_count(),
            tally: (self.consumed_count() > 0).then(|| lock(&self.tally).clone()),
        }
    }

    pub(crate) fn add_part(&self, part: GroupPart) {
        for (checker, part) in self.checkers.iter().zip(part.checkers) {
            lock(checker).add_part(part);
        }
        (self.consumed_count).fetch_add(part.consumed_count, Ordering::AcqRel);
        if let Some(tally) = &part.tally {
            lock(&self.tally).merge(tally);
        }
    }

    /// Takes the record counts of any producer of the run; `None` if it failed.
    pub(crate) fn end_producer(&self, plan: &ProducePlan, index: usize, counts: Option<&[u64]>) {
        let Some(counts) = counts else {
            return self.is_aborted.store(true, Ordering::Release);
        };
        if plan.topic_of(index) != self.topic {
            return;
        }
        let mut all = lock(&self.produced);
        all[plan.number_in_topic(index)] = Some(counts.to_vec());
        if all.iter().all(Option::is_some) {
            let counts: Vec<Vec<u64>> = all.iter().flatten().cloned().collect();
            let record_count: u64 = counts.iter().flatten().sum();
            let run = self.run;
            self.ending.get_or_init(|| Ending {
                written: Written { run, counts },
                record_count,
                lag: record_count.saturating_sub(self.consumed_count()),
            });
        }
    }

    fn consumed_count(&self) -> u64 {
        self.consumed_count.load(Ordering::Acquire)
    }

    fn check(&self, records: &[ConsumerRecord]) -> Result<()> {
        for run in records.chunk_by(|a, b| a.partition == b.partition) {
            let index = run[0].partition as u32;
            let checker = self.checkers.get(index as usize);
            let mut checker = lock(checker.context("the topic gained partitions during the run")?);
            for record in run {
                checker.record(index, record.offset, record.value.as_deref());
            }
        }
        Ok(())
    }

    fn has_all(&self, ending: &Ending) -> bool {
        let mut checkers = (0..).zip(&self.checkers);
        let (written, whole) = (Some(&ending.written), Retained::default());
        self.consumed_count() >= ending.record_count
            && checkers.all(|(index, checker)| lock(checker).has_all(index, written, &whole))
    }

    /// Looks up what the log retains, if the group lacks any record.
    fn retained(&self, properties: &ClientProperties) -> Result<Retained> {
        let written = self.ending.get().map(|it| &it.written);
        let checkers = (0..).zip(&self.checkers);
        let lacking = checkers.filter(|(index, it)| lock(it).lacks_records(&[*index], written));
        let partitions = Vec::from_iter(lacking.map(|it| it.0));
        if partitions.is_empty() {
            return Ok(Retained::default());
        }
        let shared = (properties.clone(), self.topic.clone(), partitions);
        clients::run(move |reactor| {
            let (properties, topic, partitions) = shared.clone();
            async move {
                let client = clients::connect(&reactor, &properties, ClientRole::Admin).await?;
                clients::retained(&client, &topic, &partitions).await
            }
        })
    }

    /// Returns the result. Call it after all threads have ended.
    pub(crate) fn finish(&self, properties: &ClientProperties) -> Result<Consumed> {
        let (ending, log) = (self.ending.get(), self.retained(properties)?);
        let mut faults = Faults::default();
        for (index, checker) in (0..).zip(&self.checkers) {
            let checker = std::mem::take(&mut *lock(checker));
            faults.merge(checker.finish(&[index], ending.map(|it| &it.written), &log));
        }
        Ok(Consumed {
            group: self.id.clone(),
            group_count: 1,
            commits_each_poll: self.commits_each_poll,
            member_count: self.member_count,
            record_count: self.consumed_count(),
            lag: ending.map_or(0, |it| it.lag),
            tally: lock(&self.tally).clone(),
            faults,
        })
    }
}

/// Runs one member until the group has consumed every acknowledged record.
pub(crate) async fn run_member(reactor: &Reactor, plan: &ProducePlan, group: &Group) -> Result<()> {
    let mut member = None;
    let result = async {
        let mut properties = plan.properties.clone();
        if plan.has_transactions() {
            properties.set("bench e2e", "isolation.level", "read_committed");
        }
        let client = clients::connect(reactor, &properties, ClientRole::Consumer).await?;
        client.created_topic(&group.topic).await?;
        let consumer = member.insert(membership::new_member(&client, &properties, &group.id)?);
        let membership = Membership {
            topic: &group.topic,
            partition_count: group.checkers.len(),
            member_count: group.member_count,
            poll_timeout: poll_timeout(plan),
        };
        membership::join(&client, &plan.state, consumer, membership).await?;
        read(&client, consumer, plan, group).await
    };
    let result = result.await.context("a consumer failed");
    plan.state.record_failure(&result);
    if result.is_err() {
        group.is_aborted.store(true, Ordering::Release);
    }
    plan.state.finish(reactor, result.is_err()).await;
    // Leaving the group is not part of the measurement. The last commit can fail because other
    // members leave at the same time, and nothing depends on it.
    if let Some(consumer) = member
        && let Err(error) = consumer.close().await
    {
        tracing::debug!(%error, "cannot leave the consumer group cleanly");
    }
    result
}

/// Grows with the number of consumers, so that their empty polls stay cheap. A poll still returns
/// as soon as it has records.
fn poll_timeout(plan: &ProducePlan) -> Duration {
    let count = plan.group_count * plan.member_count;
    Duration::from_millis(count as u64).clamp(POLL_TIMEOUT, POLL_TIMEOUT_MAX)
}

/// Commits without waiting. The client logs a failure.
fn commit(consumer: &Consumer, records: &[ConsumerRecord]) -> Result<()> {
    let runs = records.chunk_by(|a, b| a.partition == b.partition);
    let offsets = runs.filter_map(<[_]>::last).map(|last| {
        let partition = TopicPartition::new(last.topic.clone(), last.partition);
        (partition, CommittedOffset::new(last.offset + 1))
    });
    consumer.commit_offsets_async(offsets.collect())?;
    Ok(())
}

async fn read(
    client: &Client,
    consumer: &Consumer,
    plan: &ProducePlan,
    group: &Group,
) -> Result<()> {
    let (reactor, timeout) = (client.reactor(), client.options().api_timeout);
    let measured_from = Monotonic(0) + plan.warmup;
    let mut tally = Tally::new();
    let mut progress = (0, reactor.now());
    let poll_timeout = poll_timeout(plan);
    let mut is_paused = false;
    while !group.is_aborted.load(Ordering::Acquire) {
        if plan.state.is_paused() && group.ending.get().is_none() {
            consumer.pause(&consumer.assignment())?;
            is_paused = true;
        } else if std::mem::take(&mut is_paused) {
            consumer.resume(&consumer.paused())?;
        }
        let records = consumer.poll(poll_timeout).await?;
        let now = reactor.now();
        (group.consumed_count).fetch_add(records.len() as u64, Ordering::AcqRel);
        plan.state.add_consumed(records.len() as u64);
        tally.add(
            &records,
            plan.state.common_time(reactor, now),
            measured_from + plan.state.fill_time(),
        );
        group.check(&records)?;
        if plan.commits_each_poll {
            commit(consumer, &records)?;
        }
        let (ending, count) = (group.ending.get(), group.consumed_count());
        if ending.is_none() || count != progress.0 {
            progress = (count, now);
        }
        let ordered = plan.state.consumers_end();
        if ordered == Some(ConsumersEnd::Complete) || ending.is_some_and(|it| group.has_all(it)) {
            break;
        } else if ordered == Some(ConsumersEnd::Stalled) || now - progress.1 > timeout {
            ensure_at_end(client, consumer, &group.topic).await?;
            break;
        }
    }
    lock(&group.tally).merge(&tally);
    Ok(())
}

/// Fails if the cluster is unreachable or has more records, so that neither is reported as loss.
async fn ensure_at_end(client: &Client, consumer: &Consumer, topic: &str) -> Result<()> {
    let assignment = consumer.assignment();
    let indexes: Vec<i32> = assignment.iter().map(|it| it.partition).collect();
    let parts = clients::bounds(client, topic, &indexes).await?;
    for key in &assignment {
        if consumer.position(key).await? < parts[&key.partition].end {
            let (timeout, index) = (client.options().api_timeout, key.partition);
            bail!("no records arrived for {timeout:?}, although {topic}-{index} has more");
        }
    }
    Ok(())
}

/// What the groups have read.
pub(crate) struct Consumed {
    /// The first one.
    pub(crate) group: String,
    pub(crate) group_count: usize,
    pub(crate) commits_each_poll: bool,
    pub(crate) member_count: usize,
    /// Including the warm-up.
    pub(crate) record_count: u64,
    pub(crate) lag: u64,
    pub(crate) tally: Tally,
    pub(crate) faults: Faults,
}

impl Consumed {
    pub(crate) fn merge(mut self, other: Consumed) -> Consumed {
        self.group_count += other.group_count;
        self.record_count += other.record_count;
        self.lag += other.lag;
        self.tally.merge(&other.tally);
        self.faults.merge(other.faults);
        self
    }
}
